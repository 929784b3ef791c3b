//! What a log shows about a run that lost its lease.

use std::collections::{BTreeMap, HashMap};

use super::{History, LOSS, LogEntry, LogEvent, word};
use crate::claim::ClaimId;
use crate::exit::ExitKind;

/// What is known of the time at which a lease ended. A store logs an expiry only with the key's next operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseEnd {
    At(u64),
    /// The log has only the time at which the store noticed the end.
    Noticed(u64),
    /// The entry is dated by the holder's last sign of life. The lease may have lasted longer.
    NotBefore(u64),
}

/// How a store dates the losses in its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LossDating {
    /// A loss says how long the key was held, up to the end of the last renewed lease.
    #[default]
    Exact,
    /// The store keeps its log apart from its locks, so the log knows only a run's first lease.
    WithoutRenewals,
    /// The next operation cuts short the lease of a dead holder. Until then, the loss has the time of the holder's last
    /// renewal. `is_dead` has the holders that no operation has removed yet.
    Local { is_dead: BTreeMap<ClaimId, bool> },
}

impl LogEntry {
    /// Whether this is a run's own report of a lost lease, or its keeper's report that rlock was killed.
    pub(crate) fn reports_loss(&self) -> bool {
        self.outcome == Some(word(ExitKind::Lost))
    }

    /// Gives a reboot as the reason for which the run of this entry has lost its lease.
    pub(crate) fn note_reboot(&mut self) {
        self.unknown.insert(LOSS.into(), "the host has rebooted".into());
    }
}

impl History {
    /// When the lease of `loss` ended; `None` unless the entry is about an expiry.
    pub(crate) fn lease_end(&self, loss: &LogEntry) -> Option<LeaseEnd> {
        if loss.event != LogEvent::Lost {
            return None;
        }
        let is_earlier = |entry: &&LogEntry| !(entry.is_same_end(loss) && entry.held_ms == loss.held_ms);
        let earlier = self.entries.iter().filter(|entry| entry.id == loss.id).take_while(is_earlier);
        let grant = earlier.filter(|entry| matches!(entry.event, LogEvent::Acquired | LogEvent::Restored)).last();
        let Some(grant) = grant else { return Some(LeaseEnd::Noticed(loss.at_ms)) };

        let end_ms = grant.at_ms.saturating_add(loss.held_ms.unwrap_or(0)).min(loss.at_ms);
        let is_logged_later = end_ms / 1000 < loss.at_ms / 1000;
        // A restored claim may count its time from the restoration, or from its first grant.
        let has_length = grant.event == LogEvent::Acquired && loss.held_ms.is_some();
        let is_exact = match &self.loss_dating {
            LossDating::Exact => has_length,
            LossDating::WithoutRenewals => false,
            LossDating::Local { is_dead } => match loss.id.and_then(|id| is_dead.get(&id)) {
                Some(true) if loss.result.is_some() => return Some(LeaseEnd::NotBefore(loss.at_ms)),
                None if has_length && !is_logged_later => return Some(LeaseEnd::Noticed(loss.at_ms)),
                _ => has_length,
            },
        };
        Some(match (is_exact, is_logged_later) {
            (true, _) => LeaseEnd::At(end_ms),
            (false, true) => LeaseEnd::Noticed(loss.at_ms),
            (false, false) => LeaseEnd::NotBefore(loss.at_ms),
        })
    }

    /// The time that people are shown for `entry`: for an expiry, the end of the lease if the log has it.
    pub(crate) fn happened_ms(&self, entry: &LogEntry) -> u64 {
        if let Some(LeaseEnd::At(end_ms)) = self.lease_end(entry) { end_ms } else { entry.at_ms }
    }

    /// The entry in which the run of `entry`, or its keeper, has reported the loss.
    pub(crate) fn loss_report<'a>(&'a self, entry: &'a LogEntry) -> Option<&'a LogEntry> {
        let is_report = |other: &&LogEntry| other.id == entry.id && !other.is_step() && other.reports_loss();
        if entry.reports_loss() { Some(entry) } else { self.entries.iter().find(is_report) }
    }
}

