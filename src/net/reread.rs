//! Reads a password or TLS file for each new connection, within the request's deadline.

use std::io::{self, ErrorKind};
use std::panic::resume_unwind;
use std::path::Path;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use nix::poll::PollFlags;

use super::cancel::Cancel;
use super::poll::{self, Abort, Woken};
use crate::clock::BootInstant;
use crate::file::{HUNG, LoadError, read_password};

/// How long a file is waited for if its last good content can serve instead.
const WAIT_WITH_FALLBACK: Duration = Duration::from_millis(250);

/// Until when to wait for a new value, if the last good one can serve instead.
pub(super) fn with_fallback(deadline: BootInstant) -> BootInstant {
    BootInstant::now() + WAIT_WITH_FALLBACK.min(deadline.left() / 4)
}

/// Reads the same files again and again, on a thread, since a file system can block for ever.
pub(crate) struct Rereader<T> {
    cancel: Cancel,
    /// A read that outlived its deadline. The next call resumes it, so a hung file system costs only one thread.
    pending: Option<Background<T>>,
    last_good: Option<T>,
}

impl<T: Clone + Send + 'static> Rereader<T> {
    pub(crate) fn new(cancel: &Cancel) -> Self {
        Self { cancel: cancel.clone(), pending: None, last_good: None }
    }

    /// The result of the last read that succeeded.
    pub(super) fn last_good(&self) -> Option<T> {
        self.last_good.clone()
    }

    /// The result of `load`, or the last good one if that takes long. The error is `InvalidInput` or
    /// `QuotaExceeded` if `load` fails and `TimedOut` at `deadline`, or carries a cancel. `what` names the files.
    pub(crate) fn read(
        &mut self,
        what: &str,
        deadline: BootInstant,
        load: impl FnOnce() -> Result<T, LoadError> + Clone + Send + 'static,
    ) -> io::Result<T> {
        // A result that came late may be hours old by now, so it serves only as a fallback.
        if let Some(Ok(late)) = self.pending.take_if(|read| read.done.is_fired()).map(Background::finish) {
            self.last_good = Some(late);
        }
        let Ok(read) = self.pending.take().map_or_else(|| Background::start("file", load.clone()), Ok) else {
            // A holder that is out of threads must still be able to reconnect.
            return self.keep(load());
        };
        let deadline = if self.last_good.is_some() { with_fallback(deadline) } else { deadline };
        let read = self.pending.insert(read);
        let woken = poll::wait(&[(&read.done, PollFlags::POLLIN)], &self.cancel, deadline);
        if woken == Woken::Cancelled {
            return Err(Abort::Cancelled.into());
        }
        let finished = if woken == Woken::Ready { self.pending.take() } else { None };
        if let Some(read) = finished {
            return self.keep(read.finish());
        }
        self.last_good()
            .ok_or_else(|| io::Error::new(ErrorKind::TimedOut, format!("cannot read {what} in time; {HUNG}")))
    }

    fn keep(&mut self, result: Result<T, LoadError>) -> io::Result<T> {
        Ok(self.last_good.insert(result?).clone())
    }
}

impl Rereader<String> {
    /// The password in the file at `path`.
    pub(crate) fn password(&mut self, path: &Path, deadline: BootInstant) -> io::Result<String> {
        let owned = path.to_owned();
        self.read(&format!("the password file {}", path.display()), deadline, move || read_password(&owned))
    }
}

/// Work on a thread of its own, whose end can be polled for.
pub(super) struct Background<T> {
    thread: JoinHandle<Result<T, LoadError>>,
    pub(super) done: Cancel,
}

impl<T: Send + 'static> Background<T> {
    pub(super) fn start(name: &str, work: impl FnOnce() -> Result<T, LoadError> + Send + 'static) -> io::Result<Self> {
        let done = Cancel::new()?;
        let signal = done.clone();
        let thread = Builder::new().name(name.into()).spawn(move || {
            let result = work();
            signal.fire();
            result
        })?;
        Ok(Self { thread, done })
    }

    /// Call it once `done` has fired.
    pub(super) fn finish(self) -> Result<T, LoadError> {
        self.thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    }
}
