//! Finds the key that a waiting freeze serves next, without looking at all its keys.

use std::collections::BTreeSet;

use super::WindowKey;
use crate::clock::BootInstant;

/// The places of a freeze's keys, in the order in which the keys are due. Remove a key before it changes.
#[derive(Default)]
pub(super) struct Agenda {
    frozen: BTreeSet<(BootInstant, usize)>,
    lacking: BTreeSet<(BootInstant, usize)>,
}

impl Agenda {
    pub(super) fn of(keys: &[WindowKey]) -> Self {
        let mut agenda = Self::default();
        keys.iter().enumerate().for_each(|(at, key)| agenda.insert(at, key));
        agenda
    }

    pub(super) fn next_frozen(&self) -> Option<usize> {
        self.frozen.first().map(|(_, at)| *at)
    }

    pub(super) fn next_lacking(&self) -> Option<usize> {
        self.lacking.first().map(|(_, at)| *at)
    }

    pub(super) fn insert(&mut self, at: usize, key: &WindowKey) {
        self.list_of(key).insert((key.due, at));
    }

    pub(super) fn remove(&mut self, at: usize, key: &WindowKey) {
        self.list_of(key).remove(&(key.due, at));
    }

    fn list_of(&mut self, key: &WindowKey) -> &mut BTreeSet<(BootInstant, usize)> {
        if key.is_held() { &mut self.frozen } else { &mut self.lacking }
    }
}
