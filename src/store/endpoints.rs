//! The URL of a cluster whose members all take every request: `scheme://[user[:password]@]host[:port],…[/path][?…]`.

use std::fmt;
use std::io::ErrorKind;
use std::path::PathBuf;

use nix::errno::Errno;

use super::StoreError;
use super::access::PasswordSource;
use super::{Access, Options, own_client, policy};
use crate::net::cancel::Cancel;
use crate::net::dial::Endpoint;
use crate::net::http::{HttpClient, HttpError, authority};
use crate::net::servers::Server;
use crate::net::stream::Abort;
use crate::net::tls::{TlsClient, TlsFailure, TlsFiles};
use crate::net::url::{UrlParts, pairs, parse_host, unknown};
use crate::store::StoreErrorKind::{Config, HostExhausted, Indeterminate};
use crate::text::decode_path;

/// The members of a cluster, and the login. `Display` and `Debug` show the scheme and the hosts.
#[derive(Clone)]
pub(crate) struct Endpoints {
    /// The scheme without TLS; with TLS it gets an `s`.
    scheme: &'static str,
    /// The hosts and ports, at least one.
    pub hosts: Vec<(String, u16)>,
    /// The URL's user.
    pub user: Option<String>,
    /// The URL's password.
    pub password: Option<String>,
    /// The TLS files that the URL names; `None` if connections are not encrypted.
    pub tls: Option<TlsFiles>,
    /// The path as written: empty, or from its first slash.
    pub path: String,
    /// The unix socket that is dialled instead of the hosts.
    socket: Option<PathBuf>,
    access: Access,
}

