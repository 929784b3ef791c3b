//! Opens connections to the URL's hosts in turn, encrypted as `sslmode` says.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use bytes::BytesMut;
use nix::sys::socket::{getsockopt, sockopt};
use nix::unistd::User;
use postgres_protocol::message::frontend;

use super::abandoned::AbandonedLogins;
use super::connection::Connection;
use super::errors::{ConnectionFailure, NOT_ADMITTED};
use super::login::log_in;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::dial::{Dialer, Endpoint};
use crate::net::reread::Rereader;
use crate::net::stream::Stream;
use crate::net::tls::{TlsClient, TlsFailure};
use crate::store::StoreErrorKind::{Cancelled, Config, Refused, Unavailable};
use crate::store::access::PasswordSource;
use crate::store::postgres::PostgresUrl;
use crate::store::postgres::url::passfile::{self, Passfile};
use crate::store::postgres::url::security::{Binding, SslMode};
use crate::store::{Options, StoreResult, policy};
use crate::trace;

/// How long a password command's output is cached. A waiter logs in every few seconds, too often to rerun the command.
const PASSWORD_KEPT_FOR: Duration = Duration::from_secs(60);
/// The connect timeout for each host if the URL has several, so that a silent host cannot block the others.
const DIAL_AMONG_SEVERAL: Duration = Duration::from_secs(1);

pub(super) struct Connector {
    url: PostgresUrl,
    dialers: Vec<Dialer>,
    /// The index of the host in use.
    pub(super) current: usize,
    tls: TlsClient,
    passwords: PasswordSource,
    kept_password: Option<(String, BootInstant)>,
    passfile: Rereader<Passfile>,
    login_hint: String,
    has_logged_in: bool,
    pub(super) abandoned: AbandonedLogins,
    /// Whether the last attempt to connect established a socket.
    pub(super) has_reached: bool,
    /// Whether a host has refused a login because of its connection limit, since this flag was last cleared.
    pub(super) was_full: bool,
}

impl Connector {
    pub(super) fn new(url: &PostgresUrl, options: &Options, cancel: &Cancel) -> Self {
        trace::hide_user(Some(&url.user));
        Self {
            url: url.clone(),
            dialers: url.hosts.iter().map(|host| Dialer::new(host.endpoint(), cancel.clone())).collect(),
            current: 0,
            tls: TlsClient::new(url.security.files(&options.tls), url.security.checks(&url.access.tls), cancel),
            passwords: PasswordSource::new(url.password.as_deref(), options, &url.access, cancel),
            kept_password: None,
            passfile: Rereader::new(&url.passfile, cancel),
            login_hint: policy::login_hint(options),
            has_logged_in: false,
            abandoned: AbandonedLogins::default(),
            has_reached: false,
            was_full: false,
        }
    }

    /// Returns a connector to the URL's host at index `host`, which `cancel` interrupts. It reuses the last password.
    pub(super) fn reopened(&self, host: usize, options: &Options, cancel: &Cancel) -> Self {
        Self {
            current: host,
            kept_password: self.kept_password.clone(),
            abandoned: self.abandoned.clone(),
            ..Self::new(&self.url, options, cancel)
        }
    }

    pub(super) fn name(&self) -> String {
        self.url.name_of(&self.url.hosts[self.current..=self.current])
    }

    pub(super) fn next_host(&mut self) {
        self.dialers[self.current].next_address();
        self.current = (self.current + 1) % self.dialers.len();
    }

    /// Connects and logs in to the current host. After a failure, the next call tries the next host.
    pub(super) fn connect(&mut self, deadline: BootInstant) -> StoreResult<Connection> {
        self.has_reached = false;
        let (password, advice) = self.password(deadline)?;
        let is_tcp = matches!(self.url.hosts[self.current].endpoint(), Endpoint::Tcp { .. });
        let mode = if is_tcp { self.url.security.mode } else { SslMode::Disable };
        let mut result = self.open(mode >= SslMode::Prefer, password.as_deref(), deadline);
        let may_suit_otherwise = match &result {
            Err(ConnectionFailure::Server(error)) => error.code == NOT_ADMITTED || mode == SslMode::Allow,
            // Never fall back to plain text over a TLS feature that only rlock lacks: psql would have encrypted.
            Err(ConnectionFailure::Io(error)) => {
                !matches!(TlsFailure::of(error), None | Some(TlsFailure::Unsupported(_)))
            }
            _ => false,
        };
        let may_drop_tls = mode == SslMode::Prefer && self.url.security.binding != Binding::Require;
        if may_suit_otherwise && (mode == SslMode::Allow || may_drop_tls) {
            result = self.open(mode == SslMode::Allow, password.as_deref(), deadline);
        }
        self.has_logged_in |= result.is_ok();
        result.map_err(|failure| {
            self.was_full |= failure.is_full();
            let mut error = failure.of_login(&self.name(), &advice);
            if error.kind == Refused {
                error.text += &self.login_hint;
                self.kept_password = None;
                self.passwords.refused();
            }
            if let (Config, Some(demanded)) = (error.kind, &self.url.demanded) {
                error.text.extend(["; ", demanded]);
            }
            if error.kind != Cancelled {
                self.next_host();
            }
            policy::transient_once_answered(error, self.has_logged_in, Unavailable)
        })
    }

