//! Polls descriptors with a deadline and a cancellation flag.

use std::os::fd::AsFd;
use std::time::Duration;
use std::{fmt, io};

use nix::poll::{PollFd, PollFlags, poll};

use super::cancel::Cancel;
use crate::clock::{BootInstant, poll_timeout};
use crate::sys::events::poll_precisely;

/// The longest single poll: its clock stops during suspend, while [`BootInstant`] keeps running.
const SLICE: Duration = Duration::from_millis(500);

/// Why a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Woken {
    /// A descriptor is ready, or reports an error or a hang-up.
    Ready,
    /// The wait was cancelled. The cancellation flag stays set.
    Cancelled,
    /// The deadline has passed.
    Late,
}

/// Why we stopped waiting for the peer. It travels inside an [`io::Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abort {
    Late,
    Cancelled,
}

impl Abort {
    pub(crate) fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

impl fmt::Display for Abort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Late { "timed out" } else { "cancelled" })
    }
}

impl std::error::Error for Abort {}

impl From<Abort> for io::Error {
    fn from(abort: Abort) -> Self {
        Self::other(abort)
    }
}

/// Waits until one of `fds` is ready, the cancel fires or the deadline passes. The cancel takes precedence, then the
/// deadline: otherwise a peer that always has one more byte could extend the wait forever.
pub(crate) fn wait(fds: &[(&dyn AsFd, PollFlags)], cancel: &Cancel, deadline: BootInstant) -> Woken {
    let mut polled: Vec<_> = fds.iter().map(|(fd, events)| PollFd::new(fd.as_fd(), *events)).collect();
    polled.push(PollFd::new(cancel.as_fd(), PollFlags::POLLIN));
    loop {
        let left = deadline.left();
        // If `ppoll` fails, fall back on `poll`, so that a cancellation is still seen. If `poll` fails here, it also
        // fails on the main thread, which ends the run.
        let ready = poll_precisely(&mut polled, left.min(SLICE))
            .or_else(|_| poll(&mut polled, poll_timeout(deadline.left().min(SLICE))))
            .unwrap_or(0);
        if ready > 0 && polled[fds.len()].any().unwrap_or(true) {
            return Woken::Cancelled;
        }
        if left.is_zero() {
            return Woken::Late;
        }
        if ready > 0 {
            return Woken::Ready;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_wait_reports_why_it_ended() {
        let cancel = Cancel::new().unwrap();
        let (ours, theirs) = nix::unistd::pipe().unwrap();
        let wait_until = |deadline| wait(&[(&ours, PollFlags::POLLIN)], &cancel, deadline);
        assert_eq!(wait_until(BootInstant::now() + Duration::from_millis(20)), Woken::Late);
        nix::unistd::write(&theirs, b"x").unwrap();
        assert_eq!(wait_until(BootInstant::now() + LONG), Woken::Ready);
        assert_eq!(wait_until(BootInstant::now()), Woken::Late, "the deadline comes before readiness");
        cancel.fire();
        assert_eq!(wait_until(BootInstant::now()), Woken::Cancelled, "and the cancel before both");
        cancel.clear();
        assert_eq!(wait_until(BootInstant::now() + LONG), Woken::Ready);
    }

    #[test]
    fn another_thread_cancels_an_endless_wait() {
        let cancel = Cancel::new().unwrap();
        let other = cancel.clone();
        let firing = thread::spawn(move || other.fire());
        assert_eq!(wait(&[], &cancel, BootInstant::at(Duration::MAX)), Woken::Cancelled);
        firing.join().unwrap();
    }

    #[test]
    fn a_hang_up_is_always_reported() {
        let (ours, theirs) = nix::unistd::pipe().unwrap();
        drop(theirs);
        let cancel = Cancel::new().unwrap();
        assert_eq!(wait(&[(&ours, PollFlags::empty())], &cancel, BootInstant::now() + LONG), Woken::Ready);
    }
}
