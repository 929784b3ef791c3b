//! Sends requests to one server, and keeps or replaces its connections.

pub(super) mod connection;
mod connector;
pub(super) mod errors;
pub(super) mod peer;
pub(super) mod reads;
pub(super) mod reply;
mod round_trips;
mod unanswered;

use std::mem;
use std::net::IpAddr;
use std::time::Duration;

use redis::{Cmd, ConnectionLike as _, RedisError, RedisResult, Value, cmd};

use self::connection::Connection;
use self::connector::Connector;
use self::errors::Context;
use self::peer::Peer;
use self::reads::ReadMode;
use self::reply::{items, text};
use self::round_trips::RoundTrips;
use self::unanswered::Unanswered;
use super::acl::rights::Purpose;
use super::router::topology::Redirect;
use super::url::RedisUrl;
use crate::claim::Op;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait;
use crate::net::stream::Abort;
use crate::store::StoreErrorKind::{Cancelled, Config, Indeterminate};
use crate::store::{Options, Pace, StoreError, StoreResult};

/// How late a server may notice a BLPOP timeout: its timer ticks ten times a second.
const TICK: Duration = Duration::from_millis(110);

/// Whether the server is used as a node of a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Membership {
    Alone,
    Node,
    /// A node that is importing the slot of the current request.
    Importing,
}

/// How the client learns that a key has changed: by `CLIENT TRACKING`, or by polling.
pub(super) enum Watch {
    Unset,
    /// The server pushes changes on this connection. The next read waits until the given instant.
    Tracking(Connection, BootInstant),
    /// The key is polled, since an old server, a proxy, a missing permission or an outage rules out `CLIENT TRACKING`.
    Polling,
}

/// The connections to one server.
pub(super) struct Client {
    connector: Connector,
    /// The connection that answered the last request.
    connection: Option<Connection>,
    /// A holder's second connection, for wake-ups. It keeps the first free, so that renewing and releasing need no new
    /// login, name lookup or client slot, any of which may be unavailable by then.
    listener: Option<Connection>,
    /// A holder's `CLIENT TRACKING` connection, which replaces `listener` if the server supports it.
    tracker: Watch,
    /// Whether the last try to open `tracker` came during an outage, when a failure says nothing about the feature.
    was_tracker_tried_in_outage: bool,
    unanswered: Unanswered,
    mode: ReadMode,
    membership: Membership,
    /// The last redirect from a cluster node, for the router to take.
    redirect: Option<Redirect>,
    /// When the server last replied LOADING. Its uptime does not show when loading ended.
    loading_at: Option<BootInstant>,
    /// A waiter's last BLPOP was not answered in time.
    is_pop_overdue: bool,
    /// Whether the last attempt on a new connection failed, in which case any spare connection is already in use.
    was_turned_away: bool,
    /// How many replicas must have a grant or a renewal.
    replicas: u32,
    round_trips: RoundTrips,
}

impl Client {
    /// A client that connects at its first request.
    pub(super) fn new(url: RedisUrl, options: &Options, cancel: Cancel) -> Self {
        Self {
            connector: Connector::new(url, options.clone(), cancel),
            connection: None,
            listener: None,
            tracker: Watch::Unset,
            was_tracker_tried_in_outage: false,
            unanswered: Unanswered::default(),
            mode: ReadMode::default(),
            membership: Membership::Alone,
            redirect: None,
            loading_at: None,
            is_pop_overdue: false,
            was_turned_away: false,
            replicas: options.replicas,
            round_trips: RoundTrips::default(),
        }
    }

    pub(super) fn url(&self) -> &RedisUrl {
        &self.connector.url
    }

    pub(super) fn name(&self) -> String {
        self.connector.url.to_string()
    }

    /// The context for a request's error messages.
    pub(super) fn context<'a>(&'a self, key: Option<&'a Key>, purpose: Purpose) -> Context<'a> {
        self.connector.context(key, purpose)
    }

    pub(super) fn set_peer(&mut self, peer: Peer) {
        self.connector.peer = peer;
    }

    /// Whether each login checks that the server is a master.
    pub(super) fn set_must_be_master(&mut self, must_be_master: bool) {
        self.connector.must_be_master = must_be_master;
    }

