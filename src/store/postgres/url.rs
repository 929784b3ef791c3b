//! The URL `postgres://[user[:password]@][host[:port],…][/database][?name=value&…]`, as libpq understands it.

mod frameworks;
mod parameters;
pub(super) mod passfile;
pub(super) mod security;
mod variables;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs};

use nix::unistd::{User, geteuid};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub(crate) use self::frameworks::Dialect;
use self::parameters::Parameters;
use self::security::{Security, SslMode};
use self::variables::Completed;
use super::catalog::{HOLDER_NAME, TOOL_NAME};
use super::client::Client;
use super::layout::Schema;
use super::{Postgres, acl};
use crate::exit::Error;
use crate::file::{HUNG, read_within};
use crate::net::cancel::Cancel;
use crate::net::dial::Endpoint;
use crate::net::servers::Server;
use crate::net::tls::{TlsChecks, TlsFiles};
use crate::net::url::digits;
use crate::store::StoreErrorKind::{Indeterminate, Unavailable};
use crate::store::own_client::Login;
use crate::store::records::Recorded;
use crate::store::{Access, Backend, BackendUrl, ClientSettings, Options, Reason, StoreError};
use crate::text::short;
use crate::trace;

const PORT: u16 = 5432;
const MOST_HOSTS: usize = 32;
/// The maximum length of a host name in bytes, as in DNS.
const LONGEST_HOST: usize = 255;
/// The timeout for reading the files and the user name that complete a URL. Either may come over a network.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The directories in which a server on `localhost` usually has its socket.
const USUAL_DIRECTORIES: [&str; 3] = ["/run/postgresql", "/var/run/postgresql", "/tmp"];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

#[derive(Clone)]
pub(super) struct UrlHost {
    /// A name, an address, or the directory of a socket.
    pub(super) name: String,
    /// The `hostaddr` parameter: an address to connect to instead of resolving the name.
    address: Option<IpAddr>,
    port: u16,
}

impl UrlHost {
    fn is_socket(&self) -> bool {
        self.address.is_none() && self.name.starts_with(['/', '@'])
    }

    fn is_localhost(&self) -> bool {
        ["localhost", "127.0.0.1", "::1"].iter().any(|name| name.eq_ignore_ascii_case(&self.name))
    }

    /// Whether this is a socket in `directory`, also through a link such as `/var/run`.
    fn is_socket_in(&self, directory: &str) -> bool {
        let real = |path: &str| fs::canonicalize(path).unwrap_or_else(|_| path.into());
        self.is_socket() && real(&self.name) == real(directory)
    }

    /// Whether both are known to be one server. Names are compared without resolving them.
    fn is_same_server(&self, other: &Self) -> bool {
        // A socket in another directory may be a proxy's, such as that of Cloud SQL.
        let is_usual = |host: &Self| host.is_localhost() || USUAL_DIRECTORIES.iter().any(|it| host.is_socket_in(it));
        let is_same_host = match (self.address, other.address) {
            (Some(one), Some(other)) => one == other,
            _ if self.is_socket() && other.is_socket() => self.is_socket_in(&other.name),
            _ => self.name.eq_ignore_ascii_case(&other.name) || is_usual(self) && is_usual(other),
        };
        self.port == other.port && is_same_host
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        let socket = |directory: &str| Endpoint::Unix(format!("{directory}/.s.PGSQL.{}", self.port).into());
        match (self.address, self.name.strip_prefix('@')) {
            (Some(address), _) => Endpoint::Tcp { host: address.to_string(), port: self.port },
            (_, Some(name)) => socket(&format!("\0{name}")),
            _ if self.name.starts_with('/') => socket(&self.name),
            _ => Endpoint::Tcp { host: self.name.clone(), port: self.port },
        }
    }
}

/// The URL of a database, with all that the environment adds to it.
#[derive(Clone)]
pub(crate) struct PostgresUrl {
    pub(super) hosts: Vec<UrlHost>,
    pub(super) database: String,
    /// Whether the host, port or database comes from the environment or the user name, and so may differ between runs.
    pub(super) is_partial: bool,
    pub(super) schema: Schema,
    pub(super) user: String,
    pub(super) password: Option<String>,
    pub(super) passfile: PathBuf,
    pub(super) security: Security,
    pub(super) access: Access,
    pub(super) application: String,
    pub(super) server_options: Option<String>,
    /// A hint for a failed login, if the variables are for another server.
    pub(super) left_out: Option<String>,
    /// A hint for a server that does not meet the demands of such variables.
    pub(super) demanded: Option<String>,
}

