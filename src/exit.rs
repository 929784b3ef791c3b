//! How rlock ends. One enum, [`ExitKind`], is the exit code, the kind of an error and the outcome in a report.

use std::fmt;

use serde::{Serialize, Serializer};

/// How a message begins that says why the command has not started.
pub(crate) const NOT_RUN: &str = "not run: ";

/// rlock's own exit codes, which follow `sysexits.h`, `timeout` and `env`. A command's exit code passes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`TABLE` describes each code, for users too")]
pub enum ExitKind {
    Ok = 0,
    No = 1,
    Usage = 64,
    Unavailable = 69,
    Software = 70,
    Os = 71,
    CannotCreate = 73,
    Busy = 75,
    Stale = 76,
    Refused = 77,
    Config = 78,
    Lost = 79,
    MaxRuntime = 124,
    CannotRun = 126,
    NotFound = 127,
    Interrupted = 128,
}

/// Every code in order, with its `outcome` in a report and its meaning. The documentation is made from it.
pub const TABLE: &[(ExitKind, &str, &str)] = &[
    (ExitKind::Ok, "ran", "done; for `run`, the command ended with 0, or was not due (--once, --skip)"),
    (
        ExitKind::No,
        "ran",
        "`run --dry-run`: the run would wait, skip or give up; `inspect`, `ttl`: one of the keys is free; `status`, `check`, `doctor`: there is a problem; `force-release`, `retire`: a key is left as it was; `export`: nothing was found; `import`: some records are left out",
    ),
    (
        ExitKind::Usage,
        "config",
        "a usage error, or a wait that could never end; `force-release`: no terminal to confirm on",
    ),
    (ExitKind::Unavailable, "unavailable", "the store is unreachable or failing"),
    (ExitKind::Software, "failed", "an internal error in rlock, or its keeper process was killed"),
    (ExitKind::Os, "failed", "the operating system refused something that rlock needs"),
    (ExitKind::CannotCreate, "failed", "the report cannot be opened; `metrics`: --output cannot be written"),
    (
        ExitKind::Busy,
        "busy",
        "busy (-n, -w, --max-queue, --attempts), superseded, or removed from the queue (-E changes the code); the CI job had ended; `force-release`, `release`, `fence`: still in use after -w",
    ),
    (ExitKind::Stale, "stale", "`fence`: the token is too old"),
    (ExitKind::Refused, "refused", "refused by the store: login or permission"),
    (
        ExitKind::Config,
        "config",
        "bad configuration, or a store that cannot do what was asked; `import`: a damaged export",
    ),
    (ExitKind::Lost, "lost", "the lease was lost; the command was stopped or not run"),
    (ExitKind::MaxRuntime, "max_runtime", "--max-runtime expired, and the command was stopped"),
    (ExitKind::CannotRun, "cannot_run", "the command cannot be run"),
    (ExitKind::NotFound, "cannot_run", "the command was not found"),
    (ExitKind::Interrupted, "interrupted", "a signal ended the wait"),
];

impl ExitKind {
    /// Returns the kind of `error`. An error that does not wrap an [`Error`] is a bug in rlock, and yields `Software`.
    pub fn of(error: &anyhow::Error) -> Self {
        error.downcast_ref::<Error>().map_or(Self::Software, |error| error.code)
    }

    /// The exit code.
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// An exit with this code.
    pub fn exit(self) -> Exit {
        Exit::Code(self.number())
    }

    /// An error of this kind. `text` is one line for the person on call: what happened, then what to do.
    pub fn error(self, text: impl Into<String>) -> Error {
        Error { code: self, concerns_all_keys: false, text: text.into() }
    }
}

impl Serialize for ExitKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        TABLE.iter().find(|(code, ..)| code == self).map(|(_, outcome, _)| outcome).serialize(serializer)
    }
}

/// Why rlock did not do its job. `anyhow` carries it and adds context at the edges; `main` finds it by downcast.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The kind of error.
    pub code: ExitKind,
    /// Whether a store would fail like this for any key, so that the error is no sign of a damaged key.
    pub(crate) concerns_all_keys: bool,
    pub(crate) text: String,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Error {}

/// How the process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Exit with this code.
    Code(u8),
    /// Die of this signal, or exit with 128 + its number if the signal does not kill.
    Signal(i32),
}

impl Exit {
    /// The status as a shell shows it: the code, or 128 + the signal.
    pub fn shown(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Signal(number) => ExitKind::Interrupted.number().saturating_add(u8::try_from(number).unwrap_or(127)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_lists_each_code_once() {
        assert!(TABLE.windows(2).all(|pair| pair[0].0.number() < pair[1].0.number()));
        assert!(TABLE.iter().all(|(.., text)| !text.is_empty() && !text.ends_with('.')));
    }

    #[test]
    fn a_signal_is_shown_as_a_shell_shows_it() {
        assert_eq!([Exit::Signal(15), Exit::Code(7)].map(Exit::shown), [143, 7]);
    }
}
