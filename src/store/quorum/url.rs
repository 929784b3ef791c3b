//! The servers of a quorum, and the one setting that all its clients must share.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Quorum;
use crate::exit::Error;
use crate::net::cancel::Cancel;
use crate::net::servers::Server;
use crate::net::tls::TlsFiles;
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::{Access, Backend, BackendUrl, Options, StoreError};
use crate::timing;

/// The default of `?quorum-max-ttl=`: ten times the default ttl, and still a bearable pause between two restarts.
const DEFAULT_MAX_TTL: Duration = Duration::from_secs(300);

/// The URLs of a quorum.
#[derive(Clone, Debug)]
pub(crate) struct QuorumUrl {
    /// The servers, sorted by name so that the order of the URLs does not matter.
    pub(super) servers: Vec<Arc<dyn BackendUrl>>,
    /// The longest lease, and how long a restarted server may not vote. `None` if the servers keep their data.
    pub(super) max_ttl: Option<Duration>,
}

impl QuorumUrl {
    /// Parses each of `urls` with `parse`. The error completes the sentence "the URL …".
    pub(crate) fn parse(
        urls: &[&str],
        parse: impl Fn(&str) -> Result<Arc<dyn BackendUrl>, String>,
    ) -> Result<Self, String> {
        let mut servers = Vec::<Arc<dyn BackendUrl>>::new();
        let mut limits = Vec::new();
        for (text, at) in urls.iter().zip(1..) {
            let url = take_max_ttl(text, &mut limits).and_then(|text| parse(&text));
            let url = url.map_err(|why| format!("of server {at} {why}"))?;
            if url.voter().is_none() {
                return Err(format!("of server {at} is {url}; a quorum takes single Redis servers, as in redis://db1"));
            }
            if servers.iter().any(|other| other.voter() == url.voter()) {
                return Err(format!("list names the server of {url} twice; a quorum needs independent servers"));
            }
            servers.push(url);
        }
        if urls.len().is_multiple_of(2) {
            let count = urls.len();
            let fewer = urls.len() - 1;
            return Err(format!(
                "list has {count} servers, which survive no more failures than {fewer}; a quorum needs an odd number, \
                 such as 3 or 5"
            ));
        }
        limits.dedup();
        if limits.len() > 1 {
            return Err("list has different values of `?quorum-max-ttl=`; give it once".into());
        }
        servers.sort_by_key(ToString::to_string);
        let max_ttl = limits.pop().unwrap_or(DEFAULT_MAX_TTL);
        Ok(Self { servers, max_ttl: (!max_ttl.is_zero()).then_some(max_ttl) })
    }
}

/// Moves the values of `?quorum-max-ttl=` to `limits`, and returns the rest of the URL.
fn take_max_ttl(text: &str, limits: &mut Vec<Duration>) -> Result<String, String> {
    let Some((server, query)) = text.split_once('?') else { return Ok(text.into()) };
    let mut others = Vec::new();
    for pair in query.split('&') {
        let Some(("quorum-max-ttl" | "quorum_max_ttl", value)) = pair.split_once('=') else {
            others.push(pair);
            continue;
        };
        let limit = value.parse().map(Duration::from_secs).or_else(|_| humantime::parse_duration(value)).ok();
        let limit = limit.filter(|most| most.is_zero() || (timing::LEAST_TTL..=timing::GREATEST_TTL).contains(most));
        limits.push(limit.ok_or("has an invalid `?quorum-max-ttl=`; give 2s to 24h, or 0 for durable servers")?);
    }
    Ok(if others.is_empty() { server.into() } else { format!("{server}?{}", others.join("&")) })
}

impl fmt::Display for QuorumUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
    }
}

impl BackendUrl for QuorumUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend> {
        Box::new(Quorum::new(self.clone(), options.clone(), cancel.clone()))
    }

    fn servers(&self) -> Vec<Server> {
        self.servers.iter().flat_map(|url| url.servers()).collect()
    }

    fn login(&self) -> Option<String> {
        self.servers.iter().map(|url| url.login()).collect()
    }

    fn has_password(&self) -> bool {
        self.servers.iter().any(|url| url.has_password())
    }

    fn tls(&self) -> Vec<TlsFiles> {
        self.servers.iter().flat_map(|url| url.tls()).collect()
    }

    fn tls_access(&self) -> Vec<Access> {
        self.servers.iter().flat_map(|url| url.tls_access()).collect()
    }

    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn BackendUrl>> {
        let servers = self.servers.iter().map(|url| url.with_access(defaults)).collect::<Option<_>>()?;
        Some(Arc::new(Self { servers, ..self.clone() }))
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        (error.kind == Indeterminate).then_some("check that the servers are up and reachable")
    }

    fn acl(&self, pattern: &str, subcommands: &[String], options: &Options) -> Result<String, Error> {
        // Collect every distinct ACL command, since the servers' users and databases may differ.
        let lines: Result<BTreeSet<_>, _> =
            self.servers.iter().map(|url| url.acl(pattern, subcommands, options)).collect();
        let steady_age = if self.max_ttl.is_some() { " '+memory|malloc-stats'" } else { "" };
        Ok(lines?.into_iter().map(|line| line + steady_age).collect::<Vec<_>>().join("\n"))
    }

    fn removal_command(&self, key: &str, options: &Options) -> Option<String> {
        let each: Option<Vec<_>> = self.servers.iter().map(|url| url.removal_command(key, options)).collect();
        each.map(|each| each.join("; "))
    }
}
