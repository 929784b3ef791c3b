//! Reads a password or TLS file for each new connection, within the request's deadline.

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::cancel::Cancel;
use super::loader::{LoadFailure, Loader};
use super::poll::Abort;
use crate::clock::BootInstant;
use crate::file::{HUNG, LoadError, read_password};

static OUTLIVES_FILES: AtomicBool = AtomicBool::new(false);

/// From now on, this process uses the last good content of a file that it can no longer read.
pub(crate) fn outlive_files() {
    OUTLIVES_FILES.store(true, Ordering::Relaxed);
}

/// Rereads the same files for each connection, on a thread, since a file system can block for ever.
pub(crate) struct Rereader<T>(Loader<T>);

impl<T: Clone + Send + Sync + 'static> Rereader<T> {
    /// Creates a reader. Readers of the same `files` share their last good content.
    pub(crate) fn new(files: &impl Debug, cancel: &Cancel) -> Self {
        Self(Loader::new("file", &format!("{files:?}"), cancel))
    }

    /// The result of the last read that succeeded.
    pub(super) fn last_good(&self) -> Option<T> {
        self.0.last_good()
    }

    /// Returns the result of `load`, or the last good result if `load` is slow. The error is `InvalidInput` or
    /// `QuotaExceeded` if `load` fails, `TimedOut` at `deadline`, or a cancellation. `what` names the files.
    pub(crate) fn read(
        &mut self,
        what: &str,
        deadline: BootInstant,
        load: impl FnOnce() -> Result<T, LoadError> + Clone + Send + 'static,
    ) -> io::Result<T> {
        let load = move || Ok(load()?);
        let fallback = self.last_good();
        self.0.load(fallback.is_some(), deadline, load.clone()).or_else(|failure| match failure {
            // Read on this thread instead: a holder that is out of threads must still be able to reconnect.
            LoadFailure::NoThread(_) => load(),
            LoadFailure::Failed(error) => fallback.filter(|_| OUTLIVES_FILES.load(Ordering::Relaxed)).ok_or(error),
            LoadFailure::Aborted(Abort::Cancelled) => Err(Abort::Cancelled.into()),
            LoadFailure::Aborted(Abort::Late) => fallback
                .ok_or_else(|| io::Error::new(ErrorKind::TimedOut, format!("cannot read {what} in time; {HUNG}"))),
        })
    }
}

impl Rereader<String> {
    /// The password in the file at `path`.
    pub(crate) fn password(&mut self, path: &Path, deadline: BootInstant) -> io::Result<String> {
        let owned = path.to_owned();
        self.read(&format!("the password file {}", path.display()), deadline, move || read_password(&owned))
    }
}
