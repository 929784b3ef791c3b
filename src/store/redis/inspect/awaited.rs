//! Shows and ends the wait for holders that the server has lost. `recovery.lua` describes it.

use std::time::Duration;

use redis::{Value, cmd};

use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::reply::{items, text};
use crate::store::redis::layout::side_key;
use crate::store::redis::script;
use crate::store::{Foreign, ForeignKind, KeyStatus, StoreResult};

/// The Lua script that ends a key's wait for lost holders to reclaim it. KEYS: the key, `awaited` and `cleared`. Its
/// first write needs no memory, so that Redis runs the rest even when out of memory.
const FORGET: &str = "
local DAY = 86400000
redis.call('DEL', KEYS[2])
local clock = redis.call('TIME')
redis.call('SET', KEYS[3], string.format('%.0f', clock[1] * 1000 + math.floor(clock[2] / 1000)), 'PX', DAY)
";

/// Returns a placeholder lock if the key is blocked because the server waits for a lost holder to reclaim it. `awaited`
/// lists the ids of the claims waited for, with their expiries.
pub(super) fn blocker(awaited: &Value, status: &KeyStatus) -> Option<Foreign> {
    let mut claims = Vec::new();
    let mut left_ms = 0;
    for pair in items(awaited).chunks_exact(2) {
        let id = ClaimId::parse(&text(&pair[0])?);
        let until_ms: u64 = text(&pair[1])?.parse().ok()?;
        if until_ms > status.now_ms && status.holders.iter().all(|held| Some(held.id) != id) {
            claims.extend(id.map(|id| format!("claim {id}")));
            left_ms = left_ms.max(until_ms - status.now_ms);
        }
    }
    (left_ms > 0).then(|| Foreign {
        kind: ForeignKind::Recovery,
        what: "the recovery of holders that the server has lost".into(),
        value: claims.join(", ").into(),
        left: Some(Duration::from_millis(left_ms)),
        seen: Vec::new(),
    })
}

impl Client {
    /// Stops waiting for the key's lost holders. See [`Recovers::forget_lost`](crate::store::Recovers::forget_lost).
    pub(in crate::store::redis) fn forget_lost(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        let keys = [key.to_string(), side_key(key, "awaited"), side_key(key, "cleared")];
        let mut call = cmd("EVAL").arg(FORGET).arg(keys.len()).arg(&keys).clone();
        if self.is_importing() {
            call = script::for_importing(FORGET, key.as_str(), &call);
        }
        self.request((Purpose::Change, Some(key)), deadline, |connection| call.exec(connection))
    }
}
