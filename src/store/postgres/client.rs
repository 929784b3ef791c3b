//! Sends each request to the primary, as one message that is one transaction.

mod abandoned;
mod connection;
mod connector;
mod errors;
mod login;
mod pooling;
mod scout;
mod tables;
mod transactions;
mod unfinished;

use std::time::Duration;

pub(super) use self::connection::Row;
use self::connection::{Connection, Reply};
use self::connector::Connector;
use self::errors::ConnectionFailure;
pub(super) use self::errors::as_outage;
use self::pooling::Pooling;
use self::tables::SeenTables;
use self::transactions::Holdup;
use self::unfinished::Unfinished;
use super::{PostgresUrl, creation, sql};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, ServerClock, ms, wall_ms};
use crate::net::cancel::Cancel;
use crate::net::extended_wait;
use crate::net::stream::ready;
use crate::store::StoreErrorKind::{Cancelled, Unavailable};
use crate::store::{ConnectionState, Options, StoreError, StoreResult};
use crate::trace;

/// Session settings sent with each request, since a role's defaults could hide a row, fail a race or lose a commit.
/// They are local to the transaction, because a pooler would otherwise leak them to other clients.
const SETTINGS: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = on; \
    SET LOCAL row_security = off; SET LOCAL search_path = pg_catalog; SET LOCAL client_min_messages = warning";
/// How much `statement_timeout` exceeds the client's timeout. This keeps most timeouts out of the server's log.
const SERVER_TIMEOUT_MARGIN: Duration = Duration::from_millis(500);
/// The upper limit for a round-trip estimate that is based only on timeouts.
const LONGEST_GUESS: Duration = Duration::from_millis(500);

pub(super) struct Client {
    pub(super) url: PostgresUrl,
    options: Options,
    cancel: Cancel,
    /// Whether this is the client of a run, which waits for missing tables.
    keeps_leases: bool,
    connector: Connector,
    connection: Option<Connection>,
    pooling: Pooling,
    unfinished: Unfinished,
    holdup: Holdup,
    /// How long the last read took. Writes are timed separately, since they may wait for a disk and a standby.
    read_time: Option<Duration>,
    write_time: Duration,
    /// The round-trip time estimated from timeouts. A successful write resets it.
    guess: Duration,
    pub(super) clock: ServerClock,
    pub(super) tables: SeenTables,
    /// The server's time in the last reply, and when that reply arrived. See [`ConnectionState::clock`].
    last_reading: Option<(u64, BootInstant)>,
}

impl Client {
    pub(super) fn new(url: PostgresUrl, options: &Options, cancel: &Cancel) -> Self {
        Self {
            connector: Connector::new(&url, options, cancel),
            url,
            options: options.clone(),
            cancel: cancel.clone(),
            keeps_leases: true,
            connection: None,
            pooling: Pooling::default(),
            unfinished: Unfinished::new(),
            holdup: Holdup::default(),
            read_time: None,
            write_time: Duration::ZERO,
            guess: Duration::ZERO,
            clock: ServerClock::default(),
            tables: SeenTables::default(),
            last_reading: None,
        }
    }

    /// A new client whose sessions no run takes for a holder's.
    pub(super) fn without_lease(&self) -> Self {
        let mut client = Self::new(self.url.without_lease(), &self.options, &self.cancel);
        client.keeps_leases = false;
        client
    }

    /// A client for each of the URL's hosts.
    pub(super) fn for_each_host(&self) -> Vec<Self> {
        let urls = self.url.hosts.iter().map(|host| PostgresUrl { hosts: vec![host.clone()], ..self.url.clone() });
        urls.map(|url| Self::new(url, &self.options, &self.cancel)).collect()
    }

    pub(super) fn state(&self) -> ConnectionState {
        ConnectionState {
            round_trip: self.read_time.map(|read| read.max(self.write_time / 2).max(self.guess)),
            is_up: self.connection.is_some(),
            clock: self.last_reading,
            now_ms: self.clock.now_ms().unwrap_or_else(wall_ms),
            ttl: None,
        }
    }

