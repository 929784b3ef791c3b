//! Parses the URLs of Sentinel and Cluster. As in a server's URL, no error repeats what could be a password.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use super::Router;
use crate::exit::Error;
use crate::net::cancel::Cancel;
use crate::net::dial::Endpoint;
use crate::net::servers::Server;
use crate::net::tls::{TlsChecks, TlsFiles};
use crate::net::url::{AFTER_PASSWORD, UrlParts, parse_host};
use crate::store::redis::acl::rights::{CLUSTER, ROLE};
use crate::store::redis::url::RedisUrl;
use crate::store::{Access, Backend, BackendUrl, Options, StoreError};
use crate::text::{decode, decode_path, quoted};

const SENTINEL_PORT: u16 = 26_379;
const SENTINEL_FORM: &str = "write redis+sentinel://host1,host2,host3/SERVICE";

/// Servers whose masters have to be discovered.
#[derive(Clone, Debug)]
pub(crate) struct Deployment {
    /// The sentinels or cluster nodes that the URL names; at least one.
    pub(super) seeds: Vec<RedisUrl>,
    /// The name under which the sentinels monitor the master; `None` for a cluster.
    pub(super) service: Option<String>,
    /// The settings of every data server. Its endpoint is a placeholder.
    pub(super) data: RedisUrl,
    sentinel_password_file: Option<PathBuf>,
}

/// Splits a URL that may have several hosts. The path loses its first `/`.
fn split(rest: &str) -> Result<UrlParts<'_>, String> {
    let parts = UrlParts::split(rest)?;
    if parts.hosts.split(',').any(str::is_empty) {
        return Err("has an empty host; write the hosts as host1:port,host2:port".into());
    }
    Ok(UrlParts { path: parts.path.strip_prefix('/').unwrap_or(parts.path), ..parts })
}

/// The `sentinel-` parameters of a URL.
#[derive(Default)]
struct SentinelQuery {
    user: Option<String>,
    password: Option<String>,
    password_file: Option<PathBuf>,
    is_tls: Option<bool>,
    files: TlsFiles,
    checks: TlsChecks,
}

impl SentinelQuery {
    /// Takes the sentinels' parameters out of `query`, and returns the rest too.
    fn take(query: &str) -> Result<(Self, String), String> {
        let mut own = Self::default();
        let mut rest = Vec::new();
        for pair in query.split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let malformed = || format!("has an empty or malformed `{name}`; `%` is written %25");
            let text = || decode(value).filter(|text| !text.is_empty()).ok_or_else(malformed);
            match name {
                "sentinel-user" => own.user = Some(text()?),
                "sentinel-password" => own.password = Some(text()?),
                "sentinel-password-file" => own.password_file = Some(text().and_then(|_| decode_path(value))?),
                "sentinel-tls" if matches!(value, "yes" | "no") => own.is_tls = Some(value == "yes"),
                "sentinel-tls" => return Err("has a `sentinel-tls` that is neither yes nor no".into()),
                _ => {
                    let is_tls_file = own.files.set("sentinel-", name, value)?;
                    let is_tls_check = own.checks.set("sentinel-", name, value)?;
                    if !is_tls_file && !is_tls_check {
                        if own.password.is_some() && RedisUrl::parse_tls(&format!("master?{pair}")).is_err() {
                            return Err(AFTER_PASSWORD.into());
                        }
                        rest.push(pair);
                    }
                }
            }
        }
        if own.password.is_some() && own.password_file.is_some() {
            return Err("has both `sentinel-password` and `sentinel-password-file`; keep one".into());
        }
        own.checks.verify_if_ca(&own.files);
        Ok((own, rest.join("&")))
    }

    /// The sentinels' TLS settings, which default to the data servers'.
    fn tls(&self, data: Option<&TlsFiles>) -> Result<Option<TlsFiles>, String> {
        if self.is_tls.unwrap_or(data.is_some()) {
            // A sentinel certificate's key defaults to the certificate's own file, never to the data servers' key.
            let own = TlsFiles { key: self.files.key.clone().or(self.files.cert.clone()), ..self.files.clone() };
            Ok(Some(own.or(data.unwrap_or(&own))))
        } else if self.files == TlsFiles::default() && self.checks == TlsChecks::default() {
            Ok(None)
        } else {
            Err("has TLS settings for sentinels that are not encrypted; write rediss+sentinel:// or sentinel-tls=yes"
                .into())
        }
    }
}

