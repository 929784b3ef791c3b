//! The list of stores: which scheme names which, and how each is opened.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::claim::{ClaimOptions, Limit};
use crate::exit::{Error, ExitKind};
use crate::store::etcd::EtcdUrl;
use crate::store::postgres::{Dialect, PostgresUrl};
use crate::store::redis::Deployment;
use crate::store::{Access, Backend, BackendUrl, Requirement, consul, local, quorum, redis, zk};

/// Parses the rest of a URL after its prefix.
type Parse = fn(&str) -> Result<Url, String>;

/// The URL prefixes and their parsers. The first prefix that matches, ignoring case, wins.
const STORES: &[(&[&str], Parse)] = &[
    (&["local:///"], |rest| local::LocalUrl::parse(&format!("/{rest}")).map(Url::new)),
    (&["local://"], |_| Err("names a host, but the local store has none; write local: or local:/path".into())),
    (&["local:"], |rest| local::LocalUrl::parse(rest).map(Url::new)),
    (&["zk://"], |rest| zk::ZkUrl::parse(rest, false).map(Url::new)),
    (&["zks://"], |rest| zk::ZkUrl::parse(rest, true).map(Url::new)),
    (&["consul://"], |rest| consul::ConsulUrl::parse(rest, false).map(Url::new)),
    (&["consuls://"], |rest| consul::ConsulUrl::parse(rest, true).map(Url::new)),
    (&["redis://", "valkey://"], |rest| redis::RedisUrl::parse_tcp(rest).map(Url::new)),
    (&["rediss://", "valkeys://"], |rest| redis::RedisUrl::parse_tls(rest).map(Url::new)),
    (&["redis+sentinel://", "valkey+sentinel://"], |rest| Deployment::parse_sentinel(rest, false).map(Url::new)),
    (&["rediss+sentinel://", "valkeys+sentinel://"], |rest| Deployment::parse_sentinel(rest, true).map(Url::new)),
    (&["sentinel://", "redis-sentinel://"], |_| {
        Err("has another client's scheme; write redis+sentinel://HOSTS/SERVICE".into())
    }),
    (&["redis+cluster://", "valkey+cluster://"], |rest| Deployment::parse_cluster(rest, false).map(Url::new)),
    (&["rediss+cluster://", "valkeys+cluster://"], |rest| Deployment::parse_cluster(rest, true).map(Url::new)),
    (&["postgres://", "postgresql://"], |rest| PostgresUrl::parse(rest).map(Url::new)),
    // The schemes of Symfony and golang-migrate.
    (&["pgsql://", "pdo-pgsql://", "pgx://", "pgx4://", "pgx5://"], |rest| PostgresUrl::parse(rest).map(Url::new)),
    (&["postgresql+"], |rest| PostgresUrl::parse_as(after_driver(rest)?, Dialect::Python).map(Url::new)),
    // The schemes of Django.
    (&["postgis://", "psql://", "timescale://", "timescalegis://"], |rest| {
        PostgresUrl::parse_as(rest, Dialect::Python).map(Url::new)
    }),
    (&["ecto://"], |rest| PostgresUrl::parse_as(rest, Dialect::Ecto).map(Url::new)),
    (&["etcd://"], |rest| EtcdUrl::parse(rest, false).map(Url::new)),
    (&["etcds://"], |rest| EtcdUrl::parse(rest, true).map(Url::new)),
    (&["etcd:"], |rest| EtcdUrl::parse_bare(only_query(rest)?, false).map(Url::new)),
    (&["etcds:"], |rest| EtcdUrl::parse_bare(only_query(rest)?, true).map(Url::new)),
    (&["consul:"], |rest| consul::ConsulUrl::parse_bare(only_query(rest)?, false).map(Url::new)),
    (&["consuls:"], |rest| consul::ConsulUrl::parse_bare(only_query(rest)?, true).map(Url::new)),
    (&["unix://", "redis+unix://", "valkey+unix://"], |rest| redis::RedisUrl::parse_unix(rest).map(Url::new)),
    // The schemes of Celery.
    (&["redis+socket://", "socket://"], |rest| redis::RedisUrl::parse_unix(rest).map(Url::new)),
];

const FORMS: &str =
    "write local:, redis://host:6379, unix:///path, postgres://host/db, etcd://host, zk://host or consul://host";

/// Whether the store with this name takes several spellings for one key, such as `/a/b` and `a/b`.
pub(crate) fn merges_spellings(store: &str) -> bool {
    ["zk", "consul"].iter().any(|scheme| store.starts_with(scheme))
}

/// The path in the URL `text` of a local store, as it is written there.
pub(crate) fn local_path(text: &str) -> Option<&str> {
    let (scheme, path) = text.split_once(':')?;
    (scheme.eq_ignore_ascii_case("local") && !path.is_empty()).then_some(path)
}

/// The URL of any store.
#[derive(Clone, Debug)]
pub struct Url(Arc<dyn BackendUrl>);

impl Url {
    fn new(url: impl BackendUrl + 'static) -> Self {
        Self(Arc::new(url))
    }

