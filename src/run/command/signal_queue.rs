//! Holds signals back until rlock knows who else has got them.
//!
//! Each signal waits for [`WITNESS_TIME`] from its own arrival, so a burst keeps its order and its spacing. Two signals
//! that were forwarded at the same instant could merge in the command.
//!
//! Each signal that the witness has read accounts for one that rlock has read. So after three USR1, of which one went
//! to the process group, rlock forwards two.

use std::collections::VecDeque;
use std::time::Duration;

use nix::unistd::Pid;

use super::direct::WITNESS_TIME;
use crate::clock::BootInstant;
use crate::keeper::{Sightings, UnreadSignals};
use crate::signal::{self, Received};
use crate::sys::{LAST_SIGNAL, bit};

/// One sending of a signal, and which of rlock's processes have got it so far.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sending {
    signal: i32,
    /// When the first of them read it.
    pub(super) at: BootInstant,
    /// When rlock learned of it, and how long it waits from then.
    queued_at: BootInstant,
    delay: Duration,
    /// rlock's own copy. A sending without one leaves the queue like any other, or it would hide a later signal.
    pub(super) received: Option<Received>,
    pub(super) has_witness: bool,
    pub(super) has_keeper: bool,
}

/// The signals that rlock has yet to handle, oldest first.
#[derive(Debug, Default)]
pub(super) struct SignalQueue {
    sendings: VecDeque<Sending>,
    /// The signals that were counted before the witness read them, one bit each.
    counted_early: u64,
}

impl SignalQueue {
    /// Adds what rlock and its helpers have read. `sightings` is `None` while the helpers' signals say nothing about
    /// the command's, and then there is nothing to wait for.
    pub(super) fn add(&mut self, sightings: Option<Sightings>, received: &[Received], now: BootInstant) {
        let is_witnessing = sightings.is_some();
        let Sightings { witness, keeper } = sightings.unwrap_or_default();
        for (signal, at) in witness {
            if self.counted_early & bit(signal) == 0 {
                let sending = self.join(signal, now, WITNESS_TIME, |sending| !sending.has_witness);
                sending.has_witness = true;
                sending.at = sending.at.min(at);
            }
            self.counted_early &= !bit(signal);
        }

        for received in received {
            let signal = received.signal;
            if signal == libc::SIGCONT {
                // Do as the kernel does with pending signals, or the command would be suspended after its resumption.
                self.sendings.retain(|sending| !signal::is_job_control(sending.signal));
            }
            let delay = if is_witnessing && self.must_wait(signal) { WITNESS_TIME } else { Duration::ZERO };
            self.join(signal, now, delay, |sending| sending.received.is_none()).received = Some(*received);
        }

        // The keeper does not count its signals, so each stands for all queued sendings of its kind.
        for signal in (1..=LAST_SIGNAL).filter(|signal| keeper & bit(*signal) != 0) {
            self.join(signal, now, WITNESS_TIME, |sending| !sending.has_keeper);
            for sending in self.sendings.iter_mut().filter(|sending| sending.signal == signal) {
                sending.has_keeper = true;
            }
        }
    }

    /// Whether `signal` is delayed. One that the witness ignores, such as WINCH, only keeps its distance in a burst.
    fn must_wait(&self, signal: i32) -> bool {
        let is_in_burst = || self.sendings.iter().any(|sending| !sending.delay.is_zero());
        signal::is_witnessed(signal) || signal::is_forwardable(signal) && is_in_burst()
    }

    /// The oldest sending of `signal` that still `lacks` a copy, or else a new sending.
    fn join(&mut self, signal: i32, now: BootInstant, delay: Duration, lacks: fn(&Sending) -> bool) -> &mut Sending {
        let found = self.sendings.iter().position(|sending| sending.signal == signal && lacks(sending));
        let index = found.unwrap_or(self.sendings.len());
        if found.is_none() {
            let new = Sending {
                signal,
                at: now,
                queued_at: now,
                delay,
                received: None,
                has_witness: false,
                has_keeper: false,
            };
            self.sendings.push_back(new);
        }
        &mut self.sendings[index]
    }

    pub(super) fn len(&self) -> usize {
        self.sendings.len()
    }

    /// rlock's own signals in the queue.
    pub(super) fn received(&self) -> impl Iterator<Item = Received> {
        self.sendings.iter().filter_map(|sending| sending.received)
    }

    /// When the oldest sending is due.
    pub(super) fn due_at(&self) -> Option<BootInstant> {
        self.sendings.front().map(|sending| sending.queued_at + sending.delay)
    }

    /// Whether the helpers note signals like the oldest.
    pub(super) fn is_next_witnessed(&self) -> bool {
        self.sendings.front().is_some_and(|sending| signal::is_witnessed(sending.signal))
    }

    /// Who has sent the oldest signal, if that waits for the helpers' copies and one of them has yet to note it.
    pub(super) fn awaited_sender(&self) -> Option<Pid> {
        let sending = self.sendings.front().filter(|_| self.is_next_witnessed())?;
        let is_complete = sending.has_witness && sending.has_keeper;
        sending.received?.sender.filter(|_| !is_complete && !sending.delay.is_zero())
    }

    /// Leaves out the signals of the witness that have accounted for a sending already.
    pub(super) fn uncounted(&self, unread: UnreadSignals) -> UnreadSignals {
        UnreadSignals { witness: unread.witness & !self.counted_early, ..unread }
    }

