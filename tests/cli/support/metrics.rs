//! Reads the file of `run --metrics FILE`.

use kit::{Fixture, TestStore};

/// The text of `file` without the label `file`, which every sample must have.
pub(crate) fn of_run(fixture: &Fixture<impl TestStore>, file: &str) -> String {
    let text = fixture.written(file);
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let without_label = |line: &str| {
        let (start, rest) = line.split_once(",file=\"/").expect(line);
        let (_, value) = rest.split_once(&format!("/{file}\"}} ")).expect(line);
        format!("{start}}} {value}\n")
    };
    samples.map(without_label).collect()
}
