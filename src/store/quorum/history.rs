//! Merges the logs of a quorum's servers into one log.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::Quorum;
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::job::{History, Jobs, LogEntry, LogEvent, LossDating, RunResult, Totals, keep_newest};
use crate::key::Key;
use crate::store::StoreResult;

/// How many more entries to read from each server, since each may have some that the merge leaves out.
const SPARE_ENTRIES: usize = 32;

impl Quorum {
    /// Reads the logs of `keys` from every server that answers, and merges them.
    pub(super) fn read_logs(
        &mut self,
        keys: &[Key],
        newest: usize,
        deadline: BootInstant,
    ) -> StoreResult<Vec<History>> {
        let wanted = keys.to_vec();
        let most = newest.saturating_add(SPARE_ENTRIES);
        let servers =
            self.pool()?.query_all(deadline, move |store, deadline| store.history(&wanted, most, deadline))?;
        let of_key = |at| servers.iter().filter_map(|(_, all)| all.as_ref().ok()?.get(at)).collect::<Vec<_>>();
        Ok((0..keys.len()).map(|at| merge(&of_key(at), servers.len(), newest)).collect())
    }

    /// Reads the totals of `key` from every server that answers, and merges them.
    pub(super) fn read_totals(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Totals> {
        let key = key.clone();
        let servers = self.pool()?.query_all(deadline, move |store, deadline| {
            Ok(History { totals: store.totals(&key, deadline)?, ..History::default() })
        })?;
        let logs: Vec<_> = servers.iter().filter_map(|(_, log)| log.as_ref().ok()).collect();
        Ok(merge(&logs, servers.len(), 0).totals)
    }
}

/// The `newest` entries of the `logs` that were read from a quorum of `servers`, on the clock of the first.
fn merge(logs: &[&History], servers: usize, newest: usize) -> History {
    let majority = servers / 2 + 1;
    let needed = majority.saturating_sub(servers - logs.len());
    let now_ms = logs.first().map_or(0, |log| log.now_ms);
    let events = collate(logs, now_ms);
    // Servers may have logged different ends for a run. Pick the most common; in a tie, prefer an end to a loss.
    let mut best_ends = HashMap::new();
    for (at, copies) in events.iter().enumerate() {
        let weight = (copies.iter().filter_map(|copy| copy.result).count(), copies[0].event != LogEvent::Lost, at);
        best_ends.entry(copies[0].id).and_modify(|best| *best = weight.max(*best)).or_insert(weight);
    }
    let entries = events.iter().enumerate().filter_map(|(at, copies)| {
        let (.., best_at) = best_ends[&copies[0].id];
        let results: Vec<_> = copies.iter().filter_map(|copy| copy.result).collect();
        // As on one server, the end of a command counts even after a loss of its lease.
        let has_ended_itself = matches!(results.first(), Some(RunResult::Succeeded | RunResult::Failed));
        let counts = best_at == at || has_ended_itself || results.len() >= majority;
        let result = if counts { results.first().copied() } else { None };
        // Drop grants, losses and restorations that only a minority has logged: they come from an undone try, a missed
        // release or a restart.
        let least = match copies[0].event {
            LogEvent::Lost if result.is_some() => needed,
            LogEvent::Acquired => needed,
            LogEvent::Lost | LogEvent::Restored => majority,
            _ => 1,
        };
        (copies.len() >= least).then(|| LogEntry { result, ..copies[0].clone() })
    });
    let mut entries: Vec<_> = entries.collect();
    // Servers truncate their logs at different places. If all have truncated, keep no more entries than the longest log
    // has.
    let are_cut = logs.iter().all(|log| log.cut_off() > 0);
    let kept = |is_minor| {
        let length = |log: &&History| log.entries.iter().filter(|entry| entry.is_minor() == is_minor).count();
        if are_cut { logs.iter().map(length).max().unwrap_or(0).min(newest) } else { newest }
    };
    keep_newest(&mut entries, kept(false), kept(true));
    let mut totals = totals(logs, majority, now_ms);
    totals.set_failures(&confirmed(logs, Totals::failures, needed, now_ms));
    totals.forget_failures_before(u64::MAX);
    totals.keep_failures(&confirmed(logs, |totals| totals.kept_failures().to_vec(), needed, now_ms));
    totals.set_jobs(jobs(logs, needed, now_ms));
    History { entries, totals, now_ms, loss_dating: LossDating::Exact }
}

fn jobs(logs: &[&History], needed: usize, now_ms: u64) -> Jobs {
    let mut jobs = Jobs::of_quorum(logs.iter().map(|log| log.totals.jobs()), needed);
    let failures = confirmed(logs, |totals| totals.jobs().failures(), needed, now_ms);
    jobs.retain_failures(|failure| failures.iter().any(|known| known.id == failure.id));
    jobs
}

fn shift(then_ms: u64, log: &History, now_ms: u64) -> u64 {
    then_ms.saturating_add(now_ms).saturating_sub(log.now_ms)
}

/// Identifies an event across servers: its claim, kind and token, and how many equal entries precede it.
type EventId<'a> = (Option<ClaimId>, &'a LogEvent, Option<u64>, usize);