    pub(super) fn connection(&self) -> Option<&Connection> {
        self.connection.as_ref()
    }

    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Returns whether a host has refused a login because of its connection limit, and clears that flag.
    pub(super) fn take_was_full(&mut self) -> bool {
        std::mem::take(&mut self.connector.was_full)
    }

    pub(super) fn sleep(&self, until: BootInstant) -> StoreResult<()> {
        ready(&[], &self.cancel, until).map(drop).map_err(|_| StoreError::cancelled())
    }

    /// Runs `statements` that write nothing but a waiter's heartbeat, and returns their rows.
    pub(super) fn read(&mut self, statements: &str, deadline: BootInstant) -> StoreResult<Vec<Row>> {
        self.on_tables(statements, false, deadline).map_err(|error| self.tables.explain_timeout(error, deadline))
    }

    /// Commits `statements` and returns their rows. Returns no rows if a concurrent insert caused a unique violation.
    pub(super) fn write(&mut self, statements: &str, deadline: BootInstant) -> StoreResult<Vec<Row>> {
        self.on_tables(statements, true, deadline)
    }

    /// Runs `statements` on the current host, even if it is a standby, without checking rlock's tables.
    pub(super) fn survey(&mut self, statements: &str, deadline: BootInstant) -> StoreResult<Vec<Row>> {
        self.connect(deadline)?;
        let reply = self.exchange(statements, false, deadline)?;
        self.rows_of(reply)
    }

    /// Runs a `query` for one truth value on the primary. Returns `None` if the server refuses it.
    pub(super) fn ask(&mut self, query: &str, deadline: BootInstant) -> StoreResult<Option<bool>> {
        Ok(self.on_primary(query, false, deadline)?.rows.first().map(|row| row.text(0) == "t"))
    }

    fn rows_of(&self, reply: Reply) -> StoreResult<Vec<Row>> {
        reply.error.map_or(Ok(reply.rows), |error| Err(error.of_request(&self.url)))
    }

    fn on_tables(&mut self, statements: &str, writes: bool, deadline: BootInstant) -> StoreResult<Vec<Row>> {
        self.tables.begin_request();
        let check = creation::check(&self.url.schema);
        let reply = self.on_primary(&format!("{check}; {statements}"), writes, deadline)?;
        self.rows_after_check(reply, deadline)
    }

    /// Runs `statements` on the primary, skipping hosts that are unreachable or read-only.
    /// After a timeout, the next request begins with the next host.
    fn on_primary(&mut self, statements: &str, writes: bool, deadline: BootInstant) -> StoreResult<Reply> {
        let mut errors = Vec::new();
        loop {
            let error = if let Err(error) = self.connect(deadline) {
                error
            } else {
                let reply = self.exchange(statements, writes, deadline)?;
                let is_read_only = reply.error.as_ref().is_some_and(|error| error.code == errors::READ_ONLY);
                if !reply.is_from_standby && !is_read_only {
                    self.trace_primary();
                    return Ok(reply);
                }
                let error = errors::no_primary(&self.connector.name(), reply.is_from_standby);
                self.leave_host();
                error
            };
            if error.kind != Unavailable {
                return Err(error);
            }
            errors.push(error.to_string());
            if errors.len() == self.url.hosts.len() || deadline.left().is_zero() {
                return Err(Unavailable.error(errors.join("; ")));
            }
        }
    }

    fn trace_primary(&self) {
        if trace::is_on() && self.url.hosts.len() > 1 {
            let name = self.connector.name();
            trace::step_if_new("primary", &name, || format!("the primary is {name}"));
        }
    }

    fn leave_host(&mut self) {
        self.connection = None;
        self.connector.next_host();
    }

    fn connect(&mut self, deadline: BootInstant) -> StoreResult<()> {
        if self.cancel.is_fired() {
            return Err(StoreError::cancelled());
        }
        self.connection.take_if(|connection| connection.drain(deadline).is_err());
        // Keep a connection with a pending reply only if this request may wait past its deadline, since only then does
        // a second client probe the server and notice that the connection is dead.
        self.connection
            .take_if(|connection| connection.has_pending_reply() && extended_wait::latest(deadline) == deadline);
        if self.connection.is_none() {
            let began = BootInstant::now();
            let connection = self.connector.connect(deadline);
            if deadline.left().is_zero() && self.connector.has_reached {
                self.note_timeout(began);
            }
            self.holdup.set_backend(self.connection.insert(connection?).pid);
        }
        Ok(())
    }

