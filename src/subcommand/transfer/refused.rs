//! Collects the keys that the user may not write, so that the import can continue with the other keys.

use std::collections::BTreeSet;

use crate::key::Key;

#[derive(Default)]
pub(super) struct Refused {
    keys: BTreeSet<Key>,
    last: Option<(Key, anyhow::Error)>,
}

impl Refused {
    /// Adds a refused key. Fails if the previous refused key got the same message: the user is then refused altogether,
    /// and a server may take thousands of failed logins for an attack.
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

    /// Takes the last permission error, which says what to grant.
    pub(super) fn take_last(&mut self) -> Option<anyhow::Error> {
        self.last.take().map(|(_, error)| error)
    }

    pub(super) fn keys(&self) -> &BTreeSet<Key> {
        &self.keys
    }
}
