//! The Redis store: one server, reached directly or through a proxy that forwards single-key commands.
//!
//! An operation takes one round trip, or two if the server has not cached the script. After a timeout the next request
//! uses a new connection.

mod acl;
mod client;
mod doctor;
mod history;
mod inspect;
mod ops;
// Public for the simulator.
#[doc(hidden)]
pub mod recovery;
mod router;
pub mod script;
mod url;
mod wait;

use std::collections::HashMap;
use std::time::Duration;

use redis::{ConnectionLike, RedisError, RedisResult};

use self::acl::rights::Purpose;
use self::client::connection::Connection;
use self::client::connector::Connector;
use self::client::errors;
use self::client::reads::ReadMode;
use self::client::round_trips::RoundTrips;
use self::inspect::{foreign, search};
use self::recovery::Witnesses;
use self::router::topology::Redirect;
pub(crate) use self::router::url::Deployment;
use self::script::Call;
pub(crate) use self::url::RedisUrl;
use self::wait::watch::Watch;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Ballot, Capabilities, ConnectionState, Foreign, KeyStatus, Limits, Options, Recovery, SearchEvent, Store,
    StoreError, StoreResult, StoreUrl,
};
use crate::claim::{ClaimId, Entry, Op, OpResult};
use crate::clock::{self, BootInstant, ms};
use crate::exit::Error;
use crate::history::{History, LogEntry, Retention};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::stream::Abort;
use crate::net::tls::TlsFiles;
use crate::timing;

/// How late a server may notice a BLPOP timeout: its timer ticks ten times a second.
const TICK: Duration = Duration::from_millis(110);
/// How many unanswered connections are kept: enough for an outage as long as the default store timeout.
const MOST_UNANSWERED: usize = 64;

/// A store on one server.
pub(crate) struct Redis {
    connector: Connector,
    cancel: Cancel,
    /// The connection that answered the last request.
    connection: Option<Connection>,
    /// A holder's second connection, for wake-ups. It keeps the first free, so that renewing and releasing need no new
    /// login, name lookup or client slot, any of which may be unavailable by then.
    listener: Option<Connection>,
    /// The last known state of each claim.
    claims: HashMap<ClaimId, ClaimState>,
    /// The entry of each holder whose last acquire request or renewal succeeded.
    renewed: HashMap<ClaimId, Entry>,
    /// The claim that is queued. Keys are acquired one by one, so there is at most one.
    waiter: Option<wait::QueuedClaim>,
    watch: Watch,
    /// Where it is available, a holder's second connection is this one.
    tracker: Watch,
    /// By key, since a library's caller may use one claim id on several.
    witnesses: HashMap<Key, Witnesses>,
    /// How long a server that has just started or been promoted grants nothing new.
    grace: Duration,
    /// When the grace ends that an acquire request has met on the present connection. Further keys need not wait for it
    /// again.
    grace_ends: Option<BootInstant>,
    /// When the server was last found loading its data, which its uptime does not tell.
    loading_at: Option<BootInstant>,
    /// What the last operation has shown of a recovery.
    recovery: Option<Recovery>,
    fallback: wait::Fallback,
    /// Connections that owe a reply, newest first, each with its request's key. The server may still execute those
    /// requests, so a release is sent behind them.
    unanswered: Vec<(Option<Key>, Connection)>,
    mode: ReadMode,
    membership: Membership,
    /// The last redirect from a cluster node, for the router to take.
    redirect: Option<Redirect>,
    /// How many SCANs in a row ended in a closed connection.
    scans_closed: u32,
    /// The server turned out to be older than Redis 6.0.
    is_old: bool,
    /// A waiter's last BLPOP was not answered in time.
    is_pop_overdue: bool,
    /// A warning not yet passed on to the user.
    warning: Option<String>,
    /// How many replicas must have a grant or a renewal.
    replicas: u32,
    retention: Retention,
    round_trips: RoundTrips,
    /// The server's clock in its last reply, in milliseconds, and when that reply arrived.
    clock: Option<(u64, BootInstant)>,
}

/// Whether the server is used as a node of a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Membership {
    Alone,
    Node,
    /// A node that is importing the slot of the current request.
    Importing,
}

/// The states of a claim that affect how it waits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimState {
    Holds,
    /// First in the queue, behind another program's lock.
    BehindForeign,
}

