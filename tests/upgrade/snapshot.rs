//! A fixture is a list of sections: a line of `===` and some words, then a text exactly as it was stored or printed.

use std::fmt::Write as _;
use std::fs;

use crate::upgrade::Build::Latest;

pub(crate) struct Section {
    pub(crate) words: Vec<String>,
    pub(crate) text: String,
}

impl Section {
    /// Blanks separate the words of `head`.
    pub(crate) fn new(head: &str, text: &str) -> Self {
        Self { words: head.split(' ').map(str::to_owned).collect(), text: text.to_owned() }
    }

    pub(crate) fn number(&self, at: usize) -> u64 {
        self.words[at].parse().unwrap()
    }
}

#[derive(Default)]
pub(crate) struct Snapshot(pub(crate) Vec<Section>);

impl Snapshot {
    pub(crate) fn parse(text: &str) -> Self {
        let sections = text.strip_prefix("=== ").unwrap().strip_suffix('\n').unwrap().split("\n=== ");
        let parts = sections.map(|section| section.split_once('\n').unwrap_or((section, "")));
        Self(parts.map(|(head, text)| Section::new(head, text)).collect())
    }

    pub(crate) fn add(&mut self, head: &str, text: &str) {
        self.0.push(Section::new(head, text));
    }

    /// The sections with this first word.
    pub(crate) fn all<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Section> {
        self.0.iter().filter(move |section| section.words[0] == kind)
    }

    /// The first section whose head begins with these words.
    #[track_caller]
    pub(crate) fn get(&self, words: &[&str]) -> &Section {
        let begins = |section: &&Section| section.words.iter().take(words.len()).eq(words);
        self.0.iter().find(begins).unwrap_or_else(|| panic!("no section {words:?}"))
    }

    /// When it was captured, on the store's clock.
    pub(crate) fn at_ms(&self) -> u64 {
        self.get(&["at_ms"]).number(1)
    }

    /// `text` as if it had been captured at `now_ms`. Its times are the JSON members of these names.
    pub(crate) fn moved_to(&self, now_ms: u64, text: &str, names: &[&str]) -> String {
        // 0 stands for no time.
        let moved = |ms| if ms == 0 { 0 } else { ms + now_ms - self.at_ms() };
        names.iter().fold(text.to_owned(), |text, name| renumbered(&text, name, moved))
    }

    /// Whether any head or text has this part.
    pub(crate) fn mentions(&self, part: &str) -> bool {
        self.0.iter().flat_map(|section| section.words.iter().chain([&section.text])).any(|text| text.contains(part))
    }

    pub(crate) fn save(&self, name: &str) {
        let mut all = String::new();
        for Section { words, text } in &self.0 {
            let separator = if text.is_empty() { "" } else { "\n" };
            writeln!(all, "=== {}{separator}{text}", words.join(" ")).unwrap();
        }
        let path = format!("{}/tests/upgrade/fixtures/{}-{name}.txt", env!("CARGO_MANIFEST_DIR"), Latest.name());
        assert!(!fs::exists(&path).unwrap(), "{path} is captured already");
        fs::write(path, all).unwrap();
    }
}

/// `text` with every number that a JSON member `name` has replaced, and no other byte changed.
pub(crate) fn renumbered(text: &str, name: &str, new: impl Fn(u64) -> u64) -> String {
    let member = format!("\"{name}\":");
    let mut parts = text.split(&member);
    let mut all = parts.next().unwrap().to_owned();
    for part in parts {
        let (digits, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
        let number = digits.parse().map_or(String::new(), |number| new(number).to_string());
        write!(all, "{member}{number}{rest}").unwrap();
    }
    all
}
