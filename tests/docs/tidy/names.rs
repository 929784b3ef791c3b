//! Which items a name stands for in each module, through every `use`.

use std::collections::{BTreeMap, BTreeSet};

use syn::{Ident, Item, UseTree, Visibility};

use super::items::has;

/// A name in a module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Binding {
    pub(crate) name: String,
    pub(crate) is_public: bool,
    /// An index into [`Names::items`].
    pub(crate) item: usize,
}

/// One leaf of a `use`. The name and the last segment of a glob are `*`.
struct Import {
    module: String,
    path: Vec<String>,
    name: String,
    is_public: bool,
}

/// Modules are named by their paths, from `crate` on.
#[derive(Default)]
pub(crate) struct Names<'a> {
    /// Each with the module that declares it.
    pub(crate) items: Vec<(String, &'a Item)>,
    scopes: BTreeMap<String, BTreeSet<Binding>>,
    imports: Vec<Import>,
}

pub(crate) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// The name of an item that has one, and whether it is public.
pub(crate) fn declared(item: &Item) -> Option<(&Ident, bool)> {
    let (name, visibility) = match item {
        Item::Const(item) => (&item.ident, &item.vis),
        Item::Enum(item) => (&item.ident, &item.vis),
        Item::ExternCrate(item) => (&item.ident, &item.vis),
        Item::Fn(item) => (&item.sig.ident, &item.vis),
        Item::Mod(item) => (&item.ident, &item.vis),
        Item::Static(item) => (&item.ident, &item.vis),
        Item::Struct(item) => (&item.ident, &item.vis),
        Item::Trait(item) => (&item.ident, &item.vis),
        Item::Type(item) => (&item.ident, &item.vis),
        Item::Union(item) => (&item.ident, &item.vis),
        _ => return None,
    };
    Some((name, is_public(visibility)))
}

impl<'a> Names<'a> {
    pub(crate) fn of(files: &'a [(String, syn::File)]) -> Self {
        let mut names = Self::default();
        for (name, file) in files.iter().filter(|(name, _)| name != "main") {
            let module = if name == "lib" { "crate".into() } else { format!("crate::{}", name.replace('/', "::")) };
            names.declare(&module, &file.items);
        }
        // An import may depend on others, in any order.
        let mut has_grown = true;
        while has_grown {
            has_grown = false;
            for import in &names.imports {
                for Binding { name, is_public, item } in names.resolve(&import.module, &import.path) {
                    let name = if import.name == "*" { name } else { import.name.clone() };
                    let binding = Binding { name, is_public: is_public && import.is_public, item };
                    has_grown |= names.scopes.entry(import.module.clone()).or_default().insert(binding);
                }
            }
        }
        names
    }

    fn declare(&mut self, module: &str, items: &'a [Item]) {
        for item in items {
            match item {
                Item::Mod(syn::ItemMod { attrs, .. }) | Item::Impl(syn::ItemImpl { attrs, .. })
                    if has(attrs, "cfg", &["test"]) =>
                {
                    continue;
                }
                Item::Mod(syn::ItemMod { ident, content: Some((_, items)), .. }) => {
                    self.declare(&format!("{module}::{ident}"), items);
                }
                Item::Use(item) => self.import(module, &[], &item.tree, is_public(&item.vis)),
                _ => {}
            }
            let binding = declared(item).map(|(name, is_public)| Binding {
                name: name.to_string(),
                is_public,
                item: self.items.len(),
            });
            self.scopes.entry(module.into()).or_default().extend(binding);
            self.items.push((module.into(), item));
        }
    }

    fn import(&mut self, module: &str, prefix: &[String], tree: &UseTree, is_public: bool) {
        let with = |last: String| if last == "self" { prefix.to_vec() } else { [prefix, &[last]].concat() };
        let (path, name) = match tree {
            UseTree::Path(path) => return self.import(module, &with(path.ident.to_string()), &path.tree, is_public),
            UseTree::Group(all) => return all.items.iter().for_each(|one| self.import(module, prefix, one, is_public)),
            UseTree::Name(leaf) => (with(leaf.ident.to_string()), None),
            UseTree::Rename(leaf) => (with(leaf.ident.to_string()), Some(leaf.rename.to_string())),
            UseTree::Glob(_) => (with("*".into()), None),
        };
        let name = name.unwrap_or_else(|| path.last().unwrap().clone());
        self.imports.push(Import { module: module.into(), path, name, is_public });
    }

    /// What `path` names in `module`: nothing if it is another crate's.
    pub(crate) fn resolve(&self, module: &str, path: &[String]) -> Vec<Binding> {
        let (first, rest) = path.split_first().unwrap();
        let mut found = self.scope(module).filter(|binding| first == "*" || binding.name == *first);
        let next = match first.as_str() {
            _ if rest.is_empty() => return found.cloned().collect(),
            "crate" => Some("crate".into()),
            "self" => Some(module.into()),
            "super" => module.rsplit_once("::").map(|(parent, _)| parent.into()),
            _ => found.find_map(|binding| self.as_module(binding)),
        };
        next.map(|next| self.resolve(&next, rest)).unwrap_or_default()
    }

    pub(crate) fn scope(&self, module: &str) -> impl Iterator<Item = &Binding> {
        self.scopes.get(module).into_iter().flatten()
    }

    pub(crate) fn as_module(&self, binding: &Binding) -> Option<String> {
        let (parent, Item::Mod(module)) = &self.items[binding.item] else { return None };
        Some(format!("{parent}::{}", module.ident))
    }

    /// The paths that are re-exported and name no item of this crate, such as a variant or another crate's type.
    pub(crate) fn other_exports(&self) -> impl Iterator<Item = String> {
        let exports = self.imports.iter().filter(|import| import.is_public);
        exports.filter(|it| self.resolve(&it.module, &it.path).is_empty()).map(|it| it.path.join("::"))
    }
}
