//! How long the scripts with `hold` have kept a key. A `hold` never succeeds and belongs to no job, so this is what
//! shows that one hangs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Totals;
use crate::job::health::{LEAST_HELD_MS, usual_limit_ms};
use crate::job::{LogEntry, ProgramSuccess};

/// The last and the longest hold, for each kind of lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Holds(BTreeMap<String, ProgramSuccess>);

impl Holds {
    fn raise(&mut self, kind: &str, new: ProgramSuccess) {
        let known = self.0.entry(kind.into()).or_default();
        known.at_ms = known.at_ms.max(new.at_ms);
        known.longest_ms = known.longest_ms.max(new.longest_ms);
    }

    /// The kinds of lock that were held after `retired_ms`.
    fn since(&self, retired_ms: Option<u64>) -> impl Iterator<Item = (&str, ProgramSuccess)> {
        let later = self.0.iter().filter(move |(_, hold)| Some(hold.at_ms) > retired_ms);
        later.map(|(kind, hold)| (kind.as_str(), *hold))
    }
}

fn kind_of(hold: &LogEntry) -> &'static str {
    if hold.is_reader() { "shared" } else { "other" }
}

impl Totals {
    /// Notes a `hold` that was released.
    pub(super) fn add_hold(&mut self, hold: &LogEntry) {
        let held_ms = hold.held_ms.unwrap_or(0);
        self.last_hold_ms = Some([hold.at_ms.saturating_sub(held_ms), hold.at_ms]);
        // 0.8.0 keeps the holds through `retire`.
        self.merge_holds(&Self::default());

        let longest_ms = match self.holds.0.get(kind_of(hold)) {
            // `sync.sh` has hung for days, and somebody has killed it. That looks like any release, and must not hide
            // the next hang. But the script may also have had that much to do, so it gets more time.
            Some(usual) if held_ms > usual_limit_ms(usual.longest_ms) => LEAST_HELD_MS,
            _ => held_ms,
        };
        self.holds.raise(kind_of(hold), ProgramSuccess { at_ms: hold.at_ms, longest_ms });
    }

    /// Adds the holds of `other`, and forgets those that a retirement in either has ended.
    pub(crate) fn merge_holds(&mut self, other: &Self) {
        let retired_ms = self.last_retirement_ms().max(other.last_retirement_ms());
        let mut both = Holds::default();
        for (kind, hold) in self.holds.since(retired_ms).chain(other.holds.since(retired_ms)) {
            both.raise(kind, hold);
        }
        self.holds = both;
    }

    /// The longest earlier hold with the kind of lock that `grant` has.
    pub(in crate::job) fn longest_hold_ms(&self, grant: &LogEntry) -> Option<u64> {
        let retired_ms = self.last_retirement_ms();
        if self.holds.since(retired_ms).next().is_none() {
            // 0.8.0 keeps only the last hold.
            let [from_ms, until_ms] = self.last_hold_ms?;
            return (Some(until_ms) > retired_ms).then(|| until_ms.saturating_sub(from_ms));
        }
        self.holds.since(retired_ms).find(|(kind, _)| *kind == kind_of(grant)).map(|(_, hold)| hold.longest_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::ClaimId;
    use crate::job::RunResult;

    fn hold(at_ms: u64, held_ms: u64) -> LogEntry {
        LogEntry {
            at_ms,
            id: Some(ClaimId::from_bits(at_ms.into())),
            held_ms: Some(held_ms),
            metadata: r#""pid":1,"cmd":"rlock hold""#.into(),
            result: Some(RunResult::Released),
            ..LogEntry::default()
        }
    }

    fn after(entries: impl IntoIterator<Item = LogEntry>) -> Totals {
        let mut totals = Totals::default();
        for entry in entries {
            totals.add(entry, true);
        }
        totals
    }

    #[test]
    fn an_import_keeps_the_longest_hold_unless_either_store_has_retired_it() {
        let long = after([hold(100, 90), hold(200, 1)]);
        let retirement = LogEntry { at_ms: 300, ..LogEntry::retirement(ClaimId::from_bits(1), String::new()) };
        for (other, longest_ms) in [
            (Totals::default(), Some(90)),
            (after([hold(400, 2)]), Some(90)),
            (after([retirement.clone()]), None),
            (after([retirement, hold(400, 2)]), Some(2)),
        ] {
            for [into, from] in [[&long, &other], [&other, &long]] {
                let mut merged = into.clone();
                merged.merge(from);
                assert_eq!(merged.longest_hold_ms(&hold(0, 0)), longest_ms);
                assert!(!merged.merge(from));
            }
        }
    }

    #[test]
    fn the_last_hold_of_0_8_is_a_baseline_until_a_retirement() {
        for (stored, longest_ms) in
            [(r#"{"last_hold_ms":[10,15]}"#, Some(5)), (r#"{"last_hold_ms":[10,15],"retired_ms":20}"#, None)]
        {
            let totals: Totals = serde_json::from_str(stored).unwrap();
            assert_eq!(totals.longest_hold_ms(&hold(0, 0)), longest_ms);
        }
    }
}