impl Redis {
    /// A store that connects at its first request.
    pub(crate) fn new(url: RedisUrl, options: &Options, cancel: Cancel) -> Self {
        Self {
            connector: Connector::new(url, options.clone(), cancel.clone()),
            cancel,
            connection: None,
            listener: None,
            claims: HashMap::new(),
            renewed: HashMap::new(),
            waiter: None,
            watch: Watch::Unset,
            tracker: Watch::Unset,
            witnesses: HashMap::new(),
            grace: Duration::ZERO,
            grace_ends: None,
            loading_at: None,
            recovery: None,
            fallback: wait::Fallback::default(),
            unanswered: Vec::new(),
            mode: ReadMode::default(),
            membership: Membership::Alone,
            redirect: None,
            scans_closed: 0,
            is_old: false,
            is_pop_overdue: false,
            warning: None,
            replicas: options.replicas,
            retention: options.log,
            round_trips: RoundTrips::default(),
            clock: None,
        }
    }

    /// Runs `send` on the current connection or a new one. If a new one is refused, falls back to a holder's second
    /// connection, or to an unanswered one once its overdue reply has arrived.
    fn request<T>(
        &mut self,
        what: (Purpose, Option<&Key>),
        deadline: BootInstant,
        mut send: impl FnMut(&mut Connection) -> RedisResult<T>,
    ) -> StoreResult<T> {
        // The server may have closed it meanwhile (restart, idle timeout).
        if let Some(connection) = self.connection.take().filter(|connection| !connection.is_stale()) {
            return self.request_on(connection, what, deadline, &mut send);
        }
        self.grace_ends = None;
        let may_be_sentinel = !self.connector.answered && what.0 != Purpose::FindMaster;
        let tried = self
            .connector
            .connect(deadline)
            .and_then(|connection| self.request_on(connection, what, deadline, &mut send));
        match tried {
            Ok(_) | Err(StoreError::Cancelled) => tried,
            // A silent server is silent on every connection.
            Err(error) if deadline.left().is_zero() || self.redirect.is_some() => Err(error),
            Err(StoreError::Indeterminate(_)) if self.connector.wants_tls(deadline) => {
                let what = "wants TLS; write rediss:// instead of redis://";
                Err(StoreError::Config(format!("{} {what}", self.name())))
            }
            Err(StoreError::Config(_)) if may_be_sentinel && self.is_sentinel(deadline) => Err(self.sentinel_error()),
            Err(error) => {
                // A wait must not block the last connection.
                let may_take_second = self.connection.is_none() && what.0 != Purpose::Wait;
                let second = if may_take_second { self.take_second_connection(deadline) } else { None };
                match second.map_or_else(|| self.recover(deadline), |connection| Ok(Some(connection)))? {
                    Some(connection) => self.request_on(connection, what, deadline, &mut send),
                    None => Err(error),
                }
            }
        }
    }

    /// Returns the newest unanswered connection whose overdue reply arrives before `deadline`.
    fn recover(&mut self, deadline: BootInstant) -> StoreResult<Option<Connection>> {
        while let Some((_, connection)) = self.unanswered.first_mut() {
            match (connection.until(deadline).drain(), connection.aborted()) {
                (true, _) => return Ok(Some(self.unanswered.remove(0).1)),
                (_, None) => drop(self.unanswered.remove(0)),
                // Keep the connection: the reply may still come.
                (_, Some(Abort::Late)) => break,
                (_, Some(Abort::Cancelled)) => return Err(StoreError::Cancelled),
            }
        }
        Ok(None)
    }

    /// Runs `send` on `connection`, then keeps, parks or closes the connection according to the result.
    fn request_on<T>(
        &mut self,
        mut connection: Connection,
        (purpose, key): (Purpose, Option<&Key>),
        deadline: BootInstant,
        send: &mut dyn FnMut(&mut Connection) -> RedisResult<T>,
    ) -> StoreResult<T> {
        connection.is_asking = self.membership == Membership::Importing;
        let result = send(connection.until(deadline));
        let (purpose, key) = if connection.is_login_refused() { (Purpose::Login, None) } else { (purpose, key) };
        if result.as_ref().is_err_and(|err| err.code() == Some("LOADING")) {
            self.loading_at = Some(BootInstant::now());
        }
        self.redirect = result.as_ref().err().and_then(|err| self.redirect_in(err));
        if connection.is_open() && !matches!(purpose, Purpose::Wait | Purpose::Replicate) {
            connection.round_trip.into_iter().for_each(|one| self.round_trips.add(one));
        }
        self.connector.answered |= connection.is_open();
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

    /// The redirect in `err`, if there is a router to follow it.
    fn redirect_in(&self, err: &RedisError) -> Option<Redirect> {
        Redirect::of(err, &self.connector.url.endpoint).filter(|_| self.membership != Membership::Alone)
    }

    /// Inspects keys, of which `what` names the first. A closed connection may mean that a proxy rejects the read mode,
    /// or that the server or connection was killed. Both modes are always correct, so just switch after any close.
    fn read_keys<T>(
        &mut self,
        what: (Purpose, Option<&Key>),
        deadline: BootInstant,
        read: impl Fn(&mut Connection, &mut ReadMode) -> RedisResult<T>,
    ) -> StoreResult<T> {
        let once = |store: &mut Self| {
            let mut mode = store.mode;
            let reply = store.request(what, deadline, |connection| {
                read(connection, &mut mode)
                    .inspect_err(|err| mode = if err.is_connection_dropped() { mode.other() } else { mode })
            });
            store.mode = mode;
            reply
        };
        let answered = self.connector.answered;
        let mode = self.mode;
        let reply = once(self);
        // A peer that answered before is a proxy or was killed: retry at once. Otherwise the caller backs off.
        if reply.is_err() && answered && self.mode != mode { once(self) } else { reply }
    }

    /// How long before our deadline a server-side timeout must expire for its reply to arrive in time. A late reply
    /// would cost the connection.
    fn reply_margin(&self) -> Duration {
        TICK + self.round_trips.shorter().unwrap_or_default() * 3
    }
}

impl StoreUrl for RedisUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Store> {
        Box::new(Redis::new(self.clone(), options, cancel.clone()))
    }