/// For each claim that was lost or revoked, a log of its own entries. A long table finds them without a search.
pub(crate) struct Losses {
    by_claim: HashMap<Option<ClaimId>, History>,
    empty: History,
}

impl Losses {
    pub(crate) fn of(log: &History) -> Self {
        let own_log = History { loss_dating: log.loss_dating.clone(), ..History::default() };
        let is_loss =
            |entry: &&LogEntry| matches!(entry.event, LogEvent::Lost | LogEvent::Revoked) || entry.reports_loss();
        let losses = log.entries.iter().chain(log.totals.kept_failures()).filter(is_loss);
        let mut by_claim: HashMap<_, _> = losses.map(|loss| (loss.id, own_log.clone())).collect();

        for entry in &log.entries {
            by_claim.entry(entry.id).and_modify(|own| own.entries.push(entry.clone()));
        }
        Self { by_claim, empty: History::default() }
    }

    /// The part of the log that explains `entry`.
    pub(crate) fn about(&self, entry: &LogEntry) -> &History {
        self.by_claim.get(&entry.id).unwrap_or(&self.empty)
    }
}

#[cfg(test)]
mod tests {
    use super::LossDating::{Exact, WithoutRenewals};
    use super::*;
    use crate::job::RunResult;

    fn entry(event: LogEvent, at_ms: u64, held_ms: Option<u64>) -> LogEntry {
        let result = (event == LogEvent::Lost).then_some(RunResult::Lost);
        LogEntry { event, at_ms, held_ms, result, id: Some(ClaimId::from_bits(1)), ..LogEntry::default() }
    }

    #[test]
    fn the_end_of_a_lease_is_given_only_if_the_log_shows_it() {
        let grant = entry(LogEvent::Acquired, 1000, None);
        let restored = entry(LogEvent::Restored, 2000, Some(0));
        let loss = |at_ms| entry(LogEvent::Lost, at_ms, Some(5000));
        let local = |is_dead: Option<bool>| LossDating::Local {
            is_dead: is_dead.map(|it| (ClaimId::from_bits(1), it)).into_iter().collect(),
        };
        for (entries, at_ms, dating, end) in [
            (vec![grant.clone(), loss(90_000)], 90_000, Exact, LeaseEnd::At(6000)),
            (vec![grant.clone(), loss(90_000), restored.clone()], 90_000, Exact, LeaseEnd::At(6000)),
            (vec![grant.clone(), loss(5900)], 5900, Exact, LeaseEnd::At(5900)),
            (vec![loss(90_000)], 90_000, Exact, LeaseEnd::Noticed(90_000)),
            (vec![grant.clone(), restored, loss(90_000)], 90_000, Exact, LeaseEnd::Noticed(90_000)),
            (vec![grant.clone(), loss(90_000)], 90_000, WithoutRenewals, LeaseEnd::Noticed(90_000)),
            (vec![grant.clone(), loss(6000)], 6000, WithoutRenewals, LeaseEnd::NotBefore(6000)),
            (vec![grant.clone(), loss(6000)], 6000, local(Some(true)), LeaseEnd::NotBefore(6000)),
            (vec![grant.clone(), loss(6000)], 6000, local(Some(false)), LeaseEnd::At(6000)),
            (vec![grant.clone(), loss(6000)], 6000, local(None), LeaseEnd::Noticed(6000)),
            (vec![grant, loss(90_000)], 90_000, local(None), LeaseEnd::At(6000)),
        ] {
            let log = History { entries, loss_dating: dating, ..History::default() };
            let loss = loss(at_ms);
            assert_eq!(log.lease_end(&loss), Some(end), "{log:?}");
            assert_eq!(Losses::of(&log).about(&loss).lease_end(&loss), Some(end), "{log:?}");
        }
    }
}
