//! Opens a connection, logs in and selects the database, all within one deadline.
//!
//! The host name is resolved for each new connection. A working connection is kept even if the name has moved. An
//! address that stops replying, or turns out to be a replica, is tried last from then on.

use std::io::{self, Read as _, Write as _};
use std::time::Duration;

use nix::errno::Errno;
use redis::{Cmd, RedisError, Value, cmd};

use super::connection::Connection;
use super::errors::{self, CommandObstacle, Context};
use super::peer::Peer;
use super::reply::{items, text};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::dial::{Dialer, Endpoint};
use crate::net::extended_wait;
use crate::net::stream::{Abort, Stream};
use crate::net::tls::{TlsClient, TlsFailure};
use crate::store::StoreErrorKind::{Indeterminate, Refused, Unavailable};
use crate::store::access::PasswordSource;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::url::RedisUrl;
use crate::store::{Options, StoreError, StoreResult, policy};
use crate::trace;

/// An empty TLS client hello. A TLS server replies with an alert; plain Redis waits for the end of the line.
const TLS_HELLO: &[u8] = b"\x16\x03\x01\x00\x04\x01\x00\x00\x00";
/// The first bytes of a TLS alert record and of a handshake record.
const TLS_REPLIES: [[u8; 2]; 2] = [*b"\x15\x03", *b"\x16\x03"];
/// How long the first TLS handshake may stall before probing for a plain-text port. Exceeds a round trip around the
/// world.
const TLS_SILENCE: Duration = Duration::from_millis(400);
const TLS_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a timed-out login is kept in case its reply still arrives. A server may be slow to look up an auth token.
const LONGEST_LOGIN: Duration = Duration::from_secs(10);

/// Opens logged-in connections to one server.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Connector {
    pub(super) url: RedisUrl,
    /// The server has answered a request, so errors that look like misconfiguration are probably transient.
    pub(super) has_answered: bool,
    /// Each login checks the role, since a sentinel may name a server that has been demoted.
    pub(super) must_be_master: bool,
    pub(super) peer: Peer,
    /// The host has refused the last connection.
    pub(super) is_port_closed: bool,
    /// Whether the server has refused a connection for `maxclients` since this flag was last cleared.
    pub(super) was_full: bool,
    options: Options,
    dialer: Dialer,
    tls: Option<TlsClient>,
    /// Whether the server was probed to see if it expects TLS; `None` until it accepts a connection.
    probed: Option<bool>,
    /// The password sent at the last login.
    password: Option<String>,
    password_source: PasswordSource,
    /// The connection of a login that timed out, and when the login was sent.
    slow_login: Option<(Connection, BootInstant)>,
}

impl Connector {
    pub(super) fn new(url: RedisUrl, options: Options, cancel: Cancel) -> Self {
        trace::hide_user(url.user.as_deref());
        let tls = url.tls.as_ref().map(|own| TlsClient::new(own.or(&options.tls), url.access.tls.clone(), &cancel));
        let password_source = PasswordSource::new(url.password.as_deref(), &options, &url.access, &cancel);
        let dialer = Dialer::new(url.endpoint.clone(), cancel);
        Self {
            url,
            has_answered: false,
            must_be_master: false,
            peer: Peer::Data,
            is_port_closed: false,
            was_full: false,
            options,
            dialer,
            tls,
            probed: None,
            password: None,
            password_source,
            slow_login: None,
        }
    }

    /// The context for a request's error messages.
    pub(super) fn context<'a>(&'a self, key: Option<&'a Key>, purpose: Purpose) -> Context<'a> {
        let password = self.password.as_deref();
        let hint = self.options.login_hint.as_deref();
        let password_source = self.password_source.name();
        Context {
            url: &self.url,
            peer: self.peer,
            key,
            purpose,
            password,
            password_source,
            has_password_command: matches!(self.password_source, PasswordSource::Command(_)),
            hint,
            has_answered: self.has_answered,
        }
    }

    /// Prefers the host's next address from now on: the current one is silent, or is a replica.
    pub(super) fn next_address(&mut self) {
        self.dialer.next_address();
    }

