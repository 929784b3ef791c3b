//! Tests of the documentation: its commands work, its links resolve, and the generated files are up to date.
//! `RLOCK_BLESS=1 cargo test --test integration current` rewrites the man pages, the completions and the generated
//! tables.

mod acl;
mod changing_stores;
mod commands;
mod completions;
mod cut_the_network;
mod examples;
mod features;
mod fencing;
mod fields;
mod fleet;
mod help;
mod install;
mod links;
mod man;
pub(crate) mod markdown;
mod options;
mod readme;
mod recipes;
mod remote;
mod shells;
mod stores;
mod tidy;
mod tutorial;
mod workflows;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn root(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(root(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The sorted paths of the files at or below `path`, without hidden ones such as an editor's swap files.
pub(crate) fn files_in(path: &str) -> Vec<String> {
    let Ok(entries) = fs::read_dir(root(path)) else { return vec![path.to_owned()] };
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let visible = names.filter(|name| !name.starts_with('.'));
    let mut paths: Vec<String> = visible.flat_map(|name| files_in(&format!("{path}/{name}"))).collect();
    paths.sort();
    paths
}

/// The directory with the programs of a tool, which is installed if need be.
pub(crate) fn tool(name: &str) -> String {
    let installed = Command::new(root("scripts/tool.sh")).arg(name).output().unwrap();
    kit::Done::from(installed).code(0).stdout.trim().to_owned()
}

/// The paths of all Markdown pages.
fn pages() -> Vec<String> {
    let paths = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "benches/README.md", "docs"];
    paths.into_iter().flat_map(files_in).collect()
}

/// The page at `path`, with `text` in place of what stands between the two comments that mark `name`.
fn between_markers(path: &str, name: &str, text: &str) -> String {
    let begin = format!("<!-- {name} -->\n");
    let end = format!("<!-- end of {name} -->\n");
    let page = read(path);
    let (before, rest) = page.split_once(&begin).expect(&begin);
    let (_, after) = rest.split_once(&end).expect(&end);
    format!("{before}{begin}{text}{end}{after}")
}

/// Asserts that the file contains `text`, after writing it if `RLOCK_BLESS` is set.
#[track_caller]
fn assert_current(path: &str, text: &str) {
    let mut found = fs::read_to_string(root(path)).unwrap_or_default();
    if found != text && std::env::var_os("RLOCK_BLESS").is_some() {
        // Other tests read these files meanwhile, so they must never be seen half written.
        let new = root(path).with_file_name(format!(".new-{}", path.replace('/', "-")));
        fs::write(&new, text).unwrap();
        fs::rename(new, root(path)).unwrap();
        found = read(path);
    }
    let same_lines = found.lines().zip(text.lines()).take_while(|(a, b)| a == b).count();
    assert!(
        found == text,
        "{path} is not current from line {}; RLOCK_BLESS=1 cargo test --test integration current rewrites it",
        same_lines + 1
    );
}
