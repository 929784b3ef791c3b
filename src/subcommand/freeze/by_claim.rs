//! What `renew` and `release` do with a claim that `freeze` has printed. They leave the key's other freezes alone.

use std::slice;
use std::time::Duration;

use super::amend::{amend, copies};
use super::{ending, notes};
use crate::claim::freeze::{Freeze, FreezeChange, FreezeList};
use crate::claim::{Owner, RenewResult};
use crate::clock::ms;
use crate::report::{Notice, freezes};
use crate::store::KeyStatus;
use crate::subcommand::acquired::Acquired;
use crate::subcommand::claim_result::ClaimResult;
use crate::subcommand::client::RetryingClient;

/// The freeze that has printed `claim`. `None` if it has ended. One server of a quorum may have missed it.
fn printer(status: &KeyStatus, claim: &Acquired<'_>) -> Option<Freeze> {
    let on_server = |copy| FreezeList::of(&copy, status.now_ms).printer(claim.tag).cloned();
    copies(status, claim.id).into_iter().filter_map(on_server).max_by_key(|freeze| freeze.length_ms)
}

/// Makes the claim's freeze last at least `ttl`, or its own length again.
pub(in crate::subcommand) fn renew(
    client: &mut RetryingClient<'_>,
    claim: &Acquired<'_>,
    ttl: Option<Duration>,
) -> anyhow::Result<RenewResult> {
    let status = client.inspect(claim.key)?;
    if status.revoked.contains(&claim.id) {
        return Ok(RenewResult::Revoked);
    }
    let now_ms = status.now_ms;
    let Some(own) = printer(&status, claim) else { return Ok(RenewResult::Gone) };

    let length_ms = ttl.map_or(own.length_ms, ms);
    let change = FreezeChange::Prolong { id: own.id, until_ms: now_ms + length_ms, length_ms };
    let Ok(amended) = amend(client, claim.key, claim.id, status, &change)? else {
        return Ok(RenewResult::Gone);
    };
    notes::note_end(client, claim.key, &amended, &Owner::this_process(None).to_members())?;
    Ok(RenewResult::Renewed { left_ms: length_ms.max(own.until_ms.saturating_sub(now_ms)), restored: false })
}

/// Ends the claim's freeze. Returns `None` if no other remains, so that the claim itself is to be released. The caller
/// has locked the claim's file.
pub(in crate::subcommand) fn release(
    client: &mut RetryingClient<'_>,
    claim: &Acquired<'_>,
) -> anyhow::Result<Option<ClaimResult>> {
    let status = client.inspect(claim.key)?;
    let Some(held) = claim.entry(&status) else { return Ok(None) };
    let mut remaining = FreezeList::of(held, status.now_ms);
    let is_adopted_elsewhere = held.process && claim.file.is_none();
    if remaining.all.is_empty() || remaining.all.len() == 1 && is_adopted_elsewhere {
        return Ok(None);
    }

    let mut result = ClaimResult::RELEASED_BEFORE;
    if let Some(own) = printer(&status, claim) {
        let amended = ending::remove(client, claim.key, claim.id, status, slice::from_ref(&own), claim.file.as_ref())?;
        let Some(amended) = amended.filter(|amended| !amended.is_closed()) else { return Ok(None) };
        remaining = amended.freezes;
        result = ClaimResult::RELEASED;
    }
    for freeze in &remaining.all {
        client.logger.log(&Notice::Warning(&freezes::remaining(claim.key.as_str(), freeze)));
    }
    Ok(Some(result))
}
