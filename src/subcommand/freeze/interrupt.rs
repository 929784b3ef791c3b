//! Turns a signal that would kill `freeze` into a cancelled request, so that it can undo its work first.

use std::os::fd::AsFd as _;
use std::sync::{Arc, OnceLock};
use std::thread;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::exit::{Error, ExitKind};
use crate::net::cancel::Cancel;
use crate::signal::{self, Signals};

/// The first deadly signal, once one has arrived.
pub(super) struct Interrupt(Arc<OnceLock<i32>>);

impl Interrupt {
    /// Fires `cancel` at every deadly signal. Ctrl-Z is ignored, since the keys would thaw unnoticed.
    pub(super) fn watch(signals: Signals, cancel: Cancel) -> Result<Self, Error> {
        let first = Arc::new(OnceLock::new());
        let shared = Arc::clone(&first);
        let watch = move || {
            loop {
                // A failed poll is simply repeated.
                let _ = poll(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE);
                if let Some(it) = signals.read().filter(|it| signal::is_deadly(it.signal) && !it.is_own_size_limit()) {
                    shared.get_or_init(|| it.signal);
                    cancel.fire();
                }
            }
        };
        let started = thread::Builder::new().name("signals".into()).spawn(watch);
        started.map_err(|error| ExitKind::Os.error(format!("cannot start a thread (see ulimit -u): {error}")))?;
        Ok(Self(first))
    }

    pub(super) fn signal(&self) -> Option<i32> {
        self.0.get().copied()
    }
}
