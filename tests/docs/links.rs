//! What the pages refer to exists: files, headings, and paths of the repository.

use std::path::Path;

use crate::docs::markdown::{heading, inline_code, links, prose};
use crate::docs::{pages, read, root};

/// The anchor that GitHub and GitLab give a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// Whether a relative link on the page at `path` leads to a file and, if it names one, to a heading.
fn resolves(path: &str, target: &str) -> bool {
    let (file, wanted) = target.split_once('#').unwrap_or((target, ""));
    let file = if file.is_empty() { path.into() } else { Path::new(path).with_file_name(file) };
    let file = file.to_str().unwrap();
    if !root(file).exists() {
        return false;
    }
    wanted.is_empty() || heading_at(file, wanted).is_some()
}

/// The heading of the page at `path` that has the anchor `wanted`.
pub(super) fn heading_at(path: &str, wanted: &str) -> Option<String> {
    let page = read(path);
    prose(&page).iter().filter_map(|(_, line)| heading(line)).find(|it| anchor(it) == wanted).map(str::to_owned)
}

#[test]
fn every_relative_link_resolves() {
    let mut broken = Vec::new();
    for path in pages() {
        for link in links(&read(&path)) {
            if !link.target.starts_with("https://") && !resolves(&path, link.target) {
                broken.push(format!("{path}: {}", link.target));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn a_missing_file_or_heading_does_not_resolve() {
    assert!(resolves("docs/guide.md", "../README.md#try-it"));
    assert!(!resolves("docs/guide.md", "README.md"));
    assert!(!resolves("docs/guide.md", "../README.md#try-that"));
    assert!(!resolves("docs/guide.md", "#try-it"));
}

#[test]
fn every_path_of_the_repository_that_a_page_names_exists() {
    let folders = [
        "src/",
        "tests/",
        "benches/",
        "docs/",
        "examples/",
        "man/",
        "completions/",
        ".ci/",
        ".github/",
        "assets/",
        "packaging/",
        "scripts/",
    ];
    let mut missing = Vec::new();
    for path in pages() {
        for (line, code) in inline_code(&read(&path)) {
            for word in code.split_whitespace() {
                if folders.iter().any(|folder| word.starts_with(folder)) && !root(word).exists() {
                    missing.push(format!("{path}, line {line}: {word}"));
                }
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}