    /// Connects and logs in. Waits for the login's reply, because a request pipelined after a failed login would run as
    /// the default user, or in database 0.
    pub(super) fn connect(&mut self, deadline: BootInstant) -> StoreResult<Connection> {
        let (mut connection, mut replies) = match self.finish_slow_login(deadline) {
            Some(answered) => answered,
            None => self.send_login(deadline)?,
        };
        let role = if self.must_be_master { replies.pop() } else { None };
        if let Some(err) = replies.into_iter().find_map(|reply| reply.extract_error().err()) {
            if !errors::is_full(&err) {
                self.password_source.refused();
            }
            return Err(self.login_failed(&err, &connection));
        }
        role.map_or(Ok(()), |role| self.check_role(role, &mut connection))?;
        Ok(connection)
    }

    /// Sends AUTH, SELECT and ROLE, if needed, in one round trip on a new connection.
    fn send_login(&mut self, deadline: BootInstant) -> StoreResult<(Connection, Vec<Value>)> {
        self.password = self.password_source.read(self.has_answered, deadline)?;
        let mut connection = Connection::new(self.dial(deadline)?);
        self.probed.get_or_insert(false);
        let sent = BootInstant::now();
        match connection.pipeline(&self.login_commands()) {
            Ok(replies) => {
                self.slow_login = None;
                Ok((connection, replies))
            }
            Err(err) => {
                let error = self.login_failed(&err, &connection);
                if connection.is_unanswered() && connection.aborted() == Some(Abort::Late) {
                    self.slow_login.get_or_insert((connection, sent));
                }
                Err(error)
            }
        }
    }

    fn login_commands(&self) -> Vec<Cmd> {
        let mut commands = Vec::new();
        if self.url.user.is_some() || self.password.is_some() {
            // A `nopass` user accepts any password.
            commands.push(cmd("AUTH").arg(&self.url.user).arg(self.password.as_deref().unwrap_or("")).clone());
        }
        if self.url.db != 0 {
            commands.push(cmd("SELECT").arg(self.url.db).clone());
        }
        commands.extend(self.must_be_master.then(|| cmd("ROLE")));
        commands
    }

    /// Resumes a login that timed out. Returns its connection and replies if the replies have arrived since.
    fn finish_slow_login(&mut self, deadline: BootInstant) -> Option<(Connection, Vec<Value>)> {
        self.slow_login.take_if(|(_, sent)| BootInstant::now().since(*sent) > LONGEST_LOGIN);
        let (mut connection, _) = self.slow_login.take_if(|(connection, _)| connection.is_stale())?;
        let replies = connection.until(deadline).late_replies()?;
        Some((connection, replies))
    }

    fn login_failed(&mut self, err: &RedisError, connection: &Connection) -> StoreError {
        self.next_address();
        self.was_full |= super::errors::is_full(err);
        self.context(None, Purpose::Login).explain(err, connection.aborted())
    }

    /// Connects, with TLS if the address asks for it.
    fn dial(&mut self, deadline: BootInstant) -> StoreResult<Stream> {
        let session = match (&mut self.tls, &self.url.endpoint) {
            (Some(tls), Endpoint::Tcp { host, .. }) => {
                Some(tls.session(host, deadline).map_err(|err| policy::file_error(&err, false))?)
            }
            _ => None,
        };
        let dialled = self.dialer.dial(deadline);
        self.is_port_closed = dialled.as_ref().is_err_and(|err| err.kind() == io::ErrorKind::ConnectionRefused);
        let mut stream = dialled.map_err(|err| self.unreachable(&err))?;
        let Some(session) = session else { return Ok(stream) };
        stream.start_tls(session);
        if let Err(err) = self.handshake(&mut stream, deadline) {
            if Abort::of(&err) != Some(Abort::Cancelled) {
                self.next_address();
            }
            return Err(self.no_session(&err));
        }
        Ok(stream)
    }

