//! What a test has observed, and its comparison with the fixtures. A fixture has one line for each subject,
//! `SUBJECT: WORD WORD`; a line that begins with a blank continues the one before it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// The last release. Its recordings have all that the earlier releases had.
pub(crate) const RELEASE: &str = "1aa683d7";

/// What has changed on purpose, with an upgrade step in the changelog. Each is a fixture, and lines that replace its own.
const CHANGED: &[(&str, &str)] = &[(
    "columns.txt",
    "stats: KEY RUNS OK FAILED BUSY LOST FORCED RELEASED TRIMMED LAST_OK HELD_p50/p90/max WAITED_p50/p90/max SPAN \
     IN_USE ALREADY_DONE GAVE_UP LAST_FAILURE",
)];

const WIDTH: usize = 120;

fn path(release: &str, file: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/interface", release, file].iter().collect()
}

pub(crate) fn recorded(release: &str, file: &str) -> String {
    let path = path(release, file);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The words of each subject.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Facts(BTreeMap<String, Vec<String>>);

impl Facts {
    pub(crate) fn parse(text: &str) -> Self {
        let text = text.replace("\n ", " ");
        let lines = text.lines().filter(|line| !line.starts_with('#')).map(|line| line.split_once(": ").expect(line));
        Self(
            lines
                .map(|(subject, words)| (subject.into(), words.split_whitespace().map(Into::into).collect()))
                .collect(),
        )
    }

    pub(crate) fn words(&self, subject: &str) -> &[String] {
        self.0.get(subject).map_or(&[], Vec::as_slice)
    }

    /// Adds the words that the subject does not have yet. Their blanks become underscores.
    pub(crate) fn add(&mut self, subject: &str, words: impl IntoIterator<Item = impl AsRef<str>>) {
        for word in words {
            let word = word.as_ref().replace(char::is_whitespace, "_");
            let known = self.0.entry(subject.into()).or_default();
            if !known.contains(&word) {
                known.push(word);
            }
        }
    }

    /// Asserts that every released word is still there.
    #[track_caller]
    pub(crate) fn include(&self, file: &str) {
        self.compare(file, lost);
    }

    /// Asserts that every released word is still in its position.
    #[track_caller]
    pub(crate) fn begin_with(&self, file: &str) {
        self.compare(file, displaced);
    }

    #[track_caller]
    fn compare(&self, file: &str, broken: fn(&[String], &[String]) -> Vec<String>) {
        if let Ok(release) = std::env::var("RLOCK_RECORD") {
            assert!(!path(&release, file).exists(), "{release}/{file} is recorded already");
            fs::write(path(&release, file), self.text()).unwrap();
        }
        let mut facts = Self::parse(&recorded(RELEASE, file));
        let changed = CHANGED.iter().filter(|(name, _)| *name == file);
        for (subject, words) in changed.flat_map(|(_, lines)| Self::parse(lines).0) {
            facts.0.entry(subject).and_modify(|released| *released = words);
        }
        assert!(!facts.0.is_empty(), "{RELEASE}/{file} is empty");
        let all = facts.0.iter().map(|(subject, words)| (subject, broken(words, self.words(subject))));
        let breaks: Vec<_> = all.filter(|(_, words)| !words.is_empty()).collect();
        assert!(breaks.is_empty(), "this build breaks {RELEASE}/{file}: {breaks:?}\nIt has:\n{}", self.text());
    }

    fn text(&self) -> String {
        let mut lines = Vec::new();
        for (subject, words) in &self.0 {
            let mut line = format!("{subject}:");
            for word in words {
                if line.len() + word.len() >= WIDTH {
                    lines.push(std::mem::replace(&mut line, "   ".into()));
                }
                line.extend([" ", word]);
            }
            lines.push(line);
        }
        lines.join("\n") + "\n"
    }
}

fn lost(released: &[String], ours: &[String]) -> Vec<String> {
    released.iter().filter(|word| !ours.contains(word)).cloned().collect()
}

fn displaced(released: &[String], ours: &[String]) -> Vec<String> {
    let words = released.iter().enumerate();
    words.filter(|(at, word)| ours.get(*at) != Some(word)).map(|(_, word)| word.clone()).collect()
}

#[test]
fn only_additions_pass() {
    let facts = Facts::parse("# a comment\nold: a b\nlonger: a b\n    c\ninserted: a c b\nrenamed: a c\n");
    let against = |compare: fn(&[String], &[String]) -> Vec<String>| {
        ["longer", "inserted", "renamed", "gone"].map(|ours| compare(facts.words("old"), facts.words(ours)).concat())
    };
    assert_eq!(against(lost), ["", "", "b", "ab"]);
    assert_eq!(against(displaced), ["", "b", "b", "ab"]);
}

#[test]
fn a_fixture_reads_as_it_was_written() {
    let mut facts = Facts::default();
    facts.add("run -k job:a", (0..100).map(|number| format!("a: {number}")));
    facts.add("short", ["#"]);
    assert_eq!(Facts::parse(&facts.text()), facts);
}
