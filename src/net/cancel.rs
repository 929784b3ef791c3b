//! Interrupts another thread's wait.

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::{TryRecvError, channel};
use std::{io, thread};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::sys::events::{Flag, RawSignalReader};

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
        is_readable(self.as_fd(), PollTimeout::ZERO)
    }

    /// Resets the cancellation flag, so that new requests can run.
    pub fn clear(&self) {
        self.0.clear();
    }

    /// Runs `work`, during which a pending signal fires this cancellation flag.
    #[doc(hidden)]
    #[deprecated(note = "read the signals on another thread, and call `fire`")]
    pub fn on_signals<T>(&self, signals: Arc<RawSignalReader>, work: impl FnOnce() -> T) -> T {
        let cancel = self.clone();
        let (working, work_ended) = channel::<()>();
        let watcher = thread::spawn(move || {
            while work_ended.try_recv() == Err(TryRecvError::Empty) {
                if is_readable(signals.as_fd(), PollTimeout::from(10_u8)) {
                    cancel.fire();
                    return;
                }
            }
        });
        let result = work();
        drop(working);
        // Ignore the result: the thread that watches for signals cannot panic.
        let _ = watcher.join();
        result
    }
}

impl AsFd for Cancel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn is_readable(fd: BorrowedFd<'_>, timeout: PollTimeout) -> bool {
    matches!(poll(&mut [PollFd::new(fd, PollFlags::POLLIN)], timeout), Ok(1..))
}