impl PostgresUrl {
    /// Parses the part after the scheme. The error completes the sentence "the URL …".
    pub(crate) fn parse(rest: &str) -> Result<Self, String> {
        Self::parse_as(rest, Dialect::Libpq)
    }

    /// Like [`Self::parse`], for the scheme of a framework.
    pub(crate) fn parse_as(rest: &str, dialect: Dialect) -> Result<Self, String> {
        let given = Parameters::of_url(rest, dialect)?;
        let complete = move || {
            let Completed { given, left_out, demands } = variables::complete(given, &home())?;
            let mut url = Self { left_out, demanded: variables::hint(&given, &demands), ..Self::of(&given)? };
            url.security.is_mode_a_minimum = demands.contains(&"sslmode");
            Ok(url)
        };
        read_within(LOOKUP_TIMEOUT, complete).ok_or_else(|| {
            format!(
                "needs psql's files in the home directory, which were not read in {}; {HUNG}",
                short(LOOKUP_TIMEOUT)
            )
        })?
    }

    fn of(given: &Parameters) -> Result<Self, String> {
        let home = home();
        let user = user(given).ok_or("has no user, and this process has no user name; write postgres://USER@HOST")?;
        let schema = given.get("rlock-schema").map_or(Some(Schema::default()), Schema::parse);
        let writable = ["any", "read-write", "primary", "prefer-standby"];
        given.choice("target_session_attrs", &writable.map(|word| (word, ())))?;
        given.choice("replication", &["0", "false", "off", "no"].map(|word| (word, ())))?;
        let fallback = given.get("password").map(String::from).zip(given.outside_source("password"));
        let hosts = hosts(given)?;
        if given.get("user").is_some() && given.get("dbname").is_none() {
            // The store's name then has the user's name in place of the database.
            let database = utf8_percent_encode(&user, ESCAPED);
            for UrlHost { port, .. } in &hosts {
                trace::hide_after(format!(":{port}/"), database.to_string());
            }
        }
        Ok(Self {
            hosts,
            database: given.get("dbname").unwrap_or(&user).into(),
            is_partial: given.get("dbname").is_none()
                || ["host", "hostaddr", "port", "dbname"].iter().any(|name| given.outside_source(name).is_some()),
            schema: schema
                .ok_or("has an unusable rlock-schema; give up to 63 of a-z, 0-9 and _, without pg_ in front")?,
            user,
            password: given.get("password").filter(|_| fallback.is_none()).map(Into::into),
            passfile: given.get("passfile").map_or_else(|| home.join(".pgpass"), Into::into),
            security: Security::of(given, &home.join(".postgresql"))?,
            access: Access { fallback: Login { user: None, password: fallback }, ..Access::default() },
            application: given.get("application_name").unwrap_or(HOLDER_NAME).into(),
            server_options: given.get("options").map(Into::into),
            left_out: None,
            demanded: None,
        })
    }

    /// Returns this URL with an `application_name` that no run takes for a holder's.
    pub(super) fn without_lease(&self) -> Self {
        let application = if self.application == HOLDER_NAME { TOOL_NAME } else { &self.application };
        Self { application: application.into(), ..self.clone() }
    }

    pub(super) fn startup_parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        let always = [
            ("user", self.user.as_str()),
            ("database", &self.database),
            ("application_name", &self.application),
            ("client_encoding", "UTF8"),
        ];
        always.into_iter().chain(self.server_options.as_deref().map(|options| ("options", options)))
    }

    /// Returns the host, port, database and user that a `.pgpass` line must match, for the host at index `at`.
    pub(super) fn passfile_fields(&self, at: usize) -> [String; 4] {
        let UrlHost { name, port, .. } = &self.hosts[at];
        let name = if name == socket_directory() { "localhost" } else { name };
        [name.into(), port.to_string(), self.database.clone(), self.user.clone()]
    }

    pub(super) fn name_of(&self, hosts: &[UrlHost]) -> String {
        let written = |UrlHost { name, address, port }: &UrlHost| match address.or(name.parse().ok()) {
            Some(IpAddr::V6(address)) => format!("[{address}]:{port}"),
            Some(address) => format!("{address}:{port}"),
            None => format!("{}:{port}", utf8_percent_encode(name, ESCAPED)),
        };
        let hosts: Vec<_> = hosts.iter().map(written).collect();
        let name = format!("postgres://{}/{}", hosts.join(","), utf8_percent_encode(&self.database, ESCAPED));
        if self.schema == Schema::default() { name } else { format!("{name}?rlock-schema={}", self.schema.name()) }
    }

    fn may_encrypt(&self) -> bool {
        self.security.mode != SslMode::Disable && !self.hosts.iter().all(UrlHost::is_socket)
    }
}

