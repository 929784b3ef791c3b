//! What a key's log says about a claim that no longer holds. No I/O.

use std::collections::HashMap;

use crate::claim::{ClaimId, Limit};
use crate::history::{History, LogEvent};

/// How a claim ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// By an earlier release.
    Released,
    /// It expired or was revoked. `was_overtaken`: somebody got the key who could not have held beside it.
    Expired { limit: Limit, was_overtaken: bool },
    /// The log cannot tell: it is off, or the store has lost it.
    Unknown,
}

/// `unreleased` is the claim's limit, if this host acquired it and has not released it.
pub(super) fn expiry_of(log: &History, id: ClaimId, unreleased: Option<Limit>) -> Expiry {
    let own = || log.entries.iter().filter(|entry| entry.id == Some(id));
    let has = |event| own().any(|entry| entry.event == event);
    let was_released = own().next_back().is_some_and(|entry| entry.event == LogEvent::Released);
    let is_lost = log.totals.has_lost(id) || has(LogEvent::Condemned);
    if log.totals.has_finished(id) || has(LogEvent::Finished) || was_released && !is_lost {
        return Expiry::Released;
    }
    if let Some(limit) = own().find_map(|entry| entry.limit) {
        return Expiry::Expired { limit, was_overtaken: has_conflicting_grant(log, id, limit) };
    }
    if is_lost || unreleased.is_some() {
        // Its entries were pushed out by those of others, which an exclusive claim would have kept away.
        let limit = unreleased.unwrap_or(Limit::EXCLUSIVE);
        let was_overtaken = limit.is_exclusive() && !log.entries.is_empty() || has_conflicting_grant(log, id, limit);
        return Expiry::Expired { limit, was_overtaken };
    }
    if log.cut_off() > 0 { Expiry::Released } else { Expiry::Unknown }
}

/// Replays the log as if the claim had gone on holding, and looks for a grant that the locking rule would have refused.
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
            LogEvent::Released | LogEvent::Lost | LogEvent::Finished | LogEvent::Condemned => {
                others.remove(&entry.id);
            }
            LogEvent::Other(_) => {}
        }
    }
    false
}
