//! What src declares and what it uses. rustc reports only private dead code, and most of the library is public for the
//! tests' sake. Matching is by name, so a field or method counts as used if any of that name is.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ImplItem, Item, Member, Type, UseTree, Visibility};

/// Names are spelled as they are used: `.field`, `.method()`, `Type::member`, or plain for types, functions and constants.
#[derive(Default)]
pub(crate) struct Items {
    /// Each with its module.
    public: Vec<(String, String)>,
    used: BTreeSet<String>,
    module: String,
    /// The parent of each name that this module imports, such as the enum of a variant.
    imports: BTreeMap<String, String>,
    /// What `Self` means here.
    owner: String,
    in_pattern: bool,
}

pub(crate) fn has(attributes: &[Attribute], name: &str, words: &[&str]) -> bool {
    let mut lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.any(|list| list.path.is_ident(name) && words.iter().any(|word| list.tokens.to_string().contains(word)))
}

impl Items {
    pub(crate) fn of(files: &[(String, syn::File)]) -> Self {
        let mut items = Self::default();
        for (module, file) in files {
            items.module.clone_from(module);
            items.imports.clear();
            items.visit_file(file);
        }
        items
    }

    /// Fields that are never read, variants that are never constructed, and other items that are never named.
    pub(crate) fn unused(&self) -> Vec<String> {
        let unused = self.public.iter().filter(|(name, _)| !self.used.contains(name));
        unused.map(|(name, module)| format!("{module}: {name}")).collect()
    }

    fn declare(&mut self, visibility: &Visibility, name: String) {
        if matches!(visibility, Visibility::Public(_)) {
            self.public.push((name, self.module.clone()));
        }
    }

    fn read(&mut self, member: &Member) {
        if let Member::Named(name) = member {
            self.used.insert(format!(".{name}"));
        }
    }
}