fn home() -> PathBuf {
    std::env::home_dir().unwrap_or_else(|| "/".into())
}

fn user(given: &Parameters) -> Option<String> {
    given.get("user").map(String::from).or_else(|| Some(User::from_uid(geteuid()).ok()??.name))
}

/// Returns libpq's default socket directory: `/var/run/postgresql` in distributions' builds, and `/tmp` upstream.
fn socket_directory() -> &'static str {
    Some("/var/run/postgresql").filter(|path| Path::new(path).is_dir()).unwrap_or("/tmp")
}

fn hosts(given: &Parameters) -> Result<Vec<UrlHost>, String> {
    let [names, addresses, ports] =
        ["host", "hostaddr", "port"].map(|name| given.get(name).map_or(Vec::new(), |list| list.split(',').collect()));
    let count = names.len().max(addresses.len()).max(1);
    if count > MOST_HOSTS {
        return Err(format!("has {count} hosts; name at most {MOST_HOSTS}"));
    }
    if ![0, 1, count].contains(&ports.len()) || [&names, &addresses].iter().any(|it| ![0, count].contains(&it.len())) {
        return Err("has lists of different lengths for host, hostaddr and port; give each host its own".into());
    }
    let host = |at: usize| {
        let [name, address, port] = [&names, &addresses, &ports]
            .map(|list| list.get(at).or(list.first()).copied().filter(|text| !text.is_empty()));
        let name = name.or(address).unwrap_or_else(|| socket_directory());
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:%".contains(c));
        if name.len() > LONGEST_HOST || !(is_plain || name.starts_with(['/', '@'])) {
            return Err(given.error("host", "is not valid; give a name, an address or the directory of a socket"));
        }
        let port = port.map_or(Some(PORT), |port| digits(port.trim())?.try_into().ok()).filter(|port| *port != 0);
        Ok(UrlHost {
            name: name.into(),
            address: address.map(str::parse).transpose().map_err(|_| given.error("hostaddr", "is no IP address"))?,
            port: port.ok_or_else(|| given.error("port", "is not a number from 1 to 65535"))?,
        })
    };
    (0..count).map(host).collect()
}

impl fmt::Display for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name_of(&self.hosts))
    }
}

impl fmt::Debug for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl BackendUrl for PostgresUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend> {
        let url = Self { security: self.security.raised_by(&options.tls, &self.access.tls), ..self.clone() };
        Box::new(Recorded::new(Postgres::new(Client::new(url, options, cancel)), options))
    }

    fn servers(&self) -> Vec<Server> {
        let is_tls = self.may_encrypt();
        self.hosts.iter().map(|host| Server { endpoint: host.endpoint(), is_tls, service: None }).collect()
    }

    fn login(&self) -> Option<String> {
        Some(format!("postgres {:?} {:?} {:?}", self.servers(), self.user, self.security.mode))
    }

    fn has_password(&self) -> bool {
        self.password.is_some()
    }

    fn tls(&self) -> Vec<TlsFiles> {
        Vec::from_iter(self.may_encrypt().then(|| self.security.in_url.clone()))
    }

    fn tls_access(&self) -> Vec<Access> {
        let tls = TlsChecks { is_insecure: self.security.verifies().then_some(false), ..TlsChecks::default() };
        Vec::from_iter(self.may_encrypt().then(|| Access { tls, ..Access::default() }))
    }

    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn BackendUrl>> {
        let access = Access { fallback: self.access.fallback.clone(), ..defaults.clone() };
        Some(Arc::new(Self { access, ..self.clone() }))
    }

    fn client_settings(&self) -> Result<ClientSettings, String> {
        Ok(ClientSettings { left_out: self.left_out.clone(), ..ClientSettings::default() })
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        let is_outage = matches!(error.kind, Indeterminate | Unavailable) && error.reason != Some(Reason::NoTables);
        is_outage.then_some("check the server")
    }

    fn acl(&self, pattern: &str, subcommands: &[String], _: &Options) -> Result<String, Error> {
        acl::statements(self, pattern, subcommands)
    }
}
