//! Parses Redis URLs. No error repeats a password, or any part of the URL that could be a badly encoded one.

mod other_clients;

use std::fmt;

use self::other_clients::{check_ignorable, translated};
use super::acl;
use crate::exit::Error;
use crate::net::dial::Endpoint;
use crate::net::tls::TlsFiles;
use crate::net::url::{AFTER_PASSWORD, UrlParts, check_parameters, credential, digits, pairs, parse_host};
use crate::store::{Access, Options};
use crate::text::{decode_path, quoted};

/// A server, a database and a login.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct RedisUrl {
    pub(super) endpoint: Endpoint,
    /// The database to select. A new connection starts in database 0.
    pub(super) db: u32,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    /// The TLS files that the URL names, or `None` for an unencrypted connection.
    pub(super) tls: Option<TlsFiles>,
    pub(super) access: Access,
}

const PORT: u16 = 6379;
const TWO_DATABASES: &str = "names two databases; remove one";
/// The maximum length of a unix socket's path: the kernel's 108 bytes, less the terminating NUL.
const LONGEST_SOCKET: usize = 107;

impl RedisUrl {
    /// Parses the part after `redis://`. The error completes the sentence "the URL …".
    pub(crate) fn parse_tcp(rest: &str) -> Result<Self, String> {
        Self::of(UrlParts::split(rest)?, None)
    }

    /// Parses the part after `rediss://`. The error completes the sentence "the URL …".
    pub(crate) fn parse_tls(rest: &str) -> Result<Self, String> {
        // Accept `#insecure`, with which the redis crate and related clients turn off verification.
        let Some(rest) = rest.strip_suffix("#insecure") else {
            return Self::of(UrlParts::split(rest)?, Some(TlsFiles::default()));
        };
        let separator = if rest.contains('?') { '&' } else { '?' };
        Self::parse_tls(&format!("{rest}{separator}tls-insecure=yes"))
    }

    /// The server that `parts` name; `tls` is set if their scheme is encrypted.
    pub(super) fn of(parts: UrlParts<'_>, tls: Option<TlsFiles>) -> Result<Self, String> {
        let UrlParts { user, password, hosts, path, query } = parts;
        if hosts.contains(',') {
            return Err("names several hosts; write redis+cluster://HOSTS, redis+sentinel://HOSTS/SERVICE or, for a \
                        quorum, whole URLs with spaces between them"
                .into());
        }
        let (host, port) = parse_host(hosts, "redis", PORT)?;
        let path = path.strip_prefix('/').unwrap_or(path);
        let endpoint = Endpoint::Tcp { host, port };
        let mut url = Self { endpoint, db: parse_db(path)?, user, password, tls, access: Access::default() };
        let mut has_db = !path.is_empty();
        let mut follows_password = false;
        for (name, value) in pairs(query).map(translated) {
            match name {
                "db" if has_db && parse_db(value)? != url.db => return Err(TWO_DATABASES.into()),
                "db" => url.db = parse_db(value)?,
                "password" if url.password.is_some() => return Err("has two passwords; remove one".into()),
                "password" => url.password = credential(value)?,
                "protocol" => check_protocol(value)?,
                _ if follows_password => url.set_tls(name, value).map_err(|_| AFTER_PASSWORD)?,
                _ => url.set_tls(name, value)?,
            }
            has_db |= name == "db";
            follows_password |= name == "password";
        }
        if let Some(files) = &url.tls {
            url.access.tls.verify_if_ca(files);
        }
        Ok(url)
    }

    /// Applies a TLS parameter of the URL. Any other parameter is an error unless it is safe to ignore.
    fn set_tls(&mut self, name: &str, value: &str) -> Result<(), String> {
        let is_known = if name == "ssl_cert_reqs" {
            self.access.tls.set("", "tls-insecure", insecure_by_cert_reqs(value)?)?
        } else {
            let is_file = self.tls.as_mut().unwrap_or(&mut TlsFiles::default()).set("", name, value)?;
            is_file || self.access.tls.set("", name, value)?
        };
        if !is_known {
            return check_ignorable(name, value);
        }
        if self.tls.is_none() { Err(format!("has `{name}` but is not encrypted; write rediss://")) } else { Ok(()) }
    }

