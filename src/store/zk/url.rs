//! The URL `zk://[user[:password]@]host[:port],…[/chroot][?layout=…]`, and the paths of keys below it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::Zk;
use super::layout::{self, Recipe};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::servers::Server;
use crate::net::tls::TlsFiles;
use crate::store::StoreErrorKind::{Config, Indeterminate};
use crate::store::access::PasswordSource;
use crate::store::endpoints::Endpoints;
use crate::store::records::Recorded;
use crate::store::{Access, Backend, BackendUrl, Options, StoreError, StoreResult};
use crate::text::decode;

/// The prefix of a percent-encoded node name. No key contains it, so all other names stay as other clients write them.
const ENCODED: &str = ":rlock1:";

/// An ensemble, and how locks are laid out in it.
#[derive(Clone, Debug)]
pub(crate) struct ZkUrl {
    pub(super) endpoints: Endpoints,
    /// The path under which all keys lie, or empty for the root.
    pub(super) chroot: String,
    pub(super) recipe: Recipe,
}

impl ZkUrl {
    /// Parses the part after `zk://` or `zks://`. The error completes the sentence "the URL …".
    pub(crate) fn parse(rest: &str, is_tls: bool) -> Result<Self, String> {
        let mut recipe = None;
        let endpoints = Endpoints::parse(rest, ("zk", if is_tls { 2281 } else { 2181 }), is_tls, |name, value| {
            if name != "layout" {
                return Ok(false);
            }
            let parsed = Recipe::parse(value)?;
            if recipe.is_some() {
                return Err("has `layout` twice; remove one".into());
            }
            recipe = Some(parsed);
            Ok(true)
        })?;
        if endpoints.password.is_some() && endpoints.user.is_none() {
            return Err("has a password but no user; write zk://user:password@host".into());
        }
        let chroot = decode(endpoints.path.trim_end_matches('/'))
            .filter(|path| path.split('/').skip(1).all(is_legal))
            .ok_or("has a chroot that is not a ZooKeeper path; write zk://host/locks")?;
        Ok(Self { endpoints, chroot, recipe: recipe.unwrap_or(Recipe::Mutex) })
    }

    /// Returns `user:password` if there is a login. `hint` is appended to the error if only one of the two is given.
    pub(super) fn credentials(
        &self,
        source: &mut PasswordSource,
        hint: &str,
        deadline: BootInstant,
    ) -> StoreResult<Option<String>> {
        let password = source.read(false, deadline)?;
        match (&self.endpoints.user, password) {
            (None, None) => Ok(None),
            (Some(user), Some(password)) => Ok(Some(format!("{user}:{password}"))),
            _ => Err(Config.error(format!(
                "{self}: a login needs both a user (zk://user@host) and a password (--password-file){hint}"
            ))),
        }
    }

    /// The path of a key. A leading slash is optional, so that a path can be copied from another client's code.
    pub(super) fn path(&self, key: &Key) -> String {
        let names = key.as_str().strip_prefix('/').unwrap_or(key.as_str()).split('/');
        names.fold(self.chroot.clone(), |path, name| {
            let is_reserved = path.is_empty() && name == "zookeeper" || layout::is_reserved(name);
            if is_legal(name) && !is_reserved {
                format!("{path}/{name}")
            } else {
                // The last colon keeps the name from ending in a sequence number.
                format!("{path}/{ENCODED}{}:", utf8_percent_encode(name, NON_ALPHANUMERIC))
            }
        })
    }

    /// The text of the key that has this path.
    pub(super) fn key_at(&self, path: &str) -> String {
        let decoded = |name: &str| decode(name.strip_prefix(ENCODED)?.strip_suffix(':')?);
        let names = path.strip_prefix(&self.chroot).unwrap_or(path).split('/').skip(1);
        let names: Vec<_> = names.map(|name| decoded(name).unwrap_or_else(|| name.into())).collect();
        format!("{}{}", if names.first().is_some_and(String::is_empty) { "/" } else { "" }, names.join("/"))
    }
}

/// Whether the server accepts this as the name of a node.
fn is_legal(name: &str) -> bool {
    let is_banned = |c: char| c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    !matches!(name, "" | "." | "..") && !name.contains(is_banned)
}

impl fmt::Display for ZkUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.endpoints, self.endpoints.path.trim_end_matches('/'))?;
        // Only the semaphore layout is part of the store's name: the other layouts share a queue, and so are one store.
        if self.recipe == Recipe::Semaphore { write!(f, "?layout={}", self.recipe.name()) } else { Ok(()) }
    }
}

impl BackendUrl for ZkUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend> {
        Box::new(Recorded::new(Zk::new(self, options, cancel), options))
    }

    fn canonical(&self, key: &Key) -> Option<Key> {
        Key::parse(&self.key_at(&self.path(key))).ok()
    }

    fn canonical_pattern<'a>(&self, pattern: &'a str) -> &'a str {
        pattern.strip_prefix('/').unwrap_or(pattern)
    }

    /// Returns how long a dead holder can block its key after an outage. Sessions expire on a tick, 2 s by default.
    fn blocks_after_outage(&self, ttl: Duration) -> Option<Duration> {
        Some(ttl + Duration::from_secs(2))
    }

    fn servers(&self) -> Vec<Server> {
        self.endpoints.servers()
    }

    fn login(&self) -> Option<String> {
        Some(format!("{}@{}", self.endpoints.user.as_deref().unwrap_or_default(), self.endpoints))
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

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        (error.kind == Indeterminate).then_some("check that a majority of the ensemble is up")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_named_without_its_login_or_refused_with_the_way_out() {
        let url = ZkUrl::parse("u:hunter2@a,b:7/x/y/?layout=kazoo", false).unwrap();
        assert_eq!((url.to_string().as_str(), url.recipe), ("zk://a:2181,b:7/x/y", Recipe::Kazoo));
        for (bad, message) in [("a/x//y", "chroot"), ("a/..", "chroot"), ("a?layout=x", "kazoo"), (":p@a", "no user")] {
            assert!(ZkUrl::parse(bad, false).unwrap_err().contains(message), "{bad}");
        }
    }

    #[test]
    fn every_key_has_a_legal_path_that_reads_back() {
        let url = ZkUrl::parse("a", false).unwrap();
        let path = |key| url.path(&Key::parse(key).unwrap());
        assert_eq!(["a/job:5%", "/a/job:5%"].map(path), ["/a/job:5%"; 2]);
        for key in ["/", "//a", "a/", "a/../b", "zookeeper", "a/lock-0000000001", "block-0000000001", "🔒"] {
            let path = path(key);
            assert!(path[1..].split('/').all(|name| is_legal(name) && !layout::is_reserved(name)), "{path}");
            assert_eq!(url.key_at(&path), key);
        }
    }
}
