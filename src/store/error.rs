//! The error type of store requests.

use std::fmt;
use std::io;

use nix::errno::Errno;

use self::StoreErrorKind::{
    Cancelled, Config, HostExhausted, Indeterminate, NotReplicated, ProcessLimit, Refused, Unavailable,
};
use crate::exit::{Error, ExitKind};
use crate::net::extended_wait::OverdueReason;
use crate::sys;

/// Why a request has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreError {
    pub kind: StoreErrorKind,
    /// Set for the few causes that a caller treats unlike the rest of their kind.
    pub reason: Option<Reason>,
    /// The message. No decision depends on its words.
    pub text: String,
}

/// Whether a failed request may have happened, and whether a retry may help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// A timeout or a broken connection: the operation may have happened. A retry is safe.
    Indeterminate,
    /// The store declined for now and did nothing. A retry may help.
    Unavailable,
    /// This host is out of descriptors, memory or threads; nothing was done. A retry may help.
    HostExhausted,
    /// A resource limit of this process prevents the operation, and no retry will help.
    ProcessLimit,
    /// The operation happened, but reached fewer replicas in time than `--wait-replicas` demands.
    NotReplicated,
    /// The login failed or a permission is missing; the text says what to add.
    Refused,
    /// The store cannot do what was requested.
    Config,
    /// The request was cancelled before it had a result.
    Cancelled,
}

/// The cause of a [`StoreError`]. It stays when the error gets another kind or further words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The reply may have come from a replaced master or primary.
    Unconfirmed,
    /// The server lacks a command that rlock needs.
    LacksCommand,
    /// A request or its reply exceeds a limit. A smaller request may succeed.
    TooLarge,
    /// The local store's disk is full.
    DiskFull,
    /// The login has worked, but lacks a right on a Redis command or key, or on rlock's PostgreSQL tables.
    LacksRights,
    /// The PostgreSQL database lacks rlock's tables. A restore may bring them, but otherwise it is a mistake.
    NoTables,
    /// The password command has failed, or has printed a password that the server refuses.
    PasswordCommand,
}

impl StoreErrorKind {
    /// An error of this kind. `text` is one line: what happened, then what to do.
    pub fn error(self, text: impl Into<String>) -> StoreError {
        StoreError { kind: self, reason: None, text: text.into() }
    }
}

impl StoreError {
    pub fn cancelled() -> Self {
        Cancelled.error("interrupted")
    }

    pub(crate) fn because(self, reason: Reason) -> Self {
        Self { reason: Some(reason), ..self }
    }

    /// Whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind, Indeterminate | Unavailable | HostExhausted)
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.reason == Some(Reason::Unconfirmed)
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.reason == Some(Reason::TooLarge)
    }

    /// Returns rlock's exit code for this error, if no retry follows.
    pub fn code(&self) -> ExitKind {
        match self.kind {
            Unavailable if self.reason == Some(Reason::NoTables) => ExitKind::Config,
            Indeterminate | Unavailable | NotReplicated => ExitKind::Unavailable,
            HostExhausted | ProcessLimit => ExitKind::Os,
            Refused => ExitKind::Refused,
            Config => ExitKind::Config,
            Cancelled => ExitKind::Interrupted,
        }
    }

    pub(crate) fn no_voter(name: &str) -> Self {
        Config.error(format!("{name} cannot be one of a quorum; give its URL alone"))
    }

    /// The error for failing to do `what` on the store `name`, if `errno` means that this host ran out of something.
    pub(super) fn of_os(name: &impl fmt::Display, what: &str, errno: Errno) -> Option<Self> {
        let limits = sys::limits_behind(errno)?;
        Some(HostExhausted.error(format!("{name}: {what}: {} (see {limits})", io::Error::from(errno))))
    }
}

impl From<OverdueReason> for StoreError {
    fn from(OverdueReason { text, is_unconfirmed }: OverdueReason) -> Self {
        Self { kind: Indeterminate, reason: is_unconfirmed.then_some(Reason::Unconfirmed), text }
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        let concerns_all_keys = matches!(error.reason, Some(Reason::LacksCommand | Reason::NoTables));
        Self { code: error.code(), concerns_all_keys, text: error.text }
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The result of a request, or why there is none.
pub type StoreResult<T> = Result<T, StoreError>;
