//! Collects other programs' keys from a scan, in bounded memory. Reads only their expiries.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use redis::{Value, cmd};

use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::reads::read;
use crate::store::redis::libraries;
use crate::store::{OtherKey, StoreError, StoreResult};
use crate::suggestion;
use crate::text::shown_bytes;

/// How many keys are collected before one request reads their expiries.
const KEYS_AT_ONCE: usize = 3000;
/// How many columns of a name a warning shows.
const MOST_SHOWN: usize = 200;
/// The reply to PTTL for a key without an expiry.
const NO_EXPIRY: Value = Value::Int(-1);

#[derive(Default)]
pub(super) struct OtherKeys {
    first: BTreeSet<OtherKey>,
    /// The keys whose expiries have yet to be read.
    unread: Vec<Key>,
    /// Why this user may not read one of the keys.
    refusal: Option<StoreError>,
    /// The first matching name that is not a valid rlock key, for the warning.
    invalid_name: Option<Vec<u8>>,
    /// The first matching key that a library keeps beside its locks.
    side_key: Option<String>,
}

impl OtherKeys {
    /// Adds the scanned `names` that are `wanted`, except for the helper keys that are stored beside a lock.
    pub(super) fn add(&mut self, names: &[Vec<u8>], wanted: impl Fn(&str) -> bool) {
        for name in names {
            let key = self.select(name, &wanted).filter(|key| self.may_be_kept(key));
            self.unread.extend(key);
        }
    }

    /// Whether `key` would be among the first keys if it never expired.
    fn may_be_kept(&self, key: &Key) -> bool {
        self.first.len() <= OtherKey::MOST || self.first.last().is_some_and(|last| last.expires || *key < last.key)
    }

    /// Reads the expiries of the added keys, once there are enough or the server's scan `is_over`.
    pub(super) fn read_expiries(&mut self, client: &mut Client, is_over: bool, timeout: Duration) -> StoreResult<()> {
        if self.unread.len() < if is_over { 1 } else { KEYS_AT_ONCE } {
            return Ok(());
        }
        let keys = mem::take(&mut self.unread);
        let requests: Vec<_> = keys.iter().map(|key| (key, vec![cmd("PTTL").arg(key.as_str()).clone()])).collect();
        let replies =
            client.read_keys((Purpose::List, keys.first()), BootInstant::now() + timeout, |connection, mode| {
                read(connection, *mode, &requests)
            })?;
        for (key, reply) in keys.into_iter().zip(replies) {
            match reply {
                Value::ServerError(error) if error.code() == "NOPERM" => {
                    let explain = || client.context(Some(&key), Purpose::Inspect).explain(&error.into(), None);
                    self.refusal.get_or_insert_with(explain);
                }
                // Keep the key on other errors: the caller inspects it, and follows a redirect or reports the error.
                reply => self.keep(OtherKey { expires: reply != NO_EXPIRY, key }),
            }
        }
        Ok(())
    }

    fn select(&mut self, name: &[u8], wanted: impl Fn(&str) -> bool) -> Option<Key> {
        let text = String::from_utf8_lossy(name);
        if text.contains(":rlock1:") || !wanted(&text) {
            return None;
        }
        if libraries::is_side_key(&text) {
            self.side_key.get_or_insert_with(|| text.into());
            return None;
        }
        let key = str::from_utf8(name).ok().and_then(|name| Key::parse(name).ok());
        if key.is_none() {
            self.invalid_name.get_or_insert_with(|| name.into());
        }
        key
    }

    fn keep(&mut self, key: OtherKey) {
        self.first.insert(key);
        if self.first.len() > OtherKey::MOST + 1 {
            self.first.pop_last();
        }
    }

    pub(super) fn side_key(&self) -> Option<String> {
        self.side_key.clone()
    }

    pub(super) fn refusal(&self) -> Option<StoreError> {
        self.refusal.clone()
    }

    /// Returns a warning if matching keys were skipped for an invalid name or a missing permission.
    pub(super) fn warning(&self) -> Option<String> {
        let invalid = self.invalid_name.iter().map(|name| {
            // A command line can carry neither a NUL nor, for rlock, invalid UTF-8.
            let typed =
                str::from_utf8(name).ok().filter(|name| name.len() <= OtherKey::LONGEST_NAME && !name.contains('\0'));
            let line =
                typed.map(|name| format!(" (to get its command, run: {})", suggestion::command("inspect", &[name])));
            format!(
                "rlock cannot use the names of some matching keys, such as `{}`; use redis-cli for those{}",
                shown_bytes(name, MOST_SHOWN),
                line.unwrap_or_default()
            )
        });
        let refused = self.refusal.iter().map(|why| format!("some matching keys are left out: {why}"));
        invalid.chain(refused).reduce(|first, second| format!("{first}; {second}"))
    }

    pub(super) fn into_keys(self) -> BTreeSet<OtherKey> {
        self.first
    }
}