    /// Takes the oldest sending. A slow helper has got it too if its copy is among the `unread`.
    pub(super) fn pop(&mut self, unread: UnreadSignals) -> Option<Sending> {
        let mut sending = self.sendings.pop_front()?;
        let signal = bit(sending.signal);
        if !sending.has_witness && unread.witness & signal != 0 {
            sending.has_witness = true;
            self.counted_early |= signal;
        }
        sending.has_keeper |= unread.keeper & signal != 0;
        Some(sending)
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use libc::{SIGCHLD, SIGCONT, SIGHUP, SIGTSTP, SIGUSR1, SIGWINCH};

    use super::*;

    fn at(ms: u64) -> BootInstant {
        BootInstant::at(Duration::from_millis(ms))
    }

    /// Adds `signal` for the `readers`: `r` is rlock, `w` the witness and `k` the keeper.
    fn add(queue: &mut SignalQueue, ms: u64, signal: i32, readers: &str) {
        let witness = readers.matches('w').map(|_| (signal, at(ms))).collect();
        let keeper = if readers.contains('k') { bit(signal) } else { 0 };
        let received: Vec<_> = readers.matches('r').map(|_| Received { signal, code: 0, sender: None }).collect();
        queue.add(Some(Sightings { witness, keeper }), &received, at(ms));
    }

    /// Takes the oldest sending, and returns when it was due, its signal and its readers.
    fn pop(queue: &mut SignalQueue, unread: UnreadSignals) -> Option<(u64, i32, String)> {
        let due = crate::clock::ms(queue.due_at()?.since_boot());
        let it = queue.pop(queue.uncounted(unread))?;
        let readers = [(it.received.is_some(), 'r'), (it.has_witness, 'w'), (it.has_keeper, 'k')];
        Some((due, it.signal, readers.iter().filter(|reader| reader.0).map(|reader| reader.1).collect()))
    }

    #[track_caller]
    fn assert_leaves(added: &[(u64, i32, &str)], expected: &[(u64, i32, &str)]) {
        let mut queue = SignalQueue::default();
        for (ms, signal, readers) in added {
            add(&mut queue, *ms, *signal, readers);
        }
        let left: Vec<_> = iter::from_fn(|| pop(&mut queue, UnreadSignals::default())).collect();
        assert_eq!(left.iter().map(|(ms, signal, readers)| (*ms, *signal, &**readers)).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_burst_keeps_its_order_and_its_spacing() {
        assert_leaves(
            &[(0, SIGUSR1, "r"), (10, SIGUSR1, "r"), (20, SIGWINCH, "r"), (30, SIGHUP, "r")],
            &[(50, SIGUSR1, "r"), (60, SIGUSR1, "r"), (70, SIGWINCH, "r"), (80, SIGHUP, "r")],
        );
    }

    #[test]
    fn a_signal_does_not_wait_without_a_reason() {
        assert_leaves(&[(0, SIGCHLD, "r"), (1, SIGWINCH, "r")], &[(0, SIGCHLD, "r"), (1, SIGWINCH, "r")]);
        let mut queue = SignalQueue::default();
        queue.add(None, &[Received { signal: SIGHUP, code: 0, sender: None }], at(7));
        assert_eq!(queue.due_at(), Some(at(7)));
    }

    #[test]
    fn each_signal_of_the_witness_accounts_for_one_of_rlock() {
        assert_leaves(&[(0, SIGHUP, "rw"), (20, SIGHUP, "r")], &[(50, SIGHUP, "rw"), (70, SIGHUP, "r")]);
        assert_leaves(&[(0, SIGHUP, "w"), (20, SIGHUP, "r")], &[(50, SIGHUP, "rw")]);
        assert_leaves(&[(0, SIGHUP, "rr"), (20, SIGHUP, "ww")], &[(50, SIGHUP, "rw"), (50, SIGHUP, "rw")]);
        assert_leaves(&[(0, SIGHUP, "w"), (20, SIGUSR1, "r")], &[(50, SIGHUP, "w"), (70, SIGUSR1, "r")]);
    }

    #[test]
    fn a_late_rlock_still_waits_for_the_other_copies() {
        let mut queue = SignalQueue::default();
        queue.add(Some(Sightings { witness: vec![(SIGHUP, at(10))], keeper: 0 }), &[], at(100));
        assert_eq!(queue.due_at(), Some(at(150)));
        assert_eq!(queue.pop(UnreadSignals::default()).unwrap().at, at(10));
    }

    #[test]
    fn a_signal_of_the_keeper_stands_for_all_of_its_kind() {
        assert_leaves(&[(0, SIGHUP, "rw"), (20, SIGHUP, "rwk")], &[(50, SIGHUP, "rwk"), (70, SIGHUP, "rwk")]);
        assert_leaves(
            &[(0, SIGHUP, "rwk"), (20, SIGHUP, "k"), (21, SIGHUP, "rw")],
            &[(50, SIGHUP, "rwk"), (70, SIGHUP, "rwk")],
        );
    }

    #[test]
    fn a_signal_that_the_witness_reads_late_counts_once() {
        let unread = UnreadSignals { witness: bit(SIGHUP), keeper: 0 };
        let mut queue = SignalQueue::default();
        add(&mut queue, 0, SIGHUP, "rrr");
        assert_eq!(pop(&mut queue, unread).unwrap().2, "rw");
        assert_eq!(pop(&mut queue, unread).unwrap().2, "r");
        add(&mut queue, 60, SIGHUP, "w");
        assert_eq!(pop(&mut queue, UnreadSignals::default()).unwrap().2, "r");
        add(&mut queue, 70, SIGHUP, "rw");
        assert_eq!(pop(&mut queue, UnreadSignals::default()).unwrap().2, "rw");
    }

    #[test]
    fn cont_discards_a_queued_suspension() {
        assert_leaves(
            &[(0, SIGHUP, "r"), (20, SIGTSTP, "r"), (40, SIGCONT, "r")],
            &[(50, SIGHUP, "r"), (90, SIGCONT, "r")],
        );
    }
}
