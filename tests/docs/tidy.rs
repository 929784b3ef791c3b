//! The house rules: which file may use which, and what must not appear in the source.

mod homonyms;
mod items;
mod linux;
mod paths;

use std::fs;
use std::path::Path;

use items::Items;

/// The layers, highest first. A file may use its own layer and those after it, so `net` cannot use any store.
const LAYERS: &str = "main lib subcommand run report settings cli registry ci lock keeper child signal \
                      store/* store job claim key net exit trace clock timing suggestion secret text file sys";

/// Public items that src does not use, each with the reason to keep it.
const KEPT_UNUSED: &[&str] = &[
    "cli/lock: .exclusive",       // names the default; clap only checks it for conflicts
    "store/features: .remembers", // the suites ask a store what to expect of it
];

/// The path (relative to the package) and text of every file at or below these paths.
fn files(paths: &[&str]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for &path in paths {
        let full = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
        if let Ok(entries) = fs::read_dir(&full) {
            let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            // Editors keep their swap files under hidden names.
            found.extend(
                names.filter(|name| !name.starts_with('.')).flat_map(|name| files(&[&format!("{path}/{name}")])),
            );
        } else {
            found.push((path.to_owned(), fs::read_to_string(full).unwrap()));
        }
    }
    found
}

fn parse<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<(String, syn::File)> {
    files.into_iter().map(|(module, text)| (module.to_owned(), syn::parse_file(text).expect(module))).collect()
}

/// The modules of src (`store/redis/url`), except those that contain only tests.
fn modules() -> Vec<(String, syn::File)> {
    let files = files(&["src"]);
    let texts = files.iter().filter_map(|(path, text)| Some((path["src/".len()..].strip_suffix(".rs")?, &**text)));
    let for_tests: Vec<_> = texts.clone().flat_map(|(module, text)| test_modules(module, text)).collect();
    parse(texts.filter(|(module, _)| !for_tests.iter().any(|parent| is_within(module, parent))))
}

/// The modules that the file of `parent` declares under `#[cfg(test)]`.
fn test_modules(parent: &str, text: &str) -> Vec<String> {
    let folder = if parent == "lib" { String::new() } else { format!("{parent}/") };
    let items = text.split("#[cfg(test)]\n").skip(1).filter_map(|rest| rest.lines().next());
    let names = items.filter_map(|item| item.split_once("mod ")?.1.strip_suffix(';'));
    names.map(|name| format!("{folder}{name}")).collect()
}

/// A macro's arguments as an expression, because syn does not look inside macros. Empty if they are not Rust syntax.
fn arguments(call: &syn::Macro) -> syn::Expr {
    let text = call.tokens.to_string();
    let commas: Vec<_> = if call.path.is_ident("matches") { text.match_indices(',').collect() } else { Vec::new() };
    let as_match = commas.into_iter().map(|(at, _)| format!("match ({}) {{ {} => () }}", &text[..at], &text[at + 1..]));
    as_match.chain([format!("[{text}]"), "[]".into()]).find_map(|text| syn::parse_str(&text).ok()).unwrap()
}

fn is_within(module: &str, parent: &str) -> bool {
    Path::new(module).starts_with(parent)
}

/// The position in [`LAYERS`] of the longest name that contains the module.
fn layer(module: &str) -> usize {
    let module = if store_of(module).is_some() { "store/*" } else { module };
    let layers = LAYERS.split(' ').enumerate().filter(|(_, layer)| is_within(module, layer));
    layers.max_by_key(|(_, layer)| layer.len()).unwrap_or_else(|| panic!("add {module} to LAYERS")).0
}

/// The store that a module belongs to. No store may use another.
fn store_of(module: &str) -> Option<&str> {
    const SHARED: [&str; 16] = [
        "access",
        "backend",
        "bulk",
        "doctor",
        "endpoints",
        "error",
        "features",
        "glob",
        "lockstep",
        "own_client",
        "policy",
        "records",
        "shared_keys",
        "status",
        "transfer",
        "url",
    ];
    module.strip_prefix("store/")?.split('/').next().filter(|name| !SHARED.contains(name))
}

#[track_caller]
fn assert_none<T: std::fmt::Debug>(offenders: impl IntoIterator<Item = T>) {
    let offenders = Vec::from_iter(offenders);
    assert!(offenders.is_empty(), "{offenders:#?}");
}

