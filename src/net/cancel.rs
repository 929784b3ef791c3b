//! Interrupts another thread's wait.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::signalfd::SignalFd;

/// Interrupts another thread's current request or wait, and every later one until it is cleared. Clones share state.
#[derive(Clone, Debug)]
pub struct Cancel(Arc<Triggers>);

#[derive(Debug)]
struct Triggers {
    event: EventFd,
    signals: Mutex<Option<Arc<SignalFd>>>,
}

impl Cancel {
    /// A cancel that has not fired.
    pub fn new() -> io::Result<Self> {
        let event = EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        Ok(Self(Arc::new(Triggers { event, signals: Mutex::default() })))
    }

    /// Fires. Never blocks.
    pub fn fire(&self) {
        // Fails only if the counter is full, which means it has already fired.
        let _ = self.0.event.write(1);
    }

    /// Whether it has fired.
    pub fn is_fired(&self) -> bool {
        self.polling(Vec::new(), |fds| matches!(poll(fds, PollTimeout::ZERO), Ok(1..)))
    }

    /// Runs `work`, during which a pending signal counts as a firing. For the thread that would otherwise read them.
    pub fn on_signals<T>(&self, signals: Arc<SignalFd>, work: impl FnOnce() -> T) -> T {
        *self.signals() = Some(signals);
        let result = work();
        *self.signals() = None;
        result
    }

    /// Calls `poll` with `fds`, followed by the descriptors that mean a firing.
    pub(super) fn polling<T>(&self, fds: Vec<PollFd<'_>>, poll: impl FnOnce(&mut [PollFd<'_>]) -> T) -> T {
        let signals = self.signals().clone();
        let (mut fds, own) = (fds, [Some(self.as_fd()), signals.as_ref().map(AsFd::as_fd)]);
        fds.extend(own.into_iter().flatten().map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
        poll(&mut fds)
    }

    fn signals(&self) -> MutexGuard<'_, Option<Arc<SignalFd>>> {
        self.0.signals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resets the cancel, so that new requests can run.
    pub fn clear(&self) {
        // Fails only if it had not fired.
        let _ = self.0.event.read();
    }
}

impl AsFd for Cancel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.event.as_fd()
    }
}
