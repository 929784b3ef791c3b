//! Keeps waiting for an overdue reply, until a second connection shows that a retry would do better.
//!
//! A timeout cannot distinguish a slow store from a connection that has died silently. So while a reply is overdue, a
//! *scout* sends a harmless request on its own connection, first to the store's next server or address. If the scout
//! gets a reply, the first connection counts as dead. So does a connection whose overdue reply keeps arriving in small
//! pieces for the time of another try.
//!
//! The wait neither repeats nor changes the request, and a lease in the reply counts from when the request was sent.
//!
//! The extended wait is thread-local, so that it reaches each read without being passed through every client.

mod scout;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use nix::poll::PollFlags;

pub use self::scout::{OverdueReason, Scout};
pub(crate) use self::scout::{Probe, ReasonCallback, overdue_peer};
use super::cancel::Cancel;
use super::poll::{self, Woken};
use crate::clock::BootInstant;

/// The minimum wait for a reply before a second connection is tried. Also how often a thread that waits on another's
/// behalf checks whether it still should.
const SHORT_WAIT: Duration = Duration::from_millis(100);

/// How long an overdue reply is awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WaitLimits {
    pub(crate) until: BootInstant,
    /// The timeout of the first probe of the store on a second connection. It doubles up to `longest_try`.
    pub(crate) first_try: Duration,
    pub(crate) longest_try: Duration,
}

/// When to stop waiting for an overdue reply: usually, and once the store has proved to be slow.
type StepDeadlines = (BootInstant, BootInstant);

/// Lets one store operation wait for replies past their deadline, while a second connection checks whether the store is
/// just slow.
pub(crate) struct ExtendedWait {
    /// The store's name.
    name: String,
    limits: WaitLimits,
    scout: Scout,
    report: ReasonCallback,
    deadlines: Cell<StepDeadlines>,
    is_over: Cell<bool>,
    /// Whether a reply has arrived after its deadline.
    was_needed: Cell<bool>,
    /// How long the current reply has been arriving in pieces, with gaps too short for a second connection to be tried.
    trickled: Cell<Duration>,
}

/// Extends another thread's waits for replies, for as long as the lending thread keeps its `Arc` alive.
#[derive(Clone)]
pub(crate) struct Loan(Weak<()>);

#[derive(Clone, Default)]
enum Mode {
    #[default]
    Off,
    Own(Rc<ExtendedWait>),
    Borrowed(Loan),
}

thread_local! {
    static MODE: RefCell<Mode> = RefCell::default();
}

fn in_mode<T>(mode: Mode, work: impl FnOnce() -> T) -> T {
    let before = MODE.replace(mode);
    let result = work();
    MODE.set(before);
    result
}

fn own() -> Option<Rc<ExtendedWait>> {
    if let Mode::Own(extended_wait) = MODE.with_borrow(Mode::clone) { Some(extended_wait) } else { None }
}

impl ExtendedWait {
    pub(crate) fn new(name: String, limits: WaitLimits, scout: Scout, report: ReasonCallback) -> Self {
        let deadlines = Cell::new((limits.until, limits.until));
        Self {
            name,
            limits,
            scout,
            report,
            deadlines,
            is_over: Cell::new(false),
            was_needed: Cell::new(false),
            trickled: Cell::default(),
        }
    }

    /// Runs `work`, in which the current thread keeps waiting for overdue replies within this value's limits.
    pub(crate) fn during<T>(self, work: impl FnOnce() -> T) -> T {
        in_mode(Mode::Own(Rc::new(self)), work)
    }

    fn until(&self) -> Option<BootInstant> {
        let (usual, if_slow) = self.deadlines.get();
        (!self.is_over.get()).then_some(if self.was_needed.get() { if_slow } else { usual })
    }

    fn keep_waiting(&self, awaited: &OverdueReply<'_>) -> Woken {
        let Some(until) = self.until() else { return Woken::Late };
        // After a slow reply the operation's deadline has passed, so give each later reply a full try's timeout before
        // probing the store on a second connection.
        let head_start = if self.was_needed.get() { self.limits.first_try } else { SHORT_WAIT };
        let began = BootInstant::now();
        let mut woken = awaited.until(until.min(awaited.since + head_start));
        let trickles = awaited.has_begun && woken == Woken::Ready;
        self.trickled.set(if trickles {
            self.trickled.get() + BootInstant::now().since(began)
        } else {
            Duration::ZERO
        });
        if self.trickled.get() > self.limits.first_try {
            woken = Woken::Late;
        } else if woken == Woken::Late && !until.left().is_zero() {
            (self.report)(OverdueReason {
                text: format!("{} did not answer in time", self.name),
                is_unconfirmed: false,
            });
            woken = scout::wait_while_probing(awaited, WaitLimits { until, ..self.limits }, &self.scout, &self.report);
            self.was_needed.set(self.was_needed.get() || woken == Woken::Ready);
        }
        if woken == Woken::Late && !until.left().is_zero() {
            self.is_over.set(true);
        }
        woken
    }
}

