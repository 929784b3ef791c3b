//! The program uses nothing in `compat`, neither directly nor through the modules that re-export it.

use quote::ToTokens as _;
use syn::visit::{self, Visit};
use syn::{Item, UseTree};

use super::items::has;
use super::{assert_none, is_within, modules, parse};

const NAMES: &str = "compat Store StoreUrl SearchEvent Listed BatchResult run_on check_detached refusal_of_run";
const METHODS: &str = "obey obey_noted obey_together look can";

#[derive(Default)]
struct Uses(Vec<String>);

/// Whether it is `pub use crate::compat::in_x::*`, which keeps a module's released paths.
fn is_re_export(item: &syn::ItemUse) -> bool {
    let mut tree = &item.tree;
    while let UseTree::Path(path) = tree {
        tree = &path.tree;
    }
    matches!((&item.vis, tree), (syn::Visibility::Public(_), UseTree::Glob(_)))
}

impl Visit<'_> for Uses {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Mod(module) if module.content.is_none() || has(&module.attrs, "cfg", &["test"]) => {}
            Item::Use(item) if is_re_export(item) => {}
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_ident(&mut self, name: &syn::Ident) {
        self.0.extend(NAMES.split(' ').find(|banned| name == banned).map(String::from));
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        // Views have a `line` too, and files an `open`.
        let receiver = call.receiver.to_token_stream().to_string();
        let is_of_store = receiver.ends_with("store") && (call.method == "line" || call.method == "open");
        // A `Url` dereferences to the released trait.
        let is_of_url = ["store . url", "settings . url"].iter().any(|end| receiver.ends_with(end))
            && receiver.contains("settings")
            && !["backend", "name", "clone"].iter().any(|own| call.method == own);
        if is_of_store || is_of_url || METHODS.split(' ').any(|banned| call.method == banned) {
            self.0.push(call.method.to_string());
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_expr(&super::arguments(call));
    }
}

fn uses(file: &syn::File) -> Vec<String> {
    let mut uses = Uses::default();
    uses.visit_file(file);
    uses.0
}

#[test]
#[ignore = "slow: takes 5 s"]
fn only_compat_knows_the_released_store() {
    for (module, file) in modules().iter().filter(|(module, _)| !is_within(module, "compat")) {
        assert_none(uses(file).iter().map(|name| format!("{module} uses {name}")));
    }
}

#[test]
fn planted_uses_are_found() {
    let text = "pub use crate::compat::in_run::*; use crate::compat::X; use crate::store::Store;
        fn f() { a.obey(); format!(\"\", a.can()); self.store.line(); view.line(); settings.url.advice(); }";
    assert_eq!(uses(&parse([("run", text)])[0].1), ["compat", "Store", "obey", "can", "line", "advice"]);
}
