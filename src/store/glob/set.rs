//! Finds which of many globs match a text, without trying each.
//!
//! The globs form a tree in which those that begin alike share a path. A search follows all the paths that fit the text
//! at once, so it spends nothing on a glob beyond the point where that glob differs from the text.

use std::collections::{BTreeMap, HashMap};
use std::iter;

use super::{in_class, match_one};

const ROOT: usize = 0;

#[derive(Clone, Debug)]
pub(crate) struct GlobSet {
    nodes: Vec<Node>,
    /// The node that follows a node after a plain character.
    after_plain: HashMap<(usize, char), usize>,
}

/// The beginning of one or more globs.
#[derive(Clone, Debug, Default)]
struct Node {
    /// Whether it ends in a star, and so takes any further character.
    is_star: bool,
    after_star: Option<usize>,
    /// The node that follows each `?` or class of characters.
    after_wildcard: BTreeMap<Vec<char>, usize>,
    /// The numbers of the globs that end here.
    ends: Vec<usize>,
}

impl Default for GlobSet {
    fn default() -> Self {
        Self { nodes: vec![Node::default()], after_plain: HashMap::new() }
    }
}

impl GlobSet {
    /// Adds `glob` under a `number` of the caller's choice.
    pub(crate) fn insert(&mut self, glob: &str, number: usize) {
        let glob: Vec<_> = glob.chars().collect();
        let mut rest = &glob[..];
        let mut at = ROOT;
        while !rest.is_empty() {
            let element;
            (element, rest) = split_element(rest);
            at = self.child(at, element);
        }
        self.nodes[at].ends.push(number);
    }

    /// The node that follows `parent` after `element`. It is added if it is missing.
    fn child(&mut self, parent: usize, element: &[char]) -> usize {
        let new = self.nodes.len();
        let node = &mut self.nodes[parent];
        let child = match element {
            ['*'] if node.is_star => parent,
            ['*'] => *node.after_star.get_or_insert(new),
            ['\\', plain] | [plain] if !matches!(element, ['?' | '[']) => {
                *self.after_plain.entry((parent, *plain)).or_insert(new)
            }
            _ => *node.after_wildcard.entry(element.into()).or_insert(new),
        };
        if child == new {
            self.nodes.push(Node { is_star: element == ['*'], ..Node::default() });
        }
        child
    }

    /// The numbers of the globs that match `text`, in any order.
    pub(crate) fn matching(&self, text: &str) -> Vec<usize> {
        let reached = text.chars().fold(self.start(), |reached, character| self.step(&reached, character));
        reached.into_iter().flat_map(|at| &self.nodes[at].ends).copied().collect()
    }

    fn start(&self) -> Vec<usize> {
        self.with_star(ROOT).collect()
    }

    /// The nodes to which `character` leads from the nodes that are `reached`.
    fn step(&self, reached: &[usize], character: char) -> Vec<usize> {
        let mut next = Vec::new();
        for &at in reached {
            let node = &self.nodes[at];
            let fitting = node.after_wildcard.iter().filter(|(element, _)| match_one(element, &[character]).is_some());
            let children = fitting.map(|(_, child)| child).chain(self.after_plain.get(&(at, character)));
            next.extend(children.flat_map(|child| self.with_star(*child)).chain(node.is_star.then_some(at)));
        }
        next.sort_unstable();
        next.dedup();
        next
    }

    /// A star may stand for nothing, so whatever reaches a node also reaches the star that follows it.
    fn with_star(&self, at: usize) -> impl Iterator<Item = usize> {
        iter::once(at).chain(self.nodes[at].after_star)
    }
}

/// Splits a glob that is not empty after its first star, character or class.
fn split_element(glob: &[char]) -> (&[char], &[char]) {
    glob.split_at(match glob {
        ['[', '^', class @ ..] | ['[', class @ ..] => glob.len() - in_class(class, ' ').1.len(),
        ['\\', _, ..] => 2,
        _ => 1,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::glob::selects;

    fn set_of(globs: &[String]) -> GlobSet {
        let mut set = GlobSet::default();
        globs.iter().enumerate().for_each(|(number, glob)| set.insert(glob, number));
        set
    }

    proptest! {
        #[test]
        fn a_set_finds_the_globs_that_match_alone(
            globs in prop::collection::vec(r"[aé*?\[\]\\^-]{0,6}|([aé*?]|\[\^?[aé]\]){0,5}", 0..40),
            text in r"[aé*?\[\\^-]{0,3}|[aé]{0,6}",
        ) {
            let mut found = set_of(&globs).matching(&text);
            found.sort_unstable();
            let alone: Vec<_> = (0..globs.len()).filter(|at| selects(Some(&globs[*at]), &text)).collect();
            prop_assert_eq!(found, alone);
        }
    }

    #[test]
    fn a_search_takes_no_more_steps_among_ten_times_the_globs() {
        for shape in ["*:N:x", "*N*", "job:*:N:*", "?ob:db:N:?", "[a-z]*:N:[^y]", "**b*N*x", r"\job*N*"] {
            let steps = |count: usize| {
                let set = set_of(&(0..count).map(|it| shape.replace('N', &format!("{it:04}"))).collect::<Vec<_>>());
                let mut reached = set.start();
                let mut steps = 0;
                for character in "job:db:0123:x".chars() {
                    steps += reached.iter().map(|at| 1 + set.nodes[*at].after_wildcard.len()).sum::<usize>();
                    reached = set.step(&reached, character);
                }
                assert_eq!(set.matching("job:db:0123:x"), [123], "{shape}");
                steps
            };
            assert!(steps(2000) < 2 * steps(200), "{shape}");
        }
    }
}
