//! The public [`StoreUrl`] trait of earlier releases, which is frozen. rlock uses [`BackendUrl`].

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::store::Store;
use super::to_store::ToStore;
use crate::claim::ClaimId;
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::tls::TlsFiles;
use crate::registry::Url;
use crate::store::consul::ConsulUrl;
use crate::store::zk::ZkUrl;
use crate::store::{Access, BackendUrl, ClientSettings, Options, StoreError};

/// A parsed URL of one kind of store. `Display` names the store for messages; neither it nor `Debug` shows a secret.
pub trait StoreUrl: fmt::Debug + fmt::Display + Send + Sync {
    /// Opens the store, which connects at its first request. `cancel` ends its requests and waits.
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Store>;

    /// The canonical form of `key`, if the store accepts several for the same lock.
    fn canonical(&self, _key: &Key) -> Option<Key> {
        None
    }

    /// Identifies the server and the user that a password would go to; `None` if the store has no login.
    fn login(&self) -> Option<String> {
        None
    }

    /// Identifies the server, whatever the database and login; `None` if it cannot be a member of a quorum.
    fn voter(&self) -> Option<String> {
        None
    }

    /// Whether the URL contains a password.
    fn has_password(&self) -> bool {
        false
    }

    /// The files that the URL names, for each server or group of servers that is reached over TLS.
    fn tls(&self) -> Vec<TlsFiles> {
        Vec::new()
    }

    /// The URL's access settings other than files, for each server or group of servers that is reached over TLS.
    #[doc(hidden)]
    fn tls_access(&self) -> Vec<Access> {
        Vec::new()
    }

    /// The same URL, with `defaults` where it has no setting of its own; `None` if the store has no server.
    #[doc(hidden)]
    fn with_access(&self, _defaults: &Access) -> Option<Arc<dyn StoreUrl>> {
        None
    }

    /// Reads settings from the environment variables of the store's own client, such as `etcdctl`. The error is a
    /// sentence about an invalid variable.
    #[doc(hidden)]
    fn client_settings(&self) -> Result<ClientSettings, String> {
        Ok(ClientSettings::default())
    }

    /// The environment variables that the store's own lock client would set for a command. Each of the `claims` is a
    /// key, a claim id and a token.
    #[doc(hidden)]
    fn command_variables(&self, _claims: &[(&Key, ClaimId, u64)]) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Advice for the user after retries have ended in `error`; `None` if there is nothing to add to the error's text.
    fn advice(&self, _error: &StoreError) -> Option<&'static str> {
        None
    }

    /// How long a lease of `ttl` can block its key after an outage; `None` unless the store restarts its leases then.
    fn blocks_after_outage(&self, _ttl: Duration) -> Option<Duration> {
        None
    }

    /// Returns the server's ACL command that permits `subcommands` (all, if empty) on the keys that match the glob.
    fn acl(&self, _pattern: &str, _subcommands: &[String], _options: &Options) -> Result<String, Error> {
        Err(ExitKind::Config.error(format!("{self} has no ACL that rlock prints; name a Redis server with --url")))
    }

    /// A shell command with which the user can delete another program's key that rlock will not remove.
    fn removal_command(&self, _key: &Key, _options: &Options) -> Option<String> {
        None
    }
}

/// The URL types that library users can obtain. Each implements [`StoreUrl`] through its [`BackendUrl`].
trait Released: fmt::Debug + fmt::Display + Send + Sync {
    fn url(&self) -> &dyn BackendUrl;
}

impl Released for Arc<dyn BackendUrl> {
    fn url(&self) -> &dyn BackendUrl {
        self.as_ref()
    }
}

impl Released for ConsulUrl {
    fn url(&self) -> &dyn BackendUrl {
        self
    }
}

impl Released for ZkUrl {
    fn url(&self) -> &dyn BackendUrl {
        self
    }
}

#[deny(clippy::missing_trait_methods)]
impl<T: Released> StoreUrl for T {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Store> {
        ToStore::boxed(self.url().open(options, cancel))
    }

    fn canonical(&self, key: &Key) -> Option<Key> {
        self.url().canonical(key)
    }

    fn login(&self) -> Option<String> {
        self.url().login()
    }

    fn voter(&self) -> Option<String> {
        self.url().voter()
    }

    fn has_password(&self) -> bool {
        self.url().has_password()
    }

    fn tls(&self) -> Vec<TlsFiles> {
        self.url().tls()
    }

    fn tls_access(&self) -> Vec<Access> {
        self.url().tls_access()
    }

    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn StoreUrl>> {
        Some(Arc::new(self.url().with_access(defaults)?))
    }

    fn client_settings(&self) -> Result<ClientSettings, String> {
        self.url().client_settings()
    }

    fn command_variables(&self, claims: &[(&Key, ClaimId, u64)]) -> Vec<(String, String)> {
        self.url().command_variables(claims)
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        self.url().advice(error)
    }

    fn blocks_after_outage(&self, ttl: Duration) -> Option<Duration> {
        self.url().blocks_after_outage(ttl)
    }

    fn acl(&self, pattern: &str, subcommands: &[String], options: &Options) -> Result<String, Error> {
        self.url().acl(pattern, subcommands, options)
    }

    fn removal_command(&self, key: &Key, options: &Options) -> Option<String> {
        self.url().removal_command(key.as_str(), options)
    }
}

impl Deref for Url {
    type Target = dyn StoreUrl;

    fn deref(&self) -> &Self::Target {
        self.backend()
    }
}