    /// Parses the part after `unix://`. The error completes the sentence "the URL …".
    pub(crate) fn parse_unix(rest: &str) -> Result<Self, String> {
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        // Celery and redis-py put the login before the path.
        let (login, path) = path.split_at(path.find('/').filter(|at| path[..*at].ends_with('@')).unwrap_or(0));
        let UrlParts { user, password, .. } = UrlParts::split(login)?;
        if !login.is_empty() && rest[login.len()..].contains('@') {
            return Err("has an `@` after its login; in a password or a path, write `@` as %40 and `/` as %2F".into());
        }
        if !path.starts_with('/') || path.len() < 2 {
            return Err("has no absolute socket path; write unix:///run/redis/redis.sock".into());
        }
        if rest.contains('#') {
            return Err("has a `#`, which means nothing here; in a path or a password it is written %23".into());
        }
        check_parameters(&[path], "", query)?;
        let path = decode_path(path)?;
        let bytes = path.as_os_str().len();
        if bytes > LONGEST_SOCKET {
            return Err(format!("has a path of {bytes} bytes; a socket's path has at most {LONGEST_SOCKET}"));
        }
        let endpoint = Endpoint::Unix(path);
        let mut url = Self { endpoint, db: 0, user, password, tls: None, access: Access::default() };
        let mut has_db = false;
        for (name, value) in pairs(query).map(translated) {
            match name {
                "db" if has_db && parse_db(value)? != url.db => return Err(TWO_DATABASES.into()),
                "db" => (url.db, has_db) = (parse_db(value)?, true),
                "user" => url.user = credential(value)?,
                "pass" | "password" => url.password = credential(value)?,
                "protocol" => check_protocol(value)?,
                _ if url.password.is_some() => check_ignorable(name, value).map_err(|_| AFTER_PASSWORD)?,
                _ => check_ignorable(name, value)?,
            }
        }
        Ok(url)
    }

    fn gets_password(&self, options: &Options) -> bool {
        self.password.is_some() || options.password_file.is_some() || self.access.password_command.is_some()
    }

    /// Builds the ACL SETUSER command for this URL's user and database. See [`acl::command`].
    pub(super) fn acl_command(
        &self,
        routing: &'static str,
        glob: &str,
        subcommands: &[String],
        options: &Options,
    ) -> Result<String, Error> {
        // Hide a user name that has no password: redis-cli reads the WORD in redis://WORD@HOST as a password.
        let user = if self.gets_password(options) { self.user.as_deref() } else { None };
        acl::command(user, self.db, routing, glob, subcommands, options)
    }

    /// The shell command that reaches this server with redis-cli. It prompts for a password if one is in use.
    pub(crate) fn redis_cli(&self, options: &Options) -> String {
        let endpoint = match &self.endpoint {
            Endpoint::Tcp { .. } => format!("-u {}", quoted(&self.to_string())),
            Endpoint::Unix(path) => format!("-s {} -n {}", quoted(&path.display().to_string()), self.db),
        };
        let user = self.user.as_ref().map(|user| format!(" --user {}", quoted(user))).unwrap_or_default();
        let askpass = if self.gets_password(options) || self.user.is_some() { " --askpass" } else { "" };
        let TlsFiles { ca, cert, key } = self.tls.as_ref().map(|own| own.or(&options.tls)).unwrap_or_default();
        let files = [("cacert", ca), ("cert", cert.clone()), ("key", key.or(cert))].into_iter();
        let files: String =
            files.filter_map(|(name, path)| Some(format!(" --{name} {}", quoted(&path?.to_string_lossy())))).collect();
        let mut checks = String::new();
        if self.tls.is_some() {
            checks.extend(self.access.tls.server_name.as_ref().map(|name| format!(" --sni {}", quoted(name))));
            checks.extend((self.access.tls.is_insecure == Some(true)).then_some(" --insecure"));
        }
        format!("redis-cli {endpoint}{files}{checks}{user}{askpass}")
    }
}