fn event_ids(log: &History) -> Vec<EventId<'_>> {
    let mut repeats = BTreeMap::new();
    let ids = log.entries.iter().map(|entry| {
        let repeat = repeats.entry((entry.id, &entry.event, entry.token)).and_modify(|count| *count += 1).or_insert(0);
        (entry.id, &entry.event, entry.token, *repeat)
    });
    ids.collect()
}

/// Groups the copies of each event, at most one from each server, with the oldest event first.
///
/// Clocks agree only to within a round trip. So a new event stays between its neighbours in its own log, and its time
/// only orders it among the events that this log lacks.
fn collate(logs: &[&History], now_ms: u64) -> Vec<Vec<LogEntry>> {
    let mut copies = BTreeMap::<_, Vec<LogEntry>>::new();
    let mut order = Vec::new();
    for log in logs {
        let ids = event_ids(log);
        let in_this_log: BTreeSet<_> = ids.iter().collect();
        // The position in `order` after the previous entry of this log.
        let mut next = 0;
        for (id, entry) in ids.iter().zip(&log.entries) {
            let at_ms = shift(entry.at_ms, log, now_ms);
            if copies.contains_key(id) {
                next += order[next..].iter().position(|known| known == id).map_or(0, |at| at + 1);
            } else {
                let is_earlier =
                    |known: &&EventId<'_>| !in_this_log.contains(known) && copies[*known][0].at_ms <= at_ms;
                next += order[next..].iter().take_while(is_earlier).count();
                order.insert(next, *id);
                next += 1;
            }
            copies.entry(*id).or_default().push(LogEntry { at_ms, ..entry.clone() });
        }
    }
    order.iter().filter_map(|id| copies.remove(id)).collect()
}

/// Merges the servers' totals for a key. A server can miss runs, so each counter is the highest of any server.
/// Lost leases need a majority instead, because a server that misses a release counts a loss.
fn totals(logs: &[&History], majority: usize, now_ms: u64) -> Totals {
    let fullest = logs.iter().map(|log| &log.totals).max_by_key(|totals| (totals.waited.count, totals.count()));
    let mut totals = fullest.cloned().unwrap_or_default();
    for result in logs.iter().flat_map(|log| log.totals.runs.keys()) {
        let mut counts: Vec<_> = logs.iter().map(|log| log.totals.runs.get(result).copied().unwrap_or(0)).collect();
        counts.sort_unstable();
        let rank = if *result == RunResult::Lost { majority } else { 1 };
        totals.runs.insert(*result, counts[counts.len().saturating_sub(rank)]);
    }
    totals.runs.retain(|_, count| *count > 0);
    totals.already_done = logs.iter().map(|log| log.totals.already_done).max().unwrap_or(0);
    totals.timeouts = logs.iter().map(|log| log.totals.timeouts).max().unwrap_or(0);
    totals.has_writer = logs.iter().any(|log| log.totals.has_writer);
    let latest = |time_of: &dyn Fn(&Totals) -> Option<u64>| {
        logs.iter().filter_map(|log| Some(shift(time_of(&log.totals)?, log, now_ms))).max()
    };
    // Skip the last success on a server that has forgotten the key's non-shared runs, since it counts the successes of
    // `--shared` runs too.
    let has_writer = totals.has_writer;
    totals.last_success_ms = latest(&|own| if own.has_writer == has_writer { own.last_success_ms } else { None });
    totals.reader_success_ms = latest(&|own| own.reader_success_ms);
    totals.last_run_ms = latest(&|own| own.last_run_ms);
    totals.blocked_ms = latest(&|own| own.blocked_ms);
    totals.last_hold_ms = logs.iter().filter_map(|log| log.totals.last_hold_ms).max();
    for log in logs {
        totals.merge_holds(&log.totals);
        totals.merge_excuses(&log.totals);
    }
    let expectations = logs.iter().filter(|log| log.totals.expected.at_ms > 0);
    let newest = expectations.max_by_key(|log| shift(log.totals.expected.at_ms, log, now_ms));
    totals.expected = newest.map(|log| log.totals.expected).unwrap_or_default();
    totals
}

