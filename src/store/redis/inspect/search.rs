//! Scans one server for keys that are in use or have a log. It recognises rlock's locks by the helper keys stored
//! beside them, whose names contain `:rlock1:`.

use std::collections::HashSet;
use std::mem;
use std::time::Duration;

use redis::{ConnectionLike as _, Value, cmd};

use super::other_keys::OtherKeys;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Refused};
use crate::store::glob::GlobSet;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::errors::BYPASS_PROXY;
use crate::store::redis::client::reply::items;
use crate::store::redis::layout::{BUILD_KEY, LOG_KEYS, ONCE_KEY, key_of};
use crate::store::redis::{Redis, inspect};
use crate::store::{Found, KeyStatus, Scope, StoreError, StoreResult, Visit, bulk, glob};
use crate::text::common_prefix;

/// Keys per SCAN: a few milliseconds of server time. `cargo bench --bench load` measures it.
const STEP: u64 = 3000;
/// After this many keys the search may be long, so fetch the total to show progress.
const FEW: u64 = 10 * STEP;

/// One pattern of a search, and what this user may read of its keys.
struct Sought<'a> {
    pattern: Option<&'a str>,
    refused: Option<StoreError>,
    any_readable: bool,
}

/// The state of a key search across one or more servers.
pub(in crate::store::redis) struct Search<'a> {
    wanted: Scope,
    sought: Vec<Sought<'a>>,
    /// The patterns, numbered by their places in `sought`.
    globs: GlobSet,
    /// The timeout of one request.
    step: Duration,
    /// Keys that have left the cluster node on which they were found, or are leaving it.
    pub(in crate::store::redis) redirected: Vec<Key>,
    /// Roughly how many keys were scanned.
    searched: u64,
    /// The keys that may be in use. SCAN may return a key twice.
    candidates: HashSet<Key>,
    /// The candidates that wait for a full batch.
    uninspected: Vec<Key>,
    reported: HashSet<Key>,
    others: OtherKeys,
}

impl<'a> Search<'a> {
    pub(in crate::store::redis) fn new(wanted: Scope, patterns: &[Option<&'a str>], step: Duration) -> Self {
        let mut globs = GlobSet::default();
        patterns.iter().enumerate().for_each(|(at, pattern)| globs.insert(pattern.unwrap_or("*"), at));
        Self {
            wanted,
            globs,
            sought: patterns.iter().map(|&pattern| Sought { pattern, refused: None, any_readable: false }).collect(),
            step,
            redirected: Vec::new(),
            searched: 0,
            candidates: HashSet::new(),
            uninspected: Vec::new(),
            reported: HashSet::new(),
            others: OtherKeys::default(),
        }
    }

    /// Whether a partial result is an error. An export must not silently omit keys.
    pub(in crate::store::redis) fn must_be_whole(&self) -> bool {
        self.wanted.has_recorded_keys()
    }

    /// Returns a warning about matching keys of other programs that cannot be listed.
    pub(in crate::store::redis) fn warning(&self) -> Option<String> {
        self.others.warning()
    }

    /// Returns a matching key that is not reported because a library keeps it beside its locks.
    pub(in crate::store::redis) fn side_key(&self) -> Option<String> {
        self.others.side_key()
    }

    /// Reports the keys of other programs. Fails if this user could read none of the keys that a pattern has found.
    pub(in crate::store::redis) fn finish(self, each: Visit<'_>) -> StoreResult<()> {
        let mut unreadable = self.sought.into_iter().filter(|sought| !sought.any_readable);
        let refused = unreadable.find_map(|sought| sought.refused.or_else(|| self.others.refusal()));
        let others = self.others.into_keys();
        if let Some(error) = refused
            && others.is_empty()
        {
            return Err(error);
        }
        others.into_iter().all(|other| each(Found::Other(other)));
        Ok(())
    }

    /// The glob with which the server picks the names that may matter.
    fn server_glob(&self) -> String {
        // A literal prefix needs no escaping, because it contains no glob characters.
        let prefixes = self.sought.iter().map(|sought| glob::literal_prefix(sought.pattern));
        let prefix = prefixes.reduce(common_prefix).unwrap_or_default();
        let sides = |side| format!("{prefix}*:rlock1:{side}*");
        match (self.wanted, &self.sought[..]) {
            (Scope::InUse, _) => sides("token"),
            (Scope::Logged, _) => sides("log"),
            (Scope::Jobs | Scope::Either | Scope::Names, _) => sides("[tl]o"),
            (Scope::Recorded, _) => sides("[lob]"),
            (Scope::RecordedOrInUse, _) => sides("[lobt]"),
            (Scope::InUseOrOther, [only]) => glob::coarse(only.pattern),
            (Scope::InUseOrOther, _) => format!("{prefix}*"),
        }
    }

    /// Searches one server. Returns false if `each` has ended the search.
    pub(in crate::store::redis) fn scan_node(&mut self, store: &mut Redis, each: Visit<'_>) -> StoreResult<bool> {
        let glob = self.server_glob();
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
            let is_last = next == "0";
            if self.wanted == Scope::InUseOrOther {
                self.others.add(&names, |name| !self.globs.matching(name).is_empty());
                self.others.read_expiries(&mut store.client, is_last, self.step)?;
            }
            let goes_on = self.report(store, &names, is_last, each)?;
            if is_last || !goes_on {
                return Ok(goes_on);
            }
            cursor = next;
        }
    }

