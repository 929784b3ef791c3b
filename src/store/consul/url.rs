//! `consul://[:token@]host[:8500],…[/prefix][?…]`, or `consul://[:token@]/socket[?prefix=…&…]`.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use percent_encoding::utf8_percent_encode;

use super::layout::ESCAPED;
use super::{Consul, variables};
use crate::claim::ClaimId;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::servers::Server;
use crate::net::tls::TlsFiles;
use crate::store::StoreErrorKind::{Config, Indeterminate};
use crate::store::endpoints::Endpoints;
use crate::store::records::Recorded;
use crate::store::{Access, Backend, BackendUrl, ClientSettings, Options, StoreError, StoreResult};
use crate::text::{decode, short, shown};
use crate::timing;

/// The lock delay of `consul lock`: how long a key stays blocked after its holder's session has ended.
const USUAL_DELAY: Duration = Duration::from_secs(15);
/// The longest time for which Consul blocks a key after its holder's session has ended (its "lock delay").
pub(super) const LONGEST_DELAY: Duration = Duration::from_secs(60);
/// The default of the servers' `session_ttl_min`.
const LEAST_TTL: Duration = Duration::from_secs(10);

/// The agents of one Consul datacenter, and how to lock there.
#[derive(Clone, Debug)]
pub(crate) struct ConsulUrl {
    pub(super) endpoints: Endpoints,
    /// What every key starts with: nothing, or a path that ends in a slash.
    pub(super) prefix: String,
    /// The node that sessions belong to, if not the agent's.
    pub(super) node: Option<String>,
    /// The `?dc=` parameter; `None` means the agent's datacenter. Likewise, `namespace` defaults to the ACL token's.
    pub(super) datacenter: Option<String>,
    pub(super) namespace: Option<String>,
    pub(super) least_ttl: Duration,
    lock_delay: Option<Duration>,
}

impl ConsulUrl {
    /// Parses the part after `consul://` or `consuls://`. The error completes the sentence "the URL …".
    pub(crate) fn parse(rest: &str, is_tls: bool) -> Result<Self, String> {
        let [mut node, mut datacenter, mut namespace, mut prefix] = [const { None }; 4];
        let mut least_ttl = LEAST_TTL;
        let mut lock_delay = None;
        let parameter = |name: &str, value: &str| {
            let text =
                |what| decode(value).filter(|text| !text.is_empty()).ok_or(format!("has no usable `{name}`; {what}"));
            match name {
                "lock-delay" => lock_delay = Some(duration(name, value, Duration::ZERO..=LONGEST_DELAY)?),
                "session-ttl-min" => least_ttl = duration(name, value, timing::LEAST_TTL..=timing::GREATEST_TTL)?,
                "node" => node = Some(text("name a node of Consul's catalog")?),
                "dc" => datacenter = Some(text("name a datacenter")?),
                "ns" => namespace = Some(text("name a namespace")?),
                "prefix" => prefix = Some(text("give a path, as in prefix=locks")?),
                _ => return Ok(false),
            }
            Ok(true)
        };
        let endpoints =
            Endpoints::parse_or_socket(rest, ("consul", if is_tls { 8501 } else { 8500 }), is_tls, parameter)?;
        if endpoints.user.is_some() {
            return Err("has a user, but Consul takes only an ACL token; put that into --password-file".into());
        }
        if prefix.is_some() && endpoints.path.len() > 1 {
            return Err("has both a path and `prefix`; remove one".into());
        }
        let prefix = prefix.or_else(|| decode(&endpoints.path)).filter(|path| !path.contains(char::is_control));
        let prefix = prefix.as_deref().and_then(folder);
        let prefix = prefix.ok_or("has a path that is no key prefix; write consul://host:8500/locks")?;
        Ok(Self { endpoints, prefix, node, datacenter, namespace, least_ttl, lock_delay })
    }

    /// Parses the query after a bare `consul:` or `consuls:`, taking the address from `CONSUL_HTTP_ADDR`.
    pub(crate) fn parse_bare(query: &str, is_tls: bool) -> Result<Self, String> {
        let (address, wants_tls) = variables::address(is_tls)?;
        let is_tls = is_tls || wants_tls;
        Self::parse(&address, is_tls).map_err(|why| variables::unusable(&why))?;
        let url = Self::parse(&(address + query), is_tls)?;
        Ok(Self { namespace: url.namespace.or(variables::namespace()?), ..url })
    }

