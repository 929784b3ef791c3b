//! A connection to PostgreSQL: sends protocol messages, and collects the rows of each reply.

use std::collections::HashSet;
use std::io::{self, Read as _, Write as _};
use std::str::FromStr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use nix::poll::PollFlags;
use postgres_protocol::message::backend::{DataRowBody, ErrorFields, Header, Message};
use postgres_protocol::message::frontend;

use super::LONGEST_GUESS;
use super::errors::{ConnectionFailure, ServerError};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::dial::{Dialer, Endpoint};
use crate::net::stream::{Stream, ready};
use crate::store::StoreErrorKind::Config;
use crate::store::postgres::sql::{NOW_US, channel};
use crate::store::{StoreError, StoreResult, policy};
use crate::timing;

/// The maximum size of a reply in bytes, which is enough for 100,000 waiters.
const LARGEST_REPLY: usize = 128 << 20;
/// A message larger than this many bytes is read only if there is memory for a few copies.
const LARGE_MESSAGE: usize = 64 << 10;
/// The minimum age at which a request is cancelled. Cancelling may take this long again, plus two round trips.
const CANCEL_AFTER: Duration = Duration::from_millis(100);

/// The values of a row as text. NULL is empty.
pub(in crate::store::postgres) struct Row(Vec<String>);

impl Row {
    fn of(body: &DataRowBody) -> io::Result<Self> {
        let text = |range: Option<_>| Ok(String::from_utf8_lossy(&body.buffer()[range.unwrap_or(0..0)]).into_owned());
        body.ranges().map(text).collect().map(Self)
    }

    pub(in crate::store::postgres) fn text(&self, column: usize) -> &str {
        self.0.get(column).map_or("", String::as_str)
    }

    pub(in crate::store::postgres) fn parse<T: FromStr>(&self, column: usize) -> StoreResult<T> {
        self.text(column).parse().map_err(|_| unexpected())
    }

    pub(in crate::store::postgres) fn bytes(&self, column: usize) -> StoreResult<Vec<u8>> {
        STANDARD.decode(self.text(column).replace('\n', "")).map_err(|_| unexpected())
    }
}

fn unexpected() -> StoreError {
    Config.error("the database has sent a value that rlock did not expect; check who else writes its tables")
}

#[derive(Default)]
pub(super) struct Reply {
    pub(super) is_from_standby: bool,
    pub(super) now_ms: Option<u64>,
    /// The rows of all statements before the first error.
    pub(super) rows: Vec<Row>,
    pub(super) error: Option<ServerError>,
}

impl Reply {
    /// The error that ended the request within its settings, so that none of its statements has run.
    pub(super) fn error_in_settings(&self) -> Option<&ServerError> {
        if self.now_ms.is_none() { self.error.as_ref() } else { None }
    }
}

pub(in crate::store::postgres) struct Connection {
    pub(in crate::store::postgres) stream: Stream,
    unread: BytesMut,
    /// How many bytes of the current reply have been received.
    received: usize,
    /// The server process ID reported at login. A pooler reports a fake ID.
    pub(super) pid: Option<i32>,
    /// The secret key that a cancel request must include.
    pub(super) secret: i32,
    /// The password of the login, which no error may repeat.
    pub(super) password: Option<String>,
    /// When the current request was sent, or `None` once its reply is complete.
    pending: Option<BootInstant>,
    /// How long the quickest request has taken, up to [`LONGEST_GUESS`].
    round_trip: Duration,
    /// Whether a reply has shown that there is no pooler in between.
    pub(in crate::store::postgres) is_direct: bool,
    /// The ID of the server process that replied last. `has_moved` is set if that ID has ever changed.
    pub(super) backend: Option<i32>,
    pub(super) has_moved: bool,
    pub(super) listens_for: HashSet<ClaimId>,
    /// Whether the server has declined a LISTEN, so that waiters must poll.
    pub(super) is_listen_declined: bool,
    notified: HashSet<ClaimId>,
}

impl Connection {
    pub(super) fn new(stream: Stream) -> Self {
        Self {
            stream,
            unread: BytesMut::new(),
            received: 0,
            pid: None,
            secret: 0,
            password: None,
            pending: None,
            round_trip: LONGEST_GUESS,
            is_direct: false,
            backend: None,
            has_moved: false,
            listens_for: HashSet::new(),
            is_listen_declined: false,
            notified: HashSet::new(),
        }
    }

    pub(super) fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> io::Result<()> {
        let mut message = BytesMut::new();
        write(&mut message)?;
        self.received = 0;
        self.stream.write_all(&message)
    }

