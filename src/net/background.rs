//! Runs blocking work on a thread, so that waiting for it can time out or be cancelled.

use std::sync::{Arc, OnceLock};
use std::{io, thread};

use nix::poll::PollFlags;

use super::cancel::Cancel;
use super::poll::{self, Abort, Woken};
use crate::clock::BootInstant;

/// Work on a thread of its own. Several threads may wait for its result.
pub(crate) struct Background<T> {
    result: OnceLock<T>,
    done: Cancel,
}

impl<T: Send + Sync + 'static> Background<T> {
    pub(crate) fn start(name: &str, work: impl FnOnce() -> T + Send + 'static) -> io::Result<Arc<Self>> {
        let background = Arc::new(Self { result: OnceLock::new(), done: Cancel::new()? });
        let shared = Arc::clone(&background);
        // Boxed, so that the code that starts a thread is compiled once for all callers.
        let work: Box<dyn FnOnce() + Send> = Box::new(move || {
            shared.result.get_or_init(work);
            shared.done.fire();
        });
        thread::Builder::new().name(name.into()).spawn(work)?;
        Ok(background)
    }

    /// The result, if the work has ended.
    pub(crate) fn result(&self) -> Option<&T> {
        self.result.get()
    }

    pub(crate) fn wait(&self, cancel: &Cancel, deadline: BootInstant) -> Result<&T, Abort> {
        match poll::wait(&[(&self.done, PollFlags::POLLIN)], cancel, deadline) {
            Woken::Cancelled => Err(Abort::Cancelled),
            Woken::Ready | Woken::Late => self.result().ok_or(Abort::Late),
        }
    }
}
