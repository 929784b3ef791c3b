//! The keys and globs that select what a subcommand shows.

use std::ffi::OsString;

use super::given::Given;
use crate::exit::Error;
use crate::key::Key;
use crate::store::glob;

/// The maximum length of a pattern in bytes: enough for the longest key with every character escaped, and wildcards.
pub(super) const LONGEST_PATTERN: usize = 2048;

/// The patterns on a command line. Without any, every key is selected.
#[derive(Clone, Debug, Default)]
pub struct Patterns(Vec<String>);

impl Patterns {
    pub(super) fn parse(texts: &[OsString]) -> Result<Self, Error> {
        texts.iter().map(pattern).collect::<Result<_, _>>().map(Self)
    }

    /// Replaces each pattern that names one key with the store's `canonical` spelling of that key, if it has another.
    pub(crate) fn respelled(&self, canonical: impl Fn(&Key) -> Option<Key>) -> Self {
        let spelling = |pattern| Some(glob::escaped(canonical(&Key::parse(&glob::literal(pattern)?).ok()?)?.as_str()));
        Self(self.0.iter().map(|pattern| spelling(pattern).unwrap_or_else(|| pattern.clone())).collect())
    }

    pub(crate) fn given(&self) -> &[String] {
        &self.0
    }

    /// The glob of each search that finds the selected keys. `None` finds every key.
    pub(crate) fn globs(&self) -> impl Iterator<Item = Option<&str>> {
        self.0.iter().map(|pattern| Some(pattern.as_str())).chain(self.0.is_empty().then_some(None))
    }

    pub(crate) fn selects(&self, key: &str) -> bool {
        self.globs().any(|pattern| glob::selects(pattern, key))
    }
}

impl From<Option<&str>> for Patterns {
    fn from(pattern: Option<&str>) -> Self {
        Self(Vec::from_iter(pattern.map(String::from)))
    }
}

pub(super) fn pattern(text: &OsString) -> Result<String, Error> {
    let given = Given::from_cli("the pattern", text);
    given.check_length(LONGEST_PATTERN)?;
    Ok(given.utf8()?.into())
}