    pub(super) fn receive(&mut self) -> Result<Message, ConnectionFailure> {
        self.fill(5)?;
        let length = Header::parse(&self.unread)?.map_or(0, |header| header.len().unsigned_abs() as usize) + 1;
        self.received += length;
        if self.received > LARGEST_REPLY || length > LARGE_MESSAGE && !policy::has_memory(length * 4) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "its reply is too large").into());
        }
        self.fill(length)?;
        let message = Message::parse(&mut self.unread)?.ok_or_else(ConnectionFailure::closed)?;
        if let Some(sent) = self.pending.take_if(|_| matches!(message, Message::ReadyForQuery(_))) {
            self.note_round_trip(sent);
        }
        if let Message::NotificationResponse(body) = &message {
            let name = body.channel()?;
            self.notified.extend(self.listens_for.iter().find(|id| channel(**id) == name));
        }
        Ok(message)
    }

    /// Updates the shortest round-trip time, given a reply that has just arrived for a request made at `sent`.
    pub(super) fn note_round_trip(&mut self, sent: BootInstant) {
        self.round_trip = self.round_trip.min(BootInstant::now().since(sent));
    }

    fn fill(&mut self, length: usize) -> Result<(), ConnectionFailure> {
        let mut buffer = [0; 8192];
        while self.unread.len() < length {
            match self.stream.read(&mut buffer)? {
                0 => return Err(ConnectionFailure::closed()),
                count => self.unread.extend_from_slice(&buffer[..count]),
            }
        }
        Ok(())
    }

    /// Whether the reply to an interrupted request is still to come. The next request waits for it.
    pub(super) fn has_pending_reply(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether no request has run on this connection, or is under way.
    pub(super) fn is_unused(&self) -> bool {
        self.backend.is_none() && self.pending.is_none()
    }

    /// Sends `statements` and reads the reply. Also asks which server process replies, since a pooler may switch it.
    pub(super) fn request(
        &mut self,
        settings: &str,
        statements: &str,
        deadline: BootInstant,
    ) -> Result<Reply, ConnectionFailure> {
        let text = format!("{settings}; SELECT pg_is_in_recovery(), pg_backend_pid(), {NOW_US} / 1000; {statements}");
        self.stream.set_deadline(deadline);
        while self.has_pending_reply() {
            self.receive()?;
        }
        self.send(|message| frontend::query(&text, message))?;
        self.pending = Some(BootInstant::now());
        let mut reply = Reply::default();
        loop {
            match self.receive()? {
                Message::DataRow(body) if reply.now_ms.is_none() => {
                    let server = Row::of(&body)?;
                    reply.is_from_standby = server.text(0) != "f";
                    let backend = server.parse(1).ok();
                    self.has_moved |= self.backend.is_some() && self.backend != backend;
                    self.backend = backend;
                    self.is_direct = backend == self.pid;
                    reply.now_ms = server.parse(2).ok();
                }
                Message::DataRow(body) => reply.rows.push(Row::of(&body)?),
                Message::ErrorResponse(body) => match self.error_in(body.fields())? {
                    error if error.is_fatal => return Err(ConnectionFailure::Server(error)),
                    error => reply.error = Some(error),
                },
                Message::NoticeResponse(body) if self.error_in(body.fields())?.is_about_standby => {
                    return Err(ConnectionFailure::NotReplicated);
                }
                Message::ReadyForQuery(_) => return Ok(reply),
                _ => {}
            }
        }
    }

    pub(super) fn error_in(&self, fields: ErrorFields<'_>) -> io::Result<ServerError> {
        ServerError::of(fields, self.password.as_deref())
    }

    /// Cancels the pending request if the connection is known to be direct, as a best effort.
    /// Closing the connection is not enough: a server process that waits for a lock or a standby does not notice.
    fn cancel_request(&self) -> Option<()> {
        if !self.is_direct {
            return None;
        }
        let sent = self.pending?;
        let cancel = Cancel::new().ok()?;
        // Give a young request time to finish, since the server logs a cancel as an error.
        let is_answered = ready(&[(&self.stream, PollFlags::POLLIN)], &cancel, sent + CANCEL_AFTER) == Ok(true);
        if is_answered || self.stream.is_stale() || self.received > 0 {
            return None;
        }
        let deadline = BootInstant::now() + CANCEL_AFTER + self.round_trip * 2;
        let mut stream = Dialer::new(Endpoint::of_peer(&self.stream)?, cancel).dial(deadline).ok()?;
        let mut message = BytesMut::new();
        frontend::cancel_request(self.pid?, self.secret, &mut message);
        stream.write_all(&message).ok()
    }

    /// Reads the messages that have already arrived, such as notifications. Fails if the server closed the connection.
    pub(super) fn drain(&mut self, deadline: BootInstant) -> Result<(), ConnectionFailure> {
        self.stream.set_deadline(deadline);
        while !self.unread.is_empty() || self.stream.is_stale() {
            if let Message::ErrorResponse(body) = self.receive()? {
                return Err(ConnectionFailure::Server(self.error_in(body.fields())?));
            }
        }
        Ok(())
    }

    /// Waits for a notification for any of `ids`.
    /// Returns `None` at `until` or on a cancel; the connection stays usable.
    pub(super) fn await_notification(
        &mut self,
        ids: &[ClaimId],
        cancel: &Cancel,
        until: BootInstant,
    ) -> Result<Option<ClaimId>, ConnectionFailure> {
        loop {
            self.drain(until + timing::FIRST_PAUSE)?;
            let woken = ids.iter().find_map(|id| self.notified.take(id));
            if woken.is_some() || ready(&[(&self.stream, PollFlags::POLLIN)], cancel, until) != Ok(true) {
                return Ok(woken);
            }
        }
    }
}

impl Drop for Connection {
    /// Sends Terminate, since servers and poolers log an abrupt close. Never sends it after a half-written request.
    fn drop(&mut self) {
        self.cancel_request();
        if self.pid.is_some() && self.stream.aborted.is_none() {
            let mut message = BytesMut::new();
            frontend::terminate(&mut message);
            self.stream.set_deadline(BootInstant::now());
            let _ = self.stream.write_all(&message);
        }
    }
}
