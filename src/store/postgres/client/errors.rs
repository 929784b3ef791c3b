//! Converts the failures of a server, a pooler or a connection into store errors.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use fallible_iterator::FallibleIterator as _;
use postgres_protocol::message::backend::ErrorFields;

use crate::net::stream::Abort;
use crate::net::tls::TlsFailure;
use crate::store::StoreErrorKind::{Config, Indeterminate, Refused, Unavailable};
use crate::store::policy;
use crate::store::{Reason, StoreError};
use crate::text::{shown, shown_bytes};
use crate::{secret, sys};

pub(super) const NO_TABLE: &str = "42P01";
pub(super) const DUPLICATE: &str = "23505";
pub(super) const INVALID_VALUE: &str = "22023";
pub(super) const READ_ONLY: &str = "25006";
/// The SQLSTATE for a connection that `pg_hba.conf` does not allow, or whose role does not exist.
pub(super) const NOT_ADMITTED: &str = "28000";
pub(super) const DENIED: &str = "42501";
const TOO_MANY_CONNECTIONS: &str = "53300";
const ASK_FOR_RIGHTS: &str = "have an administrator run the SQL that `rlock doctor --acl '*'` prints";

/// Phrases that identify a pooler's permanent login errors. Poolers use the same SQLSTATE for all errors.
const POOLER_REFUSALS: [&str; 5] =
    ["authentication failed", "no such user", "login rejected", "SSL required", "user not found"];
const POOLER_MISTAKES: [&str; 3] = ["no such database", "unsupported startup parameter", "does not exist"];
/// Phrases in a pooler's errors about a connection limit, either its own or the server's.
const POOLER_LIMITS: [&str; 4] =
    ["no more connections allowed", "client connections", "too many c", "remaining connection slots"];

/// An error or a notice sent by the server.
#[derive(Default)]
pub(super) struct ServerError {
    pub(super) code: String,
    message: String,
    /// The message as rlock prints it.
    quoted: String,
    pub(super) is_fatal: bool,
    /// Whether this warns that a commit's wait for its standby was cancelled. The server still reports success.
    pub(super) is_about_standby: bool,
}

impl ServerError {
    pub(super) fn of(mut fields: ErrorFields<'_>, password: Option<&str>) -> io::Result<Self> {
        let mut error = Self::default();
        while let Some(field) = fields.next()? {
            let value = field.value_bytes();
            match field.type_() {
                b'C' => error.code = shown_bytes(value, 10),
                b'M' => {
                    error.message = shown_bytes(value, 300);
                    error.quoted = secret::quote(value, password, || error.message.clone());
                }
                b'S' | b'V' => error.is_fatal |= value == b"FATAL" || value == b"PANIC",
                b'R' => error.is_about_standby = value == b"SyncRepWaitForLSN",
                _ => {}
            }
        }
        Ok(error)
    }

    fn is_in(&self, classes: &[&str]) -> bool {
        classes.iter().any(|class| self.code.starts_with(class))
    }

    fn says(&self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.message.contains(phrase))
    }

    /// Converts the error of a request that was rolled back into a `StoreError`.
    pub(super) fn of_request(&self, name: &impl Display) -> StoreError {
        let text = format!("{name}: {}", self.quoted);
        if self.code == DENIED && self.says(&["row-level security"]) {
            Refused.error(format!("{text}; disable that on rlock's tables, since it could hide a holder"))
        } else if self.code == DENIED {
            Refused.error(format!("{text}; {ASK_FOR_RIGHTS}")).because(Reason::LacksRights)
        } else if self.is_in(&["0A", "22", "23", "3F", "42"]) {
            Config.error(format!("{text}; rlock needs PostgreSQL 14 or later, and its tables as it has made them"))
        } else {
            Unavailable.error(text)
        }
    }

    fn of_login(&self, name: &str, advice: &str) -> StoreError {
        let text = format!("{name}: {}", self.quoted);
        if self.code == NOT_ADMITTED || self.code == DENIED {
            Refused.error(format!("{text}; check the URL's user and sslmode, the role's rights, and pg_hba.conf"))
        } else if self.is_in(&["28"]) || self.says(&POOLER_REFUSALS) {
            Refused.error(format!("{text}; {advice}"))
        } else if self.is_in(&["0A", "22", "3D", "42"]) || self.says(&POOLER_MISTAKES) {
            Config.error(format!("{text}; correct the URL or the PG variables"))
        } else if self.code == TOO_MANY_CONNECTIONS {
            Unavailable.error(format!("{text} (each holder keeps one, as do eight waiters of each key)"))
        } else {
            Unavailable.error(text)
        }
    }
}

