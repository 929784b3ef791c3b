//! The examples of the manual, which the tests run as they are written.

use std::path::Path;

use kit::{Cmd, Fixture, TestStore};

use crate::cli::program;
use crate::docs::{files_in, markdown};

/// A file of the project.
pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

/// The first code block under a heading of the manual. Only one page may have a block under that heading.
pub(crate) fn example(heading: &str) -> String {
    let first_in = |path: String| markdown::blocks(&read(&path)).into_iter().find(|block| block.heading == heading);
    let mut found: Vec<_> = files_in("docs").into_iter().filter_map(first_in).collect();
    assert_eq!(found.len(), 1, "pages with a block under {heading}");
    found.remove(0).text
}

/// The code blocks whose language starts with `language`.
pub(crate) fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let all = text.split("```").skip(1).step_by(2);
    all.filter(|block| block.starts_with(language)).map(|block| block.split_once('\n').unwrap().1).collect()
}

/// The fixture's `bin` first, and then rlock.
pub(crate) fn path() -> String {
    format!("bin:{}:{}", Path::new(program()).parent().unwrap().display(), kit::search_path())
}

/// A shell that runs `script`, and finds programs in [`path`].
pub(crate) fn shell(fixture: &Fixture<impl TestStore>, shell: &str, script: &str) -> Cmd {
    // The last line keeps the shell from replacing itself by the command, which it does not for a file either.
    fixture.through(shell, &["-ec", &format!("{script}\nexit")]).env("PATH", path())
}
