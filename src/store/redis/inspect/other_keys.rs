//! Collects other programs' keys from a scan, in bounded memory. Reads only their expiries.

use std::collections::BTreeSet;
use std::time::Duration;

use redis::{Value, cmd};

use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::reads::read;
use crate::store::redis::libraries;
use crate::store::{OtherKey, StoreError, StoreResult, glob};
use crate::suggestion;
use crate::text::shown_bytes;

/// How many expiries one request reads.
const KEYS_AT_ONCE: usize = 500;
/// How many columns of a name a warning shows.
const MOST_SHOWN: usize = 200;
/// The reply to PTTL for a key without an expiry.
const NO_EXPIRY: Value = Value::Int(-1);

#[derive(Default)]
pub(super) struct OtherKeys {
    first: BTreeSet<OtherKey>,
    /// Why this user may not read one of the keys.
    refusal: Option<StoreError>,
    /// The first matching name that is not a valid rlock key, for the warning.
    invalid_name: Option<Vec<u8>>,
    /// The first matching key that a library keeps beside its locks.
    side_key: Option<String>,
}

impl OtherKeys {
    /// Adds the scanned `names` that match `pattern`, except for the helper keys that are stored beside a lock.
    pub(super) fn add(
        &mut self,
        client: &mut Client,
        pattern: Option<&str>,
        names: &[Vec<u8>],
        timeout: Duration,
    ) -> StoreResult<()> {
        let keys: Vec<_> = names.iter().filter_map(|name| self.select(pattern, name)).collect();
        for keys in keys.chunks(KEYS_AT_ONCE) {
            let requests: Vec<_> = keys.iter().map(|key| (key, vec![cmd("PTTL").arg(key.as_str()).clone()])).collect();
            let replies =
                client.read_keys((Purpose::List, keys.first()), BootInstant::now() + timeout, |connection, mode| {
                    read(connection, *mode, &requests)
                })?;
            for (key, reply) in keys.iter().zip(replies) {
                match reply {
                    Value::ServerError(error) if error.code() == "NOPERM" => {
                        let explain = || client.context(Some(key), Purpose::Inspect).explain(&error.into(), None);
                        self.refusal.get_or_insert_with(explain);
                    }
                    // Keep the key on other errors: the caller inspects it, and follows a redirect or reports the
                    // error.
                    reply => self.keep(OtherKey { expires: reply != NO_EXPIRY, key: key.clone() }),
                }
            }
        }
        Ok(())
    }

    fn select(&mut self, pattern: Option<&str>, name: &[u8]) -> Option<Key> {
        let text = String::from_utf8_lossy(name);
        if text.contains(":rlock1:") || !glob::selects(pattern, &text) {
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
