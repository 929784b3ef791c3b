//! A ZooKeeper session, which survives reconnections and moves between servers.

mod connection;
mod extension;
pub(super) mod jute;

use std::io::{self, ErrorKind};
use std::time::Duration;

use self::connection::{Connection, LONGEST_FRAME};
pub(super) use self::extension::Urgency;
use self::jute::{Packet, ResponseOrCode, SessionTicket, Znode};
use super::acl::Identity;
use super::records::ROOT;
use super::url::ZkUrl;
use crate::clock::{BootInstant, ServerClock};
use crate::net::cancel::Cancel;
use crate::net::dial::{Dialer, Endpoint};
use crate::net::extended_wait::Scout;
use crate::net::http::{HttpError, authority};
use crate::net::stream::{Abort, Stream};
use crate::net::tls::TlsClient;
use crate::store::StoreError;
use crate::store::StoreErrorKind::{Cancelled, Config, Indeterminate, ProcessLimit, Refused, Unavailable};
use crate::store::access::PasswordSource;
use crate::store::{Options, StoreResult, policy};
use crate::text::escape;

/// Lists the servers of an ensemble; empty on a standalone server.
pub(super) const GET_CONFIG: Packet<'_> = Packet::GetData { path: "/zookeeper/config", watch: false };
/// The session timeout to request in order to get the server's maximum.
pub(super) const LONGEST_MS: i32 = i32::MAX;
/// How many requests are usually in flight at most. A server stops reading at 1,000 from all its clients.
pub(super) const PIPELINE: usize = 128;

/// A session, which begins with the first request and is replaced when it has expired.
pub(super) struct ZkSession {
    pub(super) url: ZkUrl,
    pub(super) options: Options,
    pub(super) cancel: Cancel,
    /// Hosts, ports and their dialers. The server in use comes first.
    members: Vec<(String, u16, Dialer)>,
    tls: Option<TlsClient>,
    login: Option<String>,
    /// The login that created the session. It is sent again after a password change, since the nodes' ACLs name it.
    first_login: Option<String>,
    password: PasswordSource,
    pub(super) connection: Option<Connection>,
    /// The last connection that timed out. Its server may still execute the requests sent on it.
    abandoned: Option<Connection>,
    ticket: SessionTicket,
    /// The session timeout to request from the server.
    pub(super) requested_ms: i32,
    /// When the session was last created or resumed.
    resumed: BootInstant,
    /// Whether the server runs alone, outside an ensemble. `None` until a server has replied.
    is_standalone: Option<bool>,
    pub(super) round_trip: Option<Duration>,
    /// How long the last connection took to set up, from dialling until the session was open.
    handshake: Option<Duration>,
    /// The leader's clock, estimated from the modification times of the nodes that this session writes.
    pub(super) clock: ServerClock,
}

impl ZkSession {
    pub(super) fn new(url: &ZkUrl, options: &Options, cancel: &Cancel) -> Self {
        let member = |(host, port): (String, u16)| {
            (host.clone(), port, Dialer::new(Endpoint::Tcp { host, port }, cancel.clone()))
        };
        Self {
            members: url.endpoints.hosts.iter().cloned().map(member).collect(),
            tls: url.endpoints.tls_client(options, cancel),
            url: url.clone(),
            options: options.clone(),
            cancel: cancel.clone(),
            login: None,
            first_login: None,
            password: url.endpoints.password_source(options, cancel),
            connection: None,
            abandoned: None,
            ticket: SessionTicket::default(),
            requested_ms: LONGEST_MS,
            resumed: BootInstant::now(),
            is_standalone: None,
            round_trip: None,
            handshake: None,
            clock: ServerClock::default(),
        }
    }

    /// Returns a probe that tests the ensemble by creating and closing a session, starting at the next server. Creating
    /// a session needs the leader and a write.
    pub(super) fn scout(&self) -> Scout {
        let mut url = self.url.clone();
        url.endpoints.hosts = self.members.iter().map(|(host, port, _)| (host.clone(), *port)).collect();
        url.endpoints.hosts.rotate_left(1);
        let options = self.options.clone();
        let is_standalone = self.is_standalone;
        // Request the shortest timeout for this test session, in case the request to close it is lost.
        let open = move |cancel: &Cancel| Self { requested_ms: 1, is_standalone, ..Self::new(&url, &options, cancel) };
        policy::scout(open, |session, deadline| {
            let connected = session.connect(deadline);
            session.close();
            connected
        })
    }

