//! Finds the types that share a name.

use std::collections::BTreeMap;

use syn::Item;

use super::names::{Names, declared};
use super::store_of;

/// Each of these has the same role in every store that has it.
const ROLES: [&str; 5] = ["ClaimState", "Client", "Connection", "Connector", "Survey"];

/// The private types that have the name of another type, as `module::Name`. A public type keeps its released name.
pub(super) fn private_types(modules: &[(String, syn::File)]) -> Vec<String> {
    let names = Names::of(modules);
    let mut by_name = BTreeMap::<String, Vec<(&str, bool)>>::new();
    for (module, item) in &names.items {
        if matches!(item, Item::Enum(_) | Item::Struct(_) | Item::Trait(_) | Item::Type(_) | Item::Union(_)) {
            let (name, is_public) = declared(item).unwrap();
            by_name.entry(name.to_string()).or_default().push((module, is_public));
        }
    }

    let is_in_store = |module: &str| store_of(&module["crate::".len()..].replace("::", "/")).is_some();
    let mut found = Vec::new();
    for (name, types) in by_name {
        let is_role = ROLES.contains(&&*name) && types.iter().all(|(module, _)| is_in_store(module));
        if types.len() > 1 && !is_role {
            let private = types.iter().filter(|(_, is_public)| !is_public);
            found.extend(private.map(|(module, _)| format!("{module}::{name}")));
        }
    }
    found
}
