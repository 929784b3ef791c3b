//! Finds the types that share a name.

use std::collections::BTreeMap;

use syn::Item;

use super::items::has;
use super::store_of;

/// Each of these has the same role in every store that has it.
const ROLES: [&str; 5] = ["ClaimState", "Client", "Connection", "Connector", "Survey"];

/// The names of the types that `items` declare outside their unit tests.
fn type_names(items: &[Item]) -> Vec<String> {
    let of_item = |item: &Item| match item {
        Item::Enum(syn::ItemEnum { ident, .. })
        | Item::Struct(syn::ItemStruct { ident, .. })
        | Item::Trait(syn::ItemTrait { ident, .. })
        | Item::Type(syn::ItemType { ident, .. })
        | Item::Union(syn::ItemUnion { ident, .. }) => vec![ident.to_string()],
        Item::Mod(syn::ItemMod { attrs, content: Some((_, items)), .. }) if !has(attrs, "cfg", &["test"]) => {
            type_names(items)
        }
        _ => Vec::new(),
    };
    items.iter().flat_map(of_item).collect()
}

/// Each name that several types have, with their modules.
pub(super) fn shared_names(modules: &[(String, syn::File)]) -> BTreeMap<String, Vec<&str>> {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for (module, file) in modules {
        for name in type_names(&file.items) {
            by_name.entry(name).or_default().push(module.as_str());
        }
    }

    by_name.retain(|name, modules| {
        let is_role = ROLES.contains(&name.as_str()) && modules.iter().all(|module| store_of(module).is_some());
        modules.len() > 1 && !is_role
    });
    by_name
}