    /// Returns the `dc` and `ns` query parameters, which select the datacenter and the namespace.
    pub(super) fn scope(&self) -> Vec<String> {
        let named = [("dc", &self.datacenter), ("ns", &self.namespace)].into_iter();
        named.filter_map(|(name, value)| Some(parameter(name, value.as_ref()?))).collect()
    }

    /// Whether a lease over [`LONGEST_DELAY`] would be unsafe, since Consul blocks the key of an ended session no
    /// longer than that. A URL that chooses a lock delay accepts that risk.
    pub(super) fn limits_ttl(&self) -> bool {
        self.node.is_none() && self.lock_delay.is_none()
    }

    /// The lock delay for a lease of `ttl`. Consul ends a session at once when its agent leaves the cluster. The holder
    /// may be unable to learn of that, so the delay has to cover the rest of its lease.
    pub(super) fn lock_delay(&self, ttl: Duration) -> Duration {
        self.lock_delay.unwrap_or(if self.node.is_some() { USUAL_DELAY } else { ttl.clamp(USUAL_DELAY, LONGEST_DELAY) })
    }

    /// Returns the prefix of the Consul keys that make up the lock on `key`.
    pub(super) fn dir(&self, key: &Key) -> StoreResult<String> {
        folder(key.as_str()).map(|own| self.prefix.clone() + &own).ok_or_else(|| {
            let key = shown(key.as_str(), 120);
            Config.error(format!("{self} takes a key as a path, and `{key}` leaves its root; omit the `..`"))
        })
    }
}

fn parameter(name: &str, value: &str) -> String {
    format!("{name}={}", utf8_percent_encode(value, ESCAPED))
}

/// Normalises a path as `consul lock` does, with a slash after each part; `None` if it leaves the root.
fn folder(path: &str) -> Option<String> {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            _ => parts.push([part, "/"]),
        }
    }
    Some(parts.concat().concat())
}

fn duration(name: &str, value: &str, range: RangeInclusive<Duration>) -> Result<Duration, String> {
    let parsed = value.parse().map(Duration::from_secs).or_else(|_| humantime::parse_duration(value));
    parsed.ok().filter(|parsed| range.contains(parsed)).ok_or_else(|| {
        format!("has a bad `{name}`; give a duration from {}s to {}", range.start().as_secs(), short(*range.end()))
    })
}

impl fmt::Display for ConsulUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.endpoints.path.trim_end_matches('/');
        let prefix = Some(self.prefix.trim_end_matches('/')).filter(|prefix| path.is_empty() && !prefix.is_empty());
        let query: Vec<_> = prefix.map(|prefix| parameter("prefix", prefix)).into_iter().chain(self.scope()).collect();
        write!(f, "{}{path}{}{}", self.endpoints, if query.is_empty() { "" } else { "?" }, query.join("&"))
    }
}

impl BackendUrl for ConsulUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend> {
        Box::new(Recorded::new(Consul::new(self, options, cancel), options))
    }

    fn canonical(&self, key: &Key) -> Option<Key> {
        Key::parse(folder(key.as_str())?.strip_suffix('/').unwrap_or(".")).ok()
    }

    fn canonical_pattern<'a>(&self, pattern: &'a str) -> &'a str {
        pattern.trim_start_matches('/')
    }

    /// Returns how long a dead holder can block its key: Consul keeps a session for twice its ttl,
    /// then the lock delay runs.
    fn blocks_after_outage(&self, ttl: Duration) -> Option<Duration> {
        Some(ttl * 2 + self.lock_delay(ttl))
    }

    fn servers(&self) -> Vec<Server> {
        self.endpoints.servers()
    }

    fn login(&self) -> Option<String> {
        Some(self.endpoints.to_string())
    }

    fn has_password(&self) -> bool {
        self.endpoints.password.is_some()
    }

    fn tls(&self) -> Vec<TlsFiles> {
        self.endpoints.tls.iter().cloned().collect()
    }

    fn tls_access(&self) -> Vec<Access> {
        self.endpoints.tls_access()
    }

    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn BackendUrl>> {
        Some(Arc::new(Self { endpoints: self.endpoints.with_access(defaults), ..self.clone() }))
    }

    fn client_settings(&self) -> Result<ClientSettings, String> {
        variables::client_settings(&self.endpoints)
    }

    fn command_variables(&self, _claims: &[(&Key, ClaimId, u64)]) -> Vec<(String, String)> {
        vec![("CONSUL_LOCK_HELD".into(), "true".into())]
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        (error.kind == Indeterminate)
            .then_some("check that the agent runs and has a leader: consul operator raft list-peers")
    }
}