#[test]
#[ignore = "slow: takes 5 s"]
fn dependencies_point_down() {
    assert!(["registry", "store/redis/url", "store/glob", "net/poll"].map(layer).is_sorted_by(|a, b| a < b));
    assert_none(paths::dependencies(&modules()).iter().flat_map(|(module, used)| {
        let own = layer(module);
        let is_sibling = move |used: &str| layer(used) == own && store_of(used) != store_of(module);
        used.iter()
            .filter(move |used| layer(used) < own || is_sibling(used))
            .map(move |used| format!("{module} uses {used}"))
    }));
}

#[test]
#[ignore = "slow: takes 8 s"]
fn dependencies_have_no_cycles() {
    assert_none(paths::cycles(&paths::dependencies(&modules())));
}

#[test]
#[ignore = "slow: takes 5 s"]
fn src_uses_all_its_public_items() {
    let mut unused = Items::of(&modules()).unused();
    unused.sort();
    assert_eq!(unused, KEPT_UNUSED);
}

#[test]
#[ignore = "slow: takes 5 s"]
fn every_type_has_its_own_name() {
    assert_none(homonyms::shared_names(&modules()));
}

#[test]
#[ignore = "slow: takes 5 s"]
fn only_sys_knows_linux() {
    for (module, file) in modules().iter().filter(|(module, _)| !is_within(module, "sys")) {
        assert_none(linux::uses(file).iter().map(|name| format!("{module} uses {name}")));
    }
}

/// A file that no `mod`, `include_str!` or script names would rot unnoticed.
#[test]
#[ignore = "slow: takes 8 s"]
fn every_file_is_used() {
    let all = files(&["src", "tests", "benches", "scripts", ".ci/run"]);
    let is_used = |path: &str| {
        let (folder, name) = path.rsplit_once('/').unwrap();
        let stem = name.strip_suffix(".rs");
        let is_root = matches!(name, "main.rs" | "lib.rs" | "mod.rs" | "build.rs" | "Cargo.toml")
            || matches!(folder, "tests" | "scripts" | "scripts/guest/scenarios" | "benches" | ".ci");
        let parents = [".rs", "/main.rs", "/lib.rs", "/mod.rs"].map(|end| format!("{folder}{end}"));
        let mut users =
            all.iter().filter(|(user, _)| if stem.is_some() { parents.contains(user) } else { user != path });
        let mention = stem.map_or(name.to_owned(), |stem| format!("mod {stem};"));
        is_root || users.any(|(_, text)| text.lines().any(|line| line.contains(&mention) && !is_comment(line)))
    };
    assert_none(all.iter().map(|(path, _)| path).filter(|path| !is_used(path)));
}

/// All Rust files but this test's own, which quote what they ban.
fn sources() -> impl Iterator<Item = (String, String)> {
    let is_rust = |path: &str| Path::new(path).extension().is_some_and(|end| end == "rs");
    files(&["src", "tests"]).into_iter().filter(move |(path, _)| is_rust(path) && !path.contains("/tidy"))
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

#[test]
fn nothing_is_unfinished_and_only_sys_is_unsafe() {
    let banned = ["dbg!(", "todo!(", "unimplemented!(", "TODO", "FIXME", "XXX", "#[ignore]"];
    for (path, text) in sources() {
        let must_be_safe = path.starts_with("src/") && !path.starts_with("src/sys");
        let offenders = text.lines().zip(1..).filter(|(line, _)| {
            let is_unsafe = line.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "unsafe");
            banned.iter().any(|word| line.contains(word)) || must_be_safe && is_unsafe && !is_comment(line)
        });
        assert_none(offenders.map(|(line, number)| format!("{path}:{number}: {line}")));
    }
}

#[test]
fn every_lint_exception_gives_a_reason() {
    for (path, text) in sources() {
        for rest in
            ["#[allow(", "#![allow(", "#[expect(", "#![expect("].iter().flat_map(|form| text.split(form).skip(1))
        {
            let lints = rest.split(")]").next().unwrap();
            assert!(lints.contains("reason = \""), "{path}: no reason for {lints}");
        }
    }
}

/// Cargo.lock leaves that parser without its tables for Unicode host names.
#[test]
fn src_parses_no_url_with_the_redis_crate() {
    let entries = ["redis::Client", "ConnectionInfo", "parse_redis_url"];
    let offenders = files(&["src"]).into_iter().filter(|(_, text)| entries.iter().any(|entry| text.contains(entry)));
    assert_none(offenders.map(|(path, _)| path));
}
