//! The public Rust interface as lines of text, which do not say where an item is declared.
//!
//! Each public path has a line. The members of a type stand under the type's name, since some types have no path.

use std::collections::BTreeSet;

use quote::{ToTokens, quote};
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Fields, FnArg, Generics, ImplItem, Item, Signature, Token, TraitItem};

use super::names::{Names, declared, is_public};

/// The modules of other crates that have an `Error` and a `Result` of their own.
const OWN_ERRORS: [&str; 5] = ["anyhow", "fmt", "io", "nix", "serde_json"];

pub(crate) fn of(files: &[(String, syn::File)]) -> BTreeSet<String> {
    let names = Names::of(files);
    let mut lines = paths(&names, "crate", "rlock");
    lines.extend(names.other_exports().map(|path| format!("use {path}")));
    for (module, item) in &names.items {
        match (item, declared(item)) {
            (Item::Impl(block), _) if is_visible(&names, module, block) => lines.extend(implemented(block)),
            (Item::Impl(block), _) => lines.extend(implied(&names, module, block)),
            (Item::Macro(item), _) if is_marked(&item.attrs, "macro_export") => {
                lines.push(format!("macro {}", text(&item.ident)));
            }
            // The lint `unreachable_pub` leaves `pub` only on what another crate can reach.
            (_, Some((name, true))) => lines.extend(members(item).iter().map(|member| format!("{name} {member}"))),
            _ => {}
        }
    }
    lines.into_iter().collect()
}

fn paths(names: &Names<'_>, module: &str, prefix: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for binding in names.scope(module).filter(|binding| binding.is_public) {
        let path = format!("{prefix}::{}", binding.name);
        let what = match names.items[binding.item].1 {
            Item::Mod(_) => "mod".into(),
            Item::Fn(item) => signature(&item.sig),
            Item::Const(item) => format!("const {}", text(&item.ty)),
            Item::Static(item) => format!("static {}", text(&item.ty)),
            item => format!("= {}", declared(item).unwrap().0),
        };
        lines.push(format!("{path} {what}"));
        lines.extend(names.as_module(binding).iter().flat_map(|module| paths(names, module, &path)));
    }
    lines
}

fn members(item: &Item) -> Vec<String> {
    match item {
        Item::Struct(item) => {
            let mut lines = header("struct", &item.generics, &item.attrs);
            lines.extend(item.fields.iter().zip(fields(&item.fields)).map(|(field, line)| {
                // With one of those, no caller can build the struct.
                if is_public(&field.vis) { format!("field {line}") } else { "field (private)".into() }
            }));
            lines
        }
        Item::Enum(item) => {
            let mut lines = header("enum", &item.generics, &item.attrs);
            for variant in &item.variants {
                let name = &variant.ident;
                if let Fields::Named(_) = variant.fields {
                    lines.push(format!("variant {name} {{}}"));
                    lines.extend(fields(&variant.fields).map(|field| format!("variant {name}.{field}")));
                } else {
                    let types = variant.fields.iter().map(|field| format!(" ({})", text(&field.ty)));
                    lines.push(format!("variant {name}{}", types.collect::<String>()));
                }
            }
            lines
        }
        Item::Trait(item) => {
            let mut lines = header("trait", &item.generics, &item.attrs);
            lines.extend(item.supertraits.iter().map(|bound| format!("requires {}", text(bound))));
            lines.extend(item.items.iter().map(|member| match member {
                TraitItem::Fn(method) if method.default.is_some() => format!("provides {}", signature(&method.sig)),
                TraitItem::Fn(method) => format!("requires {}", signature(&method.sig)),
                other => text(other),
            }));
            lines
        }
        Item::Type(item) => vec![format!("type{} = {}", bounds(&item.generics), text(&item.ty))],
        _ => Vec::new(),
    }
}

fn header(kind: &str, generics: &Generics, attributes: &[Attribute]) -> Vec<String> {
    let mut lines = vec![format!("{kind}{}", bounds(generics))];
    lines.extend(is_marked(attributes, "non_exhaustive").then(|| "non_exhaustive".into()));
    for derive in attributes.iter().filter(|attribute| attribute.path().is_ident("derive")) {
        let traits = derive.parse_args_with(Punctuated::<syn::Path, Token![,]>::parse_terminated).unwrap();
        lines.extend(traits.iter().map(|name| format!("impl {}", text(name))));
    }
    lines
}

