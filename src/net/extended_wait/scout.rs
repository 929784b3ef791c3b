//! Tries another connection beside an overdue reply, on a thread that ends with the wait.

use std::cell::Cell;
use std::net::SocketAddr;
use std::thread;

use nix::poll::PollFlags;

use super::{Awaited, WaitLimits};
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::timing;

/// Bytes: a thread's stack, and a client. An allocation that fails would end the process, which may hold a lock.
const MEMORY: usize = 4 << 20;

/// One try, with its deadline. It succeeds if the overdue request had better be sent anew, and otherwise says why not.
pub(crate) type Probe = Box<dyn FnMut(BootInstant) -> Result<(), String>>;
/// Opens a client that ends on this cancel.
pub(crate) type Scout = Box<dyn Fn(&Cancel) -> Probe + Sync>;
/// Takes the reasons why there is no reply yet.
pub(crate) type Report = Box<dyn Fn(String) + Sync>;

thread_local! {
    static OVERDUE_PEER: Cell<Option<SocketAddr>> = const { Cell::new(None) };
}

/// To a scout: the address that owes the reply. Its host's other addresses come first.
pub(crate) fn overdue_peer() -> Option<SocketAddr> {
    OVERDUE_PEER.get()
}

/// Waits for the reply until the scout succeeds. A host that cannot afford a scout does not wait.
pub(super) fn wait_beside(awaited: &Awaited<'_>, terms: WaitLimits, scout: &Scout, report: &Report) -> Woken {
    let has_memory = std::hint::black_box(&mut Vec::<u8>::new()).try_reserve_exact(MEMORY).is_ok();
    let (true, Ok(over)) = (has_memory, Cancel::new()) else { return Woken::Late };
    let peer = awaited.peer;
    let explore = || {
        OVERDUE_PEER.set(peer);
        try_until_success(scout(&over), terms, &over, report);
        over.fire();
    };
    thread::scope(|scope| {
        if thread::Builder::new().name("scout".into()).spawn_scoped(scope, explore).is_err() {
            return Woken::Late;
        }
        let woken =
            poll::wait(&[(awaited.fd, PollFlags::POLLIN), (&over, PollFlags::POLLIN)], awaited.cancel, terms.until);
        let has_succeeded = over.is_fired();
        over.fire();
        // A store that has just recovered answers both at about the same time.
        if woken == Woken::Ready && has_succeeded {
            awaited.until(terms.until.min(BootInstant::now() + timing::FIRST_PAUSE / 5))
        } else {
            woken
        }
    })
}

/// Also ends when the wait is `over`. The scout's connection is closed by then, since a new try may need its place.
fn try_until_success(mut probe: Probe, terms: WaitLimits, over: &Cancel, report: &Report) {
    let mut limit = terms.first_try;
    let mut pause = timing::FIRST_PAUSE;
    loop {
        let began = BootInstant::now();
        let Err(why) = probe(began + limit) else { return };
        if over.is_fired() {
            return;
        }
        report(why);
        if BootInstant::now() >= began + limit {
            limit = timing::backoff(limit, terms.longest_try);
        }
        if poll::wait(&[], over, began + pause) == Woken::Cancelled {
            return;
        }
        pause = timing::backoff(pause, limit.min(timing::LONGEST_RENEWAL_BACKOFF));
    }
}
