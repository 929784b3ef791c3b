//! The committed man pages.

mod subcommands;
mod topics;

use std::process::Command;

use kit::Done;

use self::topics::Topic;
use crate::docs::{assert_current, files_in, markdown, read, root};

/// The SEE ALSO section for pages with these names and section numbers.
fn see_also(pages: &[(String, u8)]) -> String {
    let lines: Vec<String> =
        pages.iter().map(|(name, section)| format!(".BR {} ({section})", name.replace('-', "\\-"))).collect();
    format!(".SH \"SEE ALSO\"\n.nh\n.ad l\n{}\n", lines.join(",\n"))
}

fn assert_section_current(suffix: &str, pages: Vec<(String, String)>) {
    let mut generated = Vec::new();
    for (path, text) in pages {
        assert_current(&path, &text);
        generated.push(path);
    }
    generated.sort();
    let committed: Vec<String> = files_in("man").into_iter().filter(|path| path.ends_with(suffix)).collect();
    assert_eq!(committed, generated, "man/ has only generated pages");
}

/// The page as man(1) shows it. Any warning of the formatter is a failure.
fn rendered(path: &str) -> String {
    // A redirection names its target as `man7/PAGE`.
    let installed = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(root("man"), installed.path().join("man7")).unwrap();
    let mut man = Command::new("man");
    man.args(["--warnings", "-l"]).arg(root(path)).current_dir(&installed);
    man.env("LC_ALL", "C.UTF-8").env("MANWIDTH", "80");
    let done = Done::from(man.output().expect("man")).code(0);
    assert_eq!(done.stderr, "", "{path}");
    done.stdout
}

#[test]
fn the_pages_of_section_1_are_current() {
    assert_section_current(".1", subcommands::pages());
}

#[test]
fn the_pages_of_section_7_are_current() {
    assert_section_current(".7", topics::ALL.iter().flat_map(Topic::man_files).collect());
}

#[test]
fn every_page_that_the_manual_names_exists() {
    for path in files_in("man").into_iter().chain(crate::docs::pages()) {
        let text = read(&path).replace("\\-", "-").replace("\\fR", "").replace(" (", "(");
        for (at, _) in text.match_indices("rlock-") {
            let rest = text[at..].trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '-');
            let name = &text[at..text.len() - rest.len()];
            for section in [1, 7] {
                let is_named = rest.starts_with(&format!("({section})"));
                assert!(!is_named || root(&format!("man/{name}.{section}")).exists(), "{path}: {name}({section})");
            }
        }
    }
}

#[test]
#[ignore = "needs man"]
fn man_shows_every_page_without_a_warning() {
    for path in files_in("man") {
        assert!(rendered(&path).contains("SEE ALSO"), "{path}");
    }
}

#[test]
#[ignore = "needs man"]
fn man_shows_every_code_block_verbatim() {
    for topic in topics::ALL {
        let shown = rendered(&topic.man_path());
        for block in markdown::blocks(&read(&topic.source())) {
            for line in block.text.lines() {
                // A terminal shows the tab of a Makefile as spaces.
                assert!(shown.contains(line.trim_start_matches('\t')), "{} garbles: {line}", topic.man_path());
            }
        }
    }
}