/// Why a connection is of no further use.
pub(super) enum ConnectionFailure {
    Io(io::Error),
    Server(ServerError),
    NotReplicated,
    /// The server does not meet the URL's requirements. The text is printed after the server's name.
    Unfit(String),
    NoPassword,
    /// A local failure, such as a TLS file that cannot be read.
    Own(StoreError),
}

impl From<io::Error> for ConnectionFailure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl ConnectionFailure {
    pub(super) fn closed() -> Self {
        Self::Io(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed"))
    }

    pub(super) fn not_postgres() -> Self {
        Self::Unfit("does not answer as PostgreSQL does; check the port".into())
    }

    /// Whether the server or its pooler has reached its connection limit.
    pub(super) fn is_full(&self) -> bool {
        matches!(self, Self::Server(error) if error.code == TOO_MANY_CONNECTIONS || error.says(&POOLER_LIMITS))
    }

    /// Whether the reply did not come in time.
    pub(super) fn is_late(&self) -> bool {
        matches!(self, Self::Io(error) if Abort::of(error) == Some(Abort::Late))
    }

    pub(super) fn of_request(self, name: &str, writes: bool) -> StoreError {
        let unconfirmed =
            |why| Indeterminate.error(format!("cannot confirm the primary {name}: {why}")).because(Reason::Unconfirmed);
        match self {
            Self::Io(error) => match Abort::of(&error) {
                Some(Abort::Cancelled) => StoreError::cancelled(),
                Some(Abort::Late) if writes => unconfirmed(
                    "it did not answer a commit; it is busy, or waits for an open transaction or a synchronous standby",
                ),
                Some(Abort::Late) => Indeterminate.error(format!("{name} did not answer")),
                None => Indeterminate.error(format!("{name}: {error}")),
            },
            Self::NotReplicated => unconfirmed("its wait for a synchronous standby was cancelled"),
            Self::Server(error) => Indeterminate.error(format!("{name}: {}", error.quoted)),
            other => other.of_login(name, ""),
        }
    }

    /// Converts a failed login into a `StoreError`. `advice` is appended if the password is wrong or missing.
    pub(super) fn of_login(self, name: &str, advice: &str) -> StoreError {
        match self {
            Self::Io(error) => match (Abort::of(&error), TlsFailure::of(&error)) {
                (Some(Abort::Cancelled), _) => StoreError::cancelled(),
                (Some(Abort::Late), _) => Unavailable.error(format!("{name} did not answer")),
                (_, Some(failure)) => policy::tls_error(&name, failure, "give sslmode=disable"),
                _ => StoreError::of_os(&name, "cannot connect", sys::errno_of(&error))
                    .unwrap_or_else(|| Unavailable.error(format!("cannot connect to {name}: {error}"))),
            },
            Self::Server(error) => error.of_login(name, advice),
            Self::NotReplicated => self.of_request(name, true),
            Self::Unfit(why) => Config.error(format!("{name} {why}")),
            Self::NoPassword => Refused.error(format!("{name} wants a password; {advice}")),
            Self::Own(error) => error,
        }
    }
}

/// Turns a refusal for missing privileges into a transient error, since a restore grants privileges last.
pub(in crate::store::postgres) fn as_outage(error: StoreError) -> StoreError {
    if error.kind != Refused || error.reason != Some(Reason::LacksRights) {
        return error;
    }
    let cause = error.text.trim_end_matches(ASK_FOR_RIGHTS);
    let text = format!("{cause}a restore gives the rights back at its end; if none is running, {ASK_FOR_RIGHTS}");
    StoreError { kind: Unavailable, text, ..error }
}

pub(super) fn no_primary(name: &str, is_standby: bool) -> StoreError {
    let what =
        if is_standby { "is a standby, and rlock needs the primary" } else { "has default_transaction_read_only on" };
    Unavailable.error(format!("{name} {what}"))
}

pub(super) fn other_format(name: &impl Display, format: &str) -> StoreError {
    Config.error(format!(
        "{name}: the tables have format `{}`, which needs a newer rlock; upgrade this host",
        shown(format, 20)
    ))
}