    /// This user's default local store, and whether it can exist: a user without a home has none.
    pub fn local() -> (Self, bool) {
        let own = local::LocalUrl::own();
        let exists = own.no_home.is_none();
        (Self::new(own), exists)
    }

    /// Returns a placeholder Redis URL, for use when no server is configured yet.
    pub fn any_server() -> Result<Self, Error> {
        Self::parse("redis://localhost").map_err(|why| ExitKind::Software.error(why))
    }

    /// Parses one URL, or the space-separated URLs of a quorum. The error completes the sentence "the URL …" and
    /// repeats nothing that could be a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        // Reject URLs joined by `,` or `;`. The second URL, with its password, could be mistaken for part of a path.
        let is_scheme = |name: &str| name.trim_start().chars().all(|c| c.is_ascii_alphabetic() || c == '+');
        if text.split([',', ';']).skip(1).filter_map(|part| part.split_once("://")).any(|(name, _)| is_scheme(name)) {
            return Err(
                "has a scheme after a `,` or `;`; put spaces between the URLs of a quorum, and write the hosts \
                        of one store as SCHEME://host1,host2"
                    .into(),
            );
        }
        if text.to_ascii_lowercase().contains(",password=") && !text.contains('@') {
            return Err("is a connection string for .NET; write rediss://:PASSWORD@HOST:PORT, or redis:// if it has \
                        ssl=False"
                .into());
        }

        // A space may be part of a path, so the text is a list only if a later word has a scheme.
        let urls: Vec<_> = text.split(' ').filter(|url| !url.is_empty()).collect();
        if urls.iter().skip(1).any(|url| has_scheme(url)) {
            return quorum::QuorumUrl::parse(&urls, |one| Self::parse(one).map(|url| url.0)).map(Self::new);
        }
        for (prefixes, parse) in STORES {
            if let Some(rest) = prefixes.iter().find_map(|prefix| after_scheme(text, prefix)) {
                return parse(rest);
            }
        }
        Err(format!("has no known scheme; {FORMS}"))
    }

    /// Fills in the access settings that the URL lacks from `defaults`. See [`BackendUrl::with_access`].
    pub(crate) fn or_access(self, defaults: &Access) -> Self {
        self.0.with_access(defaults).map_or(self, Self)
    }

    /// Whether `other` names every server of this URL.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        let named = other.0.servers();
        self.0.servers().iter().all(|server| server.is_among(&named))
    }

    /// The store's name for messages, without user and password.
    pub fn name(&self) -> String {
        self.0.to_string()
    }
}

impl Deref for Url {
    type Target = dyn BackendUrl;

    fn deref(&self) -> &Self::Target {
        self.0.as_ref()
    }
}

/// Checks that only a query follows a bare scheme such as `etcd:`, whose address comes from environment variables.
fn only_query(rest: &str) -> Result<&str, String> {
    if rest.is_empty() || rest.starts_with('?') {
        Ok(rest)
    } else {
        Err(format!("has no `//` after its scheme; {FORMS}"))
    }
}

/// Skips the name of a driver and the `://`, in a scheme such as `postgresql+asyncpg://`.
fn after_driver(rest: &str) -> Result<&str, String> {
    let after_name = rest.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    after_name.strip_prefix("://").ok_or_else(|| format!("has no known scheme; {FORMS}"))
}

/// Expands a bare URL such as `etcd:` with its address from the environment, so that it means the same anywhere.
/// Returns `None` for any other URL.
pub(crate) fn with_address(text: &str) -> Option<String> {
    let (scheme, query) = text.split_once('?').unwrap_or((text, ""));
    if !scheme.ends_with(':') || scheme.contains('/') || has_scheme(scheme) {
        return None;
    }
    let name = Url::parse(scheme).ok()?.name();
    let separator = if name.contains('?') { '&' } else { '?' };
    Some(if query.is_empty() { name } else { format!("{name}{separator}{query}") })
}

fn has_scheme(text: &str) -> bool {
    text.contains("://") || after_scheme(text, "local:").is_some()
}

fn after_scheme<'a>(text: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

/// Joins URLs into one space-separated string; `None` if the list is empty, or one of several items is not a URL.
pub fn joined(urls: &[&str]) -> Option<String> {
    if let [url] = urls {
        return Some((*url).into());
    }
    let each = urls.iter().map(|url| (has_scheme(url) && url.trim() == *url).then(|| url.replace(' ', "%20")));
    Some(each.collect::<Option<Vec<_>>>()?.join(" ")).filter(|all| !all.is_empty())
}

/// Fails if the store cannot meet `requirement`. Sends no request.
pub(crate) fn require(store: &dyn Backend, requirement: Requirement) -> Result<(), Error> {
    let refusal = store.features().refusal(requirement);
    refusal.map_or(Ok(()), |why| Err(ExitKind::Config.error(format!("{}: {why}", store.name()))))
}

