//! The content of a key's log, and how a claim changes it. No clock, no I/O.
//!
//! The store does not report an expiry. Instead a run logs its end before it releases the key, so one that is still open
//! in the log but no longer holds was lost.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::envelope;
use crate::claim::{ClaimId, Entry, Limit};
use crate::clock::ms;
use crate::history::{
    FAILURE_KEPT_FOR, History, LogEntry, LogEvent, MOST_MINOR_ENTRIES, Retention, RunResult, Totals, keep_newest,
};

/// A run whose end is not logged yet.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OpenRun {
    pub(super) grant: LogEntry,
    /// The latest end of its lease that the log knows of. Renewals are not logged.
    pub(super) until_ms: u64,
}

impl OpenRun {
    fn loss(&self, at_ms: u64) -> LogEntry {
        let held_ms = Some(self.until_ms.min(at_ms).saturating_sub(self.grant.at_ms));
        let result = Some(RunResult::Lost);
        LogEntry { at_ms, event: LogEvent::Lost, result, held_ms, waited_ms: None, ..self.grant.clone() }
    }

    fn is_exclusive(&self) -> bool {
        self.grant.limit.is_some_and(Limit::is_exclusive)
    }
}

/// What one claim has yet to add to the log. Adding it twice changes nothing.
#[derive(Default)]
pub(super) struct Unlogged {
    pub(super) grant: Option<OpenRun>,
    pub(super) note: Option<LogEntry>,
    /// When it gave the key up, and for how many milliseconds it has kept it beyond that.
    pub(super) release: Option<(u64, u64)>,
}

