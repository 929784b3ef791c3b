//! Which file of src names which other: every path of the code, `use` or not, with `crate`, `super` and `self`.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};
use syn::{Item, ItemMod, Path, UseTree};

/// The modules by their files' names without the ending (`store/redis/wire`), and what each names.
pub(crate) type Names = BTreeMap<String, BTreeSet<String>>;

/// Collects the paths of one file, each from the crate's root.
struct Paths<'a> {
    module: Vec<&'a str>,
    found: Vec<Vec<String>>,
}

impl Paths<'_> {
    fn add(&mut self, words: &[String]) {
        let mut base: Vec<String> = self.module.iter().map(ToString::to_string).collect();
        let mut words = words.iter().peekable();
        match words.next().map(String::as_str) {
            Some("crate") => base.clear(),
            Some("self") => {}
            Some("super") => {
                base.pop();
                while words.next_if(|word| *word == "super").is_some() {
                    base.pop();
                }
            }
            _ => return,
        }
        base.extend(words.cloned());
        self.found.push(base);
    }

    fn walk(&mut self, tree: &UseTree, before: &mut Vec<String>) {
        match tree {
            UseTree::Path(path) => {
                before.push(path.ident.to_string());
                self.walk(&path.tree, before);
                before.pop();
            }
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.walk(tree, before)),
            UseTree::Name(name) => self.add(&[&before[..], &[name.ident.to_string()]].concat()),
            UseTree::Rename(name) => self.add(&[&before[..], &[name.ident.to_string()]].concat()),
            UseTree::Glob(_) => self.add(before),
        }
    }
}

impl<'ast> Visit<'ast> for Paths<'_> {
    fn visit_item(&mut self, item: &'ast Item) {
        if let Item::Use(item) = item {
            self.walk(&item.tree, &mut Vec::new());
        } else {
            visit::visit_item(self, item);
        }
    }

    /// Unit tests may use what they like.
    fn visit_item_mod(&mut self, item: &'ast ItemMod) {
        if item.ident != "tests" {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_path(&mut self, path: &'ast Path) {
        let words: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.add(&words);
        visit::visit_path(self, path);
    }
}

/// What each file names of the others. A path leads to the longest beginning that is a file.
pub(crate) fn names(files: &[(String, String)]) -> Names {
    let modules: BTreeSet<&str> = files.iter().map(|(module, _)| module.as_str()).collect();
    let file_of = |path: &[String]| {
        (1..=path.len()).rev().map(|length| path[..length].join("/")).find(|name| modules.contains(name.as_str()))
    };
    let of_one = |(module, text): &(String, String)| {
        let mut paths = Paths { module: module.split('/').collect(), found: Vec::new() };
        paths.visit_file(&syn::parse_file(text).unwrap_or_else(|error| panic!("{module}: {error}")));
        let named = paths.found.iter().filter_map(|path| file_of(path)).filter(|name| name != module);
        (module.clone(), named.collect())
    };
    files.iter().map(of_one).collect()
}

/// A way from a file through others back to it. A file may use the one that holds it: they are one module.
pub(crate) fn circle(names: &Names) -> Option<Vec<String>> {
    let is_own = |from: &str, to: &str| from.strip_prefix(to).is_some_and(|rest| rest.starts_with('/'));
    let mut done = BTreeSet::new();
    for start in names.keys() {
        let mut way = vec![(start, names[start].iter())];
        while let Some((at, next)) = way.last_mut() {
            let at = *at;
            let Some(to) = next.next() else {
                done.insert(at);
                way.pop();
                continue;
            };
            if is_own(at, to) || done.contains(to) {
                continue;
            }
            if let Some(from) = way.iter().position(|(name, _)| *name == to) {
                return Some(way[from..].iter().map(|(name, _)| (*name).clone()).chain([to.clone()]).collect());
            }
            if let Some((to, after)) = names.get_key_value(to) {
                way.push((to, after.iter()));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(files: &[(&str, &str)]) -> Names {
        names(&files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect::<Vec<_>>())
    }

    #[test]
    fn every_form_is_seen() {
        let text = "use crate::store::{Key, redis::{self, wire}};\nuse super::claim as other;\nuse std::fmt;\n\
                    fn f() -> crate::exit::Code { self::part::go(super::clock::now()) }\n// crate::comment\n\
                    mod tests { use crate::only_tests::X; }";
        let empty = ["store", "store/redis", "store/redis/wire", "claim", "exit", "clock", "run/part", "only_tests"];
        let files: Vec<_> = empty.iter().map(|name| (*name, "")).chain([("run", text)]).collect();
        let seen = of(&files)["run"].iter().cloned().collect::<Vec<_>>();
        assert_eq!(seen, ["claim", "clock", "exit", "run/part", "store", "store/redis", "store/redis/wire"]);
    }

    #[test]
    fn a_circle_is_found_and_a_module_with_its_parts_is_none() {
        let parts = [("a", "mod b; use self::b::X;"), ("a/b", "use super::A;")];
        assert_eq!(circle(&of(&parts)), None);
        let round = [("a/x", "use super::y::Y;"), ("a/y", "use crate::a::z::Z;"), ("a/z", "fn f() { super::x::g() }")];
        assert_eq!(circle(&of(&round)), Some(["a/x", "a/y", "a/z", "a/x"].map(String::from).to_vec()));
    }
}
