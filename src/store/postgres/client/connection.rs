//! One connection: messages, and the rows of a reply.

use std::collections::HashSet;
use std::io::{self, Read as _, Write as _};
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use nix::poll::PollFlags;
use postgres_protocol::message::backend::{DataRowBody, Header, Message};
use postgres_protocol::message::frontend;

use super::errors::{Failure, ServerError};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::stream::{Stream, ready};
use crate::store::postgres::sql::{NOW_US, channel};
use crate::store::{StoreError, StoreResult, policy};
use crate::timing;

/// In bytes: enough for 100,000 waiters.
const LARGEST_REPLY: usize = 128 << 20;
/// A message of this size is read only if there is memory for a few copies.
const LARGE_MESSAGE: usize = 64 << 10;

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
    StoreError::Config(
        "the database has sent a value that rlock did not expect; check who else writes its tables".into(),
    )
}

#[derive(Default)]
pub(super) struct Reply {
    pub(super) is_from_standby: bool,
    pub(super) now_ms: Option<u64>,
    /// Those of all statements, up to an error.
    pub(super) rows: Vec<Row>,
    pub(super) error: Option<ServerError>,
}

pub(in crate::store::postgres) struct Connection {
    pub(in crate::store::postgres) stream: Stream,
    unread: BytesMut,
    /// How many bytes the present reply has had.
    received: usize,
    /// The process that the login has named. A pooler makes one up.
    pub(super) pid: Option<i32>,
    pub(in crate::store::postgres) is_direct: bool,
    pub(super) listens_for: HashSet<ClaimId>,
    notified: HashSet<ClaimId>,
}

impl Connection {
    pub(super) fn new(stream: Stream) -> Self {
        Self {
            stream,
            unread: BytesMut::new(),
            received: 0,
            pid: None,
            is_direct: false,
            listens_for: HashSet::new(),
            notified: HashSet::new(),
        }
    }

    pub(super) fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> io::Result<()> {
        let mut message = BytesMut::new();
        write(&mut message)?;
        self.received = 0;
        self.stream.write_all(&message)
    }

    pub(super) fn receive(&mut self) -> Result<Message, Failure> {
        self.fill(5)?;
        let length = Header::parse(&self.unread)?.map_or(0, |header| header.len().unsigned_abs() as usize) + 1;
        self.received += length;
        if self.received > LARGEST_REPLY || length > LARGE_MESSAGE && !policy::has_memory(length * 4) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "its reply is too large").into());
        }
        self.fill(length)?;
        let message = Message::parse(&mut self.unread)?.ok_or_else(Failure::closed)?;
        if let Message::NotificationResponse(body) = &message {
            let name = body.channel()?;
            self.notified.extend(self.listens_for.iter().find(|id| channel(**id) == name));
        }
        Ok(message)
    }

    fn fill(&mut self, length: usize) -> Result<(), Failure> {
        let mut buffer = [0; 8192];
        while self.unread.len() < length {
            match self.stream.read(&mut buffer)? {
                0 => return Err(Failure::closed()),
                count => self.unread.extend_from_slice(&buffer[..count]),
            }
        }
        Ok(())
    }

    /// Every request asks who answers it, since a pooler may change that.
    pub(super) fn request(
        &mut self,
        settings: &str,
        statements: &str,
        deadline: BootInstant,
    ) -> Result<Reply, Failure> {
        let text = format!("{settings}; SELECT pg_is_in_recovery(), pg_backend_pid(), {NOW_US} / 1000; {statements}");
        self.stream.set_deadline(deadline);
        self.send(|message| frontend::query(&text, message))?;
        let mut reply = Reply::default();
        loop {
            match self.receive()? {
                Message::DataRow(body) if reply.now_ms.is_none() => {
                    let server = Row::of(&body)?;
                    reply.is_from_standby = server.text(0) != "f";
                    self.is_direct = server.parse(1).ok() == self.pid;
                    reply.now_ms = server.parse(2).ok();
                }
                Message::DataRow(body) => reply.rows.push(Row::of(&body)?),
                Message::ErrorResponse(body) => match ServerError::of(body.fields())? {
                    error if error.is_fatal => return Err(Failure::Server(error)),
                    error => reply.error = Some(error),
                },
                Message::NoticeResponse(body) if ServerError::of(body.fields())?.is_about_standby => {
                    return Err(Failure::NotReplicated);
                }
                Message::ReadyForQuery(_) => return Ok(reply),
                _ => {}
            }
        }
    }

    /// Reads what the server has sent unasked. Fails if it has closed the connection.
    pub(super) fn take_in(&mut self, deadline: BootInstant) -> Result<(), Failure> {
        self.stream.set_deadline(deadline);
        while !self.unread.is_empty() || self.stream.is_stale() {
            if let Message::ErrorResponse(body) = self.receive()? {
                return Err(Failure::Server(ServerError::of(body.fields())?));
            }
        }
        Ok(())
    }

    /// `None` at `until` and after a cancel, which leave the connection usable.
    pub(super) fn await_notification(
        &mut self,
        ids: &[ClaimId],
        cancel: &Cancel,
        until: BootInstant,
    ) -> Result<Option<ClaimId>, Failure> {
        loop {
            self.take_in(until + timing::FIRST_PAUSE)?;
            let woken = ids.iter().find_map(|id| self.notified.take(id));
            if woken.is_some() || ready(&[(&self.stream, PollFlags::POLLIN)], cancel, until) != Ok(true) {
                return Ok(woken);
            }
        }
    }
}

impl Drop for Connection {
    /// Servers and poolers log a connection that just ends. Behind half a request, this would become a part of it.
    fn drop(&mut self) {
        if self.pid.is_some() && self.stream.aborted.is_none() {
            let mut message = BytesMut::new();
            frontend::terminate(&mut message);
            self.stream.set_deadline(BootInstant::now());
            let _ = self.stream.write_all(&message);
        }
    }
}
