//! Reads rlock's signals and those of its helpers into the queue, and takes each out when it is due.

use std::iter;
use std::os::fd::AsFd as _;

use nix::poll::{PollFd, PollFlags, poll};

use super::SupervisedCommand;
use super::direct::{self, Audience, DirectSignal, OUTER_RLOCK_TIME, WITNESS_TIME};
use super::signal_queue::Sending;
use crate::clock::{BootInstant, poll_timeout};
use crate::keeper::{Keeper, UnreadSignals};
use crate::run::supervisor::Supervisor;
use crate::signal::{Received, Signals};

impl SupervisedCommand {
    /// Reads the pending signals, and returns how many calls of [`Self::next_signal`] take all that have come so far.
    /// Those calls last up to [`WITNESS_TIME`] together, unless an outer rlock is slow. Later signals stay queued, so
    /// that an endless stream cannot keep the caller from its other work.
    pub(crate) fn queue_signals(&mut self, signals: &Signals) -> usize {
        let sightings = self.witnessing_keeper().map(Keeper::take_sightings);
        let received: Vec<_> = iter::from_fn(|| signals.read()).collect();
        self.queue.add(sightings, &received, BootInstant::now());
        self.queue.len()
    }

    /// When the oldest queued signal is due.
    pub(crate) fn next_signal_at(&self) -> Option<BootInstant> {
        self.queue.due_at()
    }

    /// Waits until the oldest queued signal is due, and finds out who else has got it. It never delays a step of the
    /// `supervisor`. Returns `None` if only rlock's helpers have got the signal.
    pub(crate) fn next_signal(&mut self, signals: &Signals, supervisor: &Supervisor) -> Option<Received> {
        let deadline = supervisor.deadline().unwrap_or(BootInstant::NEVER);
        let due_at = self.queue.due_at()?;
        // Leave time to read the renewals that arrive meanwhile.
        let latest = due_at + OUTER_RLOCK_TIME.min(deadline.since(due_at) / 2);
        loop {
            let mut left = self.queue.due_at()?.min(deadline).left();
            if left.is_zero() && self.queue.awaited_sender().is_some_and(direct::may_be_signalling) {
                left = latest.left().min(WITNESS_TIME / 5);
            }
            if left.is_zero() {
                break;
            }
            // Keep reading, or the kernel would merge the next signals and sort them by number. An error only shortens
            // the sleep.
            let _ = poll(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], poll_timeout(left));
            self.queue_signals(signals);
        }

        let Some(keeper) = self.witnessing_keeper().filter(|_| self.queue.is_next_witnessed()) else {
            return self.queue.pop(UnreadSignals::default())?.received;
        };
        // Look in this order, so that a signal which a helper reads meanwhile is not missed.
        let unread = self.queue.uncounted(keeper.unread_signals());
        self.queue_signals(signals);
        let sending = self.queue.pop(unread)?;
        self.note_audience(sending);
        sending.received
    }

    /// Whether somebody has sent CONT, which is still queued. If rlock suspended itself now, nothing would resume it.
    pub(super) fn is_about_to_resume(&self) -> bool {
        let keeper = self.keeper.as_ref().map(Keeper::pid);
        let mut resuming = self.queue.received().filter(|it| it.signal == libc::SIGCONT && !it.is_from_descriptor());
        resuming.any(|it| it.sender.is_none() || it.sender != keeper)
    }

    fn witnessing_keeper(&self) -> Option<&Keeper> {
        self.keeper.as_ref().filter(|keeper| keeper.is_witnessing())
    }

    fn note_audience(&mut self, sending: Sending) {
        let Some(Received { signal, sender, .. }) = sending.received else { return };
        // A script has no witness, but a supervisor that signals the keeper has no reason to spare the script.
        let guards_script = self.keeper.as_ref().is_some_and(Keeper::guards_script);
        let has_witness = if guards_script { sending.has_keeper } else { sending.has_witness };
        let is_from_rlock = sender.is_some_and(direct::is_rlock);
        let is_from_supervisor = || is_from_rlock || sender.is_some_and(direct::is_manager);
        let at = sending.at.before(WITNESS_TIME);
        match Audience::of(has_witness, sending.has_keeper, is_from_supervisor) {
            Some(audience) => self.direct.insert(signal, DirectSignal { at, audience, is_from_rlock }),
            None => self.direct.remove(&signal),
        };
    }
}