impl Endpoints {
    /// Parses the part after `scheme://`. `parameter` takes a name and a value from the query, and returns whether it
    /// knows the name. The error completes the sentence "the URL …".
    pub(crate) fn parse(
        rest: &str,
        scheme_and_port: (&'static str, u16),
        is_tls: bool,
        parameter: impl FnMut(&str, &str) -> Result<bool, String>,
    ) -> Result<Self, String> {
        Self::of_parts(UrlParts::split(rest)?, scheme_and_port, is_tls, parameter)
    }

    /// Like [`Self::parse`], but a plain URL without a host names a unix socket by its path.
    pub(super) fn parse_or_socket(
        rest: &str,
        scheme_and_port: (&'static str, u16),
        is_tls: bool,
        parameter: impl FnMut(&str, &str) -> Result<bool, String>,
    ) -> Result<Self, String> {
        let parts = UrlParts::split(rest)?;
        if is_tls || !parts.hosts.is_empty() || parts.path.len() < 2 {
            return Self::of_parts(parts, scheme_and_port, is_tls, parameter);
        }
        let socket = Some(decode_path(parts.path)?);
        let parts = UrlParts { hosts: "localhost", path: "", ..parts };
        Ok(Self { socket, ..Self::of_parts(parts, scheme_and_port, is_tls, parameter)? })
    }

    fn of_parts(
        UrlParts { user, password, hosts, path, query }: UrlParts<'_>,
        (scheme, default_port): (&'static str, u16),
        is_tls: bool,
        mut parameter: impl FnMut(&str, &str) -> Result<bool, String>,
    ) -> Result<Self, String> {
        let hosts = hosts.split(',').map(|host| parse_host(host, scheme, default_port)).collect::<Result<_, _>>()?;
        let mut tls = TlsFiles::default();
        let mut access = Access::default();
        for (name, value) in pairs(query) {
            if tls.set("", name, value)? || access.tls.set("", name, value)? {
                if !is_tls {
                    return Err(format!("has `{name}` but is not encrypted; write {scheme}s://"));
                }
            } else if !parameter(name, value)? {
                return Err(unknown(name));
            }
        }
        access.tls.verify_if_ca(&tls);
        Ok(Self { scheme, hosts, user, password, tls: is_tls.then_some(tls), path: path.into(), socket: None, access })
    }

    pub(super) fn servers(&self) -> Vec<Server> {
        let server = |endpoint| Server { endpoint, is_tls: self.tls.is_some(), service: None };
        match &self.socket {
            Some(path) => vec![server(Endpoint::Unix(path.clone()))],
            None => self.hosts.iter().cloned().map(|(host, port)| server(Endpoint::Tcp { host, port })).collect(),
        }
    }

    /// Checks that the environment of `etcdctl` or `consul` refers to this cluster: the address `variable` is unset, or
    /// the addresses `named` in it include a member. The error describes the mismatch and its fix.
    pub(super) fn check_named(&self, variable: &str, named: &[Self]) -> Result<(), String> {
        let servers: Vec<_> = named.iter().flat_map(Self::servers).collect();
        if own_client::path(variable).is_none() || self.servers().iter().any(|server| server.is_among(&servers)) {
            return Ok(());
        }
        let urls: Vec<_> = named.iter().map(ToString::to_string).collect();
        let what = if urls.is_empty() { "an address that rlock cannot read".into() } else { urls.join(", ") };
        let lacks_tls = self.servers().into_iter().any(|server| Server { is_tls: true, ..server }.is_among(&servers));
        let advice =
            if lacks_tls { format!("write {}s:// in the URL", self.scheme) } else { "name this server there".into() };
        Err(format!("{variable} names {what}: {advice}, or unset it"))
    }

    /// Creates an HTTP client for the cluster's members.
    pub(crate) fn client(&self, options: &Options, cancel: &Cancel) -> HttpClient {
        match &self.socket {
            Some(path) => HttpClient::on_socket(path, cancel),
            None => HttpClient::new(&self.hosts, None, cancel).with_tls(self.tls_client(options, cancel)),
        }
    }

    pub(super) fn tls_client(&self, options: &Options, cancel: &Cancel) -> Option<TlsClient> {
        self.tls.as_ref().map(|own| TlsClient::new(own.or(&options.tls), self.access.tls.clone(), cancel))
    }

    pub(super) fn password_source(&self, options: &Options, cancel: &Cancel) -> PasswordSource {
        PasswordSource::new(self.password.as_deref(), options, &self.access, cancel)
    }

    /// Returns the access settings if the URL uses TLS. See [`BackendUrl::tls_access`](super::BackendUrl::tls_access).
    pub(super) fn tls_access(&self) -> Vec<Access> {
        self.tls.iter().map(|_| self.access.clone()).collect()
    }

    /// Fills in missing settings from `defaults`. See [`BackendUrl::with_access`](super::BackendUrl::with_access).
    pub(super) fn with_access(&self, defaults: &Access) -> Self {
        let mut access = self.access.or(defaults);
        let user = self.user.clone().or(access.fallback.user.clone());
        // Never send the password from the environment if the URL names a different user.
        access.fallback.password.take_if(|_| access.fallback.user.is_some() && access.fallback.user != user);
        Self { user, access, ..self.clone() }
    }

    /// Turns `error` into a [`StoreError`]. If the store `has_answered`, what looks like misconfiguration is transient.
    pub(crate) fn explain(&self, HttpError { member, is_sent, cause }: &HttpError, has_answered: bool) -> StoreError {
        let name = if self.hosts.len() > 1 { format!("{self} (last tried: {member})") } else { self.to_string() };
        let scheme = self.scheme;
        let errno = Errno::from_raw(cause.raw_os_error().unwrap_or_default());
        let error = match (Abort::of(cause), TlsFailure::of(cause), cause.kind()) {
            (Some(Abort::Cancelled), ..) => StoreError::cancelled(),
            (Some(Abort::Late), ..) if *is_sent => Indeterminate.error(format!("{name} did not answer in time")),
            (Some(Abort::Late), ..) => Indeterminate.error(format!("{name} cannot be reached: no connection in time")),
            (_, Some(failure), _) => policy::tls_error(&name, failure, &format!("write {scheme}://")),
            (.., ErrorKind::InvalidInput) => Config.error(format!("{self}: {cause}")),
            (.., ErrorKind::QuotaExceeded) if !*is_sent => HostExhausted.error(format!("{self}: {cause}")),
            (.., ErrorKind::InvalidData) => {
                Config.error(format!("{name} does not speak HTTP; check host and port, or write {scheme}s:// for TLS"))
            }
            _ if *is_sent => Indeterminate.error(format!("{name} broke the connection: {cause}")),
            _ => StoreError::of_os(&name, "cannot be reached", errno)
                .unwrap_or_else(|| Indeterminate.error(format!("{name} cannot be reached: {cause}"))),
        };
        policy::transient_once_answered(error, has_answered, Indeterminate)
    }
}

impl fmt::Display for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(path) = &self.socket {
            return write!(f, "{}://{}", self.scheme, path.display());
        }
        let hosts: Vec<_> = self.hosts.iter().map(|(host, port)| authority(host, *port)).collect();
        write!(f, "{}{}://{}", self.scheme, if self.tls.is_some() { "s" } else { "" }, hosts.join(","))
    }
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
