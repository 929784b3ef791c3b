//! Interrupts another thread's wait.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::sys::events::Flag;

/// Interrupts another thread's current request or wait, and every later one until it is cleared. Clones share state.
#[derive(Clone, Debug)]
pub struct Cancel(Arc<Flag>);

impl Cancel {
    /// Creates a cancellation flag that has not fired.
    pub fn new() -> io::Result<Self> {
        Ok(Self(Arc::new(Flag::new()?)))
    }

    /// Cancels the current and all later waits. Never blocks.
    pub fn fire(&self) {
        self.0.set();
    }

    /// Whether cancellation has been requested.
    pub fn is_fired(&self) -> bool {
        matches!(poll(&mut [PollFd::new(self.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO), Ok(1..))
    }

    /// Resets the cancellation flag, so that new requests can run.
    pub fn clear(&self) {
        self.0.clear();
    }
}

impl AsFd for Cancel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
