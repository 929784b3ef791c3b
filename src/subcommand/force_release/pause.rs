//! Keeps a run with `--on-lost pause` from resuming after it was forced out.

use crate::claim::{ClaimId, Entry, Limit};
use crate::clock::ms;
use crate::report::{Owner, PausedView};
use crate::store::KeyStatus;
use crate::timing;

/// The claim, and for how many milliseconds it could still renew: its lease and its longest pause, with clock drift.
pub(super) fn reach(held: &Entry) -> (ClaimId, u64) {
    let pause_ms = Owner::from_members(&held.record).pause_at_most_ms.unwrap_or(0).min(ms(timing::LONGEST_PAUSE));
    (held.id, held.ttl_ms + pause_ms + pause_ms / 100)
}

/// Counts paused runs whose leases have expired as the holders of a free key: they would take it again.
pub(super) fn add_paused(look: &mut KeyStatus, paused: &[PausedView]) {
    if look.is_free() {
        look.holders.extend(paused.iter().map(|run| Entry {
            id: run.claim,
            limit: Limit::of(run.limit),
            process: true,
            number: run.token.unwrap_or(0),
            since_ms: look.now_ms.saturating_sub(run.held_ms),
            until_ms: look.now_ms,
            ttl_ms: 0,
            record: run.who.to_members(),
        }));
    }
}