    /// Copies the round-trip estimate and the `has_answered` flag from the client of the previous master.
    pub(super) fn inherit(&mut self, last: &Self) {
        self.round_trips = last.round_trips;
        self.connector.has_answered = last.connector.has_answered;
    }

    /// Whether the host has refused the last connection.
    pub(super) fn is_port_closed(&self) -> bool {
        self.connector.is_port_closed
    }

    /// Returns `Pace::Full` if the server has refused a connection for `maxclients` since the last call.
    pub(super) fn take_pace(&mut self) -> Option<Pace> {
        mem::take(&mut self.connector.was_full).then_some(Pace::Full)
    }

    pub(super) fn loading_at(&self) -> Option<BootInstant> {
        self.loading_at
    }

    pub(super) fn wait_replicas(&self) -> u32 {
        self.replicas
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.shorter()
    }

    /// Whether there is a current connection. The server may have closed it.
    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Whether there is a current connection that the server has not closed.
    pub(super) fn is_up(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| !connection.is_stale())
    }

    /// The server's address on the current connection.
    pub(super) fn address(&self) -> Option<IpAddr> {
        self.connection.as_ref().and_then(Connection::peer)
    }

    /// Whether the current connection is [remote](Connection::is_remote).
    pub(super) fn is_remote(&self) -> bool {
        self.connection.as_ref().is_some_and(Connection::is_remote)
    }

    /// When the current connection was last used.
    pub(super) fn used_at(&self) -> Option<BootInstant> {
        self.connection.as_ref().map(|connection| connection.used_at)
    }

    /// Closes the current connection.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    pub(super) fn disconnect_all(&mut self) {
        self.connection = None;
        self.listener = None;
        self.unanswered = Unanswered::default();
        self.tracker = Watch::Unset;
    }

    /// Runs `send` on the current connection or a new one. If a new one is refused, falls back to a holder's second
    /// connection, or to an unanswered one once its overdue reply has arrived.
    pub(super) fn request<T>(
        &mut self,
        what: (Purpose, Option<&Key>),
        deadline: BootInstant,
        mut send: impl FnMut(&mut Connection) -> RedisResult<T>,
    ) -> StoreResult<T> {
        // Skip the cached connection if the server has closed it (restart, idle timeout).
        if let Some(connection) = self.connection.take().filter(|connection| !connection.is_stale()) {
            return self.request_on(connection, what, deadline, &mut send);
        }
        let may_be_sentinel = !self.connector.has_answered && what.0 != Purpose::FindMaster;
        let tried = self
            .connector
            .connect(deadline)
            .and_then(|connection| self.request_on(connection, what, deadline, &mut send));
        self.was_turned_away = tried.is_err();
        let error = match tried {
            Ok(_) | Err(StoreError { kind: Cancelled, .. }) => return tried,
            Err(error) => error,
        };
        // After a timeout or a redirect, another connection to this server would do no better.
        if deadline.left().is_zero() || self.redirect.is_some() {
            return Err(error);
        }
        if let Some(wrong_url) = self.probe_for_wrong_url(&error, may_be_sentinel, deadline) {
            return Err(wrong_url);
        }
        // Never use the spare connection for a wait, which would block the last usable connection.
        let may_take_second = self.connection.is_none() && what.0 != Purpose::Wait;
        let second = if may_take_second { self.take_second_connection(deadline) } else { None };
        match second.map_or_else(|| self.unanswered.recover(deadline), |connection| Ok(Some(connection)))? {
            Some(connection) => self.request_on(connection, what, deadline, &mut send),
            None => Err(error),
        }
    }

    /// Sends a probe to find out whether `error` means that the server wants TLS, or is a sentinel.
    fn probe_for_wrong_url(
        &mut self,
        error: &StoreError,
        may_be_sentinel: bool,
        deadline: BootInstant,
    ) -> Option<StoreError> {
        match error {
            StoreError { kind: Indeterminate, .. } => {
                let wants_tls = self.connector.wants_tls(deadline);
                let advice = self.connector.peer.switch_tls(true);
                wants_tls.then(|| Config.error(format!("{} wants TLS; {advice}", self.name())))
            }
            StoreError { kind: Config, .. } if may_be_sentinel => {
                self.is_sentinel(deadline).then(|| self.sentinel_error())
            }
            _ => None,
        }
    }

    /// Checks with ROLE on the open connection whether the server is a sentinel. Other requests only show that a
    /// command is missing.
    fn is_sentinel(&mut self, deadline: BootInstant) -> bool {
        let role =
            self.connection.as_mut().and_then(|connection| connection.until(deadline).req_command(&cmd("ROLE")).ok());
        self.connection.take_if(|connection| !connection.is_open());
        role.is_some_and(|role| items(&role).first().and_then(text).as_deref() == Some("sentinel"))
    }

    /// The error for a sentinel that was taken for a data server.
    pub(super) fn sentinel_error(&self) -> StoreError {
        let url = &self.connector.url;
        let scheme = if url.tls.is_some() { "rediss" } else { "redis" };
        Config.error(format!("{url} is a sentinel, which keeps no locks; write {scheme}+sentinel://HOST/SERVICE"))
    }

    /// Sends `commands` on the last operation's connection. Returns their replies, or an empty list after an error.
    pub(super) fn follow_up(&mut self, key: &Key, commands: &[Cmd], deadline: BootInstant) -> Vec<Value> {
        // Never reconnect here: a later WAIT must use the connection that made the write.
        let Some(connection) = self.connection.take_if(|_| !commands.is_empty()) else { return Vec::new() };
        let what = (Purpose::Watch, Some(key));
        self.request_on(connection, what, deadline, &mut |connection| connection.pipeline(commands)).unwrap_or_default()
    }

    /// Runs `send` on the connection of the last write.
    pub(super) fn request_after_write<T>(
        &mut self,
        key: Option<&Key>,
        deadline: BootInstant,
        send: &mut dyn FnMut(&mut Connection) -> RedisResult<T>,
    ) -> StoreResult<T> {
        let connection = self.connection_of_write()?;
        self.request_on(connection, (Purpose::Replicate, key), deadline, send)
    }

    /// Takes the connection of the last write, and fails if it was closed. WAIT covers only its own connection's
    /// writes: on a new connection it would succeed at once.
    fn connection_of_write(&mut self) -> StoreResult<Connection> {
        self.connection.take().filter(|connection| !connection.is_stale()).ok_or_else(|| {
            let what = "closed the connection before its replicas acknowledged the lock";
            Indeterminate.error(format!("{} {what}", self.name()))
        })
    }

    /// Runs `send` on `connection`. By the result, the connection is reused, set aside for a late reply, or closed.
    fn request_on<T>(
        &mut self,
        mut connection: Connection,
        (purpose, key): (Purpose, Option<&Key>),
        deadline: BootInstant,
        send: &mut dyn FnMut(&mut Connection) -> RedisResult<T>,
    ) -> StoreResult<T> {
        connection.is_asking = self.membership == Membership::Importing;
        let result = send(connection.until(deadline));
        let aborted = connection.aborted();
        self.note_reply(&connection, purpose, result.as_ref().err());
        let is_reusable =
            connection.is_open() && (self.redirect.is_some() || !result.as_ref().is_err_and(errors::needs_reconnect));
        let result = result.map_err(|err| self.connector.context(key, purpose).explain(&err, aborted));
        if is_reusable {
            self.connection = Some(connection);
        } else {
            self.give_up_on(connection, purpose, key);
        }
        result
    }

    /// Notes what a request on `connection`, and its `error` if any, has shown about the server.
    fn note_reply(&mut self, connection: &Connection, purpose: Purpose, error: Option<&RedisError>) {
        if error.is_some_and(|err| err.code() == Some("LOADING")) {
            self.loading_at = Some(BootInstant::now());
        }
        self.connector.was_full |= error.is_some_and(errors::is_full);
        self.redirect = error.and_then(|err| self.redirect_in(err));
        if connection.is_open()
            && !matches!(purpose, Purpose::Wait | Purpose::Replicate)
            && let Some(round_trip) = connection.round_trip
        {
            self.round_trips.add(round_trip);
        }
        self.connector.has_answered |= connection.is_open();
    }

    /// Closes a connection that cannot be reused, or sets it aside for a late reply.
    fn give_up_on(&mut self, connection: Connection, purpose: Purpose, key: Option<&Key>) {
        if connection.aborted() != Some(Abort::Cancelled) {
            self.connector.next_address();
        }
        let is_pending = connection.is_unanswered() && connection.aborted().is_some();
        if is_pending && matches!(purpose, Purpose::Change | Purpose::Wait | Purpose::Watch) {
            self.unanswered.park(key, connection);
        }
    }

    /// Inspects keys, of which `what` names the first, in a MULTI or in a Lua script. Switches to the other way after
    /// any closed connection: a proxy may reject this way, and both are correct if the cause was a kill instead.
    pub(super) fn read_keys<T>(
        &mut self,
        what: (Purpose, Option<&Key>),
        deadline: BootInstant,
        read: impl Fn(&mut Connection, &mut ReadMode) -> RedisResult<T>,
    ) -> StoreResult<T> {
        let once = |store: &mut Self| {
            let mut mode = store.mode;
            let reply = store.request(what, deadline, |connection| {
                let reply = read(connection, &mut mode);
                if reply.as_ref().is_err_and(RedisError::is_connection_dropped) {
                    mode = mode.other();
                }
                reply
            });
            store.mode = mode;
            reply
        };
        let has_answered = self.connector.has_answered;
        let mode = self.mode;
        let reply = once(self);
        // After a switch between MULTI and Lua reads, retry at once if the peer has replied before: it is a proxy, or
        // the connection was killed. Otherwise the caller backs off.
        if reply.is_err() && has_answered && self.mode != mode { once(self) } else { reply }
    }

    /// How long before our deadline a server-side timeout must expire for its reply to arrive in time. A late reply
    /// would cost the connection.
    pub(super) fn reply_margin(&self) -> Duration {
        TICK + self.round_trips.shorter().unwrap_or_default() * 3
    }
}

