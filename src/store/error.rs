//! The error type of store requests.

use std::fmt;
use std::io;

use nix::errno::Errno;

use crate::exit::{Error, ExitKind};
use crate::sys;

/// Why a request has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreError {
    /// A timeout or a broken connection: the operation may have happened. A retry is safe.
    Indeterminate(String),
    /// The store declined for now and did nothing. A retry may help.
    Unavailable(String),
    /// This host is out of descriptors, memory or threads; nothing was done. A retry may help.
    HostExhausted(String),
    /// A resource limit of this process prevents the operation, and no retry will help.
    ProcessLimit(String),
    /// The operation happened, but reached fewer replicas in time than `--wait-replicas` demands.
    NotReplicated(String),
    /// The login failed or a permission is missing; the text says what to add.
    Refused(String),
    /// The store cannot do what was requested.
    Config(String),
    /// The request was cancelled before it had a result.
    Cancelled,
}

impl StoreError {
    /// The text that identifies an error about a command that the server lacks.
    pub(crate) const LACKS_COMMAND: &str = "have it enabled under its own name";

    /// The prefix of an error about a reply that may have come from a replaced master or primary.
    pub(crate) const UNCONFIRMED: &str = "cannot confirm the";

    /// Whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Indeterminate(_) | Self::Unavailable(_) | Self::HostExhausted(_))
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.to_string().starts_with(Self::UNCONFIRMED)
    }

    /// Returns rlock's exit code for this error, if no retry follows.
    pub fn code(&self) -> ExitKind {
        match self {
            Self::Indeterminate(_) | Self::Unavailable(_) | Self::NotReplicated(_) => ExitKind::Unavailable,
            Self::HostExhausted(_) | Self::ProcessLimit(_) => ExitKind::Os,
            Self::Refused(_) => ExitKind::Refused,
            Self::Config(_) => ExitKind::Config,
            Self::Cancelled => ExitKind::Interrupted,
        }
    }

    pub(crate) fn no_voter(name: &str) -> Self {
        Self::Config(format!("{name} cannot be one of a quorum; give its URL alone"))
    }

    /// The error for failing to do `what` on the store `name`, if `errno` means that this host ran out of something.
    pub(super) fn of_os(name: &impl fmt::Display, what: &str, errno: Errno) -> Option<Self> {
        let limits = sys::limits_behind(errno)?;
        Some(Self::HostExhausted(format!("{name}: {what}: {} (see {limits})", io::Error::from(errno))))
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        error.code().error(error.to_string())
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Indeterminate(text)
            | Self::Unavailable(text)
            | Self::HostExhausted(text)
            | Self::ProcessLimit(text)
            | Self::NotReplicated(text)
            | Self::Refused(text)
            | Self::Config(text) => f.write_str(text),
            Self::Cancelled => f.write_str("interrupted"),
        }
    }
}

/// The result of a request, or why there is none.
pub type StoreResult<T> = Result<T, StoreError>;
