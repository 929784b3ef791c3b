//! The failure of `rlock run … > FILE` if the run is skipped, since the shell has emptied the file all the same.
//!
//! It is a second entry, after that of the skip. So the skip still says that its period is done or that the key was
//! busy, and every release reads the failure as that of a run which did not start.

use super::{Cause, EMPTIED, LogEntry};
use crate::exit::ExitKind;

impl LogEntry {
    /// The failure that follows this skip, which has emptied `file`.
    pub(crate) fn emptying(&self, file: &str) -> Self {
        let Self { at_ms, id, limit, .. } = *self;
        let failure = Self::finished(ExitKind::Software, self.code.unwrap_or(0));
        Self { at_ms, id, limit, metadata: self.metadata.clone(), ..failure }
            .with_cause(Some(Cause::EmptiedStdout))
            .with_field(EMPTIED, Some(file))
    }

    pub(crate) fn is_emptying(&self) -> bool {
        self.cause() == Some(Cause::EmptiedStdout)
    }

    /// The path of the file that a skipped run has emptied.
    pub(crate) fn emptied_file(&self) -> Option<&str> {
        self.field(EMPTIED)
    }

    /// Whether this run was already writing when the `failure` emptied its file, which then lacks its beginning.
    pub(in crate::job) fn is_spoiled_by(&self, failure: &Self) -> bool {
        let granted_ms = self.at_ms.saturating_sub(self.held_ms.unwrap_or(0));
        failure.is_emptying() && granted_ms < failure.at_ms && failure.at_ms <= self.at_ms
    }
}
