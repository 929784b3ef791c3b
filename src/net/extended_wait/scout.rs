//! Probes the store on a second connection while a reply is overdue. The probing thread ends with the wait.

use std::cell::Cell;
use std::net::SocketAddr;
use std::thread;

use nix::poll::PollFlags;

use super::{OverdueReply, WaitLimits};
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::timing;

/// The bytes that must be available to start the thread that probes the store, for its stack and client. A failed
/// allocation would abort the process, which may hold a lock.
const MEMORY: usize = 4 << 20;

/// Probes the store once, with a deadline. Returns `Ok` if the overdue request should be resent, or else the reason.
pub(crate) type Probe = Box<dyn FnMut(BootInstant) -> Result<(), OverdueReason>>;
/// Opens a second client that probes the store until the given [`Cancel`] fires.
pub type Scout = Box<dyn Fn(&Cancel) -> Probe + Sync>;
/// A callback that receives each reason why the store has not replied yet.
pub(crate) type ReasonCallback = Box<dyn Fn(OverdueReason) + Sync>;

/// Why the store has not replied yet.
#[derive(Clone, Debug)]
pub struct OverdueReason {
    pub(crate) text: String,
    /// Whether the store answers, but cannot confirm that its data is safely stored.
    pub(crate) is_unconfirmed: bool,
}

thread_local! {
    static OVERDUE_PEER: Cell<Option<SocketAddr>> = const { Cell::new(None) };
}

/// On the thread that probes the store, returns the address whose reply is overdue, so that other addresses can be
/// tried first.
pub(crate) fn overdue_peer() -> Option<SocketAddr> {
    OVERDUE_PEER.get()
}

/// Waits for the overdue reply until a probe of the store on a second connection succeeds. Gives up at once if the
/// probing thread cannot be started.
pub(super) fn wait_while_probing(
    awaited: &OverdueReply<'_>,
    limits: WaitLimits,
    scout: &Scout,
    report: &ReasonCallback,
) -> Woken {
    let has_memory = std::hint::black_box(&mut Vec::<u8>::new()).try_reserve_exact(MEMORY).is_ok();
    let (true, Ok(over)) = (has_memory, Cancel::new()) else { return Woken::Late };
    let peer = awaited.peer;
    let explore = || {
        OVERDUE_PEER.set(peer);
        try_until_success(scout(&over), limits, &over, report);
        over.fire();
    };
    thread::scope(|scope| {
        if thread::Builder::new().name("scout".into()).spawn_scoped(scope, explore).is_err() {
            return Woken::Late;
        }
        let woken =
            poll::wait(&[(awaited.fd, PollFlags::POLLIN), (&over, PollFlags::POLLIN)], awaited.cancel, limits.until);
        let has_succeeded = over.is_fired();
        over.fire();
        // Wait a little longer: a store that has just recovered answers the probe and the request almost together.
        if woken == Woken::Ready && has_succeeded {
            awaited.until(limits.until.min(BootInstant::now() + timing::FIRST_PAUSE / 5))
        } else {
            woken
        }
    })
}

/// Retries `probe` with backoff until it succeeds or `over` fires. Closes the probe's connection on return, since the
/// retried request may need that connection slot.
fn try_until_success(mut probe: Probe, limits: WaitLimits, over: &Cancel, report: &ReasonCallback) {
    let mut limit = limits.first_try;
    let mut pause = timing::FIRST_PAUSE;
    loop {
        let began = BootInstant::now();
        let Err(why) = probe(began + limit) else { return };
        if over.is_fired() {
            return;
        }
        report(why);
        if BootInstant::now() >= began + limit {
            limit = timing::backoff(limit, limits.longest_try);
        }
        if poll::wait(&[], over, began + pause) == Woken::Cancelled {
            return;
        }
        pause = timing::backoff(pause, limit.min(timing::LONGEST_RENEWAL_BACKOFF));
    }
}
