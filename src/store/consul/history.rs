//! What became of a claim that no longer holds. Consul keeps no log, so this goes by what the claim has left behind.

use super::client::Agent;
use super::layout::{KvPair, tombstone_key};
use crate::claim::{ClaimId, Limit};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::{ClaimOutcome, StoreResult};

/// `grant` is the claim's limit and number, if known. Every later grant, of any program, rewrites `.lock`.
pub(super) fn retrace(
    agent: &mut Agent,
    key: &Key,
    id: ClaimId,
    grant: Option<(Limit, u64)>,
    by: BootInstant,
) -> StoreResult<Option<ClaimOutcome>> {
    let dir = agent.site.dir(key)?;
    if agent.get::<Vec<KvPair>>(&format!("kv/{}", tombstone_key(&dir, id)), "consistent", by)?.is_some() {
        return Ok(Some(ClaimOutcome::Released));
    }
    let tree = agent.read(&dir, None, by)?;
    let number = grant.map(|(_, number)| number);
    let was_last = tree.lapsed() == Some(id) || tree.lock().is_some_and(|lock| Some(lock.modify_index) == number);
    Ok(Some(if was_last { ClaimOutcome::Expired { was_overtaken: false } } else { ClaimOutcome::Untraced }))
}
