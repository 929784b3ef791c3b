//! Which thread drives a carrier.
//!
//! The main thread should not wait for a store while it owns a deadline. Before the grant and after the command it owns
//! none, so it sends the first ask and the last word itself, and a short run needs no other thread. A carrier that has
//! nothing to do lies in its berth, from which either thread can take it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, mem, thread};

use super::carrier::{Carrier, Chore};
use super::words::Order;
use crate::clock::Boot;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::signal::Signals;

/// How long a resting carrier goes without a thread. From here on, its 0.2 ms are less than 1 % of the run.
const THREAD_AFTER: Duration = Duration::from_millis(20);

#[derive(Clone)]
struct Berth(Arc<Mutex<Option<Carrier>>>);

impl Berth {
    fn swap(&self, carrier: Option<Carrier>) -> Option<Carrier> {
        mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), carrier)
    }

    /// The renewal thread. It ends with the claims, or once the main thread has taken the carrier.
    fn serve(&self, cancel: &Cancel) -> Option<()> {
        let mut carrier = self.swap(None)?;
        loop {
            match carrier.chore()? {
                Chore::Rest(until) => {
                    self.swap(Some(carrier));
                    let woken = poll::wait(&[], cancel, until);
                    carrier = self.swap(None)?;
                    if woken == Woken::Cancelled {
                        carrier.interrupted();
                    }
                }
                chore => carrier.perform(chore),
            }
        }
    }
}

/// The main thread's link to one carrier.
pub(super) struct Route {
    /// The party's number for the carrier's first member.
    pub(super) first: usize,
    /// When the thread must start, unless it has or is not needed.
    pub(super) thread_at: Option<Boot>,
    orders: Sender<(usize, Order)>,
    cancel: Cancel,
    berth: Berth,
    /// The carrier, while the main thread drives it.
    taken: Option<Carrier>,
}

impl Route {
    pub(super) fn new(first: usize, (carrier, orders): (Carrier, Sender<(usize, Order)>), cancel: Cancel) -> Self {
        let berth = Berth(Arc::new(Mutex::new(Some(carrier))));
        Self { first, thread_at: Some(Boot::now()), orders, cancel, berth, taken: None }
    }

    /// Sends the first request, if it is due, and waits for the reply or a signal.
    pub(super) fn ask(&mut self, signals: &Signals) {
        let cancel = self.cancel.clone();
        signals.lend(|signals| self.thread_at = cancel.on_signals(signals, || self.send_due()));
    }

    /// Sends a due request in place of a thread that cannot start, and returns when to try that again.
    pub(super) fn stand_in(&mut self) -> Option<Boot> {
        self.thread_at = self.send_due().and(Some(Boot::now() + THREAD_AFTER));
        self.thread_at
    }

    /// Returns when the carrier needs its thread; `None` if it has finished.
    fn send_due(&mut self) -> Option<Boot> {
        self.take();
        let thread_at = self.drive(|carrier| {
            if let chore @ Chore::Send(..) = carrier.chore()? {
                carrier.perform(chore);
            }
            let now = Boot::now();
            Some(if let Chore::Rest(until) = carrier.chore()? { until.min(now + THREAD_AFTER) } else { now })
        });
        self.berth.swap(self.taken.take());
        thread_at
    }

    /// Starts the thread if it is due.
    pub(super) fn start_thread(&mut self) -> io::Result<()> {
        if self.thread_at.take_if(|at| *at <= Boot::now()).is_some() {
            let (berth, cancel) = (self.berth.clone(), self.cancel.clone());
            thread::Builder::new().name("renewal".into()).spawn(move || berth.serve(&cancel))?;
        }
        Ok(())
    }

    /// Takes the carrier, unless its thread is busy with it. The caller must then [`Route::turn`] it.
    pub(super) fn take(&mut self) {
        (self.taken, self.thread_at) = (self.taken.take().or_else(|| self.berth.swap(None)), None);
    }

    /// Has a carrier that was taken do one chore. Returns whether there may be news.
    pub(super) fn turn(&mut self) -> bool {
        let was_taken = self.taken.is_some();
        self.drive(|carrier| carrier.chore().map(|chore| carrier.perform(chore)));
        was_taken
    }

    /// Queues an order until [`Route::interrupt`].
    pub(super) fn order(&self, member: usize, order: Order) {
        // A carrier that is gone has finished, or has reported its panic.
        let _ = self.orders.send((member - self.first, order));
    }

    /// Makes the carrier read its orders.
    pub(super) fn interrupt(&mut self) {
        self.thread_at = self.thread_at.and(Some(Boot::now()));
        match &mut self.taken {
            Some(carrier) => carrier.interrupted(),
            None => self.cancel.fire(),
        }
    }

    /// Runs `work` on the taken carrier. As on its thread, the carrier ends with `None` or with a panic, which it reports.
    fn drive<T>(&mut self, work: impl FnOnce(&mut Carrier) -> Option<T>) -> Option<T> {
        let mut carrier = self.taken.take()?;
        let (result, carrier) = catch_unwind(AssertUnwindSafe(move || Some((work(&mut carrier)?, carrier)))).ok()??;
        self.taken = Some(carrier);
        Some(result)
    }
}
