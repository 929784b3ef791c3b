//! Scans one server for keys that are in use or have a log. It recognises rlock's locks by the helper keys stored
//! beside them, whose names contain `:rlock1:`.

use std::collections::HashSet;
use std::time::Duration;

use redis::{ConnectionLike as _, Value, cmd};

use super::other_keys::OtherKeys;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Refused};
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::errors::BYPASS_PROXY;
use crate::store::redis::client::reply::items;
use crate::store::redis::layout::{BUILD_KEY, LOG_KEYS, ONCE_KEY, key_of};
use crate::store::redis::{Redis, inspect};
use crate::store::{Found, KeyStatus, Scope, StoreError, StoreResult, Visit, bulk, glob};

/// Keys per SCAN: a few milliseconds of server time. `cargo bench --bench load` measures it.
const STEP: u64 = 3000;
/// After this many keys the search may be long, so fetch the total to show progress.
const FEW: u64 = 10 * STEP;

/// The state of a key search across one or more servers.
pub(in crate::store::redis) struct Search<'a> {
    wanted: Scope,
    pattern: Option<&'a str>,
    /// The timeout of one request.
    step: Duration,
    /// Keys that have left the cluster node on which they were found, or are leaving it.
    pub(in crate::store::redis) redirected: Vec<Key>,
    /// Roughly how many keys were scanned.
    searched: u64,
    /// The keys already inspected. SCAN may return a key twice.
    inspected: HashSet<Key>,
    reported: HashSet<Key>,
    refused: Option<StoreError>,
    any_readable: bool,
    others: OtherKeys,
}

impl<'a> Search<'a> {
    pub(in crate::store::redis) fn new(wanted: Scope, pattern: Option<&'a str>, step: Duration) -> Self {
        Self {
            wanted,
            pattern,
            step,
            redirected: Vec::new(),
            searched: 0,
            inspected: HashSet::new(),
            reported: HashSet::new(),
            refused: None,
            any_readable: false,
            others: OtherKeys::default(),
        }
    }

    /// Whether a partial result is an error. An export must not silently omit keys.
    pub(in crate::store::redis) fn must_be_whole(&self) -> bool {
        self.wanted == Scope::Recorded
    }

    /// Returns a warning about matching keys of other programs that cannot be listed.
    pub(in crate::store::redis) fn warning(&self) -> Option<String> {
        self.others.warning()
    }

    /// Returns a matching key that is not reported because a library keeps it beside its locks.
    pub(in crate::store::redis) fn side_key(&self) -> Option<String> {
        self.others.side_key()
    }

    /// Reports the keys of other programs. Fails if this user could read none of the keys that were found.
    pub(in crate::store::redis) fn finish(self, each: Visit<'_>) -> StoreResult<()> {
        let refused = self.refused.or_else(|| self.others.refusal());
        let others = self.others.into_keys();
        if let Some(error) = refused
            && !self.any_readable
            && others.is_empty()
        {
            return Err(error);
        }
        others.into_iter().all(|other| each(Found::Other(other)));
        Ok(())
    }

    /// Searches one server. Returns false if `each` has ended the search.
    pub(in crate::store::redis) fn scan_node(&mut self, store: &mut Redis, each: Visit<'_>) -> StoreResult<bool> {
        // The literal prefix needs no escaping, because it contains no glob characters.
        let sides = |side| format!("{}*:rlock1:{side}*", glob::literal_prefix(self.pattern));
        let glob = match self.wanted {
            Scope::InUse => sides("token"),
            Scope::Logged => sides("log"),
            Scope::Either | Scope::InUseOrBlocked => sides("[tl]o"),
            Scope::Recorded => sides("[lob]"),
            Scope::InUseOrOther => glob::coarse(self.pattern),
        };
        let mut cursor = "0".to_owned();
        let mut total = None;
        loop {
            if self.searched == FEW && store.client.is_alone() {
                total = size(store, self.step)?;
            }
            if !each(Found::Progress(self.searched, total)) {
                return Ok(false);
            }
            let (next, names) = scan(store, &cursor, &glob, self.step)?;
            self.searched += STEP;
            if self.wanted == Scope::InUseOrOther {
                self.others.add(&mut store.client, self.pattern, &names, self.step)?;
            }
            if !self.report(store, &names, each)? {
                return Ok(false);
            }
            if next == "0" {
                return Ok(true);
            }
            cursor = next;
        }
    }