/// Returns the `failures` that at least `needed` servers have, oldest first. A single server is not enough evidence: if
/// it missed a release, it counts the run as lost.
fn confirmed(logs: &[&History], failures: fn(&Totals) -> Vec<LogEntry>, needed: usize, now_ms: u64) -> Vec<LogEntry> {
    let known: Vec<_> = logs.iter().map(|log| (log, failures(&log.totals))).collect();
    let has = |own: &[LogEntry], id| own.iter().any(|failure| failure.id == Some(id));
    let is_confirmed = |failure: &&LogEntry| {
        let Some(id) = failure.id else { return false };
        let is_refuted = failure.event == LogEvent::Lost
            && known.iter().any(|(log, own)| log.totals.has_finished(id) && !has(own, id));
        !is_refuted && known.iter().filter(|(_, own)| has(own, id)).count() >= needed
    };
    let mut all = Vec::<LogEntry>::new();
    for (log, own) in &known {
        for failure in own.iter().filter(is_confirmed) {
            if !all.iter().any(|other| other.is_same_end(failure)) {
                all.push(LogEntry { at_ms: shift(failure.at_ms, log, now_ms), ..failure.clone() });
            }
        }
    }
    all.sort_by_cached_key(|failure| failure.at_ms);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(events: &[(u128, LogEvent)]) -> History {
        let mut log = History::default();
        for (id, event) in events {
            let result = [(LogEvent::Finished, RunResult::Succeeded), (LogEvent::Lost, RunResult::Lost)];
            let result = result.into_iter().find(|(known, _)| known == event).map(|(_, result)| result);
            let entry =
                LogEntry { id: Some(ClaimId::from_bits(*id)), event: event.clone(), result, ..LogEntry::default() };
            log.entries.push(log.totals.add(entry.clone(), true).unwrap_or(entry));
        }
        log
    }

    #[test]
    fn an_undone_try_and_a_missed_release_are_left_out() {
        use LogEvent::{Acquired, Finished, Lost};
        let whole = log(&[(1, Acquired), (1, Finished)]);
        let missed = log(&[(1, Acquired), (1, Lost)]);
        let undone = log(&[(2, Acquired), (1, Acquired), (1, Finished)]);
        for logs in [&[&missed, &undone, &whole][..], &[&whole, &missed]] {
            let merged = merge(logs, 3, 9);
            assert_eq!((&merged.entries, &merged.totals.runs), (&whole.entries, &whole.totals.runs));
        }
        let late = merge(&[&missed, &whole, &missed], 3, 9);
        assert_eq!((late.totals.count(), late.cut_off()), (2, 0), "a loss on a majority, and the command's end");
    }

    #[test]
    fn an_event_that_one_server_missed_keeps_its_place_whatever_the_clocks() {
        let events = [LogEvent::Acquired, LogEvent::Revoked, LogEvent::Finished];
        let whole = log(&events.clone().map(|event| (1, event)));
        for skew_ms in [0, 5, 10] {
            let mut missed = History { now_ms: 5, ..whole.clone() };
            missed.entries.remove(1);
            let other = History { now_ms: skew_ms, ..whole.clone() };
            for logs in [[&missed, &other, &other], [&other, &missed, &other]] {
                let merged: Vec<_> = merge(&logs, 3, 9).entries.into_iter().map(|entry| entry.event).collect();
                assert_eq!(merged, events, "{skew_ms}");
            }
        }
    }
}
