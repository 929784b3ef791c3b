//! The house rules: which file may use which, and what nobody may write.

mod paths;

use std::fs;
use std::path::{Path, PathBuf};

use paths::{circle, names};

/// The layers, highest first. A file uses only what stands below its own line; the lowest line of a path's beginning
/// counts (`store/redis/url.rs` is `store/redis`).
const LAYERS: &[&str] = &[
    "main",
    "lib",
    "command",
    "run",
    "report",
    "settings",
    "cli",
    "stores",
    "hold",
    "nest",
    "keeper",
    "child",
    "signal",
    "store/local",
    "store/redis",
    "store",
    "net",
    "claim",
    "key",
    "exit",
    "clock",
    "timing",
    "text",
    "file",
    "proc",
    "sys",
];

/// The most lines in a file of src, with its comments and tests. How long a function may be is in `clippy.toml`.
const MOST_LINES: usize = 500;

struct Source {
    /// Its path below the package.
    path: String,
    text: String,
}

impl Source {
    fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(at, line)| (at + 1, line))
    }

    /// Its name below `src`, without the ending.
    fn module(&self) -> Option<&str> {
        self.path.strip_prefix("src/")?.strip_suffix(".rs")
    }

    fn is_tests(&self) -> bool {
        self.path.ends_with("tests.rs")
    }
}

fn sources(folder: &str) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut found, mut folders) = (Vec::new(), vec![root.join(folder)]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path: PathBuf = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                found.push(Source { path: path.strip_prefix(root).unwrap().to_str().unwrap().to_owned(), text });
            }
        }
    }
    assert!(!found.is_empty());
    found
}

/// The rules' own examples are not held to them.
fn all() -> Vec<Source> {
    let tests = sources("tests").into_iter().filter(|source| !source.path.starts_with("tests/docs/tidy"));
    sources("src").into_iter().chain(tests).collect()
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

/// The layer of a module such as `store/redis/url`.
fn layer(module: &str) -> Option<usize> {
    let is_in = |layer: &str| module == layer || module.strip_prefix(layer).is_some_and(|rest| rest.starts_with('/'));
    LAYERS.iter().enumerate().filter(|(_, layer)| is_in(layer)).max_by_key(|(_, layer)| layer.len()).map(|(at, _)| at)
}

/// The files of src with their text, by module.
fn modules() -> Vec<(String, String)> {
    let all = sources("src").into_iter().filter(|source| !source.is_tests());
    all.map(|source| (source.module().unwrap().to_owned(), source.text)).collect()
}

#[test]
fn dependencies_point_down() {
    let mut wrong = Vec::new();
    for (module, named) in names(&modules()) {
        let own = layer(&module).unwrap_or_else(|| panic!("{module} stands in no layer; add it to LAYERS"));
        for name in named {
            let other = layer(&name).unwrap();
            // A file below another's folder uses its own layer, or what stands below.
            if other < own {
                wrong.push(format!("{module} uses {name}, which stands above it"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn no_file_leads_back_to_itself() {
    assert_eq!(circle(&names(&modules())), None);
}

/// A file that no `mod` names is not compiled, and nobody would notice.
#[test]
fn every_file_is_part_of_the_program() {
    let all = modules();
    for (module, _) in all.iter().filter(|(module, _)| !matches!(module.as_str(), "main" | "lib")) {
        let (parent, name) = module.rsplit_once('/').unwrap_or(("lib", module));
        let text =
            &all.iter().find(|(module, _)| module == parent).unwrap_or_else(|| panic!("{parent}.rs is missing")).1;
        assert!(text.contains(&format!("mod {name};")), "{parent}.rs does not name {module}.rs");
    }
}

#[test]
fn layers_are_told_by_the_longest_name() {
    assert_eq!(layer("store/redis/url").map(|at| LAYERS[at]), Some("store/redis"));
    assert_eq!((layer("stores").map(|at| LAYERS[at]), layer("nowhere")), (Some("stores"), None));
}

#[test]
fn the_map_names_every_file() {
    let map = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/lib.rs")).unwrap();
    for source in sources("src").iter().filter(|source| !source.is_tests()) {
        let name = source.path.strip_prefix("src/").unwrap();
        assert!(map.contains(&format!("`{name}`")), "{name} is missing in the map in src/lib.rs");
    }
}

#[test]
fn files_stay_short() {
    for source in sources("src") {
        let lines = source.text.lines().count();
        assert!(lines <= MOST_LINES, "{} has {lines} lines; divide it", source.path);
    }
}

#[test]
fn nothing_unfinished_or_unsafe_is_left() {
    let banned = ["dbg!(", "todo!(", "unimplemented!(", "TODO", "FIXME", "XXX", "#[ignore]"];
    let mut wrong = Vec::new();
    for source in all() {
        for (number, line) in source.lines() {
            for word in banned.iter().filter(|word| line.contains(*word)) {
                wrong.push(format!("{}:{number}: {word}", source.path));
            }
            let is_unsafe = line.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "unsafe");
            if source.path.starts_with("src/") && source.path != "src/sys.rs" && is_unsafe && !is_comment(line) {
                wrong.push(format!("{}:{number}: unsafe outside src/sys.rs", source.path));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn every_exception_to_a_lint_has_its_reason() {
    for source in all() {
        for form in ["#[allow(", "#![allow(", "#[expect(", "#![expect("] {
            for (at, _) in source.text.match_indices(form) {
                let attribute = source.text[at..].split(")]").next().unwrap();
                assert!(attribute.contains("reason = \""), "{}: no reason in {attribute}", source.path);
            }
        }
    }
}
