//! Removes the pins that killed runs have left on keys which nobody uses again. They have no TTL, and block nothing.
//!
//! A pin is a copy of a claim that a `volatile` policy cannot evict. Normally the pins are deleted with the key's last
//! claim, or by the key's next request.

use std::time::Duration;

use redis::cmd;

use crate::claim::{ClaimId, Op};
use crate::clock::BootInstant;
use crate::store::StoreResult;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::script::Call;
use crate::store::redis::{Redis, layout};

/// One release in this many, chosen by its random claim id, also removes copies of claims that killed runs left behind.
const SWEEP_EVERY: u128 = 16;
/// How many keys one sweep scans, from a random place, for the eviction-proof copies of claims. If one run in a hundred
/// is killed and its key never used again, such leftovers settle at 1/100 × 16/1000 of all keys.
const SCANNED: usize = 1000;
/// The most locks from which one sweep removes the copies of claims that killed runs left behind.
const MOST_EXAMINED: usize = 16;
/// How long the cleanup of killed runs' leftovers may delay rlock's exit.
const TIME_LIMIT: Duration = Duration::from_millis(100);

impl Redis {
    /// Occasionally removes the eviction-proof copies of claims that killed runs left behind. Called after claim `id`
    /// was released from a key with such copies. Best effort: the user may not be allowed to SCAN.
    pub(super) fn sweep_sometimes(&mut self, id: ClaimId, deadline: BootInstant) {
        if id.bits().is_multiple_of(SWEEP_EVERY) {
            let _ = self.sweep(id, deadline.min(BootInstant::now() + TIME_LIMIT));
        }
    }

    fn sweep(&mut self, id: ClaimId, deadline: BootInstant) -> StoreResult<()> {
        let (next, mut names) = self.scan_pins(u64::try_from(id.bits() >> 96).unwrap_or_default(), deadline)?;
        // The scan has reached the end: go on from the start, so that a small server is swept whole.
        if next == 0 {
            names.extend(self.scan_pins(0, deadline)?.1);
        }
        names.sort();
        names.dedup();
        // Begin at a random key: only a few are examined, so keys in use could otherwise hide abandoned keys for ever.
        let first = usize::try_from((id.bits() / SWEEP_EVERY) % names.len().max(1) as u128).unwrap_or_default();
        names.rotate_left(first);
        let keys = names.iter().filter_map(|name| layout::key_of(str::from_utf8(name).ok()?, "pins"));
        for key in keys.take(MOST_EXAMINED) {
            // Repeat the release on this key. It affects no claim here, but like every operation it removes the
            // eviction-proof copies of expired claims.
            let call = Call::of(&key, &Op::Release { id, ttl_ms: 0 }).logging(self.retention, None);
            let command = call.recovering(&key, self.grace.lengths(), Duration::ZERO, None).by_name();
            self.client
                .request((Purpose::Watch, Some(&key)), deadline, |connection| connection.pipeline([&command]))?;
        }
        Ok(())
    }

    fn scan_pins(&mut self, cursor: u64, deadline: BootInstant) -> StoreResult<(u64, Vec<Vec<u8>>)> {
        let scan = cmd("SCAN").arg(cursor).arg("MATCH").arg("*:rlock1:pins*").arg("COUNT").arg(SCANNED).clone();
        self.client.request((Purpose::List, None), deadline, |connection| scan.query(connection))
    }
}
