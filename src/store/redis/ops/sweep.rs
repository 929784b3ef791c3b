//! Removes what has no TTL, so that a `volatile` policy cannot evict it, from keys which nobody uses again.
//!
//! That is the copies of killed runs' claims, which the key's next request would delete, and the totals of a failing or
//! expected job whose time is up. Neither blocks anything.

use std::collections::BTreeSet;
use std::time::Duration;

use redis::cmd;

use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::redis::Redis;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::layout::{key_of, side_key};
use crate::store::redis::script::Call;

const EXPIRE: &str = include_str!("../lua/expire.lua");
const TOTALS: &str = "log-totals";
/// One release in this many, chosen by its random claim id, also removes copies of claims that killed runs left behind.
const SWEEP_EVERY: u128 = 16;
/// How many keys one sweep scans, from a random place, for the eviction-proof copies of claims. If one run in a hundred
/// is killed and its key never used again, such leftovers settle at 1/100 × 16/1000 of all keys.
const SCANNED: usize = 1000;
/// The most locks from which one sweep removes the copies of claims that killed runs left behind.
const MOST_EXAMINED: usize = 16;
/// The most totals that one sweep examines: four for each run, so that sweeps keep up if every run leaves some.
const MOST_TOTALS: usize = 64;
/// How long the cleanup of killed runs' leftovers may delay rlock's exit.
const TIME_LIMIT: Duration = Duration::from_millis(100);

impl Redis {
    /// Occasionally sweeps. Called after claim `id` was released from a key with eviction-proof copies of its claims.
    /// Best effort: the user may not be allowed to SCAN.
    pub(super) fn sweep_sometimes(&mut self, id: ClaimId, deadline: BootInstant) {
        if id.bits().is_multiple_of(SWEEP_EVERY) {
            let _ = self.sweep(id, deadline.min(BootInstant::now() + TIME_LIMIT));
        }
    }

    fn sweep(&mut self, id: ClaimId, deadline: BootInstant) -> StoreResult<()> {
        let (next, mut names) = self.scan_sides(u64::try_from(id.bits() >> 96).unwrap_or_default(), deadline)?;
        // The scan has reached the end: go on from the start, so that a small server is swept whole.
        if next == 0 {
            names.extend(self.scan_sides(0, deadline)?.1);
        }

        // Append nothing to the log of a key with claims. Like every operation, that removes the copies of expired
        // claims, and logs their runs as lost.
        let visit = |key| (self.without_witness(&key, Call::of_append(&key, id).logging(self.retention, None)), key);
        let visits: Vec<_> = some_keys(&names, &["pins", "log-open"], id).take(MOST_EXAMINED).map(visit).collect();
        let expire = |key: Key| cmd("EVAL").arg(EXPIRE).arg(2).arg(key.as_str()).arg(side_key(&key, TOTALS)).clone();
        let mut commands: Vec<_> = visits.iter().map(|(call, _)| call.by_name()).collect();
        commands.extend(some_keys(&names, &[TOTALS], id).take(MOST_TOTALS).map(expire));
        if commands.is_empty() {
            return Ok(());
        }

        let replies =
            self.client.request((Purpose::Watch, None), deadline, |connection| connection.pipeline(&commands))?;
        for ((call, key), reply) in visits.iter().zip(replies) {
            self.unwrap_reply(key, call, reply);
        }
        Ok(())
    }

    fn scan_sides(&mut self, cursor: u64, deadline: BootInstant) -> StoreResult<(u64, Vec<Vec<u8>>)> {
        let scan = cmd("SCAN").arg(cursor).arg("MATCH").arg("*:rlock1:[pl]*").arg("COUNT").arg(SCANNED).clone();
        self.client.request((Purpose::List, None), deadline, |connection| scan.query(connection))
    }
}

/// Returns the locks that have one of the `sides` among `names`. The first is chosen by the random `id`: only a few are
/// examined, so keys in use could otherwise hide abandoned keys for ever.
fn some_keys(names: &[Vec<u8>], sides: &[&str], id: ClaimId) -> impl Iterator<Item = Key> + use<> {
    let names = names.iter().filter_map(|name| str::from_utf8(name).ok());
    let keys: BTreeSet<_> = names.filter_map(|name| sides.iter().find_map(|side| key_of(name, side))).collect();
    let mut keys = Vec::from_iter(keys);
    let first = usize::try_from((id.bits() / SWEEP_EVERY) % keys.len().max(1) as u128).unwrap_or_default();
    keys.rotate_left(first);
    keys.into_iter()
}
