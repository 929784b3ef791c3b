//! The content of a key's log. No clock, no I/O.
//!
//! A run only appends [`Item`]s, each a record of its own, so it neither reads the log nor conflicts with other
//! writers. Readers add the items to the [`Head`], in the order of their creation. Occasionally a run stores that
//! result in their place.
//!
//! A store need not report an expiry. A run logs its end before it releases the key, so a run that is still open in the
//! log but no longer holds counts as lost, even if it is paused and may yet resume. Its time held is the least that it
//! can have been, usually its ttl. On PostgreSQL the next run corrects that time.

mod item;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::{cmp, mem};

use serde::{Deserialize, Serialize};

pub(super) use self::item::{Bounds, Item, LoggedRelease, OpenRun};
pub(super) use self::stream::{LogStream, Part};
use super::envelope::Content;
use crate::claim::{ClaimId, Entry};
use crate::clock::ms;
use crate::job::{History, LogEntry, LogEvent, LossDating, ResolutionTimes, Totals, keep_newest};

/// The compacted state of a key's log: its totals, the runs whose end is not logged, and its latest entries.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Head {
    /// The retention limits of the last writer.
    pub(super) bounds: Bounds,
    /// An earlier, shorter age limit, so that expired entries stay expired when a writer raises the limit.
    former_age: FormerAge,
    /// The time of the latest addition to the log.
    last_ms: u64,
    totals: Totals,
    pub(super) open: BTreeMap<ClaimId, OpenRun>,
    /// The runs that no longer held the key at the last compaction, although their end was not logged.
    missing: BTreeSet<ClaimId>,
    /// The runs that began in the version 1 log, and are counted in this log.
    #[serde(rename = "ended")]
    pub(super) taken_over: BTreeSet<ClaimId>,
    /// The events in this log that resolve failures in the version 1 log.
    #[serde(default)]
    pub(super) mended: ResolutionTimes,
    /// How many entries have ever been added, which is also the next entry's sequence number.
    count: u64,
    /// The log's entries in two streams with separate limits: major entries, and minor entries such as skips.
    pub(super) streams: [LogStream; 2],
}

impl Content for Head {
    const VERSION: u32 = 2;
}

/// An age limit for log entries that applied until `until_ms`.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct FormerAge {
    age_ms: u64,
    until_ms: u64,
}

impl FormerAge {
    /// Returns the time before which this limit has expired all entries.
    /// Caps `until_ms`, which may be from a wrong clock.
    fn oldest_ms(self, now_ms: u64) -> u64 {
        self.until_ms.min(now_ms).saturating_sub(self.age_ms)
    }
}

impl Head {
    /// Folds `item`, which a run has appended, into the log's compacted state. Doing so twice changes nothing.
    pub(super) fn add(&mut self, item: &Item) {
        if !self.is_blank() && self.bounds.age_ms < item.bounds.age_ms {
            let latest = FormerAge { age_ms: self.bounds.age_ms, until_ms: item.at_ms() };
            self.former_age = cmp::max_by_key(self.former_age, latest, |former| former.oldest_ms(latest.until_ms));
        }
        self.bounds = item.bounds;
        self.last_ms = self.last_ms.max(item.at_ms());
        if let Some(run) = &item.grant {
            self.add_grant(run);
        }
        let note = item.note.as_ref().filter(|note| !self.has_revocation(note));
        let losses = note.map(|note| note.uncounted_losses(&self.totals));
        self.close_missing(losses.unwrap_or_default(), item.at_ms());
        let is_repeat = note.is_none() && item.release.is_none();
        let run = if is_repeat { None } else { item.ended_claim().and_then(|id| self.take_open(id)) };
        // Skip a reported loss of a lease unless the log shows its run as in progress: the loss was already inferred,
        // or the claim's command never began.
        if let Some(note) = note.filter(|note| note.event != LogEvent::Lost || run.is_some()) {
            self.count_run(note.clone(), run.is_some());
        }
        if let Some((OpenRun { grant, .. }, LoggedRelease { at_ms, kept_ms, .. })) = run.zip(item.release) {
            let held_ms = Some(at_ms.saturating_add(kept_ms).saturating_sub(grant.at_ms));
            self.push(LogEntry { at_ms, event: LogEvent::Released, held_ms, waited_ms: None, ..grant });
        }
    }

    /// Merges the imported `totals`, and returns whether anything changed.
    /// A new log gets the retention limits `bounds`.
    pub(super) fn merge(&mut self, totals: &Totals, bounds: Bounds, now_ms: u64) -> bool {
        if self.is_blank() {
            self.bounds = bounds;
        }
        self.last_ms = self.last_ms.max(now_ms);
        self.totals.merge(totals)
    }

    fn take_open(&mut self, id: ClaimId) -> Option<OpenRun> {
        self.missing.remove(&id);
        self.open.remove(&id)
    }

    fn push(&mut self, entry: LogEntry) {
        self.streams[usize::from(entry.is_minor())].push(self.count, entry);
        self.count = self.count.saturating_add(1);
    }

    fn count_run(&mut self, entry: LogEntry, is_open: bool) {
        if let Some(entry) = self.totals.add(entry, is_open) {
            self.mended.add(&entry);
            self.push(entry);
        }
    }

    fn recent(&self) -> impl Iterator<Item = &LogEntry> {
        self.streams.iter().flat_map(LogStream::recent).map(|(_, entry)| entry)
    }