impl Deployment {
    /// Parses the part after `redis+cluster://`. The error completes the sentence "the URL …".
    pub(crate) fn parse_cluster(rest: &str, is_tls: bool) -> Result<Self, String> {
        let parts = split(rest)?;
        let seed = |hosts| RedisUrl::of(UrlParts { hosts, ..parts.clone() }, is_tls.then(TlsFiles::default));
        let seeds: Vec<_> = parts.hosts.split(',').map(seed).collect::<Result<_, _>>()?;
        Ok(Self { data: seeds[0].clone(), seeds, service: None, sentinel_password_file: None })
    }

    /// Parses the part after `redis+sentinel://`. The error completes the sentence "the URL …".
    pub(crate) fn parse_sentinel(rest: &str, is_tls: bool) -> Result<Self, String> {
        let parts = split(rest)?;
        let (service, db) = parts.path.split_once('/').unwrap_or((parts.path, ""));
        // Reject `=`: the service name is printed in messages, and could contain a misplaced `&sentinel-password=`.
        if service.contains('=') {
            return Err("has a `=` in its service name; parameters begin with `?`".into());
        }
        let service = decode(service).filter(|name| !name.is_empty() && name.chars().all(|c| c.is_ascii_graphic()));
        let service = service.ok_or_else(|| format!("has no valid service name; {SENTINEL_FORM}"))?;
        let (own, query) = SentinelQuery::take(parts.query)?;
        let data = UrlParts { hosts: "master", path: db, query: &query, ..parts.clone() };
        let data = RedisUrl::of(data, is_tls.then(TlsFiles::default))?;
        let tls = own.tls(data.tls.as_ref())?;
        let seeds = parts.hosts.split(',').map(|host| {
            let (host, port) = parse_host(host, "redis+sentinel", SENTINEL_PORT)?;
            let user = own.user.clone();
            let password = own.password.clone();
            let access = Access { tls: own.checks.or(&data.access.tls), ..Access::default() };
            Ok(RedisUrl { endpoint: Endpoint::Tcp { host, port }, db: 0, user, password, tls: tls.clone(), access })
        });
        let seeds = seeds.collect::<Result<_, String>>()?;
        Ok(Self { seeds, service: Some(service), data, sentinel_password_file: own.password_file })
    }

    /// Creates a cluster deployment with `url` as its only seed.
    pub(super) fn of_node(url: RedisUrl) -> Self {
        Self { seeds: vec![url.clone()], service: None, data: url, sentinel_password_file: None }
    }

    /// The address of the data server at `endpoint`. Its certificate may be for any of the URL's hosts instead.
    pub(in crate::store::redis) fn node(&self, endpoint: &Endpoint) -> RedisUrl {
        self.announced(&self.data, endpoint)
    }

    /// Returns the URL of a discovered sentinel or cluster node at `endpoint`, with the seeds' settings.
    pub(super) fn peer(&self, endpoint: &Endpoint) -> RedisUrl {
        self.announced(&self.seeds[0], endpoint)
    }

    fn announced(&self, settings: &RedisUrl, endpoint: &Endpoint) -> RedisUrl {
        let mut url = RedisUrl { endpoint: endpoint.clone(), ..settings.clone() };
        for seed in &self.seeds {
            if let Endpoint::Tcp { host, .. } = &seed.endpoint {
                url.access.tls.aliases.push(host.clone());
            }
        }
        url
    }

    /// The commands that data servers must allow beyond those of a single server.
    pub(in crate::store::redis) fn commands(&self) -> &'static str {
        if self.service.is_some() { ROLE } else { CLUSTER }
    }

    /// The options for the servers that the URL names. Sentinels have their own login, and never get the data servers'
    /// password.
    pub(super) fn seed_options(&self, options: &Options) -> Options {
        if self.service.is_none() {
            return options.clone();
        }
        Options { password_file: self.sentinel_password_file.clone(), login_hint: None, ..options.clone() }
    }
}

/// The form used in messages: without logins.
impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seeds: Vec<_> = self.seeds.iter().map(|seed| RedisUrl { db: 0, ..seed.clone() }.to_string()).collect();
        let hosts: Vec<_> = seeds.iter().filter_map(|seed| Some(seed.split_once("://")?.1)).collect();
        let data = self.data.to_string();
        let hosts = hosts.join(",");
        let scheme = data.split(':').next().unwrap_or_default();
        match &self.service {
            None => write!(f, "{scheme}+cluster://{hosts}")?,
            Some(service) => write!(f, "{scheme}+sentinel://{hosts}/{service}")?,
        }
        if self.data.db == 0 { Ok(()) } else { write!(f, "/{}", self.data.db) }
    }
}

