//! The URL `etcd://[user[:password]@]host[:port],…`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{Etcd, SCHEME_AND_PORT, layout, variables};
use crate::claim::ClaimId;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::servers::Server;
use crate::net::tls::TlsFiles;
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::endpoints::Endpoints;
use crate::store::records::Recorded;
use crate::store::{Access, Backend, BackendUrl, ClientSettings, Options, StoreError};

/// The URL of an etcd cluster.
#[derive(Debug)]
pub(crate) struct EtcdUrl(Endpoints);

impl EtcdUrl {
    /// Parses the part after `etcd://` or `etcds://`. The error completes the sentence "the URL …".
    pub(crate) fn parse(rest: &str, is_tls: bool) -> Result<Self, String> {
        let endpoints = Endpoints::parse(rest, SCHEME_AND_PORT, is_tls, |_, _| Ok(false))?;
        if endpoints.path.len() > 1 {
            return Err("has a path, which means nothing to etcd; make it part of the key".into());
        }
        Ok(Self(endpoints))
    }

    /// Parses the query after a bare `etcd:` or `etcds:`, taking the hosts from `ETCDCTL_ENDPOINTS`.
    pub(crate) fn parse_bare(query: &str, is_tls: bool) -> Result<Self, String> {
        let (hosts, wants_tls) = variables::address()?;
        let is_tls = is_tls || wants_tls;
        Self::parse(&hosts, is_tls).map_err(|why| variables::unusable(&why))?;
        Self::parse(&(hosts + query), is_tls)
    }
}

impl fmt::Display for EtcdUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl BackendUrl for EtcdUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend> {
        Box::new(Recorded::new(Etcd::new(self.0.clone(), options, cancel), options))
    }

    /// Returns how long a dead holder can block its key after an outage. A new leader restarts each lease, adds its
    /// election timeout (1 s by default), and looks for expired leases twice a second.
    fn blocks_after_outage(&self, ttl: Duration) -> Option<Duration> {
        Some(ttl + Duration::from_secs(2))
    }

    fn servers(&self) -> Vec<Server> {
        self.0.servers()
    }

    fn login(&self) -> Option<String> {
        Some(format!("{self} {:?}", self.0.user))
    }

    fn has_password(&self) -> bool {
        self.0.password.is_some()
    }

    fn tls(&self) -> Vec<TlsFiles> {
        self.0.tls.iter().cloned().collect()
    }

    fn tls_access(&self) -> Vec<Access> {
        self.0.tls_access()
    }

    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn BackendUrl>> {
        Some(Arc::new(Self(self.0.with_access(defaults))))
    }

    fn client_settings(&self) -> Result<ClientSettings, String> {
        variables::client_settings(&self.0)
    }

    /// Returns the variables that `etcdctl lock` sets.
    /// They can name only one key, so a run with several keys gets none.
    fn command_variables(&self, claims: &[(&Key, ClaimId, u64)]) -> Vec<(String, String)> {
        let [(key, id, token)] = claims else { return Vec::new() };
        let ticket = String::from_utf8_lossy(&layout::ticket_name(key, *id)).into();
        vec![("ETCD_LOCK_KEY".into(), ticket), ("ETCD_LOCK_REV".into(), token.to_string())]
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        (error.kind == Indeterminate)
            .then_some("check that most members are up (etcdctl endpoint health), and whether they want etcds://")
    }
}
