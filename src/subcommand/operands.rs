//! Decides which arguments of `retire` and `history` name a key, which are globs, and which globs match nothing.
//!
//! A key may have wildcards in its name. An argument that is the exact name of a key on record means only that key, so
//! that `retire 'job[1]'` does not silence the alarms of `job1`.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::client::RetryingClient;
use super::damage::why_damaged;
use super::read_ahead::ReadAhead;
use crate::exit::ExitKind;
use crate::job::History;
use crate::key::Key;
use crate::report::ticked;
use crate::settings::{Operands, Patterns};
use crate::store::{KeyStatus, Scope, glob};
use crate::text::shown;

pub(super) struct NamesAndGlobs {
    /// The named keys as they were typed, by the store's spelling. They need no search.
    pub(super) names: BTreeMap<Key, Key>,
    /// `None` if every argument names a key.
    pub(super) globs: Option<Patterns>,
}

impl NamesAndGlobs {
    /// Sorts the `operands`. The keys in `scope` count as on record.
    pub(super) fn of(client: &mut RetryingClient<'_>, operands: &Operands, scope: Scope) -> anyhow::Result<Self> {
        let mut names = operands.keys.clone();
        let mut globs = Vec::new();
        let mut records = RecordCheck::new(&operands.patterns, scope);
        for pattern in &operands.patterns {
            match named_by(client, pattern, &mut records)? {
                Some(key) => names.push(key),
                None => globs.push(pattern.clone()),
            }
        }
        let spelled = |key: Key| (client.settings.url.canonical(&key).unwrap_or_else(|| key.clone()), key);
        let names = names.into_iter().map(spelled).collect();
        Ok(Self { names, globs: (!globs.is_empty()).then(|| globs.into_iter().collect()) })
    }

    /// The globs that match none of `keys`.
    pub(super) fn unmatched(&self, client: &RetryingClient<'_>, keys: &BTreeSet<Key>) -> Vec<&str> {
        self.globs.iter().flat_map(|globs| unmatched(client, globs, keys)).collect()
    }
}

/// The `globs` that match none of `keys`, neither as they were typed nor in the store's spelling.
pub(super) fn unmatched<'a>(client: &RetryingClient<'_>, globs: &'a Patterns, keys: &BTreeSet<Key>) -> Vec<&'a str> {
    let keys = || keys.iter().map(Key::as_str);
    let spelling = |pattern: &str| client.settings.url.canonical_pattern(pattern).to_owned();
    let mut unmatched = globs.unmatched(keys());
    let respelled: Patterns = unmatched.iter().copied().map(spelling).collect();
    let still_unmatched: HashSet<_> = respelled.unmatched(keys()).into_iter().collect();
    unmatched.retain(|pattern| still_unmatched.contains(spelling(pattern).as_str()));
    unmatched
}

/// The only key that `pattern` stands for; `None` if it is a glob.
fn named_by(client: &mut RetryingClient<'_>, pattern: &str, records: &mut RecordCheck) -> anyhow::Result<Option<Key>> {
    if let Ok(key) = Key::parse(pattern)
        && records.has(client, &key)?
    {
        if let Some(start) = pattern.strip_suffix('*') {
            let (key, glob) = (ticked(pattern), ticked(&format!("{start}**")));
            client.log_if_terminal(&format!("{key} is the name of a key; for all keys that match it, write {glob}"));
        }
        return Ok(Some(key));
    }
    // Without a record too, `App\Job` must not stand for `AppJob`.
    let Some(name) = glob::literal(&glob::with_plain_backslashes(pattern)) else { return Ok(None) };
    let key =
        Key::parse(&name).map_err(|why| ExitKind::Usage.error(format!("the key `{}` {why}", shown(&name, 40))))?;
    Ok(Some(key))
}

/// Finds out which patterns are the exact names of keys on record.
struct RecordCheck {
    scope: Scope,
    logs: ReadAhead<History>,
    locks: ReadAhead<KeyStatus>,
}

impl RecordCheck {
    fn new(patterns: &[String], scope: Scope) -> Self {
        let keys: Vec<_> = patterns.iter().flat_map(|pattern| Key::parse(pattern)).collect();
        Self { scope, logs: ReadAhead::new(&keys), locks: ReadAhead::new(&keys) }
    }

    fn has(&mut self, client: &mut RetryingClient<'_>, key: &Key) -> anyhow::Result<bool> {
        if client.audit.table_names().any(|name| glob::literal(name.as_str()).as_deref() == Some(key.as_str())) {
            return Ok(true);
        }
        match self.logs.history(client, key, 1) {
            Ok(log) if log.exists() => Ok(true),
            Ok(_) => Ok(self.scope.has_keys_in_use()
                && self.locks.inspect(client, key).is_ok_and(|status| !status.holders.is_empty())),
            Err(error) if why_damaged(&error).is_some() => Ok(true),
            // A login for `job:*` may not read the key `*`.
            Err(error) if ExitKind::of(&error) == ExitKind::Refused => Ok(false),
            Err(error) => Err(error),
        }
    }
}