/// The server as a node of a cluster.
impl Client {
    /// Prepares for a routed request: sets whether the server is a cluster node, and clears the last redirect.
    pub(super) fn select(&mut self, is_cluster: bool) {
        self.membership = if is_cluster { Membership::Node } else { Membership::Alone };
        self.redirect = None;
    }

    pub(super) fn is_alone(&self) -> bool {
        self.membership == Membership::Alone
    }

    pub(super) fn is_importing(&self) -> bool {
        self.membership == Membership::Importing
    }

    /// Treats the following requests as requests for a hash slot that this node is importing.
    pub(super) fn begin_importing(&mut self) {
        self.membership = Membership::Importing;
        // The new master rejects a MULTI over several keys if one is missing.
        self.mode = ReadMode::Script;
    }

    pub(super) fn end_importing(&mut self) {
        self.membership = Membership::Node;
        self.mode = ReadMode::Multi;
    }

    pub(super) fn redirect(&self) -> Option<&Redirect> {
        self.redirect.as_ref()
    }

    pub(super) fn take_redirect(&mut self) -> Option<Redirect> {
        self.redirect.take()
    }

    pub(super) fn set_redirect(&mut self, redirect: Redirect) {
        self.redirect = Some(redirect);
    }

    /// The redirect in `err`, for the router to follow.
    pub(super) fn redirect_in(&self, err: &RedisError) -> Option<Redirect> {
        Redirect::of(err, &self.connector.url.endpoint)
    }
}