impl Loan {
    /// Lets another thread wait for overdue replies while `lender` lives; `None` unless this thread may still do so.
    pub(crate) fn of(lender: &Arc<()>) -> Option<Self> {
        let until = own()?.until()?;
        (!until.left().is_zero()).then(|| Self(Arc::downgrade(lender)))
    }

    /// Runs `work`, in which this thread waits for overdue replies for as long as `loan` lasts.
    pub(crate) fn during<T>(loan: Option<Self>, work: impl FnOnce() -> T) -> T {
        in_mode(loan.map_or(Mode::Off, Mode::Borrowed), work)
    }

    fn keep_waiting(&self, awaited: &OverdueReply<'_>) -> Woken {
        let mut woken = Woken::Late;
        while woken == Woken::Late && self.0.strong_count() > 0 {
            woken = awaited.until(BootInstant::now() + SHORT_WAIT);
        }
        woken
    }
}

/// A reply that has not come by its deadline.
pub(crate) struct OverdueReply<'a> {
    /// The descriptor that becomes readable when the reply arrives.
    pub(crate) fd: &'a dyn AsFd,
    pub(crate) cancel: &'a Cancel,
    pub(crate) since: BootInstant,
    /// Whether part of the reply has arrived.
    pub(crate) has_begun: bool,
    pub(crate) peer: Option<SocketAddr>,
}

impl OverdueReply<'_> {
    fn until(&self, deadline: BootInstant) -> Woken {
        poll::wait(&[(self.fd, PollFlags::POLLIN)], self.cancel, deadline)
    }

    /// Keeps waiting for the overdue reply, for as long as this thread's `ExtendedWait` allows.
    pub(crate) fn keep_waiting(&self) -> Woken {
        match MODE.with_borrow(Mode::clone) {
            Mode::Off => Woken::Late,
            Mode::Own(extended_wait) => extended_wait.keep_waiting(self),
            Mode::Borrowed(loan) => loan.keep_waiting(self),
        }
    }
}

/// The latest time at which the reply to a request with this `deadline` may be accepted.
pub(crate) fn latest(deadline: BootInstant) -> BootInstant {
    own().and_then(|extended_wait| extended_wait.until()).map_or(deadline, |until| until.max(deadline))
}

/// Returns the deadline for connecting: `deadline`, extended to allow one more try if a slow reply has used it up.
pub(super) fn for_dialling(deadline: BootInstant) -> BootInstant {
    let slow = own().filter(|extended_wait| extended_wait.was_needed.get());
    slow.map_or(deadline, |extended_wait| {
        (BootInstant::now() + extended_wait.limits.first_try).clamp(deadline, latest(deadline))
    })
}

/// Whether the present operation has had a reply after its deadline.
pub(crate) fn was_needed() -> bool {
    own().is_some_and(|extended_wait| extended_wait.was_needed.get())
}

/// Runs `work` without waiting for overdue replies, for requests whose timeout is itself a useful result.
pub(crate) fn without<T>(work: impl FnOnce() -> T) -> T {
    in_mode(Mode::Off, work)
}

/// Runs `work` with half of the time that remains for overdue replies, which leaves time to send later requests to a
/// frozen store. A store that has proved to be merely slow gets the full time.
pub(crate) fn with_half<T>(work: impl FnOnce() -> T) -> T {
    with_deadlines(|(usual, if_slow)| (usual.before(usual.left() / 2), if_slow), work)
}

/// Runs `work` with the wait for overdue replies capped at `end`, however slow the store is.
pub(crate) fn ending_at<T>(end: BootInstant, work: impl FnOnce() -> T) -> T {
    with_deadlines(|(usual, if_slow)| (usual.min(end), if_slow.min(end)), work)
}

fn with_deadlines<T>(shorten: impl FnOnce(StepDeadlines) -> StepDeadlines, work: impl FnOnce() -> T) -> T {
    let Some(extended_wait) = own() else { return work() };
    let before = extended_wait.deadlines.replace(shorten(extended_wait.deadlines.get()));
    let result = work();
    extended_wait.deadlines.set(before);
    result
}

/// Stops waiting for overdue replies, unless the store has already replied late. Call it when only best-effort requests
/// remain.
pub(crate) fn end_unless_needed() {
    if let Some(extended_wait) = own().filter(|extended_wait| !extended_wait.was_needed.get()) {
        extended_wait.is_over.set(true);
    }
}

#[cfg(test)]
mod tests;
