//! Sends requests to one server, and keeps or replaces its connections.

pub(super) mod connection;
pub(super) mod connector;
pub(super) mod errors;
pub(super) mod peer;
pub(super) mod reads;
pub(super) mod reply;
pub(super) mod round_trips;

use std::time::Duration;

use redis::{ConnectionLike as _, RedisError, RedisResult};

use self::connection::Connection;
use self::reads::ReadMode;
use super::Redis;
use super::acl::rights::Purpose;
use super::router::topology::Redirect;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::stream::Abort;
use crate::store::{StoreError, StoreResult};

/// How late a server may notice a BLPOP timeout: its timer ticks ten times a second.
const TICK: Duration = Duration::from_millis(110);
/// How many unanswered connections are kept: enough for an outage as long as the default store timeout.
const MOST_UNANSWERED: usize = 64;

/// Whether the server is used as a node of a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Membership {
    Alone,
    Node,
    /// A node that is importing the slot of the current request.
    Importing,
}

impl Redis {
    /// Runs `send` on the current connection or a new one. If a new one is refused, falls back to a holder's second
    /// connection, or to an unanswered one once its overdue reply has arrived.
    pub(super) fn request<T>(
        &mut self,
        what: (Purpose, Option<&Key>),
        deadline: BootInstant,
        mut send: impl FnMut(&mut Connection) -> RedisResult<T>,
    ) -> StoreResult<T> {
        // The server may have closed it meanwhile (restart, idle timeout).
        if let Some(connection) = self.connection.take().filter(|connection| !connection.is_stale()) {
            return self.request_on(connection, what, deadline, &mut send);
        }
        let may_be_sentinel = !self.connector.has_answered && what.0 != Purpose::FindMaster;
        let tried = self
            .connector
            .connect(deadline)
            .and_then(|connection| self.request_on(connection, what, deadline, &mut send));
        let error = match tried {
            Ok(_) | Err(StoreError::Cancelled) => return tried,
            Err(error) => error,
        };
        // A silent server is silent on every connection.
        if deadline.left().is_zero() || self.redirect.is_some() {
            return Err(error);
        }
        if let Some(wrong_url) = self.probe_for_wrong_url(&error, may_be_sentinel, deadline) {
            return Err(wrong_url);
        }
        // A wait must not block the last connection.
        let may_take_second = self.connection.is_none() && what.0 != Purpose::Wait;
        let second = if may_take_second { self.take_second_connection(deadline) } else { None };
        match second.map_or_else(|| self.recover(deadline), |connection| Ok(Some(connection)))? {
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
            StoreError::Indeterminate(_) => {
                let wants_tls = self.connector.wants_tls(deadline);
                let advice = self.connector.peer.switch_tls(true);
                wants_tls.then(|| StoreError::Config(format!("{} wants TLS; {advice}", self.name())))
            }
            StoreError::Config(_) if may_be_sentinel => self.is_sentinel(deadline).then(|| self.sentinel_error()),
            _ => None,
        }
    }

    /// Returns the newest unanswered connection whose overdue reply arrives before `deadline`.
    pub(super) fn recover(&mut self, deadline: BootInstant) -> StoreResult<Option<Connection>> {
        while let Some((_, connection)) = self.unanswered.first_mut() {
            let is_usable = connection.until(deadline).late_replies().is_some();
            if is_usable {
                return Ok(Some(self.unanswered.remove(0).1));
            }
            match connection.aborted() {
                None => {
                    self.unanswered.remove(0);
                }
                // Keep the connection: the reply may still come.
                Some(Abort::Late) => break,
                Some(Abort::Cancelled) => return Err(StoreError::Cancelled),
            }
        }
        Ok(None)
    }

    /// Runs `send` on `connection`, then keeps, parks or closes the connection according to the result.
    pub(super) fn request_on<T>(
        &mut self,
        mut connection: Connection,
        (purpose, key): (Purpose, Option<&Key>),
        deadline: BootInstant,
        send: &mut dyn FnMut(&mut Connection) -> RedisResult<T>,
    ) -> StoreResult<T> {
        connection.is_asking = self.membership == Membership::Importing;
        let result = send(connection.until(deadline));
        if result.as_ref().is_err_and(|err| err.code() == Some("LOADING")) {
            self.loading_at = Some(BootInstant::now());
        }
        self.redirect = result.as_ref().err().and_then(|err| self.redirect_in(err));
        if connection.is_open()
            && !matches!(purpose, Purpose::Wait | Purpose::Replicate)
            && let Some(round_trip) = connection.round_trip
        {
            self.round_trips.add(round_trip);
        }
        self.connector.has_answered |= connection.is_open();
        let is_reusable =
            connection.is_open() && (self.redirect.is_some() || !result.as_ref().is_err_and(errors::needs_reconnect));
        let result = result.map_err(|err| self.connector.context(key, purpose).explain(&err, connection.aborted()));
        if is_reusable {
            self.connection = Some(connection);
            return result;
        }
        if connection.aborted() != Some(Abort::Cancelled) {
            self.connector.next_address();
        }
        let is_pending = connection.is_unanswered() && connection.aborted().is_some();
        if is_pending && matches!(purpose, Purpose::Change | Purpose::Wait | Purpose::Watch) {
            // A closed connection cannot carry a release, and an answered one needs none. But a cancel precedes the
            // release, for which an answered one may be the last that is usable.
            if connection.aborted() == Some(Abort::Late) {
                self.unanswered.retain(|(_, connection)| !connection.is_stale());
            }
            self.unanswered.insert(0, (key.cloned(), connection));
            self.unanswered.truncate(MOST_UNANSWERED);
        }
        result
    }

    /// The redirect in `err`, for the router to follow.
    pub(super) fn redirect_in(&self, err: &RedisError) -> Option<Redirect> {
        Redirect::of(err, &self.connector.url.endpoint)
    }

    /// Inspects keys, of which `what` names the first. A closed connection may mean that a proxy rejects the read mode,
    /// or that the server or connection was killed. Both modes are always correct, so just switch after any close.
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
        // A peer that answered before is a proxy or was killed: retry at once. Otherwise the caller backs off.
        if reply.is_err() && has_answered && self.mode != mode { once(self) } else { reply }
    }

    /// How long before our deadline a server-side timeout must expire for its reply to arrive in time. A late reply
    /// would cost the connection.
    pub(super) fn reply_margin(&self) -> Duration {
        TICK + self.round_trips.shorter().unwrap_or_default() * 3
    }
}