/// Fails if the store does not support the detached claims of `acquire`, which `renew` and `release` act on.
pub(crate) fn require_detached(store: &dyn Backend) -> Result<(), Error> {
    let features = store.features();
    let claim = Requirement::Claim { limit: Limit::EXCLUSIVE, ttl: features.least_ttl, detached: true, replicas: 0 };
    if features.detached { Ok(()) } else { require(store, claim) }
}

/// Refuses a `renew --ttl` that `acquire` would refuse, unless it is merely too short: no lease is ever shortened.
pub(crate) fn check_renewal(store: &dyn Backend, ttl: Duration) -> Result<(), Error> {
    let ttl = ttl.max(store.features().least_ttl);
    require(store, Requirement::Claim { limit: Limit::EXCLUSIVE, ttl, detached: true, replicas: 0 })
}

/// Returns the claim options to use on `store`. Drops an unsupported slot request, since permits work without slots.
/// Fails for an unsupported `--supersede` or `--next`.
pub(crate) fn check_options(store: &dyn Backend, options: ClaimOptions) -> Result<ClaimOptions, Error> {
    let features = store.features();
    let (option, others) = match options {
        ClaimOptions { supersede: true, .. } if !features.supersede => ("--supersede", "etcd, ZooKeeper, "),
        ClaimOptions { next: true, .. } if !features.next => ("--next", ""),
        _ => return Ok(ClaimOptions { wants_slot: options.wants_slot && features.slots, ..options }),
    };
    let why = if features.ordered { "orders waiters by their arrival alone" } else { "keeps no order among waiters" };
    let advice =
        format!("omit {option}, or use a local store, PostgreSQL, {others}one Redis server, Sentinel or Cluster");
    Err(ExitKind::Config.error(format!("{}: this store {why}; {advice}", store.name())))
}

/// Why the store would refuse an exclusive run with this lease and `--wait-replicas`, and what to do instead.
pub(crate) fn run_refusal(store: &dyn Backend, ttl: Duration, replicas: u32) -> Option<String> {
    store.features().refusal(Requirement::Claim { limit: Limit::EXCLUSIVE, ttl, detached: false, replicas })
}

/// Returns the local store that `--local-first` locks before `store`; `None` if `store` is itself local.
pub(crate) fn local_level(store: &dyn Backend) -> Option<Url> {
    store.features().other_hosts.then(|| Url::new(local::LocalUrl::first_level()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_store_has_a_directory_and_no_host() {
        let url = Url::parse("local:/x").expect("a URL");
        assert_eq!((url.name().as_str(), url.has_password()), ("local:/x", false));
        assert_eq!(Url::parse("local:").expect("a URL").name(), Url::local().0.name());
        for same in ["local:///x", "LOCAL:/x"] {
            assert_eq!(Url::parse(same).expect(same).name(), "local:/x");
        }
        for bad in ["local://host/x", "local:///", "local:x", "local:/x?db=1"] {
            assert!(Url::parse(bad).unwrap_err().contains("local:/"), "{bad}");
        }
    }

    #[test]
    fn urls_joined_by_commas_are_explained_without_their_passwords() {
        for first in ["redis://a,", "redis://a, ", "unix:///a,", "local:/a;"] {
            for scheme in ["redis", "REDIS"] {
                let message = Url::parse(&format!("{first}{scheme}://:hunter2@b")).unwrap_err();
                assert!(message.contains("put spaces") && !message.contains("hunter2"), "{message}");
            }
        }
        assert!(Url::parse("redis://:a,b@a unix:///b,c redis://c").is_ok());
    }

    #[test]
    fn urls_are_told_apart() {
        for (good, name) in [
            ("redis://db1", "redis://db1:6379"),
            ("REDIS://db1", "redis://db1:6379"),
            ("valkey://bob:hunter2@db1:7/2", "redis://db1:7/2"),
            ("unix:///run/r.sock?db=3", "unix:///run/r.sock?db=3"),
            ("rediss://db1/2?tls-ca=/ca.pem", "rediss://db1:6379/2"),
            ("valkeys://:hunter2@db1", "rediss://db1:6379"),
            ("valkey+sentinel://a/x?sentinel-password=hunter2", "redis+sentinel://a:26379/x"),
            ("valkeys+cluster://:hunter2@a,b", "rediss+cluster://a:6379,b:6379"),
            ("consuls://:hunter2@a/locks/?node=n", "consuls://a:8501/locks"),
            ("redis+unix:///r", "unix:///r"),
            ("valkey+unix:///r", "unix:///r"),
        ] {
            let url = Url::parse(good).expect(good);
            assert_eq!(url.name(), name);
            assert_eq!(url.has_password(), good.contains("hunter2"));
            assert!(!format!("{url:?}").contains("hunter2"));
        }
        for bad in
            ["", "db1:6379", "local", "redis:", "redis:/db1", "http://db1", "hunter2", "hunter2:x@db1", "hunter2://"]
        {
            let message = Url::parse(bad).unwrap_err();
            assert!(message.contains("redis://host") && !message.contains("hunter2"), "{message}");
        }
    }
}