impl Visit<'_> for Items {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Mod(module) if has(&module.attrs, "cfg", &["test"]) => return,
            Item::Fn(item) => self.declare(&item.vis, item.sig.ident.to_string()),
            Item::Const(item) => self.declare(&item.vis, item.ident.to_string()),
            Item::Static(item) => self.declare(&item.vis, item.ident.to_string()),
            Item::Type(item) => self.declare(&item.vis, item.ident.to_string()),
            Item::Trait(item) => self.declare(&item.vis, item.ident.to_string()),
            Item::Struct(item) => {
                self.declare(&item.vis, item.ident.to_string());
                // Derived code reads the fields.
                if !has(&item.attrs, "derive", &["Serialize"]) {
                    for field in &item.fields {
                        field.ident.iter().for_each(|name| self.declare(&field.vis, format!(".{name}")));
                    }
                }
            }
            Item::Enum(item) => {
                self.declare(&item.vis, item.ident.to_string());
                // Derived code constructs the variants.
                let is_parsed = has(&item.attrs, "derive", &["Deserialize", "Subcommand", "ValueEnum"]);
                for variant in &item.variants {
                    if !is_parsed && !variant.attrs.iter().any(|attribute| attribute.path().is_ident("default")) {
                        self.declare(&item.vis, format!("{}::{}", item.ident, variant.ident));
                    }
                    let fields = variant.fields.iter().filter_map(|field| field.ident.as_ref());
                    fields.for_each(|name| self.declare(&item.vis, format!(".{name}")));
                }
            }
            _ => {}
        }
        visit::visit_item(self, item);
    }

    fn visit_trait_item_fn(&mut self, method: &syn::TraitItemFn) {
        self.public.push((format!(".{}()", method.sig.ident), self.module.clone()));
        visit::visit_trait_item_fn(self, method);
    }

    /// Skips the header: implementing a type does not use it.
    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        let Type::Path(owner) = &*block.self_ty else { return visit::visit_item_impl(self, block) };
        let owner = &owner.path.segments.last().unwrap().ident;
        let outer = std::mem::replace(&mut self.owner, owner.to_string());
        for item in &block.items {
            match item {
                ImplItem::Fn(f) if f.sig.receiver().is_some() => self.declare(&f.vis, format!(".{}()", f.sig.ident)),
                ImplItem::Fn(f) => self.declare(&f.vis, format!("{owner}::{}", f.sig.ident)),
                ImplItem::Const(item) => self.declare(&item.vis, format!("{owner}::{}", item.ident)),
                _ => {}
            }
            self.visit_impl_item(item);
        }
        self.owner = outer;
    }

    fn visit_expr(&mut self, expr: &Expr) {
        self.in_pattern = false;
        match expr {
            Expr::Field(field) => self.read(&field.member),
            Expr::MethodCall(call) => self.used.extend([format!(".{}()", call.method)]),
            // Assigning to a field does not read it.
            Expr::Assign(assign) => {
                visit::visit_expr(self, &assign.left);
                return self.visit_expr(&assign.right);
            }
            _ => {}
        }
        visit::visit_expr(self, expr);
    }

    fn visit_pat(&mut self, pattern: &syn::Pat) {
        if let syn::Pat::Struct(pattern) = pattern {
            pattern.fields.iter().for_each(|field| self.read(&field.member));
        }
        self.in_pattern = true;
        visit::visit_pat(self, pattern);
        self.in_pattern = false;
    }

    fn visit_use_path(&mut self, path: &syn::UsePath) {
        let trees =
            if let UseTree::Group(group) = &*path.tree { group.items.iter().collect() } else { vec![&*path.tree] };
        for tree in trees {
            if let UseTree::Name(name) = tree {
                self.imports.insert(name.ident.to_string(), path.ident.to_string());
            }
        }
        visit::visit_use_path(self, path);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let names: Vec<_> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        if let [name] = &names[..]
            && let Some(parent) = self.imports.get(name).filter(|_| !self.in_pattern)
        {
            self.used.insert(format!("{parent}::{name}"));
        }
        // Matching a variant does not construct it; matching a constant uses it.
        if let [.., owner, member] = &names[..]
            && !(self.in_pattern && member.contains(char::is_lowercase))
        {
            let owner = if owner == "Self" { &self.owner } else { owner };
            self.used.extend([format!("{owner}::{member}"), format!(".{member}()")]);
        }
        self.used.extend(names);
        visit::visit_path(self, path);
    }

    /// A format string may capture a constant.
    fn visit_lit_str(&mut self, text: &syn::LitStr) {
        let text = text.value();
        self.used.extend(text.split('{').skip(1).filter_map(|rest| Some(rest.split_once(['}', ':'])?.0.to_owned())));
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_expr(&super::arguments(call));
    }

    /// clap's attributes name functions and constants.
    fn visit_meta_list(&mut self, list: &syn::MetaList) {
        if let Ok(arguments) = syn::parse_str(&format!("[{}]", list.tokens)) {
            self.visit_expr(&arguments);
        }
    }
}

#[test]
fn planted_faults_are_found() {
    let declares = "pub struct S { pub read: u8, pub written: u8 } pub enum E { Made, Matched, Bare } pub struct Idle;
        impl Idle { pub fn new() {} pub fn idle(self) {} } impl S { pub fn new() {} pub fn called(self) {} }
        pub const SHOWN: u8 = 1; pub const SPARE: u8 = 2; pub fn tested() {}";
    let uses = r#"#[cfg(test)] mod tests { fn t() { tested() } }
        use a::E::{Bare, Matched}; fn g() { matches!(Bare, Matched); }
        fn f() { S::new().written = 1; format!("{SHOWN}{}", s.read); matches!(E::Made, E::Matched if s.called()); }"#;
    let items = Items::of(&super::parse([("a", declares), ("b", uses)]));
    let unused = [".written", "E::Matched", "Idle", "Idle::new", ".idle()", "SPARE", "tested"];
    assert_eq!(items.unused(), unused.map(|name| format!("a: {name}")));
}
