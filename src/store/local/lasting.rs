//! *Lasting* holders, which keep their key while their FIFO is open, even if they sleep or are stopped.
//!
//! Such a holder is stored with [`timing::LASTING`] added to both its expiry and its ttl. So neither the locking rule
//! nor an earlier release expires it, or shortens it to one ttl. It gets its real times back for each of its own
//! operations, and wherever it is shown.

use std::os::fd::OwnedFd;

use super::wait::fifo::{Fifos, is_unlinked};
use crate::claim::{AcquireResult, Entry, Op, OpResult, RenewResult};
use crate::timing;

const ADDED_MS: u64 = timing::LASTING.as_secs() * 1000;

/// Gives a holder its real times, by which it may be long overdue. Returns whether it was lasting.
pub(super) fn make_timed(held: &mut Entry) -> bool {
    let is_lasting = held.ttl_ms > ADDED_MS;
    if is_lasting {
        held.ttl_ms -= ADDED_MS;
        held.until_ms = held.until_ms.saturating_sub(ADDED_MS);
    }
    is_lasting
}

/// Whether the real lease of a holder with these stored times has ended.
pub(super) fn is_overdue(until_ms: u64, ttl_ms: u64, now_ms: u64) -> bool {
    until_ms <= now_ms + if ttl_ms > ADDED_MS { ADDED_MS } else { 0 }
}

/// Lets the overdue holders expire whose FIFO was deleted, since nothing would show their death.
pub(super) fn expire_unseen(holders: &mut [Entry], fifos: &Fifos, now_ms: u64) {
    let lasting = holders.iter_mut().filter(|held| held.ttl_ms > ADDED_MS);
    for held in lasting.filter(|held| is_overdue(held.until_ms, held.ttl_ms, now_ms) && fifos.is_missing(held.id)) {
        make_timed(held);
    }
}

/// Gives a lasting holder an ordinary lease before its `op`, and returns whether it was lasting. After a revocation it
/// so has a whole ttl to stop its command.
pub(super) fn before(op: &Op, holders: &mut [Entry], now_ms: u64) -> bool {
    let Some(held) = holders.iter_mut().find(|held| held.id == op.id()) else { return false };
    let was_lasting = make_timed(held);
    if was_lasting {
        held.until_ms = held.until_ms.max(now_ms + held.ttl_ms);
    }
    was_lasting
}

/// Makes a holder lasting after its grant or renewal. Says so in the `result` if this process has its `fifo` open.
pub(super) fn after(op: &Op, result: &mut OpResult, holders: &mut [Entry], fifo: Option<&OwnedFd>) {
    let (OpResult::Acquire(AcquireResult::Granted { left_ms, .. })
    | OpResult::Renew(RenewResult::Renewed { left_ms, .. })) = result
    else {
        return;
    };
    let Some(held) = holders.iter_mut().find(|held| held.id == op.id() && held.process) else { return };
    if !fifo.is_some_and(is_unlinked) {
        held.ttl_ms += ADDED_MS;
        held.until_ms += ADDED_MS;
        *left_ms += if fifo.is_some() { ADDED_MS } else { 0 };
    }
}