    /// Returns the session's id, or 0 if no session is open.
    pub(super) fn id(&self) -> u64 {
        self.ticket.id
    }

    /// The timeout that the server granted last, or zero.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.ticket.timeout_ms.try_into().unwrap_or(0))
    }

    pub(super) fn watches(&self, path: &str) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.watched.contains(path))
    }

    pub(super) fn identity(&self) -> Identity {
        let has_certificate =
            self.url.endpoints.tls.as_ref().is_some_and(|tls| tls.or(&self.options.tls).cert.is_some());
        match self.login {
            Some(_) => Identity::Login,
            None if has_certificate => Identity::Certificate,
            None => Identity::Anonymous,
        }
    }

    /// Makes the next request reconnect, and log in with a freshly read password.
    pub(super) fn log_in_again(&mut self) {
        if self.login.is_some() {
            self.password.refused();
            self.connection = None;
        }
    }

    /// Drops the connection, and selects the ensemble's next server for the next connection.
    pub(super) fn next_member(&mut self) {
        self.connection = None;
        self.members[0].2.next_address();
        self.members.rotate_left(1);
    }

    /// Returns the round-trip time on which to base timeouts.
    /// On an ensemble any operation may need a new connection, so this is at least the handshake's time.
    pub(super) fn slowest_step(&self) -> Option<Duration> {
        if self.is_standalone == Some(false) { self.round_trip.max(self.handshake) } else { self.round_trip }
    }

    /// Connects if needed, trying each server once. This is the only place where a new session can begin.
    pub(super) fn connect(&mut self, deadline: BootInstant) -> StoreResult<()> {
        if self.cancel.is_fired() {
            return Err(StoreError::cancelled());
        }
        if let Some(connection) = &mut self.connection {
            match connection.drain(deadline) {
                Ok(()) => return Ok(()),
                Err(_) => self.connection = None,
            }
        }
        // Fall back to the last login if the password cannot be read: its file may be in the middle of being replaced.
        let login = self.url.credentials(&mut self.password, &policy::login_hint(&self.options), deadline);
        self.login = login.or_else(|error| self.login.clone().map(Some).ok_or(error))?;
        let mut untried = self.members.len();
        while let Err(cause) = self.open_session(self.ticket, deadline) {
            untried -= 1;
            let error = self.failed(cause);
            if untried == 0 || error.kind == Cancelled || deadline.left().is_zero() {
                return Err(error);
            }
        }
        if self.is_standalone.is_none() {
            let [config] = self.call([GET_CONFIG], deadline).inspect_err(|_| self.connection = None)?;
            self.is_standalone = Some(config.is_ok_and(|config| config.data.is_empty()));
        }
        Ok(())
    }

    /// Opens a connection to the server in use.
    pub(super) fn dial(&mut self, deadline: BootInstant) -> io::Result<Stream> {
        let (host, _, dialer) = &mut self.members[0];
        let tls = self.tls.as_mut().map(|tls| tls.session(host, deadline)).transpose()?;
        let mut stream = dialer.dial(deadline)?;
        if let Some(tls) = tls {
            stream.start_tls(tls);
            stream.handshake(deadline)?;
        }
        Ok(stream)
    }

    /// Resumes the session of `old`, or else creates one.
    fn open_session(&mut self, old: SessionTicket, deadline: BootInstant) -> io::Result<()> {
        let dialed = BootInstant::now();
        let mut connection = Connection::new(self.dial(deadline)?);
        let sent = BootInstant::now();
        let is_resuming = old.id != 0;
        let ticket = connection.open_session(&old, self.requested_ms)?;
        self.round_trip = Some(BootInstant::now().since(sent));
        self.handshake = Some(BootInstant::now().since(dialed));
        if ticket.id == 0 {
            // Keep the old session's credentials until a new session has been created. A deposed leader reports every
            // newer session as expired, but cannot create sessions.
            drop(connection);
            return if is_resuming {
                self.open_session(SessionTicket::default(), deadline)
            } else {
                Err(ErrorKind::UnexpectedEof.into())
            };
        }
        self.ticket = ticket;
        self.resumed = sent;
        self.abandoned = None;
        if !is_resuming {
            self.first_login.clone_from(&self.login);
        }
        let logins = self.login.iter().chain(self.first_login.iter().filter(|_| self.first_login != self.login));
        // Sync after resuming, since this server may not have seen what the session wrote through another server.
        let first = logins.map(|login| Packet::Auth(login)).chain(is_resuming.then_some(Packet::Sync));
        connection.send(&first.collect::<Vec<_>>(), deadline)?;
        self.connection = Some(connection);
        Ok(())
    }

    /// [`Self::call_all`] for a fixed number of packets.
    pub(super) fn call<const N: usize>(
        &mut self,
        packets: [Packet<'_>; N],
        deadline: BootInstant,
    ) -> StoreResult<[ResponseOrCode; N]> {
        self.call_all(&packets, deadline)?.try_into().map_err(|_| self.closed())
    }

    /// Sends the packets on the open connection, and returns a response for each. The server keeps their order.
    pub(super) fn call_all(
        &mut self,
        packets: &[Packet<'_>],
        deadline: BootInstant,
    ) -> StoreResult<Vec<ResponseOrCode>> {
        self.call_in_batches(packets, PIPELINE, deadline)
    }

    /// Sends `packets` in batches of up to `in_flight`, and returns a response for each.
    pub(super) fn call_in_batches(
        &mut self,
        packets: &[Packet<'_>],
        in_flight: usize,
        deadline: BootInstant,
    ) -> StoreResult<Vec<ResponseOrCode>> {
        let mut responses = Vec::new();
        for batch in packets.chunks(in_flight) {
            let sent = BootInstant::now();
            // Drop the connection if sending fails, since half a frame may have been written.
            let xids = self
                .with_connection(|connection| connection.send(batch, deadline))
                .inspect_err(|_| self.connection = None)?;
            for (packet, xid) in batch.iter().zip(xids) {
                match self.receive(packet, xid)? {
                    Err(code @ (jute::AUTH_FAILED | jute::NEEDS_SASL | jute::UNIMPLEMENTED)) => {
                        self.connection = None;
                        return Err(self.error(code, "/"));
                    }
                    response => {
                        if let (Packet::Create(_) | Packet::SetData { .. }, Ok(node)) = (packet, &response) {
                            let now = BootInstant::now();
                            self.clock.note(node.stat.mtime_ms, now.since(sent), now);
                        }
                        responses.push(response);
                    }
                }
            }
            self.round_trip = Some(BootInstant::now().since(sent));
        }
        Ok(responses)
    }

    /// Reads the response to `packet`. A listing that is too long fails for good, since every server would send it.
    fn receive(&mut self, packet: &Packet<'_>, xid: i32) -> StoreResult<ResponseOrCode> {
        let Some(connection) = &mut self.connection else { return Err(self.closed()) };
        connection.receive(packet, xid).map_err(|cause| {
            let Packet::GetChildren { path, .. } = packet else { return self.failed(cause) };
            let names = format!("{}: the names below {}", self.url, escape(path));
            let advice = if path.contains(ROOT) {
                "delete some with a client whose jute.maxbuffer is large enough"
            } else {
                "use a pattern or a key that leaves them out, such as 'job*'"
            };
            let error = match cause.kind() {
                ErrorKind::FileTooLarge => {
                    Config.error(format!("{names} exceed rlock's limit of {} MiB; {advice}", LONGEST_FRAME >> 20))
                }
                ErrorKind::OutOfMemory => ProcessLimit.error(format!("{names} do not fit into memory (see ulimit -v)")),
                _ => return self.failed(cause),
            };
            self.abandoned = self.connection.take();
            error
        })
    }

    /// Writes, rereads and watches a node without waiting for the replies. See [`Connection::post`].
    pub(super) fn post(&mut self, path: &str, data: &[u8], version: i32, deadline: BootInstant) -> StoreResult<()> {
        self.with_connection(|connection| connection.post(path, data, version, deadline))
            .inspect_err(|_| self.connection = None)
    }

    /// Takes the response to the read of `path` that [`Self::post`] sent after its write, if it has arrived.
    pub(super) fn read_back(&mut self, path: &str) -> Option<ResponseOrCode> {
        self.connection.as_mut()?.read_back.remove(path)
    }

    /// Runs `work` on the open connection. Any failure other than a cancel drops the connection.
    pub(super) fn with_connection<T>(&mut self, work: impl FnOnce(&mut Connection) -> io::Result<T>) -> StoreResult<T> {
        let Some(connection) = &mut self.connection else { return Err(self.closed()) };
        work(connection).map_err(|cause| self.failed(cause))
    }

    /// Ends the session, and with it its nodes, without waiting. If that gets lost, the session times out.
    pub(super) fn close(&mut self) {
        for mut connection in [self.connection.take(), self.abandoned.take()].into_iter().flatten() {
            let _ = connection.send(&[Packet::CloseSession], BootInstant::now());
        }
        self.ticket.id = 0;
    }

    /// The node in a response about `path`; `None` if there is no such node.
    pub(super) fn found(&mut self, response: ResponseOrCode, path: &str) -> StoreResult<Option<Znode>> {
        match response {
            Err(jute::NO_NODE) => Ok(None),
            response => response.map(Some).map_err(|code| self.error(code, path)),
        }
    }

    /// Converts a ZooKeeper error code about `path` into a `StoreError`. Some codes also drop the connection.
    pub(super) fn error(&mut self, code: i32, path: &str) -> StoreError {
        let url = &self.url;
        let hint = policy::login_hint(&self.options);
        match code {
            jute::NO_AUTH => Refused.error(format!(
                "{url} denies access to {path}; check the user (zk://user@host) and --password-file, or grant \
                 cdrw on it and its parent with setAcl{hint}{}",
                policy::password_hint(self.login.as_deref().and_then(|login| Some(login.split_once(':')?.1)))
            )),
            jute::AUTH_FAILED | jute::NEEDS_SASL => Refused.error(format!(
                "{url} refuses the login; rlock has digest (zk://user@host) and TLS certificates, but no SASL{hint}"
            )),
            jute::UNIMPLEMENTED => Config.error(format!("{url} lacks an operation; use ZooKeeper 3.5 or newer")),
            jute::LOCAL_SESSION => Config.error(format!(
                "{url} has local sessions, which cannot hold a lock; set localSessionsUpgradingEnabled=true on its \
                 servers"
            )),
            jute::EPHEMERAL_PARENT | jute::NOT_EMPTY => {
                Config.error(format!("{url}: {path} is in use for something other than a lock; choose another key"))
            }
            jute::OVER_QUOTA => Unavailable.error(format!("{url}: {path} is over its quota (see listquota)")),
            jute::SESSION_EXPIRED => {
                self.connection = None;
                Indeterminate.error(format!("{url} has let the session expire"))
            }
            // Any other code means that the session has moved or the server is overloaded, so reconnect.
            _ => {
                self.connection = None;
                Indeterminate.error(format!("{url} answered with error {code} for {path}"))
            }
        }
    }

    fn closed(&self) -> StoreError {
        Indeterminate.error(format!("{} closed the connection", self.url))
    }

    /// Converts an I/O error into a `StoreError`, and switches to the next server unless the cause is a cancel.
    fn failed(&mut self, cause: io::Error) -> StoreError {
        if Abort::of(&cause) == Some(Abort::Cancelled) {
            return StoreError::cancelled();
        }
        let (host, port, _) = &self.members[0];
        let member = authority(host, *port);
        let failed = self.connection.take();
        let is_sent = failed.is_some();
        self.next_member();
        if failed.is_some() && Abort::of(&cause).is_some() {
            self.abandoned = failed;
        }
        let url = &self.url;
        let has_answered = self.is_standalone.is_some();
        match cause.kind() {
            ErrorKind::InvalidData | ErrorKind::FileTooLarge => {
                let text = format!("{url}: {member} does not speak ZooKeeper's protocol; check host and port");
                policy::transient_once_answered(Config.error(text), has_answered, Indeterminate)
            }
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe if !is_sent => Unavailable
                .error(format!(
                    "{url}: {member} hung up: it has no quorum, this host exceeds its maxClientCnxns, or only one \
                     side uses TLS (zks://)"
                )),
            ErrorKind::UnexpectedEof => self.closed(),
            _ => url.endpoints.explain(&HttpError { member, is_sent, cause }, has_answered),
        }
    }
}