    /// Performs the TLS handshake. If a server that has never replied stalls, probes it with a plain PING, because a
    /// plain-text port ignores a TLS hello.
    fn handshake(&mut self, stream: &mut Stream, deadline: BootInstant) -> io::Result<()> {
        let soon = BootInstant::now() + TLS_SILENCE;
        if !self.has_answered && soon < deadline {
            match extended_wait::without(|| stream.handshake(soon)) {
                Err(err) if Abort::of(&err) == Some(Abort::Late) => {
                    if let Some([b'+' | b'-', _]) =
                        self.probe(&cmd("PING").get_packed_command(), soon + deadline.left() / 2)
                    {
                        return Err(io::Error::other(TlsFailure::NotTls));
                    }
                }
                result => result?,
            }
        }
        stream.handshake(deadline)
    }

    /// Sends `request` on a separate connection, and returns the first two bytes of the reply.
    fn probe(&mut self, request: &[u8], deadline: BootInstant) -> Option<[u8; 2]> {
        let deadline = deadline.min(BootInstant::now() + TLS_PROBE_TIMEOUT);
        let mut stream = self.dialer.dial(deadline).ok()?;
        let mut reply = [0; 2];
        stream.listen_until(deadline);
        stream.write_all(request).and_then(|()| stream.read_exact(&mut reply)).ok().map(|()| reply)
    }

    /// Whether the server expects TLS. Probes, once, a server that accepts connections but has never answered: most TLS
    /// servers just hang up on plain text.
    pub(super) fn wants_tls(&mut self, deadline: BootInstant) -> bool {
        if self.has_answered || self.tls.is_some() || self.probed != Some(false) {
            return false;
        }
        self.probed = Some(true);
        self.probe(TLS_HELLO, deadline).is_some_and(|reply| TLS_REPLIES.contains(&reply))
    }

    /// Fails unless `role`, the reply to ROLE, shows a master. Falls back to INFO if the server lacks ROLE.
    fn check_role(&self, role: Value, connection: &mut Connection) -> StoreResult<()> {
        let is_master = match role.extract_error() {
            Err(err) if errors::obstacle(&err) == Some(CommandObstacle::Lacking) => {
                let info = cmd("INFO").arg("replication").query::<String>(connection);
                info.map(|info| info.lines().any(|line| line == "role:master"))
            }
            role => role.map(|role| items(&role).first().and_then(text).as_deref() == Some("master")),
        };
        if is_master.map_err(|err| self.context(None, Purpose::CheckRole).explain(&err, connection.aborted()))? {
            return Ok(());
        }
        Err(Unavailable.error(format!("{} is a READONLY replica, but the sentinels name it as the master", self.url)))
    }

    /// The error for a failed TLS handshake.
    fn no_session(&self, err: &io::Error) -> StoreError {
        let name = &self.url;
        match (Abort::of(err), TlsFailure::of(err)) {
            (Some(Abort::Cancelled), _) => StoreError::cancelled(),
            (Some(Abort::Late), _) => Indeterminate.error(format!("{name} (TLS handshake) did not answer in time")),
            (_, None) => Indeterminate.error(format!("{name} broke the connection in the TLS handshake: {err}")),
            (_, Some(failure)) => {
                let error = policy::tls_error(name, failure, self.peer.switch_tls(false));
                policy::transient_once_answered(error, self.has_answered, Unavailable)
            }
        }
    }

    fn unreachable(&self, err: &io::Error) -> StoreError {
        let name = &self.url;
        let errno = Errno::from_raw(err.raw_os_error().unwrap_or_default());
        match Abort::of(err) {
            Some(Abort::Cancelled) => StoreError::cancelled(),
            Some(Abort::Late) => Indeterminate.error(format!("{name} cannot be reached: no connection in time")),
            None if err.kind() == io::ErrorKind::PermissionDenied && matches!(name.endpoint, Endpoint::Unix(_)) => {
                Refused.error(format!("{name} cannot be opened by this user; join the group that owns the socket"))
            }
            None => StoreError::of_os(name, "cannot be reached", errno)
                .unwrap_or_else(|| Indeterminate.error(format!("{name} cannot be reached: {err}"))),
        }
    }
}
