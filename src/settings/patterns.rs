//! The keys and globs that select what a subcommand shows.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fmt;

use super::given::Given;
use crate::exit::Error;
use crate::key::Key;
use crate::store::glob::{self, GlobSet};

/// The maximum length of a pattern in bytes: enough for the longest key with every character escaped, and wildcards.
pub(super) const LONGEST_PATTERN: usize = 2048;

/// The patterns on a command line. Without any, every key is selected.
#[derive(Clone, Default)]
pub struct Patterns {
    given: Vec<String>,
    /// The patterns, numbered by their places in `given`.
    set: GlobSet,
}

/// Omits the set, whose order differs between equal patterns.
impl fmt::Debug for Patterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.given.fmt(f)
    }
}

impl Patterns {
    pub(super) fn parse(texts: &[OsString]) -> Result<Self, Error> {
        texts.iter().map(pattern).collect()
    }

    /// Replaces each pattern that names one key with the store's `canonical` spelling of that key, if it has another.
    pub(crate) fn respelled(&self, canonical: impl Fn(&Key) -> Option<Key>) -> Self {
        let spelling = |pattern| Some(glob::escaped(canonical(&Key::parse(&glob::literal(pattern)?).ok()?)?.as_str()));
        self.given.iter().map(|pattern| spelling(pattern).unwrap_or_else(|| pattern.clone())).collect()
    }

    /// The patterns that have a wildcard.
    pub(crate) fn without_names(&self) -> Self {
        self.given.iter().filter(|pattern| glob::literal(pattern).is_none()).cloned().collect()
    }

    pub(crate) fn given(&self) -> &[String] {
        &self.given
    }

    /// The glob of each search that finds the selected keys. `None` finds every key.
    pub(crate) fn globs(&self) -> impl Iterator<Item = Option<&str>> {
        self.given.iter().map(|pattern| Some(pattern.as_str())).chain(self.given.is_empty().then_some(None))
    }

    pub(crate) fn selects(&self, key: &str) -> bool {
        self.given.is_empty() || !self.set.matching(key).is_empty()
    }

    /// The given patterns that match `key`.
    pub(crate) fn selecting(&self, key: &str) -> impl Iterator<Item = &str> {
        self.set.matching(key).into_iter().map(|at| self.given[at].as_str())
    }

    /// The given patterns that match none of `keys`.
    pub(crate) fn unmatched<'a>(&self, keys: impl IntoIterator<Item = &'a str>) -> Vec<&str> {
        let matched: HashSet<_> = keys.into_iter().flat_map(|key| self.set.matching(key)).collect();
        self.given.iter().enumerate().filter(|(at, _)| !matched.contains(at)).map(|(_, it)| it.as_str()).collect()
    }
}

impl FromIterator<String> for Patterns {
    fn from_iter<I: IntoIterator<Item = String>>(patterns: I) -> Self {
        let given = Vec::from_iter(patterns);
        let mut set = GlobSet::default();
        given.iter().enumerate().for_each(|(at, pattern)| set.insert(pattern, at));
        Self { given, set }
    }
}

impl From<Option<&str>> for Patterns {
    fn from(pattern: Option<&str>) -> Self {
        pattern.map(String::from).into_iter().collect()
    }
}

pub(super) fn pattern(text: &OsString) -> Result<String, Error> {
    let given = Given::from_cli("the pattern", text);
    given.check_length(LONGEST_PATTERN)?;
    Ok(given.utf8()?.into())
}
