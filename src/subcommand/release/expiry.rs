//! What a key's log says about a claim that no longer holds. No I/O.
//!
//! The log is bounded. After a claim's entries are trimmed, the key's totals still list its last 32 lost claims,
//! but not whether they were exclusive. A host without the file that `acquire` left then assumes that the claim was.

use std::collections::HashMap;

use crate::claim::{ClaimId, Limit};
use crate::job::{History, LogEntry, LogEvent};

/// How a claim ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// The claim is presumed released, and its entries have been trimmed from the log.
    Released,
    /// The claim expired or was revoked. `was_overtaken` means that a conflicting claim then got the key.
    Expired { limit: Limit, was_overtaken: bool },
    /// The log cannot tell: it is off, or the store has lost it.
    Unknown,
}

fn entries_of(log: &History, id: ClaimId) -> impl DoubleEndedIterator<Item = &LogEntry> {
    log.entries.iter().filter(move |entry| entry.id == Some(id) && !entry.is_step())
}

fn is_lost(log: &History, id: ClaimId) -> bool {
    log.totals.has_lost(id) || entries_of(log, id).any(|entry| entry.event == LogEvent::Revoked)
}

/// Whether the log shows an earlier release of the claim.
pub(in crate::subcommand) fn is_released(log: &History, id: ClaimId) -> bool {
    let has_finished = log.totals.has_finished(id) || entries_of(log, id).any(|it| it.event == LogEvent::Finished);
    let was_released = entries_of(log, id).next_back().is_some_and(|entry| entry.event == LogEvent::Released);
    has_finished || was_released && !is_lost(log, id)
}

/// Whether the log shows the claim's grant, and another after it.
pub(super) fn has_later_grant(log: &History, id: ClaimId) -> bool {
    let grants = log.entries.iter().filter(|entry| entry.event == LogEvent::Acquired);
    grants.skip_while(|entry| entry.id != Some(id)).any(|entry| entry.id != Some(id))
}

/// Determines how a claim ended if the log shows no [release](is_released). `unreleased` is the claim's limit, if this
/// host acquired it and has not released it.
pub(super) fn expiry_of(log: &History, id: ClaimId, unreleased: Option<Limit>) -> Expiry {
    if let Some(limit) = entries_of(log, id).find_map(|entry| entry.limit) {
        return Expiry::Expired { limit, was_overtaken: has_conflicting_grant(log, id, limit) };
    }
    if is_lost(log, id) || unreleased.is_some() {
        // Other claims' entries have pushed this claim's out of the log. If it was exclusive, count that as a conflict.
        let limit = unreleased.unwrap_or(Limit::EXCLUSIVE);
        let was_overtaken = limit.is_exclusive() && !log.entries.is_empty() || has_conflicting_grant(log, id, limit);
        return Expiry::Expired { limit, was_overtaken };
    }
    if log.cut_off() > 0 { Expiry::Released } else { Expiry::Unknown }
}

/// Whether the log shows a grant that would have been refused if the claim `id` had gone on holding the key.
fn has_conflicting_grant(log: &History, id: ClaimId, limit: Limit) -> bool {
    let granted = log.entries.iter().rposition(|entry| entry.id == Some(id) && entry.event == LogEvent::Acquired);
    let mut others = HashMap::new();
    for (at, entry) in log.entries.iter().enumerate().filter(|(_, entry)| entry.id != Some(id)) {
        match entry.event {
            LogEvent::Acquired | LogEvent::Restored => {
                others.insert(entry.id, entry.limit.unwrap_or(Limit::EXCLUSIVE));
                if Some(at) > granted && !others.values().copied().fold(limit, Limit::stricter).allows(others.len() + 1)
                {
                    return true;
                }
            }
            LogEvent::Released | LogEvent::Lost | LogEvent::Finished | LogEvent::Revoked => {
                others.remove(&entry.id);
            }
            LogEvent::Dismissed
            | LogEvent::Frozen
            | LogEvent::Outlived
            | LogEvent::Retired
            | LogEvent::Step
            | LogEvent::Other(_) => {}
        }
    }
    false
}
