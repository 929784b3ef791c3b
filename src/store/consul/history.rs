//! Finds out how a past claim ended, from the keys that it left behind. rlock's log lacks other programs' grants.

use super::client::Client;
use super::layout::{KvPair, tombstone_key};
use crate::claim::{ClaimId, Limit};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::{ClaimOutcome, StoreResult};

/// Finds out whether claim `id` was released or has expired. `grant` is its limit and token, if known.
/// Any program's grant rewrites `.lock`, so an unchanged `.lock` proves that nobody has held the key since.
pub(super) fn outcome(
    client: &mut Client,
    key: &Key,
    id: ClaimId,
    grant: Option<(Limit, u64)>,
    deadline: BootInstant,
) -> StoreResult<Option<ClaimOutcome>> {
    let dir = client.url.dir(key)?;
    if client.get::<Vec<KvPair>>(&format!("kv/{}", tombstone_key(&dir, id)), "consistent", deadline)?.is_some() {
        return Ok(Some(ClaimOutcome::Released));
    }
    let tree = client.read(&dir, None, deadline)?;
    let token = grant.map(|(_, token)| token);
    let was_last = tree.last_expired() == Some(id) || tree.lock().is_some_and(|lock| Some(lock.modify_index) == token);
    Ok(Some(if was_last { ClaimOutcome::Expired { was_overtaken: false } } else { ClaimOutcome::Untraced }))
}
