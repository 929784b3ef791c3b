//! Extracts the part of a log since a given time, and counts how much of it has been trimmed.

use std::mem;

use super::{History, LogEntry, RunVerdict, Skips};

/// The part of a log since some instant.
#[derive(Debug)]
pub(crate) struct Span {
    /// The entries, oldest first. They include the last failures, even if they were trimmed from the log.
    pub(crate) entries: Vec<LogEntry>,
    /// The counts of skips, including skips whose entries were trimmed.
    pub(crate) skips: Skips,
    /// How many runs other than skips were trimmed from the log; 0 if all of them ended before the span.
    pub(crate) cut_runs: u64,
    /// How many more skips may have happened in this part of the log, beyond those counted in `skips`.
    pub(crate) cut_skips: u64,
}

impl History {
    /// Returns the part of the log from `since_ms` on.
    pub(crate) fn span(&self, since_ms: u64) -> Span {
        let listed = self.entries.iter().filter(|entry| is_run(entry)).count() as u64;
        let cut = self.totals.count().saturating_sub(self.totals.skips().total()).saturating_sub(listed);
        let last_cut_ms = if cut == 0 { None } else { Some(self.last_cut_ms()) };
        // Omit skips older than the last trimmed run: on their own they would make that time look free of failures.
        let from_ms = since_ms.max(last_cut_ms.unwrap_or(0));
        let is_within = |entry: &&LogEntry| entry.at_ms >= if entry.is_minor() { from_ms } else { since_ms };
        let mut kept: Vec<_> = self.entries.iter().filter(is_within).cloned().collect();
        let skips = if from_ms == 0 { self.totals.skips().max(count_skips(&kept)) } else { self.skips_among(&kept) };

        let mut entries: Vec<LogEntry> = Vec::new();
        for failure in self.totals.kept_failures().iter().cloned().chain(self.totals.failures()) {
            let has_ended_alike = |entry: &LogEntry| {
                entry.is_same_end(&failure)
                    || entry.id == failure.id && is_run(entry) && is_run(&failure) && entry.is_failure()
            };
            if let Some(listed) = kept.iter_mut().chain(&mut entries).find(|entry| has_ended_alike(entry)) {
                *listed = mem::take(listed).with_stderr(failure.stderr());
            } else if failure.at_ms >= since_ms {
                entries.push(failure);
            }
        }
        entries.sort_by_cached_key(|failure| failure.at_ms);
        let found = entries.iter().filter(|entry| is_run(entry)).count() as u64;
        let cut_runs = if last_cut_ms >= Some(since_ms) { cut.saturating_sub(found) } else { 0 };
        entries.extend(kept);
        let cut_skips = self.most_skips_since(since_ms).saturating_sub(skips.total());
        Span { entries, skips, cut_runs, cut_skips }
    }

    /// When the last trimmed run ended, or a later time if the entries do not say.
    fn last_cut_ms(&self) -> u64 {
        let known = match self.entries.iter().find(|entry| is_run(entry)) {
            Some(oldest) => oldest.earlier().map(|earlier| earlier.run_ms),
            None => self.totals.last_run_ms,
        };
        let oldest_ms = self.entries.first().map_or(self.now_ms, |entry| entry.at_ms);
        known.filter(|at_ms| *at_ms > 0).unwrap_or(oldest_ms)
    }

    /// Counts the skips in the time that `entries` cover. From their first run on, the key's totals give the
    /// exact number.
    fn skips_among(&self, entries: &[LogEntry]) -> Skips {
        let first_run = entries.iter().enumerate().find_map(|(at, entry)| Some((at, entry.earlier()?)));
        let Some((at, earlier)) = first_run else { return count_skips(entries) };
        let later = self.totals.skips().minus(earlier.skips).max(count_skips(&entries[at..]));
        count_skips(&entries[..at]).plus(later)
    }

    /// An upper bound of the skips since `since_ms`, which is exact if their entries reach back that far.
    fn most_skips_since(&self, since_ms: u64) -> u64 {
        let before = || self.entries.iter().filter(|entry| entry.at_ms < since_ms);
        if before().any(LogEntry::is_minor) {
            return self.entries.iter().filter(|entry| entry.is_skip() && entry.at_ms >= since_ms).count() as u64;
        }
        let earlier = before().filter_map(LogEntry::earlier).next_back().unwrap_or_default();
        self.totals.skips().minus(earlier.skips).total()
    }
}

impl Span {
    /// How many of the skips have no entry any more.
    pub(crate) fn unlisted_skips(&self) -> u64 {
        self.skips.minus(count_skips(&self.entries)).total().saturating_add(self.cut_skips)
    }
}

/// Whether the entry holds the result of a run that was not skipped.
fn is_run(entry: &LogEntry) -> bool {
    entry.result.is_some() && !entry.is_skip()
}

pub(super) fn count_skips(entries: &[LogEntry]) -> Skips {
    let all = entries.iter().filter(|entry| entry.is_skip()).count() as u64;
    let already_done = entries.iter().filter(|entry| entry.verdict() == Some(RunVerdict::AlreadyDone)).count() as u64;
    Skips { busy: all.saturating_sub(already_done), already_done }
}

impl Skips {
    pub(crate) fn total(self) -> u64 {
        self.busy.saturating_add(self.already_done)
    }

    fn combine(self, other: Self, how: fn(u64, u64) -> u64) -> Self {
        Self { busy: how(self.busy, other.busy), already_done: how(self.already_done, other.already_done) }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    fn minus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    fn max(self, other: Self) -> Self {
        self.combine(other, u64::max)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::claim::ClaimId;
    use crate::exit::ExitKind;
    use crate::job::{KEPT_FAILURES, keep_newest};

    /// A log with one entry each millisecond from 1: `s` succeeds, `f` fails and `b` is skipped.
    fn log(letters: &str, most: usize) -> History {
        let mut log = History { now_ms: 1000, ..History::default() };
        for (letter, at_ms) in letters.chars().zip(1..) {
            let outcome = if letter == 'b' { ExitKind::Busy } else { ExitKind::Ok };
            let id = Some(ClaimId::from_bits(at_ms.into()));
            let note = LogEntry { at_ms, id, ..LogEntry::finished(outcome, (letter == 'f').into()) };
            log.entries.extend(log.totals.add(note, false));
        }
        keep_newest(&mut log.entries, most, most);
        log
    }

    #[test]
    fn skips_between_the_runs_that_remain_are_counted_exactly() {
        let span = log("sbbbsbbbbsbbbbb", 2).span(0);
        assert_eq!((span.skips.busy, span.unlisted_skips(), span.cut_runs, span.cut_skips), (9, 10, 1, 3));
    }

    proptest! {
        #[test]
        fn every_run_is_counted_or_said_to_be_cut(letters in "[sfb]{0,40}", most in 0..12_usize, since in 0..42_usize) {
            let span = log(&letters, most).span(since as u64);
            let within = letters.get(since.saturating_sub(1)..).unwrap_or_default();
            let skips = within.matches('b').count() as u64;
            let runs = within.len() as u64 - skips;
            let listed = span.entries.iter().filter(|entry| is_run(entry)).count() as u64;
            prop_assert!((listed..=listed + span.cut_runs).contains(&runs));
            prop_assert!((span.skips.busy..=span.skips.busy + span.cut_skips).contains(&skips));
            let failures = span.entries.iter().filter(|entry| entry.is_failure()).count();
            prop_assert!(failures >= within.matches('f').count().min(KEPT_FAILURES));
        }
    }
}
