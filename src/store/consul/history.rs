//! What became of a claim that no longer holds. The log lacks the grants of other programs, so this goes by what the
//! claim has left behind.

use super::client::Client;
use super::layout::{KvPair, tombstone_key};
use crate::claim::{ClaimId, Limit};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::{ClaimOutcome, StoreResult};

/// `grant` is the claim's limit and token, if known. Every later grant, of any program, rewrites `.lock`.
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