    fn login(&self) -> Option<String> {
        // A password meant for TLS must not go out in plain text.
        Some(format!("redis {:?} {:?} {}", self.endpoint, self.user, self.tls.is_some()))
    }

    fn voter(&self) -> Option<String> {
        Some(format!("{:?}", self.endpoint).to_lowercase())
    }

    fn has_password(&self) -> bool {
        self.password.is_some()
    }

    fn tls(&self) -> Vec<TlsFiles> {
        self.tls.iter().cloned().collect()
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        match error {
            StoreError::HostExhausted(_) => None,
            StoreError::Unavailable(_) => Some("check the server"),
            _ => Some("check that the server is up and reachable"),
        }
    }

    fn acl(&self, pattern: &str, subcommands: &[String], options: &Options) -> Result<String, Error> {
        acl::command(self, "", pattern, subcommands, options)
    }

    fn removal_command(&self, key: &Key, options: &Options) -> Option<String> {
        Some(format!("{} DEL {}", self.redis_cli(options), crate::text::quoted(key.as_str())))
    }
}

impl Store for Redis {
    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_TTL,
            limits: Limits::Any,
            ordered: true,
            grant_window: true,
            condemn: true,
            detached: true,
            remembers: true,
            replicas: true,
            other_hosts: true,
        }
    }

    fn name(&self) -> String {
        self.connector.url.to_string()
    }

    fn line(&self) -> ConnectionState {
        let advanced =
            |(then_ms, received): (u64, BootInstant)| then_ms.saturating_add(ms(BootInstant::now().since(received)));
        ConnectionState {
            ttl: None,
            round_trip: self.round_trips.shorter(),
            is_up: self.connection.as_ref().is_some_and(|connection| !connection.is_stale()),
            clock: self.clock,
            now_ms: self.clock.map_or_else(clock::wall_ms, advanced),
        }
    }

    fn obey(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult> {
        self.obey_noted(key, op, None, deadline)
    }

    fn obey_noted(
        &mut self,
        key: &Key,
        op: &Op,
        note: Option<&LogEntry>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        self.operate(key, op, note, deadline)
    }

    fn vote(&mut self, key: &Key, op: &Op, ballot: &Ballot, deadline: BootInstant) -> StoreResult<OpResult> {
        let call = Call::of_ballot(key, op, ballot).logging(self.retention, ballot.note.as_ref());
        let result = self.call(key, op, &call, deadline).map(|(_, reply)| reply.said);
        self.record_result(key, op, &call, &result);
        self.thin_unanswered(key);
        result
    }

    fn look(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.read_keys((Purpose::Inspect, Some(key)), deadline, |connection, mode| {
            inspect::statuses(connection, mode, std::slice::from_ref(key))?.remove(0)
        })
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        search::search(self, pattern, step, each)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        history::history(self, keys, newest, deadline)
    }

    fn search_logs(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        history::search(self, pattern, step, each)
    }

    fn examine(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.diagnose(request, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        if shown.seen.is_empty() {
            let what = format!("{}: rlock does not remove a {}; remove it with redis-cli", self.name(), shown.kind);
            return Err(StoreError::Config(what));
        }
        self.request((Purpose::Remove, Some(key)), deadline, |connection| foreign::remove(connection, key, shown))
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_wake_up(claims, until)
    }

    fn rest(&self, position: usize, lapse: Option<Duration>) -> Duration {
        let polls = self.is_old || self.fallback.is_on(BootInstant::now());
        if polls { timing::rest(position, lapse) } else { timing::rest_in_crowd(position, lapse) }
    }

    fn warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    fn set_recovery_grace(&mut self, grace: Duration) {
        self.grace = grace;
    }

    fn recovery(&mut self) -> Option<Recovery> {
        self.recovery.take()
    }
}