    /// Raises the round-trip estimate after a timeout.
    /// An attempt on a new connection is allowed 8 round trips, so the next attempt gets twice the time.
    fn note_timeout(&mut self, began: BootInstant) {
        let assumed = self.state().round_trip.unwrap_or_default();
        self.guess = (BootInstant::now().since(began) / 4).max(assumed * 2).min(LONGEST_GUESS);
    }

    fn exchange(&mut self, statements: &str, writes: bool, deadline: BootInstant) -> StoreResult<Reply> {
        let timeout_ms = ms(extended_wait::latest(deadline).left() + SERVER_TIMEOUT_MARGIN).min(i32::MAX as u64);
        let timeout = sql::set_local("statement_timeout", timeout_ms);
        let settings = format!("{SETTINGS}; {timeout}");
        let sent = BootInstant::now();
        let reply = self.request_cancellably(&settings, statements, writes, deadline);
        if reply.is_err() && deadline.left().is_zero() {
            self.note_timeout(sent);
        }
        let reply = reply?;
        self.unfinished.remove(self.connector.current);
        let now = BootInstant::now();
        if writes {
            self.write_time = now.since(sent);
            self.guess = Duration::ZERO;
        } else {
            self.read_time = Some(now.since(sent));
        }
        if let Some(now_ms) = reply.now_ms
            && !reply.is_from_standby
        {
            self.clock.note(now_ms, now.since(sent), now);
            self.last_reading = Some((now_ms, now));
        }
        Ok(reply)
    }

    fn with_connection<T>(
        &mut self,
        writes: bool,
        action: impl FnOnce(&mut Connection) -> Result<T, ConnectionFailure>,
    ) -> StoreResult<T> {
        self.connection.as_mut().ok_or_else(ConnectionFailure::closed).and_then(action).map_err(|failure| {
            let name = self.connector.name();
            let blocker = self.holdup.recent().filter(|_| failure.is_late());
            let mut error = failure.of_request(&name, writes);
            if let Some(blocker) = blocker {
                error.text = format!("{name}: {}; {}", blocker.what(), blocker.fix());
            }
            if error.kind == Cancelled {
                // Keep a connection with a pending reply: on a slow server, the reply comes sooner than a new login.
                self.connection.take_if(|connection| !connection.has_pending_reply());
            } else {
                self.leave_host();
            }
            error
        })
    }

    /// Whether notifications for all these claims will arrive.
    pub(super) fn is_listening(&self, ids: &[ClaimId]) -> bool {
        let connection = self.connection().filter(|connection| !connection.is_listen_declined);
        connection.is_some_and(|connection| ids.iter().all(|id| connection.listens_for.contains(id)))
    }

    /// Sends LISTEN for the claims `ids`.
    /// Does nothing behind a pooler, where another client would get the notifications.
    pub(super) fn listen(&mut self, ids: impl Iterator<Item = ClaimId>, deadline: BootInstant) -> StoreResult<()> {
        let Some(connection) = self.connection.as_mut().filter(|connection| connection.is_direct) else {
            return Ok(());
        };
        let new: Vec<_> = ids.filter(|id| connection.listens_for.insert(*id)).collect();
        if !new.is_empty() {
            let reply = self.exchange(&sql::listen(&new), false, deadline)?;
            if let Some(connection) = &mut self.connection {
                connection.is_listen_declined |= reply.rows.is_empty();
            }
        }
        Ok(())
    }

    pub(super) fn await_notification(&mut self, ids: &[ClaimId], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let cancel = self.cancel.clone();
        let woken = self.with_connection(false, |connection| connection.await_notification(ids, &cancel, until))?;
        if woken.is_none() && cancel.is_fired() { Err(StoreError::cancelled()) } else { Ok(woken) }
    }
}