    /// Returns the password, and the advice to print if the server rejects the login.
    fn password(&mut self, deadline: BootInstant) -> StoreResult<(Option<String>, String)> {
        self.kept_password.take_if(|(_, until)| until.left().is_zero());
        if self.kept_password.is_none() || !matches!(self.passwords, PasswordSource::Command(_)) {
            let password = self.passwords.read(self.has_logged_in, deadline)?;
            self.kept_password = password.map(|password| (password, BootInstant::now() + PASSWORD_KEPT_FOR));
        }
        let with_advice = |password: &str, source: &str| {
            (Some(password.into()), format!("check the user and {source}{}", policy::password_hint(Some(password))))
        };
        if let Some((password, _)) = &self.kept_password {
            return Ok(with_advice(password, self.passwords.name()));
        }
        let path = self.url.passfile.clone();
        let shown = path.display().to_string();
        let file = self.passfile.read(&shown, deadline, move || Ok(passfile::read(&path)));
        let advice = match file.map_err(|error| policy::file_error(&error, self.has_logged_in))? {
            Passfile::Exposed => format!("{shown} is ignored since others have access to it: chmod 600"),
            Passfile::Text(text) => match passfile::find(&text.content, &self.url.passfile_fields(self.current)) {
                Some(password) if text.is_garbled(&password) => {
                    format!("the password in {shown} is not in UTF-8: save the file as that")
                }
                Some(password) => return Ok(with_advice(&password, &shown)),
                None => format!("pass --password-file, or add a line to {shown}"),
            },
        };
        Ok((None, advice))
    }

    fn open(
        &mut self,
        asks_for_tls: bool,
        password: Option<&str>,
        deadline: BootInstant,
    ) -> Result<Connection, ConnectionFailure> {
        let soon = if self.dialers.len() > 1 { BootInstant::now() + DIAL_AMONG_SEVERAL } else { deadline };
        let mut stream = self.dialers[self.current].dial(deadline.min(soon))?;
        self.has_reached = true;
        stream.set_deadline(deadline);
        self.check_peer(&stream)?;
        self.abandoned.check_room(&stream)?;
        if asks_for_tls {
            self.encrypt(&mut stream, deadline).inspect_err(|_| self.abandoned.add(&stream))?;
        }
        let mut connection = Connection::new(stream);
        let began = BootInstant::now();
        log_in(&mut connection, &self.url, password).inspect_err(|_| self.abandoned.add(&connection.stream))?;
        connection.note_round_trip(began);
        Ok(connection)
    }

    fn check_peer(&self, stream: &Stream) -> Result<(), ConnectionFailure> {
        if stream.peer().is_some() {
            return Ok(());
        }
        let Some(wanted) = self.url.security.peer.as_ref() else { return Ok(()) };
        let user = getsockopt(stream, sockopt::PeerCredentials).and_then(|peer| User::from_uid(peer.uid().into()));
        if user.ok().flatten().is_some_and(|user| user.name == *wanted) {
            Ok(())
        } else {
            Err(ConnectionFailure::Unfit("runs as another user than requirepeer names; check the socket".into()))
        }
    }

    fn encrypt(&mut self, stream: &mut Stream, deadline: BootInstant) -> Result<(), ConnectionFailure> {
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        stream.write_all(&request)?;
        // Read exactly one byte, so that no unencrypted data is mistaken for part of the TLS session.
        let mut answer = [0];
        match (stream.read(&mut answer)?, &answer) {
            // An error reply to the TLS request means that the server could not start a process.
            (0, _) | (_, b"E") => Err(ConnectionFailure::closed()),
            (_, b"S") => {
                let session = self.tls.session(&self.url.hosts[self.current].name, deadline);
                stream.start_tls(
                    session.map_err(|error| ConnectionFailure::Own(policy::file_error(&error, self.has_logged_in)))?,
                );
                Ok(stream.handshake(deadline)?)
            }
            (_, b"N") if self.url.security.mode < SslMode::Require => Ok(()),
            (_, b"N") => {
                Err(ConnectionFailure::Unfit("offers no TLS; turn its ssl on, or give sslmode=disable".into()))
            }
            _ => Err(ConnectionFailure::not_postgres()),
        }
    }
}
