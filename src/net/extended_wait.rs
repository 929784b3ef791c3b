//! Slow is not down: a reply that is overdue is awaited until another connection shows that a new try would do better.
//!
//! A timeout cannot tell a slow store from a connection that has died in silence. So while a reply is overdue, a scout
//! asks the store something harmless on a connection of its own. The request itself is neither repeated nor changed,
//! and a lease in its reply counts from when it was sent.
//!
//! The patience belongs to the thread, so that it reaches each read without passing through every client.

mod scout;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use nix::poll::PollFlags;

pub(crate) use self::scout::{Probe, Report, Scout, overdue_peer};
use super::cancel::Cancel;
use super::poll::{self, Woken};
use crate::clock::BootInstant;

/// No scout sets out for a reply that has had less time than this. A borrower checks its loan this often.
const MOMENT: Duration = Duration::from_millis(100);

/// How long an overdue reply is awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WaitLimits {
    pub(crate) until: BootInstant,
    /// The timeout of the scout's first try. It doubles up to `longest_try`.
    pub(crate) first_try: Duration,
    pub(crate) longest_try: Duration,
}

/// When the present step stops waiting, and when it does so on a store that has proved to be slow.
type Limits = (BootInstant, BootInstant);

/// The patience for one operation.
pub(crate) struct ExtendedWait {
    /// The store's name.
    name: String,
    terms: WaitLimits,
    scout: Scout,
    report: Report,
    limits: Cell<Limits>,
    is_over: Cell<bool>,
    /// A reply has come after its deadline.
    was_needed: Cell<bool>,
    /// For how long the present reply has come in pieces that left a scout no time to set out.
    trickled: Cell<Duration>,
}

/// Lets another thread's reads wait for as long as the lender keeps its `Arc`.
#[derive(Clone)]
pub(crate) struct Loan(Weak<()>);

#[derive(Clone, Default)]
enum Mode {
    #[default]
    Impatient,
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
    pub(crate) fn new(name: String, terms: WaitLimits, scout: Scout, report: Report) -> Self {
        let limits = Cell::new((terms.until, terms.until));
        Self {
            name,
            terms,
            scout,
            report,
            limits,
            is_over: Cell::new(false),
            was_needed: Cell::new(false),
            trickled: Cell::default(),
        }
    }

    /// Applies it to the replies that this thread awaits in `work`.
    pub(crate) fn during<T>(self, work: impl FnOnce() -> T) -> T {
        in_mode(Mode::Own(Rc::new(self)), work)
    }

    fn until(&self) -> Option<BootInstant> {
        let (usual, if_slow) = self.limits.get();
        (!self.is_over.get()).then_some(if self.was_needed.get() { if_slow } else { usual })
    }

    fn outwait(&self, awaited: &Awaited<'_>) -> Woken {
        let Some(until) = self.until() else { return Woken::Late };
        // After a slow reply the operation's deadline has passed, and each further step gets the time of a try.
        let head_start = if self.was_needed.get() { self.terms.first_try } else { MOMENT };
        let began = BootInstant::now();
        let mut woken = awaited.until(until.min(awaited.since + head_start));
        let trickles = awaited.has_begun && woken == Woken::Ready;
        self.trickled.set(if trickles {
            self.trickled.get() + BootInstant::now().since(began)
        } else {
            Duration::ZERO
        });
        if self.trickled.get() > self.terms.first_try {
            woken = Woken::Late;
        } else if woken == Woken::Late && !until.left().is_zero() {
            (self.report)(format!("{} did not answer in time", self.name));
            woken = scout::wait_beside(awaited, WaitLimits { until, ..self.terms }, &self.scout, &self.report);
            self.was_needed.set(self.was_needed.get() || woken == Woken::Ready);
        }
        if woken == Woken::Late && !until.left().is_zero() {
            self.is_over.set(true);
        }
        woken
    }
}

