//! Decides which freezes of a key `unfreeze` ends. No clock, no I/O.

use crate::claim::Entry;
use crate::claim::freeze::{Freeze, FreezeList};
use crate::key::Key;
use crate::settings::Patterns;
use crate::store::KeyStatus;
use crate::subcommand::freeze::argument;

/// What is to end on one key.
pub(super) struct KeyChoice<'a> {
    pub(super) key: &'a Key,
    pub(super) argument: String,
    pub(super) ended: Vec<Freeze>,
    substitutes: Vec<Freeze>,
    /// Whether the key is held by a claim that an interrupted call has begun to end.
    pub(super) is_closing: bool,
}

impl<'a> KeyChoice<'a> {
    pub(super) fn new(key: &'a Key, status: &KeyStatus, patterns: &Patterns, all: bool) -> Self {
        let freezes = status.freezes();
        let argument = argument::of_key(patterns, key);
        let is_closing = frozen_holder(status).is_some_and(|held| FreezeList::of(held, status.now_ms).all.is_empty());
        // A repeated call finishes its work, and leaves a freeze that waits for that.
        let ended = if is_closing && !all { Vec::new() } else { chosen(&freezes, &argument, all) };
        Self { key, argument, substitutes: substitutes(&freezes, &ended), ended, is_closing }
    }

    pub(super) fn has_work(&self) -> bool {
        self.is_closing || !self.ended.is_empty()
    }

    pub(super) fn ends(&self, freeze: &Freeze) -> bool {
        self.ended.iter().any(|ended| ended.id == freeze.id)
    }

    /// Chooses the next freeze if the claim `held` shows that somebody else has ended the chosen one. Returns whether
    /// it has done so.
    pub(super) fn choose_again(&mut self, held: &Entry, now_ms: u64) -> bool {
        let listed = FreezeList::of(held, now_ms);
        let is_taken = self.ended.iter().all(|freeze| freeze.until_ms > now_ms && listed.get(freeze.id).is_none());
        let Some(next) = self.substitutes.pop_if(|_| is_taken) else { return false };
        self.ended = vec![next];
        true
    }
}

pub(super) fn frozen_holder(status: &KeyStatus) -> Option<&Entry> {
    status.holders.iter().find(|held| held.is_freeze())
}

/// Returns those of a key's `freezes` that end. `argument` has selected the key, and `all` is the option.
fn chosen(freezes: &[Freeze], argument: &str, all: bool) -> Vec<Freeze> {
    // `freeze 'job:*'`, and then `unfreeze job:b`.
    if all || freezes.len() == 1 {
        return freezes.to_vec();
    }
    // A deploy's `unfreeze 'job:*'` leaves an operator's `freeze job:b`, and the next deploy's freeze that still waits.
    let alike = freezes.iter().filter(|freeze| freeze.argument == argument);
    alike.max_by_key(|freeze| (!freeze.is_waiting, freeze.since_ms)).cloned().into_iter().collect()
}

/// Returns the freezes that can take the place of the `chosen` one, oldest first. Two deploys that end at the same
/// moment choose the same freeze, and the slower must end the other.
fn substitutes(freezes: &[Freeze], chosen: &[Freeze]) -> Vec<Freeze> {
    let [chosen @ Freeze { is_waiting: false, .. }] = chosen else { return Vec::new() };
    let is_alike = |it: &&Freeze| it.id != chosen.id && it.argument == chosen.argument && !it.is_waiting;
    let mut alike: Vec<_> = freezes.iter().filter(is_alike).cloned().collect();
    alike.sort_by_cached_key(|freeze| freeze.since_ms);
    alike
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::freeze;

    /// The numbers of the freezes that end. Each is an argument, with `?` in front if it waits. Later ones are newer.
    fn ended(freezes: &[&str], argument: &str, all: bool) -> Vec<u128> {
        let made = |(text, number): (&&str, u64)| Freeze {
            argument: text.trim_start_matches('?').into(),
            is_waiting: text.starts_with('?'),
            since_ms: number,
            ..freeze(number.into(), 1000 - number)
        };
        let freezes: Vec<_> = freezes.iter().zip(0..).map(made).collect();
        chosen(&freezes, argument, all).iter().map(|freeze| freeze.id.bits()).collect()
    }

    #[test]
    fn the_only_freeze_ends_or_else_the_newest_with_the_same_argument() {
        assert_eq!(ended(&["job:*"], "job:b", false), [0]);
        assert_eq!(ended(&["job:b", "job:*"], "job:*", false), [1]);
        assert_eq!(ended(&["job:*", "job:b"], "job:*", false), [0]);
        assert_eq!(ended(&["job:*", "job:*", "job:b"], "job:*", false), [1]);
        assert_eq!(ended(&["job:*", "?job:*"], "job:*", false), [0]);
        assert_eq!(ended(&["job:b", "?job:*"], "job:*", false), [1]);
        assert_eq!(ended(&["job:b", "job:*"], "*", false), [0; 0]);
        assert_eq!(ended(&["job:b", "?job:*"], "*", true), [0, 1]);
    }
}
