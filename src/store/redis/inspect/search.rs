//! Finds the keys that are held or waited for. It scans for their `token` side keys, so it reads no foreign values.

use std::collections::HashSet;
use std::time::Duration;

use redis::{ConnectionLike as _, cmd};

use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Membership;
use crate::store::redis::client::errors::BYPASS_PROXY;
use crate::store::redis::{Redis, inspect, layout};
use crate::store::{Listed, SearchEvent, StoreError, StoreResult, glob};

/// Keys per SCAN: about a millisecond of server time (measured: 2.9 ms per 1,000 of a million, on two busy cores).
pub(in crate::store::redis) const STEP: usize = 250;
/// After this many keys the search may be long, so fetch the total to show progress.
const FEW: u64 = 100 * STEP as u64;
/// How many keys are inspected in one exchange, under one timeout.
const KEYS_PER_READ: usize = 16;
/// A peer that closes the connection on this many SCANs in a row does not support SCAN.
const MOST_CLOSED: u32 = 3;

/// What a search carries from one server to the next.
#[derive(Default)]
pub(in crate::store::redis) struct SearchState {
    /// Keys that have left the cluster node on which they were found, or are leaving it.
    pub(in crate::store::redis) redirected: Vec<Key>,
    /// Roughly how many keys the earlier servers have.
    searched: u64,
    refused: Option<StoreError>,
    any_readable: bool,
}

impl SearchState {
    /// Fails if this user could read none of the keys that were found.
    pub(in crate::store::redis) fn result(self) -> StoreResult<()> {
        match self.refused {
            Some(error) if !self.any_readable => Err(error),
            _ => Ok(()),
        }
    }
}

pub(in crate::store::redis) fn search(
    store: &mut Redis,
    pattern: Option<&str>,
    step: Duration,
    each: &mut dyn FnMut(SearchEvent) -> bool,
) -> StoreResult<()> {
    let mut state = SearchState::default();
    if search_node(store, pattern, step, &mut state, each)? { state.result() } else { Ok(()) }
}

/// Searches one server. Returns false if `each` has ended the search.
pub(in crate::store::redis) fn search_node(
    store: &mut Redis,
    pattern: Option<&str>,
    step: Duration,
    state: &mut SearchState,
    each: &mut dyn FnMut(SearchEvent) -> bool,
) -> StoreResult<bool> {
    let mut seen = HashSet::new();
    let mut cursor = "0".to_owned();
    let mut total = None;

    for searched in (state.searched..).step_by(STEP) {
        state.searched = searched;
        if searched == FEW && store.membership == Membership::Alone {
            total = size(store, step)?;
        }
        if !each(SearchEvent::Searched(searched, total)) {
            return Ok(false);
        }
        let (next, names) = scan(store, &cursor, "*:rlock1:token*", step)?;
        let keys = names.iter().filter_map(|name| layout::key_of(std::str::from_utf8(name).ok()?, "token"));
        // SCAN may return a key twice.
        let mut fresh = Vec::new();
        for key in keys.filter(|key| glob::selects(pattern, key.as_str())) {
            let is_new = seen.insert(key.clone());
            if is_new {
                fresh.push(key);
            }
        }
        for keys in fresh.chunks(KEYS_PER_READ) {
            let statuses =
                store.read_keys((Purpose::Inspect, keys.first()), BootInstant::now() + step, |connection, mode| {
                    inspect::statuses(connection, mode, keys)
                })?;
            for (key, status) in keys.iter().zip(statuses) {
                if status.as_ref().is_err_and(|err| store.redirect_in(err).is_some()) {
                    state.redirected.push(key.clone());
                    continue;
                }
                state.any_readable |= status.is_ok();
                match status.map_err(|err| store.connector.context(Some(key), Purpose::Inspect).explain(&err, None)) {
                    // This user may have no access to other users' keys.
                    Err(error @ StoreError::Refused(_)) => state.refused = Some(error),
                    Ok(status) if status.is_unknown() => {}
                    status => {
                        if !each(SearchEvent::Key(Box::new(Listed { key: key.clone(), look: status? }))) {
                            return Ok(false);
                        }
                    }
                }
            }
        }
        if next == "0" {
            break;
        }
        cursor = next;
    }
    Ok(true)
}

/// One SCAN: returns the next cursor and the names found. A dying server also closes connections, so a repeated close
/// counts against SCAN only if the connection worked just before.
pub(in crate::store::redis) fn scan(
    store: &mut Redis,
    cursor: &str,
    glob: &str,
    step: Duration,
) -> StoreResult<(String, Vec<Vec<u8>>)> {
    let before = store.scans_closed;
    let mut is_closed = false;
    let found = store.request((Purpose::List, None), BootInstant::now() + step, |connection| {
        if before > 0 {
            // Even an error reply proves that the connection works.
            connection.req_packed_command(&cmd("PING").get_packed_command())?;
        }
        let found = cmd("SCAN").arg(cursor).arg("MATCH").arg(glob).arg("COUNT").arg(STEP).query(connection);
        found.inspect_err(|err| is_closed = err.is_connection_dropped())
    });
    store.scans_closed = if found.is_ok() { 0 } else { before + u32::from(is_closed) };
    if store.scans_closed < MOST_CLOSED {
        return found;
    }
    let url = &store.connector.url;
    Err(StoreError::Config(format!("{url} closes the connection on SCAN, which list needs; {BYPASS_PROXY}")))
}

/// The number of keys in the database, if this user may ask for it.
fn size(store: &mut Redis, step: Duration) -> StoreResult<Option<u64>> {
    match store.request((Purpose::List, None), BootInstant::now() + step, |connection| cmd("DBSIZE").query(connection))
    {
        Err(StoreError::Refused(_) | StoreError::Config(_)) => Ok(None),
        size => size.map(Some),
    }
}