    fn has_revocation(&self, note: &LogEntry) -> bool {
        let is_same = |entry: &LogEntry| (entry.id, &entry.by, &entry.reason) == (note.id, &note.by, &note.reason);
        note.event == LogEvent::Revoked && self.recent().any(|it| it.event == note.event && is_same(it))
    }

    fn add_grant(&mut self, run: &OpenRun) {
        let Some(id) = run.grant.id else { return };
        let is_repeated = self.open.get(&id).is_some_and(|open| open.grant == run.grant);
        if is_repeated || self.totals.has_finished(id) || self.recent().any(|entry| *entry == run.grant) {
            return;
        }
        // End the runs that the log shows as in progress, but that conflict with this grant.
        // A grant may be logged late, so leave runs with a higher token alone.
        let is_in_the_way = |other: &OpenRun| other.is_exclusive() || run.is_exclusive();
        let has_vanished = |other: &OpenRun| other.grant.token <= run.grant.token && is_in_the_way(other);
        let vanished = self.open.iter().filter(|(other, open)| **other != id && has_vanished(open));
        for other in vanished.map(|(other, _)| *other).collect::<Vec<_>>() {
            self.close(other, run.grant.at_ms);
        }
        self.missing.remove(&id);
        self.open.insert(id, run.clone());
        self.totals.unproven_reclaims = self.totals.unproven_reclaims.saturating_add(run.grant.is_unproven().into());
        self.push(run.grant.clone());
    }

    /// Logs the end of a run that was found at `at_ms` to hold no longer.
    /// It counts as lost unless its result is known.
    fn close(&mut self, id: ClaimId, at_ms: u64) {
        let Some(run) = self.take_open(id) else { return };
        let loss = run.loss(at_ms);
        let end = match run.known_result {
            None => loss,
            result => LogEntry { event: LogEvent::Finished, result, ..loss },
        };
        self.count_run(end, true);
    }

    pub(super) fn has_open_runs(&self) -> bool {
        !self.open.is_empty()
    }

    /// Compares the runs whose end is not logged with the key's `holders`, which must be read after the log. A run that
    /// is not a holder may have just appended its end, so it counts as lost only if the next call finds the same.
    pub(super) fn settle(&mut self, holders: &[Entry], now_ms: u64) {
        let mut missing: BTreeSet<_> = self.open.keys().copied().collect();
        for held in holders {
            self.open.entry(held.id).and_modify(|run| run.until_ms = run.until_ms.max(held.until_ms));
            missing.remove(&held.id);
        }
        let lost = &missing & &self.missing;
        self.missing = missing;
        self.close_missing(lost, now_ms);
    }

    fn close_missing(&mut self, ids: impl IntoIterator<Item = ClaimId>, now_ms: u64) {
        let mut ends: Vec<_> =
            ids.into_iter().filter_map(|id| Some((self.open.get(&id)?.until_ms.min(now_ms), id))).collect();
        ends.sort_unstable();
        for (at_ms, id) in ends {
            self.close(id, at_ms);
        }
    }

    /// Returns the names of the stored batches with the log's `newest` entries: one set for major entries, and one for
    /// minor entries such as skips.
    pub(super) fn parts_with(&self, newest: usize) -> impl Iterator<Item = BTreeSet<String>> {
        let streams = self.streams.iter().zip(self.bounds.of_streams()).enumerate();
        streams.map(move |(at, (stream, most))| stream.leaves(at, most.min(newest)).collect())
    }

    /// Returns the time at which the whole log may be deleted.
    pub(super) fn expires_ms(&self) -> u64 {
        let usual = self.bounds.retention().of_totals();
        self.last_ms.saturating_add(ms(self.totals.kept_for(usual, self.has_open_runs())))
    }

    /// Removes the entries that are too old at `now_ms`, and returns the cutoff time.
    pub(super) fn expire(&mut self, now_ms: u64) -> u64 {
        let oldest_ms = now_ms.saturating_sub(self.bounds.age_ms).max(self.former_age.oldest_ms(now_ms));
        self.totals.forget_failures_before(oldest_ms);
        for stream in &mut self.streams {
            stream.forget_before(oldest_ms);
        }
        oldest_ms
    }

    /// Whether nothing has ever been added to the log.
    pub(super) fn is_blank(&self) -> bool {
        self.last_ms == 0
    }

    /// Takes the totals and all entries, with the older ones in `parts`, as one history.
    /// The runs in `missing` no longer hold the key, and count as lost unless their end is logged.
    pub(super) fn take_history(&mut self, parts: Vec<Part>, missing: &[ClaimId], now_ms: u64) -> History {
        self.close_missing(missing.iter().copied(), now_ms);
        let oldest_ms = self.expire(now_ms);
        let mut numbered: Vec<_> = parts.into_iter().flat_map(|part| part.0).collect();
        numbered.extend(self.streams.iter().flat_map(LogStream::recent).cloned());
        numbered.retain(|(_, entry)| entry.at_ms >= oldest_ms);
        numbered.sort_by_cached_key(|(number, _)| *number);
        let entries = numbered.into_iter().map(|(_, entry)| entry).collect();
        History { entries, totals: mem::take(&mut self.totals), now_ms, loss_dating: LossDating::WithoutRenewals }
    }

    /// Applies the log's retention limits to `history`.
    pub(super) fn limit(&self, history: &mut History) {
        if self.is_blank() {
            return;
        }
        history.totals.kept_ms = Some(ms(self.bounds.retention().of_totals()));
        let [major, minor] = self.bounds.of_streams();
        keep_newest(&mut history.entries, major, minor);
    }
}

#[cfg(test)]
mod tests;
