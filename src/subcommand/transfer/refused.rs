//! The keys that a store has refused to import. One key outside a user's rights must not keep the others out.

use std::collections::BTreeSet;

use crate::key::Key;

#[derive(Default)]
pub(super) struct Refused {
    keys: BTreeSet<Key>,
    last: Option<(Key, anyhow::Error)>,
}

impl Refused {
    /// Fails if another key was refused in the same words. The refusal is then about the user, and a server may take
    /// thousands of failed logins for an attack.
    pub(super) fn add(&mut self, key: &Key, error: anyhow::Error) -> anyhow::Result<()> {
        let is_alike =
            |(other, earlier): &(Key, anyhow::Error)| other != key && earlier.to_string() == error.to_string();
        if self.last.as_ref().is_some_and(is_alike) {
            return Err(error);
        }
        self.keys.insert(key.clone());
        self.last = Some((key.clone(), error));
        Ok(())
    }

    /// The last refusal, which says what to grant.
    pub(super) fn take_last(&mut self) -> Option<anyhow::Error> {
        self.last.take().map(|(_, error)| error)
    }

    pub(super) fn keys(&self) -> &BTreeSet<Key> {
        &self.keys
    }
}