fn is_marked(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident(name))
}

fn fields(fields: &Fields) -> impl Iterator<Item = String> {
    fields.members().zip(fields).map(|(name, field)| format!("{}: {}", text(&name), text(&field.ty)))
}

/// Whether the block's header names only public items.
fn is_visible(names: &Names<'_>, module: &str, block: &syn::ItemImpl) -> bool {
    struct Paths(Vec<Vec<String>>);
    impl Visit<'_> for Paths {
        fn visit_path(&mut self, path: &syn::Path) {
            self.0.push(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
            visit::visit_path(self, path);
        }

        fn visit_attribute(&mut self, _: &Attribute) {}

        fn visit_impl_item(&mut self, _: &ImplItem) {}
    }
    let mut paths = Paths(Vec::new());
    paths.visit_item_impl(block);
    let mut found = paths.0.iter().flat_map(|path| names.resolve(module, path));
    found.all(|binding| declared(names.items[binding.item].1).unwrap().1)
}

/// The public traits that a public type gets from a private one, through `impl<T: Private> Public for T`.
fn implied(names: &Names<'_>, module: &str, block: &syn::ItemImpl) -> Vec<String> {
    let Some((private, _)) = &block.trait_ else { return Vec::new() };
    let is_public = |name: &str| {
        let mut bindings = names.resolve(module, &[name.into()]).into_iter();
        bindings.any(|binding| declared(names.items[binding.item].1).unwrap().1)
    };
    let blankets = names.items.iter().filter_map(|(_, item)| match item {
        Item::Impl(other) if bounds(&other.generics) == format!("<{}: {}>", text(&other.self_ty), text(private)) => {
            Some(text(&other.trait_.as_ref()?.0))
        }
        _ => None,
    });
    let owner = text(&block.self_ty);
    blankets.filter(|name| is_public(&owner) && is_public(name)).map(|name| format!("{owner} impl {name}")).collect()
}

fn implemented(block: &syn::ItemImpl) -> Vec<String> {
    let members = block.items.iter().filter_map(|member| match member {
        ImplItem::Fn(it) if is_public(&it.vis) => Some(signature(&it.sig)),
        ImplItem::Const(it) if is_public(&it.vis) => Some(format!("const {}: {}", it.ident, text(&it.ty))),
        ImplItem::Type(it) => Some(format!("type {} = {}", it.ident, text(&it.ty))),
        _ => None,
    });
    let of_trait = block.trait_.iter().map(|(name, _)| format!("impl{} {}", bounds(&block.generics), text(name)));
    members.chain(of_trait).map(|member| format!("{} {member}", text(&block.self_ty))).collect()
}

/// Without the names of the parameters, which no caller sees.
fn signature(signature: &Signature) -> String {
    let Signature { constness, asyncness, safety, ident, generics, inputs, output, .. } = signature;
    let types = inputs.iter().map(|input| match input {
        FnArg::Typed(input) => text(&input.ty),
        FnArg::Receiver(receiver) => text(receiver).trim_start_matches("mut ").into(),
    });
    let head = text(&quote!(#constness #asyncness #safety fn #ident));
    format!("{head}{}({}) {}", bounds(generics), types.collect::<Vec<_>>().join(", "), text(output)).trim_end().into()
}

fn bounds(generics: &Generics) -> String {
    let clause = &generics.where_clause;
    text(&quote!(#generics #clause))
}

/// Without the modules in paths, which depend on a file's imports.
fn text(syntax: &impl ToTokens) -> String {
    let tokens = syntax.to_token_stream().to_string();
    let parts: Vec<_> = tokens.split(" :: ").collect();
    let mut text = String::new();
    for (part, next) in parts.iter().zip(&parts[1..]) {
        let (before, last) = part.split_at(part.trim_end_matches(|c: char| c.is_alphanumeric() || c == '_').len());
        let is_ambiguous = ["Error", "Result"].iter().any(|name| next.starts_with(name));
        let is_kept = !last.starts_with(char::is_lowercase) || is_ambiguous && OWN_ERRORS.contains(&last);
        text.extend(if is_kept { [part, "::"] } else { [before, ""] });
    }
    text.push_str(parts.last().unwrap());
    [" <", "< ", " >", " ,", "& ", " :", " ;"].iter().fold(text, |text, mark| text.replace(mark, mark.trim()))
}