impl BackendUrl for Deployment {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend> {
        Box::new(Router::new(self.clone(), options.clone(), cancel.clone()))
    }

    fn servers(&self) -> Vec<Server> {
        let seeds = self.seeds.iter().flat_map(RedisUrl::servers);
        seeds.map(|seed| Server { service: self.service.clone(), ..seed }).collect()
    }

    fn login(&self) -> Option<String> {
        Some(format!("{:?} {:?} {}", self.seeds, self.service, self.data.login()?))
    }

    fn has_password(&self) -> bool {
        self.data.has_password() || self.seeds[0].has_password()
    }

    fn tls(&self) -> Vec<TlsFiles> {
        [self.data.tls(), self.seeds[0].tls()].concat()
    }

    fn tls_access(&self) -> Vec<Access> {
        [self.data.tls_access(), self.seeds[0].tls_access()].concat()
    }

    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn BackendUrl>> {
        let with = |url: &RedisUrl, defaults| RedisUrl { access: url.access.or(defaults), ..url.clone() };
        // Sentinels have their own login, so they do not inherit the password command.
        let for_sentinels = Access { password_command: None, ..defaults.clone() };
        let for_seeds = if self.service.is_some() { &for_sentinels } else { defaults };
        let seeds = self.seeds.iter().map(|seed| with(seed, for_seeds)).collect();
        Some(Arc::new(Self { seeds, data: with(&self.data, defaults), ..self.clone() }))
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        self.data.advice(error)
    }

    fn acl(&self, pattern: &str, subcommands: &[String], options: &Options) -> Result<String, Error> {
        self.data.acl_command(self.commands(), pattern, subcommands, options)
    }

    fn removal_command(&self, key: &str, options: &Options) -> Option<String> {
        let key = quoted(key);
        let Some(service) = &self.service else {
            return Some(format!("{} -c DEL {key}", self.seeds[0].redis_cli(options)));
        };
        // The master may change before the command is typed, so the command asks for it. The last -h and -p win.
        let sentinel = self.seeds[0].redis_cli(&self.seed_options(options));
        // Suggest nothing if the sentinel needs a password: command substitution would hide the prompt.
        if sentinel.ends_with("--askpass") {
            return None;
        }
        let find = format!("{sentinel} SENTINEL GET-MASTER-ADDR-BY-NAME {}", quoted(service));
        Some(format!("{} $(printf ' -h %s -p %s' $({find})) DEL {key}", self.data.redis_cli(options)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_default_ports_and_no_login() {
        let read =
            Deployment::parse_sentinel("app:hunter2@a,[::1],b:7/main/3?sentinel-password=hunter3", true).unwrap();
        assert_eq!(read.to_string(), "rediss+sentinel://a:26379,[::1]:26379,b:7/main/3");
        assert!(!format!("{read:?}").contains("hunter"));
        let seed = &read.seeds[2];
        assert_eq!((seed.user.as_deref(), seed.password.as_deref(), seed.db), (None, Some("hunter3"), 0));
        let read = Deployment::parse_cluster(":hun,ter2@a,b:7/0", false).unwrap();
        assert_eq!(read.to_string(), "redis+cluster://a:6379,b:7");
        assert_eq!(read.seeds[1].password.as_deref(), Some("hun,ter2"));
        assert_eq!(Deployment::parse_cluster("a,b/1", false).unwrap().to_string(), "redis+cluster://a:6379,b:6379/1");
    }

    #[test]
    fn a_bad_url_is_explained_without_its_secret() {
        for (text, why) in [
            ("", "empty host"),
            ("a,,b/main", "empty host"),
            ("a,b", "/SERVICE"),
            ("a/ma%0Ain", "/SERVICE"),
            ("a/main/x", "database"),
            ("app:hunter2/main", "port"),
            (":hun/ter2@a/main", "%2F"),
            ("a/main?sentinel-pass=hunter2", "`?sentinel-pass=`"),
            ("a/main?sentinel-password=hunter2%", "%25"),
            ("a/main?sentinel-password=hunter2&sentinel-password-file=f", "keep one"),
            ("a/main&sentinel-password=hunter2", "in the wrong place"),
            ("a/main?sentinel-password=hun&ter", "%26"),
            ("a/main?sentinel-tls=1", "yes nor no"),
            ("a/main?sentinel-tls-ca=f", "not encrypted"),
        ] {
            let error = Deployment::parse_sentinel(text, false).expect_err(text);
            assert!(error.contains(why) && !error.contains("ter2"), "{text}: {error}");
        }
    }
}
