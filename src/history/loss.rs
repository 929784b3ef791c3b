//! What a log shows about a run that lost its lease.

use std::collections::HashSet;

use super::{History, LogEntry, LogEvent, Totals, word};
use crate::exit::ExitKind;

/// What is known of the time at which a lease ended. A store logs an expiry only with the key's next operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseEnd {
    At(u64),
    /// The log has only the time at which the store noticed the end.
    Noticed(u64),
    /// The entry is dated by the last lease that the log shows. Renewals may have followed.
    NotBefore(u64),
}

impl LogEntry {
    /// Whether this is a run's own report of a lost lease, or its keeper's report that rlock was killed.
    pub(crate) fn reports_loss(&self) -> bool {
        self.outcome == Some(word(ExitKind::Lost))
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

        // A restored claim may count its time from the restoration, or from its first grant.
        let is_exact = grant.event == LogEvent::Acquired && loss.held_ms.is_some() && !self.totals.omits_renewals;
        let end_ms = grant.at_ms.saturating_add(loss.held_ms.unwrap_or(0)).min(loss.at_ms);
        Some(if is_exact {
            LeaseEnd::At(end_ms)
        } else if end_ms / 1000 < loss.at_ms / 1000 {
            LeaseEnd::Noticed(loss.at_ms)
        } else {
            LeaseEnd::NotBefore(loss.at_ms)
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

    /// A copy with only the entries that explain lost leases.
    pub(crate) fn only_losses(&self) -> Self {
        let all = self.entries.iter().chain(self.totals.kept_failures());
        let lost = all.filter(|entry| entry.event == LogEvent::Lost || entry.reports_loss());
        let ids: HashSet<_> = lost.map(|entry| entry.id).collect();
        let entries = self.entries.iter().filter(|entry| ids.contains(&entry.id)).cloned().collect();
        let mut totals = Totals::default();
        totals.omits_renewals = self.totals.omits_renewals;
        Self { entries, totals, now_ms: self.now_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::ClaimId;
    use crate::history::RunResult;

    fn entry(event: LogEvent, at_ms: u64, held_ms: Option<u64>) -> LogEntry {
        let result = (event == LogEvent::Lost).then_some(RunResult::Lost);
        LogEntry { event, at_ms, held_ms, result, id: Some(ClaimId::from_bits(1)), ..LogEntry::default() }
    }

    #[test]
    fn the_end_of_a_lease_is_given_only_if_the_log_shows_it() {
        let grant = entry(LogEvent::Acquired, 1000, None);
        let restored = entry(LogEvent::Restored, 2000, Some(0));
        let loss = |at_ms| entry(LogEvent::Lost, at_ms, Some(5000));
        for (entries, at_ms, omits_renewals, end) in [
            (vec![grant.clone(), loss(90_000)], 90_000, false, LeaseEnd::At(6000)),
            (vec![grant.clone(), loss(90_000), restored.clone()], 90_000, false, LeaseEnd::At(6000)),
            (vec![grant.clone(), loss(5900)], 5900, false, LeaseEnd::At(5900)),
            (vec![loss(90_000)], 90_000, false, LeaseEnd::Noticed(90_000)),
            (vec![grant.clone(), restored, loss(90_000)], 90_000, false, LeaseEnd::Noticed(90_000)),
            (vec![grant.clone(), loss(90_000)], 90_000, true, LeaseEnd::Noticed(90_000)),
            (vec![grant, loss(6000)], 6000, true, LeaseEnd::NotBefore(6000)),
        ] {
            let mut log = History { entries, ..History::default() };
            log.totals.omits_renewals = omits_renewals;
            assert_eq!(log.lease_end(&loss(at_ms)), Some(end), "{log:?}");
            assert_eq!(log.only_losses().lease_end(&loss(at_ms)), Some(end), "{log:?}");
        }
    }
}
