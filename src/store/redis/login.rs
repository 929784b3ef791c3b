//! Opens a connection, logs in and selects the database, all within one deadline.

use std::io::{self, Read as _, Write as _};
use std::time::Duration;

use nix::errno::Errno;
use redis::{RedisResult, cmd};

use super::errors::Context;
use super::rights::Purpose;
use super::url::Address;
use super::wire::Wire;
use crate::clock::Boot;
use crate::file::read_password;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::dial::{Dialer, Endpoint};
use crate::net::stream::Abort;
use crate::store::{Options, Reply, StoreError};

/// An empty TLS client hello. A TLS server replies with an alert; plain Redis waits for the end of the line.
const TLS_HELLO: &[u8] = b"\x16\x03\x01\x00\x04\x01\x00\x00\x00";
/// The first bytes of a TLS alert record and of a handshake record.
const TLS_REPLIES: [[u8; 2]; 2] = [*b"\x15\x03", *b"\x16\x03"];
const TLS_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Opens logged-in connections to one server.
pub(super) struct Connector {
    pub(super) address: Address,
    /// The server has answered a request, so errors that look like misconfiguration are probably transient.
    pub(super) answered: bool,
    options: Options,
    dialer: Dialer,
    /// Whether the TLS probe was sent; `None` until the server accepts a connection.
    probed: Option<bool>,
    /// The password sent at the last login.
    password: Option<String>,
}

impl Connector {
    pub(super) fn new(address: Address, options: Options, cancel: Cancel) -> Self {
        let dialer = Dialer::new(address.endpoint.clone(), cancel);
        Self { address, answered: false, options, dialer, probed: None, password: None }
    }

    /// The context for a request's error messages.
    pub(super) fn context<'a>(&'a self, key: Option<&'a Key>, purpose: Purpose) -> Context<'a> {
        let (password, hint) = (self.password.as_deref(), self.options.login_hint.as_deref());
        Context { address: &self.address, key, purpose, password, hint, answered: self.answered }
    }

    /// Prefers the host's next address from now on: the current one is silent, or is a replica.
    pub(super) fn next_address(&mut self) {
        self.dialer.next_address();
    }

    pub(super) fn connect(&mut self, by: Boot) -> Reply<Wire> {
        // A password file that worked before is probably being rewritten.
        let unreadable = if self.answered { StoreError::Unavailable } else { StoreError::Config };
        self.password = match (&self.address.password, &self.options.password_file) {
            (None, Some(path)) => Some(read_password(path).map_err(unreadable)?),
            (password, _) => password.clone(),
        };
        let mut wire = Wire::new(self.dialer.dial(by).map_err(|err| self.unreachable(&err))?);
        self.probed.get_or_insert(false);
        if let Err(err) = self.log_in(&mut wire) {
            self.next_address();
            return Err(self.context(None, Purpose::Login).explain(&err, wire.aborted()));
        }
        Ok(wire)
    }

    /// Probes, once, a server that accepts connections but has never answered: most TLS servers just hang up on plain text.
    pub(super) fn wants_tls(&mut self, by: Boot) -> bool {
        if self.answered || self.probed != Some(false) {
            return false;
        }
        self.probed = Some(true);
        let Ok(mut stream) = self.dialer.dial(by.min(Boot::now() + TLS_PROBE_TIMEOUT)) else { return false };
        let mut reply = [0; 2];
        stream.write_all(TLS_HELLO).is_ok() && stream.read_exact(&mut reply).is_ok() && TLS_REPLIES.contains(&reply)
    }

    /// Sends AUTH and SELECT, if needed, in one round trip. The first request is not pipelined with them: after a refused
    /// login it would run as the default user.
    fn log_in(&self, wire: &mut Wire) -> RedisResult<()> {
        let mut commands = Vec::new();
        if self.address.user.is_some() || self.password.is_some() {
            // A `nopass` user accepts any password.
            commands.push(cmd("AUTH").arg(&self.address.user).arg(self.password.as_deref().unwrap_or("")).clone());
        }
        if self.address.db != 0 {
            commands.push(cmd("SELECT").arg(self.address.db).clone());
        }
        wire.pipeline(&commands)?.into_iter().try_for_each(|reply| reply.extract_error().map(drop))
    }

    fn unreachable(&self, err: &io::Error) -> StoreError {
        let (name, errno) = (&self.address, Errno::from_raw(err.raw_os_error().unwrap_or_default()));
        match Abort::of(err) {
            Some(Abort::Cancelled) => StoreError::Cancelled,
            Some(Abort::Late) => StoreError::Indeterminate(format!("{name} cannot be reached: no connection in time")),
            None if err.kind() == io::ErrorKind::PermissionDenied && matches!(name.endpoint, Endpoint::Unix(_)) => {
                StoreError::Refused(format!(
                    "{name} cannot be opened by this user; join the group that owns the socket"
                ))
            }
            None => StoreError::of_os(name, "cannot be reached", errno)
                .unwrap_or_else(|| StoreError::Indeterminate(format!("{name} cannot be reached: {err}"))),
        }
    }
}