    /// Calls `each` for the locks that the scanned Redis `names` belong to. Returns false if `each` ends the search.
    fn report(&mut self, store: &mut Redis, names: &[Vec<u8>], is_last: bool, each: Visit<'_>) -> StoreResult<bool> {
        // These keys need no request, so they come first.
        let mut logged = if self.wanted.has_logged_keys() { self.keys_with(&LOG_KEYS, names) } else { Vec::new() };
        if self.wanted.has_recorded_keys() {
            logged.extend(self.keys_with(&[ONCE_KEY, BUILD_KEY], names));
        }
        logged.retain(|key| self.reported.insert(key.clone()));
        if !logged.into_iter().all(|key| each(Found::Key(key, KeyStatus::default()))) {
            return Ok(false);
        }

        let mut candidates = if self.wanted.has_keys_in_use() { self.keys_with(&["token"], names) } else { Vec::new() };
        if self.wanted.has_blocked_jobs() {
            candidates.extend(self.keys_with(&LOG_KEYS, names));
        }
        self.uninspected.extend(candidates.into_iter().filter(|key| self.candidates.insert(key.clone())));
        if self.wanted == Scope::Names {
            // Most of these keys turn out to have a log, and then need no request.
            if !is_last {
                return Ok(true);
            }
            self.uninspected.retain(|key| !self.reported.contains(key));
        }
        let waiting = if is_last { 0 } else { self.uninspected.len() % bulk::MOST_KEYS };
        let rest = self.uninspected.split_off(self.uninspected.len() - waiting);
        for keys in mem::replace(&mut self.uninspected, rest).chunks(bulk::MOST_KEYS) {
            for (key, status) in self.inspect(store, keys)? {
                self.reported.insert(key.clone());
                if !each(Found::Key(key, status)) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns the matching locks that have a helper key among `names`, of a kind in `sides`, such as `token`.
    fn keys_with(&self, sides: &[&str], names: &[Vec<u8>]) -> Vec<Key> {
        let names = names.iter().filter_map(|name| str::from_utf8(name).ok());
        let keys = names.filter_map(|name| sides.iter().find_map(|side| key_of(name, side)));
        keys.filter(|key| !self.globs.matching(key.as_str()).is_empty()).collect()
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
            let matching = self.globs.matching(key.as_str());
            for &at in &matching {
                self.sought[at].any_readable |= status.is_ok();
            }
            match status.map_err(|err| store.client.context(Some(key), Purpose::Inspect).explain(&err, None)) {
                // Skip a denied key, which may belong to another user.
                Err(error @ StoreError { kind: Refused, .. }) if !sees_no_claims => {
                    for at in matching {
                        self.sought[at].refused = Some(error.clone());
                    }
                }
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