/// Connections that wait for wake-ups or have a reply outstanding.
impl Client {
    /// Runs `send` on the holder's second connection. The two then swap roles, so each proves in turn that it is alive.
    pub(super) fn listen(
        &mut self,
        key: Option<&Key>,
        until: BootInstant,
        send: impl FnMut(&mut Connection) -> RedisResult<Value>,
    ) -> StoreResult<Value> {
        mem::swap(&mut self.connection, &mut self.listener);
        let received = self.request((Purpose::Wait, key), until, send);
        if received.is_err() {
            mem::swap(&mut self.connection, &mut self.listener);
        }
        received
    }

    pub(super) fn close_listener(&mut self) {
        self.listener = None;
    }

    /// Opens a `CLIENT TRACKING` connection, on which the server reports changes of keys.
    /// Falls back to polling on any error, including too many connections.
    pub(super) fn tracking(&mut self, until: BootInstant) -> StoreResult<Watch> {
        let mut connection = match self.connector.connect(until) {
            Ok(connection) => connection,
            Err(StoreError { kind: Cancelled, .. }) => return Err(StoreError::cancelled()),
            Err(_) => return Ok(Watch::Polling),
        };
        match redis::pipe().cmd("HELLO").arg(3).cmd("CLIENT").arg("TRACKING").arg("ON").exec(&mut connection) {
            Ok(()) => Ok(Watch::Tracking(connection, BootInstant::now())),
            Err(_) if connection.aborted() == Some(Abort::Cancelled) => Err(StoreError::cancelled()),
            Err(_) => Ok(Watch::Polling),
        }
    }

