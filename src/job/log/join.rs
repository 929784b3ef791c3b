//! Joins two logs that hold different runs of the same key.

use super::{Earlier, History, LogEntry};

impl History {
    pub(crate) fn joined(self, other: Self) -> Self {
        if other.totals.count() == 0 && other.entries.is_empty() {
            return self;
        }
        let logs = [self, other];
        let mut entries = Vec::new();
        let mut unread = logs.each_ref().map(|log| log.entries.as_slice());
        let mut so_far = [Earlier::default(); 2];
        // Interleave the logs by time, preserving the order within each log.
        while let Some(side) = (0..2).filter(|side| !unread[*side].is_empty()).min_by_key(|side| unread[*side][0].at_ms)
        {
            let mut entry = unread[side][0].clone();
            unread[side] = &unread[side][1..];
            let beside = if unread[1 - side].is_empty() { logs[1 - side].totals.earlier() } else { so_far[1 - side] };
            so_far[side] = so_far[side].after(&entry);
            if let Some(own) = entry.earlier() {
                entry.set_earlier(Earlier {
                    skips: own.skips.plus(beside.skips),
                    run_ms: own.run_ms.max(beside.run_ms),
                });
            }
            entries.push(entry);
        }
        let [own, other] = logs;
        Self { entries, totals: own.totals.joined(other.totals), ..own }
    }
}

impl Earlier {
    /// Returns the number of skips so far and the time of the last run, updated to include `entry`.
    fn after(self, entry: &LogEntry) -> Self {
        match entry.earlier() {
            Some(before) => Self { skips: before.skips, run_ms: entry.at_ms },
            None => Self { skips: self.skips.plus(super::span::count_skips(std::slice::from_ref(entry))), ..self },
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::claim::ClaimId;
    use crate::exit::ExitKind;

    proptest! {
        /// Each run goes to one of the two logs, and succeeds (0), fails (1) or is skipped (2).
        #[test]
        fn two_logs_tell_what_one_would(runs in vec((0..2_usize, 0..3_u8), 0..30)) {
            let mut whole = History::default();
            let mut sides = [History::default(), History::default()];
            for (at_ms, (side, code)) in (1_u64..).zip(runs) {
                let outcome = if code == 2 { ExitKind::Busy } else { ExitKind::Ok };
                let id = Some(ClaimId::from_bits(at_ms.into()));
                let note = LogEntry { at_ms, id, held_ms: Some(at_ms), ..LogEntry::finished(outcome, code) };
                for log in [&mut whole, &mut sides[side]] {
                    log.entries.extend(log.totals.add(note.clone(), false));
                }
            }
            let [one, other] = sides;
            let joined = one.joined(other);
            let facts = |log: &History| {
                let totals = &log.totals;
                let kept: Vec<_> = totals.kept_failures().iter().map(|failure| failure.id).collect();
                (totals.runs.clone(), totals.held.clone(), totals.last_success_ms, totals.last_failure_ms(), kept)
            };
            prop_assert_eq!(facts(&joined), facts(&whole));
            prop_assert_eq!(joined.entries, whole.entries);
        }
    }
}