    /// Calls `each` for the locks that the scanned Redis `names` belong to. Returns false if `each` ends the search.
    fn report(&mut self, store: &mut Redis, names: &[Vec<u8>], each: Visit<'_>) -> StoreResult<bool> {
        let mut candidates = if self.wanted.has_keys_in_use() { self.keys_with(&["token"], names) } else { Vec::new() };
        if self.wanted.has_blocked_jobs() {
            candidates.extend(self.keys_with(&LOG_KEYS, names));
        }
        candidates.retain(|key| self.inspected.insert(key.clone()));
        for keys in candidates.chunks(bulk::MOST_KEYS) {
            for (key, status) in self.inspect(store, keys)? {
                self.reported.insert(key.clone());
                if !each(Found::Key(key, status)) {
                    return Ok(false);
                }
            }
        }
        let mut logged = if self.wanted.has_logged_keys() { self.keys_with(&LOG_KEYS, names) } else { Vec::new() };
        if self.wanted == Scope::Recorded {
            logged.extend(self.keys_with(&[ONCE_KEY, BUILD_KEY], names));
        }
        logged.retain(|key| self.reported.insert(key.clone()));
        Ok(logged.into_iter().all(|key| each(Found::Key(key, KeyStatus::default()))))
    }

    /// Returns the matching locks that have a helper key among `names`, of a kind in `sides`, such as `token`.
    fn keys_with(&self, sides: &[&str], names: &[Vec<u8>]) -> Vec<Key> {
        let names = names.iter().filter_map(|name| str::from_utf8(name).ok());
        let keys = names.filter_map(|name| sides.iter().find_map(|side| key_of(name, side)));
        keys.filter(|key| glob::selects(self.pattern, key.as_str())).collect()
    }

    /// Returns the status of each of `keys` that is in use and readable by this user.
    fn inspect(&mut self, store: &mut Redis, keys: &[Key]) -> StoreResult<Vec<(Key, KeyStatus)>> {
        let deadline = BootInstant::now() + self.step;
        let statuses = store.client.read_keys((Purpose::Inspect, keys.first()), deadline, |connection, mode| {
            inspect::statuses(connection, mode, keys)
        })?;
        let mut in_use = Vec::new();
        for (key, status) in keys.iter().zip(statuses) {
            if status.as_ref().is_err_and(|err| store.client.redirect_in(err).is_some()) {
                self.redirected.push(key.clone());
                continue;
            }
            // Fail if MULTI or TIME is denied: the result would silently list only other programs' locks.
            let sees_no_claims =
                self.wanted != Scope::InUseOrOther && status.as_ref().is_err_and(inspect::lacks_multi_or_time);
            self.any_readable |= status.is_ok();
            match status.map_err(|err| store.client.context(Some(key), Purpose::Inspect).explain(&err, None)) {
                // Skip a denied key, which may belong to another user.
                Err(error @ StoreError { kind: Refused, .. }) if !sees_no_claims => self.refused = Some(error),
                Ok(status) if status.is_unknown() => {}
                status => in_use.push((key.clone(), status?)),
            }
        }
        Ok(in_use)
    }
}

/// Sends one SCAN, and returns the next cursor and the names found. A repeated disconnect is taken to mean that SCAN is
/// refused only if the connection worked just before, since a dying server also disconnects.
fn scan(store: &mut Redis, cursor: &str, glob: &str, step: Duration) -> StoreResult<(String, Vec<Vec<u8>>)> {
    let was_closed = store.facts.has_closed_on_scan();
    let mut is_closed = false;
    let found = store.client.request((Purpose::List, None), BootInstant::now() + step, |connection| {
        if was_closed {
            // Even an error reply proves that the connection works.
            connection.req_packed_command(&cmd("PING").get_packed_command())?;
        }
        let found = cmd("SCAN").arg(cursor).arg("MATCH").arg(glob).arg("COUNT").arg(STEP).query(connection);
        let found: Value = found.inspect_err(|err| is_closed = err.is_connection_dropped())?;
        // Envoy passes one cursor to all its shards, and returns a cursor and names per shard, flat or nested.
        let is_per_shard = matches!(items(&found), [Value::Array(_), ..] | [_, _, _, ..]);
        Ok(if is_per_shard { None } else { Some(redis::from_redis_value(found)?) })
    });
    store.facts.note_scan(found.is_ok(), is_closed);
    let unusable =
        |what| Config.error(format!("{} {what} SCAN, which list needs; {BYPASS_PROXY}", store.client.name()));
    if store.facts.lacks_scan() {
        return Err(unusable("closes the connection on"));
    }
    found?.ok_or_else(|| unusable("cannot join its shards' replies to"))
}

/// The number of keys in the database, if this user may ask for it.
fn size(store: &mut Redis, step: Duration) -> StoreResult<Option<u64>> {
    match store
        .client
        .request((Purpose::List, None), BootInstant::now() + step, |connection| cmd("DBSIZE").query(connection))
    {
        Err(StoreError { kind: Refused | Config, .. }) => Ok(None),
        size => size.map(Some),
    }
}
