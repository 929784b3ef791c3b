//! The runs that `--on-lost pause` has paused, which the store no longer lists once their leases have expired.
//! `inspect` shows them, and `force-release` keeps them from resuming.

use std::ops::Deref;

use crate::claim::{ClaimId, Entry, Limit};
use crate::clock::ms;
use crate::job::{History, Retention};
use crate::key::Key;
use crate::report::PausedView;
use crate::store::KeyStatus;
use crate::timing;

/// How many entries of a log are searched for paused runs.
pub(super) fn entries_to_search() -> usize {
    Retention::default().entries
}

/// Returns this host's runs on `key` that `--on-lost pause` has paused. If the key is free, adds other hosts' paused
/// runs from its `log`.
pub(super) fn paused(
    store: &str,
    key: &Key,
    status: &KeyStatus,
    log: &impl Deref<Target = History>,
) -> Vec<PausedView> {
    let mut runs = PausedView::here(key.as_str(), store);
    if status.is_free() {
        let logged = PausedView::in_log(&log.entries, status).into_iter();
        let others: Vec<_> = logged.filter(|other| runs.iter().all(|run| run.claim != other.claim)).collect();
        runs.extend(others);
    }
    runs
}

/// Returns the claim id, and for how many milliseconds the claim could still renew: the sum of its ttl, its
/// `--pause-at-most` and an allowance for clock drift.
pub(super) fn renewable_for(held: &Entry) -> (ClaimId, u64) {
    let pause_ms = held.owner().pause_at_most_ms.unwrap_or(0).min(ms(timing::LONGEST_PAUSE));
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