impl Loan {
    /// `None` if this thread has no patience left.
    pub(crate) fn of(lender: &Arc<()>) -> Option<Self> {
        let until = own()?.until()?;
        (!until.left().is_zero()).then(|| Self(Arc::downgrade(lender)))
    }

    /// Applies it to the replies that this thread awaits in `work`.
    pub(crate) fn during<T>(loan: Option<Self>, work: impl FnOnce() -> T) -> T {
        in_mode(loan.map_or(Mode::Impatient, Mode::Borrowed), work)
    }

    fn outwait(&self, awaited: &Awaited<'_>) -> Woken {
        let mut woken = Woken::Late;
        while woken == Woken::Late && self.0.strong_count() > 0 {
            woken = awaited.until(BootInstant::now() + MOMENT);
        }
        woken
    }
}

/// A reply that has not come by its deadline.
pub(crate) struct Awaited<'a> {
    /// Becomes readable with the reply.
    pub(crate) fd: &'a dyn AsFd,
    pub(crate) cancel: &'a Cancel,
    pub(crate) since: BootInstant,
    /// A part of the reply has come.
    pub(crate) has_begun: bool,
    pub(crate) peer: Option<SocketAddr>,
}

impl Awaited<'_> {
    fn until(&self, deadline: BootInstant) -> Woken {
        poll::wait(&[(self.fd, PollFlags::POLLIN)], self.cancel, deadline)
    }

    /// Waits on for as long as this thread's patience allows.
    pub(crate) fn outwait(&self) -> Woken {
        match MODE.with_borrow(Mode::clone) {
            Mode::Impatient => Woken::Late,
            Mode::Own(extended_wait) => extended_wait.outwait(self),
            Mode::Borrowed(loan) => loan.outwait(self),
        }
    }
}

/// The latest time at which the reply to a request with this `deadline` may be accepted.
pub(crate) fn latest(deadline: BootInstant) -> BootInstant {
    own().and_then(|extended_wait| extended_wait.until()).map_or(deadline, |until| until.max(deadline))
}

/// The time limit for connecting, in an operation whose `deadline` a slow reply may have used up.
pub(super) fn for_dialling(deadline: BootInstant) -> BootInstant {
    let slow = own().filter(|extended_wait| extended_wait.was_needed.get());
    slow.map_or(deadline, |extended_wait| {
        (BootInstant::now() + extended_wait.terms.first_try).clamp(deadline, latest(deadline))
    })
}

/// Whether the present operation has had a reply after its deadline.
pub(crate) fn was_needed() -> bool {
    own().is_some_and(|extended_wait| extended_wait.was_needed.get())
}

/// Does `work`, for which silence is an answer.
pub(crate) fn without<T>(work: impl FnOnce() -> T) -> T {
    in_mode(Mode::Impatient, work)
}

/// Does `work` with half of the patience, so that what follows still reaches a store that is frozen.
pub(crate) fn with_half<T>(work: impl FnOnce() -> T) -> T {
    with_limits(|(usual, if_slow)| (usual.before(usual.left() / 2), if_slow), work)
}

/// Does `work` with a patience that ends at `end`, however slow the store is.
pub(crate) fn ending_at<T>(end: BootInstant, work: impl FnOnce() -> T) -> T {
    with_limits(|(usual, if_slow)| (usual.min(end), if_slow.min(end)), work)
}

fn with_limits<T>(shorten: impl FnOnce(Limits) -> Limits, work: impl FnOnce() -> T) -> T {
    let Some(extended_wait) = own() else { return work() };
    let before = extended_wait.limits.replace(shorten(extended_wait.limits.get()));
    let result = work();
    extended_wait.limits.set(before);
    result
}

/// The operation has its result, and the rest is best effort. Only a store that has been slow is waited for.
pub(crate) fn end_unless_needed() {
    if let Some(extended_wait) = own().filter(|extended_wait| !extended_wait.was_needed.get()) {
        extended_wait.is_over.set(true);
    }
}

#[cfg(test)]
mod tests;
