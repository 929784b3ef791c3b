//! The runs that `--on-lost pause` has paused, which the store no longer lists once their leases have expired.
//! `inspect` shows them, and `force-release` keeps them from resuming.

use std::slice;

use crate::claim::{ClaimId, Entry, Limit};
use crate::clock::{BootInstant, ms};
use crate::history::Retention;
use crate::key::Key;
use crate::report::{Owner, PausedView};
use crate::store::{Backend, KeyStatus};
use crate::timing;

/// Returns this host's runs on `key` that `--on-lost pause` has paused. If the key is free, adds other hosts' paused
/// runs from its log.
pub(super) fn paused(store: &mut dyn Backend, key: &Key, status: &KeyStatus) -> Vec<PausedView> {
    let mut runs = PausedView::here(key.as_str(), &store.name());
    if status.is_free() {
        let logs =
            store.history(slice::from_ref(key), Retention::default().entries, BootInstant::now() + timing::LONGEST_TRY);
        let logged = logs.iter().flatten().flat_map(|log| PausedView::in_log(&log.entries, status));
        let others: Vec<_> = logged.filter(|other| runs.iter().all(|run| run.claim != other.claim)).collect();
        runs.extend(others);
    }
    runs
}

/// Returns the claim id, and for how many milliseconds the claim could still renew: the sum of its ttl, its
/// `--pause-at-most` and an allowance for clock drift.
pub(super) fn renewable_for(held: &Entry) -> (ClaimId, u64) {
    let pause_ms = Owner::from_members(&held.metadata).pause_at_most_ms.unwrap_or(0).min(ms(timing::LONGEST_PAUSE));
    (held.id, held.ttl_ms + pause_ms + pause_ms / 100)
}

/// Lists the runs that `--on-lost pause` has paused as the holders of a free key. Their leases have expired, but they
/// would take the key again.
pub(super) fn add_paused(status: &mut KeyStatus, paused: &[PausedView]) {
    if status.is_free() {
        status.holders.extend(paused.iter().map(|run| Entry {
            id: run.claim,
            limit: Limit::of(run.limit),
            process: true,
            token: run.token.unwrap_or(0),
            since_ms: status.now_ms.saturating_sub(run.held_ms),
            until_ms: status.now_ms,
            ttl_ms: 0,
            metadata: run.who.to_members(),
        }));
    }
}