impl Unlogged {
    pub(super) fn is_empty(&self) -> bool {
        self.grant.is_none() && self.note.is_none() && self.release.is_none()
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Log {
    /// How long the last writer keeps entries.
    age_ms: u64,
    totals: Totals,
    open: BTreeMap<ClaimId, OpenRun>,
    /// In the order of their writing, which the hosts' clocks need not follow.
    entries: Vec<LogEntry>,
}

impl Log {
    pub(super) fn add(&mut self, id: ClaimId, Unlogged { grant, note, release }: &Unlogged) {
        if let Some(run) = grant {
            self.add_grant(id, run);
        }
        if note.is_none() && release.is_none() {
            return;
        }
        let run = self.open.remove(&id);
        if let Some(note) = note.as_ref().filter(|note| !self.has_revocation(note)) {
            self.entries.extend(self.totals.add(note.clone(), run.is_some()));
        }
        if let Some((OpenRun { grant, .. }, (at_ms, kept_ms))) = run.zip(*release) {
            let held_ms = Some((at_ms + kept_ms).saturating_sub(grant.at_ms));
            self.entries.push(LogEntry { at_ms, event: LogEvent::Released, held_ms, waited_ms: None, ..grant });
        }
    }

    fn has_revocation(&self, note: &LogEntry) -> bool {
        let is_same = |entry: &LogEntry| (entry.id, &entry.by, &entry.reason) == (note.id, &note.by, &note.reason);
        note.event == LogEvent::Condemned && self.entries.iter().any(|it| it.event == note.event && is_same(it))
    }

    fn add_grant(&mut self, id: ClaimId, run: &OpenRun) {
        if self.totals.has_finished(id) || self.entries.contains(&run.grant) {
            return;
        }
        // A grant may be logged after its lease has passed on, so only older runs can have vanished.
        let is_in_the_way = |old: &OpenRun| old.is_exclusive() || run.is_exclusive();
        let vanished = self
            .open
            .iter()
            .filter(|(other, old)| **other != id && old.grant.token <= run.grant.token && is_in_the_way(old));
        for other in vanished.map(|(other, _)| *other).collect::<Vec<_>>() {
            self.close_as_lost(other, run.grant.at_ms);
        }
        self.open.insert(id, run.clone());
        self.entries.push(run.grant.clone());
    }

    fn close_as_lost(&mut self, id: ClaimId, at_ms: u64) {
        if let Some(run) = self.open.remove(&id) {
            self.entries.extend(self.totals.add(run.loss(at_ms), true));
        }
    }

    /// Whether only the key's holders can tell if this grant follows a loss. That is so at most once in each ttl.
    pub(super) fn needs_holders(&self, run: &OpenRun) -> bool {
        !run.is_exclusive() && self.open.values().any(|old| !old.is_exclusive() && old.until_ms <= run.grant.at_ms)
    }

    /// Takes the key's `holders`, which were read after the log.
    pub(super) fn settle(&mut self, holders: &[Entry], now_ms: u64) {
        for held in holders {
            self.open.entry(held.id).and_modify(|run| run.until_ms = run.until_ms.max(held.until_ms));
        }
        for id in self.missing_from(holders) {
            self.close_as_lost(id, now_ms);
        }
    }

    pub(super) fn has_open_runs(&self) -> bool {
        !self.open.is_empty()
    }

    /// The open runs that are not among `holders`.
    pub(super) fn missing_from(&self, holders: &[Entry]) -> Vec<ClaimId> {
        self.open.keys().filter(|id| holders.iter().all(|held| held.id != **id)).copied().collect()
    }

    /// Applies the writer's bounds, and returns the stored form. A log that is too large loses its oldest entries.
    pub(super) fn encode(&mut self, retention: Retention, now_ms: u64) -> Vec<u8> {
        self.age_ms = ms(retention.age);
        self.totals.kept_ms = Some(ms(retention.of_totals()));
        self.expire(now_ms);
        keep_newest(&mut self.entries, retention.entries, retention.entries.min(MOST_MINOR_ENTRIES));
        let has_failure = self.has_open_runs() || self.totals.last_failure_ms().is_some();
        let kept_for = if has_failure { retention.of_totals().max(FAILURE_KEPT_FOR) } else { retention.of_totals() };
        loop {
            let value = envelope::encode(self, now_ms.saturating_add(ms(kept_for)));
            if value.len() <= envelope::LARGEST || self.entries.is_empty() {
                return value;
            }
            self.entries.drain(..self.entries.len().div_ceil(4));
        }
    }

    /// Removes the entries that are too old for the last writer.
    pub(super) fn expire(&mut self, now_ms: u64) {
        let oldest_ms = now_ms.saturating_sub(self.age_ms);
        self.entries.retain(|entry| entry.at_ms >= oldest_ms);
    }

    /// The totals and the `newest` entries, with a loss for each of the runs `missing` that is still open.
    pub(super) fn into_history(mut self, newest: usize, missing: &[ClaimId], now_ms: u64) -> History {
        self.expire(now_ms);
        keep_newest(&mut self.entries, newest, newest);
        let runs = missing.iter().filter_map(|id| self.open.get(id));
        let losses = runs.map(|run| run.loss(run.until_ms.min(now_ms))).collect();
        let mut history = History { entries: self.entries, totals: self.totals, now_ms };
        history.add_losses(losses);
        history
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::exit::ExitKind;

    fn grant(claim: u64, limit: Limit) -> Unlogged {
        let id = Some(ClaimId::from_bits(claim.into()));
        let event = LogEvent::Acquired;
        let grant = LogEntry { at_ms: claim, event, id, limit: Some(limit), token: Some(claim), ..LogEntry::default() };
        Unlogged { grant: Some(OpenRun { grant, until_ms: claim + 10 }), ..Unlogged::default() }
    }

    fn success(claim: u64) -> Unlogged {
        let id = Some(ClaimId::from_bits(claim.into()));
        let note = LogEntry { at_ms: claim, id, held_ms: Some(1), ..LogEntry::finished(ExitKind::Ok, 0) };
        Unlogged { grant: None, note: Some(note), release: Some((claim, 0)) }
    }

    fn add(log: &mut Log, claim: u64, change: &Unlogged) {
        log.add(ClaimId::from_bits(claim.into()), change);
    }

    #[test]
    fn a_grant_that_is_logged_late_ends_no_later_run() {
        let mut log = Log::default();
        add(&mut log, 2, &grant(2, Limit::EXCLUSIVE));
        add(&mut log, 1, &grant(1, Limit::EXCLUSIVE));
        add(&mut log, 2, &success(2));
        add(&mut log, 3, &grant(3, Limit::SHARED));
        assert_eq!(log.totals.runs, [(RunResult::Succeeded, 1), (RunResult::Lost, 1)].into());
    }

    #[test]
    fn readers_that_died_do_not_pile_up() {
        let mut log = Log::default();
        add(&mut log, 1, &grant(1, Limit::SHARED));
        let needs_holders = |claim| log.needs_holders(&grant(claim, Limit::SHARED).grant.unwrap());
        assert_eq!([10, 11].map(needs_holders), [false, true]);
        log.settle(&[], 11);
        assert!(!log.has_open_runs() && log.totals.has_lost(ClaimId::from_bits(1)));
    }

    #[test]
    fn a_log_that_is_too_large_keeps_its_totals_and_its_newest_entries() {
        let mut log = Log::default();
        for claim in 1..=1500_u64 {
            let mut change = success(claim);
            let noise =
                (1..=20).map(|at| format!("{:x}", (claim * 20 + at).pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15)));
            change.note.as_mut().unwrap().record = noise.collect();
            add(&mut log, claim, &change);
        }
        let value = log.encode(Retention { entries: 10_000, ..Retention::default() }, 0);
        let read: Log = envelope::decode(&value).unwrap();
        assert!(value.len() <= envelope::LARGEST && (500..1500).contains(&read.entries.len()));
        assert_eq!((read.totals.count(), read.entries.last().unwrap().at_ms), (1500, 1500));
    }

    proptest! {
        /// Each run says whether it dies, and how often each of its writes is repeated after a lost reply.
        #[test]
        fn each_run_counts_once(runs in vec((any::<bool>(), 1..3_usize), 1..40)) {
            let mut log = Log::default();
            for (claim, &(dies, repeats)) in (1..).zip(&runs) {
                let changes = [Some(grant(claim, Limit::EXCLUSIVE)), (!dies).then(|| success(claim))];
                for change in changes.iter().flatten() {
                    (0..repeats).for_each(|_| add(&mut log, claim, change));
                    log = envelope::decode(&log.encode(Retention::default(), claim)).unwrap();
                }
            }
            let missing = log.missing_from(&[]);
            let totals = log.into_history(0, &missing, 99).totals;
            let deaths = runs.iter().filter(|(dies, _)| *dies).count() as u64;
            prop_assert_eq!(totals.runs.get(&RunResult::Lost).copied().unwrap_or(0), deaths);
            prop_assert_eq!(totals.count(), runs.len() as u64);
        }
    }
}
