//! Interrupts another thread's wait.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};

/// Interrupts another thread's current request or wait, and every later one until it is cleared. Clones share state.
#[derive(Clone, Debug)]
pub struct Cancel(Arc<EventFd>);

impl Cancel {
    /// A cancel that has not fired.
    pub fn new() -> io::Result<Self> {
        let fd = EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        Ok(Self(Arc::new(fd)))
    }

    /// Fires. Never blocks.
    pub fn fire(&self) {
        // Fails only if the counter is full, which means it has already fired.
        let _ = self.0.write(1);
    }

    /// Whether it has fired.
    pub fn is_fired(&self) -> bool {
        matches!(poll(&mut [PollFd::new(self.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO), Ok(1..))
    }

    /// Resets the cancel, so that new requests can run.
    pub fn clear(&self) {
        // Fails only if it had not fired.
        let _ = self.0.read();
    }
}

impl AsFd for Cancel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
