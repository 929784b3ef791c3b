//! The interface of a parsed store URL. None of its methods contacts a server.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{Access, Backend, ClientSettings, Options, StoreError};
use crate::claim::ClaimId;
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::servers::Server;
use crate::net::tls::TlsFiles;

/// A parsed URL of one kind of store. `Display` names the store for messages; neither it nor `Debug` shows a secret.
///
/// Only methods that most stores do not need have a default. Methods that decide where a secret goes never do.
pub trait BackendUrl: fmt::Debug + fmt::Display + Send + Sync {
    /// Opens the store, which connects at its first request. `cancel` ends its requests and waits.
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend>;

    /// The canonical form of `key`, if the store accepts several for the same lock.
    fn canonical(&self, _key: &Key) -> Option<Key> {
        None
    }

    /// The canonical spelling of a glob over keys.
    fn canonical_pattern<'a>(&self, pattern: &'a str) -> &'a str {
        pattern
    }

    /// Identifies the server and the user that a password would go to; `None` if the store has no login.
    fn login(&self) -> Option<String>;

    /// Identifies the server, whatever the database and login; `None` if it cannot be one of a quorum.
    fn voter(&self) -> Option<String> {
        None
    }

    /// The servers that the URL names.
    fn servers(&self) -> Vec<Server>;

    /// Whether the URL contains a password.
    fn has_password(&self) -> bool;

    /// The files that the URL names, for each server or group of servers that is reached over TLS.
    fn tls(&self) -> Vec<TlsFiles>;

    /// The URL's access settings, for each server or group of servers that is reached over TLS.
    fn tls_access(&self) -> Vec<Access>;

    /// The same URL, with `defaults` where it has no setting of its own; `None` if the store uses no such settings.
    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn BackendUrl>>;

    /// Reads the environment variables of the store's own client, such as `etcdctl`. The error names a bad variable.
    fn client_settings(&self) -> Result<ClientSettings, String> {
        Ok(ClientSettings::default())
    }

    /// Returns the environment variables that the store's own client would set for a command under these claims. Each
    /// claim comes with its token.
    fn command_variables(&self, _claims: &[(&Key, ClaimId, u64)]) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Returns troubleshooting advice for an `error` that retries did not fix, unless its text already has advice.
    fn advice(&self, error: &StoreError) -> Option<&'static str>;

    /// If an outage restarts the store's leases: how long one of `ttl` can block its key once the store has recovered.
    fn blocks_after_outage(&self, _ttl: Duration) -> Option<Duration> {
        None
    }

    /// The server's command that grants what `subcommands` (all, if empty) need on the keys that match the glob.
    fn acl(&self, _pattern: &str, _subcommands: &[String], _options: &Options) -> Result<String, Error> {
        Err(ExitKind::Config.error(format!("{self} has no ACL that rlock prints; name Redis or PostgreSQL with --url")))
    }

    /// A shell command that deletes another program's value at the key `name`, for when rlock will not remove it.
    fn removal_command(&self, _name: &str, _options: &Options) -> Option<String> {
        None
    }
}