    /// Whether no `CLIENT TRACKING` connection is open, and that feature is not known to be unavailable.
    pub(super) fn may_open_tracker(&self) -> bool {
        match self.tracker {
            Watch::Unset => true,
            Watch::Polling => self.was_tracker_tried_in_outage && self.is_connected(),
            Watch::Tracking(..) => false,
        }
    }

    /// Replaces a holder's connection for wake-ups with one on which `CLIENT TRACKING` reports changes of keys.
    pub(super) fn open_tracker(&mut self, until: BootInstant) -> StoreResult<()> {
        self.listener = None;
        self.tracker = self.tracking(until)?;
        self.was_tracker_tried_in_outage = !self.is_connected();
        Ok(())
    }

    pub(super) fn tracker(&mut self) -> Option<&mut Connection> {
        if let Watch::Tracking(connection, _) = &mut self.tracker { Some(connection) } else { None }
    }

    pub(super) fn tracker_failed(&mut self, key: &Key, err: &RedisError, aborted: Option<Abort>) -> StoreError {
        self.redirect = self.redirect_in(err);
        if self.redirect.is_none() {
            self.tracker = Watch::Unset;
        }
        self.connector.context(Some(key), Purpose::Watch).explain(err, aborted)
    }

    /// Lets `CLIENT TRACKING` be tried again after a failed wait, since the same transient error may have disabled it.
    pub(super) fn retry_tracking(&mut self) {
        if matches!(self.tracker, Watch::Polling) {
            self.tracker = Watch::Unset;
        }
    }

    /// Whether a request may find another connection even if the server takes no new one.
    pub(super) fn may_have_spare(&self) -> bool {
        !self.was_turned_away || self.listener.is_some() || matches!(self.tracker, Watch::Tracking(..))
    }

    /// Takes a holder's second connection for requests, when the first is lost and the server refuses new connections.
    fn take_second_connection(&mut self, deadline: BootInstant) -> Option<Connection> {
        let Watch::Tracking(mut connection, _) = mem::replace(&mut self.tracker, Watch::Unset) else {
            return self.listener.take().filter(|connection| !connection.is_stale());
        };
        let untrack = redis::pipe().cmd("CLIENT").arg("TRACKING").arg("OFF").cmd("HELLO").arg(2).clone();
        if untrack.exec(connection.until(deadline)).is_ok() {
            return Some(connection);
        }
        if connection.is_unanswered() {
            self.unanswered.push(connection);
        }
        None
    }

    pub(super) fn set_pop_overdue(&mut self, is_overdue: bool) {
        self.is_pop_overdue = is_overdue;
    }

    /// Waits up to half of an acquire request's time for the late reply to a BLPOP, to reuse that connection. Otherwise
    /// every waiter would reconnect to a lagging server each second, and the server would never catch up.
    pub(super) fn await_overdue_pop(&mut self, op: &Op, deadline: BootInstant) -> StoreResult<()> {
        let is_overdue = mem::take(&mut self.is_pop_overdue);
        if is_overdue && matches!(op, Op::Acquire(_)) && self.connection.is_none() {
            let half_time = BootInstant::now() + deadline.left() / 2;
            self.connection = extended_wait::without(|| self.unanswered.recover(half_time))?;
        }
        Ok(())
    }

    /// Sends `request` after each unanswered request for `key`. See [`Unanswered::post_and_close`].
    pub(super) fn post_behind_unanswered(&mut self, key: &Key, request: &[u8]) {
        self.unanswered.post_and_close(key, request);
    }
}