/// The form used in messages: without user and password.
impl fmt::Display for RedisUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls.is_some() { "rediss" } else { "redis" };
        match &self.endpoint {
            Endpoint::Tcp { host, port } if host.contains(':') => write!(f, "{scheme}://[{host}]:{port}")?,
            Endpoint::Tcp { host, port } => write!(f, "{scheme}://{host}:{port}")?,
            Endpoint::Unix(path) => write!(f, "unix://{}", path.display())?,
        }
        match (&self.endpoint, self.db) {
            (_, 0) => Ok(()),
            (Endpoint::Tcp { .. }, db) => write!(f, "/{db}"),
            (Endpoint::Unix(_), db) => write!(f, "?db={db}"),
        }
    }
}

impl fmt::Debug for RedisUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn parse_db(text: &str) -> Result<u32, String> {
    if text.is_empty() { Ok(0) } else { digits(text).ok_or_else(|| "has a database that is not a number".into()) }
}

/// Validates the `protocol` parameter of other clients. rlock ignores the value, and chooses per connection.
fn check_protocol(text: &str) -> Result<(), String> {
    if matches!(text, "2" | "3" | "resp2" | "resp3") {
        Ok(())
    } else {
        Err("has a `protocol` other than 2 or 3".into())
    }
}

/// The value of `tls-insecure` for the `ssl_cert_reqs` of redis-py. For a client, `optional` means `required`.
fn insecure_by_cert_reqs(text: &str) -> Result<&'static str, String> {
    match text.to_ascii_lowercase().trim_start_matches("cert_") {
        "none" => Ok("yes"),
        "optional" | "required" => Ok("no"),
        _ => Err("has an `ssl_cert_reqs` that is neither required nor none".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tcp(host: &str, port: u16, db: u32, user: Option<&str>, password: Option<&str>) -> RedisUrl {
        let endpoint = Endpoint::Tcp { host: host.into(), port };
        let [user, password] = [user, password].map(|text| text.map(Into::into));
        RedisUrl { endpoint, db, user, password, tls: None, access: Access::default() }
    }

    #[test]
    fn hosts_ports_logins_and_databases() {
        for (text, wanted) in [
            ("db1", tcp("db1", 6379, 0, None, None)),
            ("db1/", tcp("db1", 6379, 0, None, None)),
            ("db1:6380/3", tcp("db1", 6380, 3, None, None)),
            (":pw@db1", tcp("db1", 6379, 0, None, Some("pw"))),
            ("bob@db1", tcp("db1", 6379, 0, Some("bob"), None)),
            ("bob:@db1", tcp("db1", 6379, 0, Some("bob"), None)),
            ("b%40b:p%3Aw%2f@db1", tcp("db1", 6379, 0, Some("b@b"), Some("p:w/"))),
            ("bob:a:b@db1", tcp("db1", 6379, 0, Some("bob"), Some("a:b"))),
            ("bob:a@b@db1", tcp("db1", 6379, 0, Some("bob"), Some("a@b"))),
            ("db1?db=3&password=p%26w&protocol=3", tcp("db1", 6379, 3, None, Some("p&w"))),
            ("bob@db1/3?db=3&protocol=resp2", tcp("db1", 6379, 3, Some("bob"), None)),
            ("[::1]", tcp("::1", 6379, 0, None, None)),
            ("[fe80::1%25eth0]:7/1", tcp("fe80::1%eth0", 7, 1, None, None)),
        ] {
            assert_eq!(RedisUrl::parse_tcp(text), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn a_bad_url_is_reported_without_its_secret() {
        for text in [
            "",
            ":6379",
            "db1:0",
            "db1:65536",
            "db1:+1",
            "db1:",
            "[::1",
            "[::1]x",
            "::1",
            "a,b",
            "db1/x",
            "db1/-1",
            "db1/1/2",
            "db1/0?db=3",
            "db1?db=1&db=2",
            "db1?protocol=4",
            ":hunter2@db1?password=hunter2",
            "db1?password=hunter2%zz",
            "db1?password=hun&ter2",
            "db1?ssl_cert_reqs=none",
            "db1#insecure",
            "db1#x",
            "d b",
            "db%zz",
            "%ff@db1",
            "a%00@db1",
            "user:hunter2",
            ":hun/ter2@db1",
            ":hun?ter2@db1",
            ":hun#ter2@db1",
            "u:hunter2%zz@db1",
            "hunter2:hunter2:hunter2",
        ] {
            let error = RedisUrl::parse_tcp(text).expect_err(text);
            assert!(!error.contains("hun") && !error.contains("ter2"), "{text}: {error}");
        }
    }

    #[test]
    fn verification_is_turned_off_in_any_clients_spelling() {
        let is_insecure = |end: &str| RedisUrl::parse_tls(&format!("db1{end}")).map(|url| url.access.tls.is_insecure);
        for end in ["?tls-insecure=yes", "#insecure", "/2?protocol=3#insecure", "?ssl_cert_reqs=CERT_NONE"] {
            assert_eq!(is_insecure(end), Ok(Some(true)), "{end}");
        }
        assert_eq!([is_insecure(""), is_insecure("?ssl_cert_reqs=required")], [Ok(None), Ok(Some(false))]);
        for end in ["?tls-insecure", "?ssl_cert_reqs=0", "?ssl_cert_reqs=required#insecure", "#secure"] {
            assert!(is_insecure(end).is_err(), "{end}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_query_parses_or_is_explained_without_its_password(
            query in "((db|protocol|ssl_cert_reqs|tls-insecure|password=hunter2|[a-z]{1,3})(=(none|yes|[0-4%]{0,2}))?[&#]?){0,4}",
        ) {
            let shown = format!("{:?}", RedisUrl::parse_tls(&format!("db1?{query}")));
            proptest::prop_assert!(!shown.contains("hunter2"), "{}", shown);
        }
    }

    proptest::proptest! {
        #[test]
        fn a_login_before_a_socket_is_never_shown(before in "[@/:?&%a]{0,3}", after in "[@/:?&%a]{0,3}") {
            let shown = format!("{:?}", RedisUrl::parse_unix(&format!(":{before}hunter2{after}@/run/r.sock")));
            proptest::prop_assert!(!shown.contains("hunter2"), "{}", shown);
        }
    }

    #[test]
    fn tls_files() {
        let read = RedisUrl::parse_tls("db1/2?tls-ca=/a%20b&tls-cert=c").unwrap();
        assert_eq!(read.tls, Some(TlsFiles { ca: Some("/a b".into()), cert: Some("c".into()), key: None }));
        for (query, why) in [("tls-ca", "without a file"), ("tls-key=a&tls-key=b", "twice"), ("tls-crt=a", "tls-crt")] {
            assert!(RedisUrl::parse_tls(&format!("db1?{query}")).unwrap_err().contains(why), "{query}");
        }
        assert!(RedisUrl::parse_tcp("db1?tls-ca=a").unwrap_err().contains("rediss://"));
    }

    #[test]
    fn sockets() {
        let read = RedisUrl::parse_unix("/run/a%20b.sock?db=2&user=bob&pass=p%26w").unwrap();
        assert_eq!(read.endpoint, Endpoint::Unix("/run/a b.sock".into()));
        assert_eq!((read.db, read.user.as_deref(), read.password.as_deref()), (2, Some("bob"), Some("p&w")));
        assert_eq!(read.to_string(), "unix:///run/a b.sock?db=2");
        for text in ["", "/", "run/x", "host/run/x", "/x?db=x", "/x?database=3", "/x#y", "/x?pass=hunter2%z"] {
            let error = RedisUrl::parse_unix(text).expect_err(text);
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn a_name_has_no_login() {
        let read = RedisUrl::parse_tcp("bob:hunter2@[::1]:7/3").unwrap();
        assert_eq!(read.to_string(), "redis://[::1]:7/3");
        assert_eq!(format!("{read:?}"), "redis://[::1]:7/3");
        assert!(read.password.is_some());
    }
}
