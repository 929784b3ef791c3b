//! Dependencies between the files of src: every path that starts with `crate`, `super` or `self`, in a `use` or not.

use std::collections::{BTreeMap, BTreeSet};

use syn::UseTree;
use syn::visit::{self, Visit};

/// The modules (`store/redis/wire`) that each module uses.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// The paths in one file, as written.
struct Paths(Vec<Vec<String>>);

impl Paths {
    fn flatten(&mut self, tree: &UseTree, prefix: &[String]) {
        let with = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.flatten(&path.tree, &with(&path.ident)),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.flatten(tree, prefix)),
            UseTree::Name(name) => self.0.push(with(&name.ident)),
            UseTree::Rename(name) => self.0.push(with(&name.ident)),
            UseTree::Glob(_) => self.0.push(prefix.to_vec()),
        }
    }
}

impl Visit<'_> for Paths {
    fn visit_item(&mut self, item: &syn::Item) {
        match item {
            syn::Item::Use(item) => self.flatten(&item.tree, &[]),
            // Unit tests may use anything.
            syn::Item::Mod(module) if module.ident == "tests" => {}
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.0.push(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_expr(&super::arguments(call));
    }
}

/// A path refers to the longest of its prefixes that is a file.
pub(crate) fn dependencies(files: &[(String, syn::File)]) -> Graph {
    let resolve = |module: &str, path: &[String]| {
        let mut full: Vec<_> = module.split('/').collect();
        for (at, name) in path.iter().enumerate() {
            match name.as_str() {
                "crate" => full.clear(),
                "super" => drop(full.pop()),
                "self" => {}
                _ if at == 0 => return None,
                name => full.push(name),
            }
        }
        (1..=full.len()).rev().map(|end| full[..end].join("/")).find(|name| files.iter().any(|file| file.0 == *name))
    };
    let edges = files.iter().map(|(module, file)| {
        let mut paths = Paths(Vec::new());
        paths.visit_file(file);
        (module.clone(), paths.0.iter().filter_map(|path| resolve(module, path)).collect())
    });
    edges.collect()
}

/// The modules on cycles: those that remain when sources and sinks are pruned. A file may use its parent module.
pub(crate) fn cycles(graph: &Graph) -> Vec<&String> {
    let uses = |from: &str, to: &str| graph[from].contains(to) && !super::is_within(from, to);
    let mut rest: Vec<_> = graph.keys().collect();
    while let Some(at) =
        rest.iter().position(|one| !rest.iter().any(|to| uses(one, to)) || !rest.iter().any(|from| uses(from, one)))
    {
        rest.remove(at);
    }
    rest
}

#[test]
fn every_form_of_path_is_seen() {
    let text = "use crate::store::{Key, redis::{self, wire}}; use super::claim as other; use std::fmt;
        fn f() -> crate::exit::Code { self::part::go(vec![super::clock::now()]) } // crate::unseen
        mod tests { use crate::unseen::X; }";
    let used = ["claim", "clock", "exit", "run/part", "store", "store/redis", "store/redis/wire"];
    let files = super::parse(used.map(|name| (name, "")).into_iter().chain([("unseen", ""), ("run", text)]));
    assert_eq!(Vec::from_iter(&dependencies(&files)["run"]), used);
}

#[test]
fn a_cycle_is_found_but_using_the_parent_is_not_one() {
    let family = [("a", "mod b; use self::b::X; use self::x::Y;"), ("a/b", "use super::A;")];
    let cycle = [("a/x", "use super::y::Y;"), ("a/y", "use crate::a::z::Z;"), ("a/z", "fn f() { super::x::g() }")];
    assert_eq!(cycles(&dependencies(&super::parse(family.into_iter().chain(cycle)))), ["a/x", "a/y", "a/z"]);
}
