//! `rlock renew`: extends the leases of claims that `acquire` printed.

use std::slice;
use std::time::Duration;

use super::acquired::Acquired;
use super::claim_result::ClaimResult;
use super::client::RetryingClient;
use super::freeze::by_claim;
use crate::ci;
use crate::claim::{Entry, Op, OpResult, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::job::MOST_ENTRIES;
use crate::lock::inherited::ClaimList;
use crate::registry;
use crate::report::{ClaimNotice, Notice};
use crate::settings::Settings;
use crate::store::OpRequest;
use crate::timing;

/// Renews each claim for `ttl`, or for its own ttl, but never restores a lost claim. Returns the highest exit code: 79
/// if a claim no longer holds.
pub(crate) fn renew(settings: &Settings, claims: &ClaimList, ttl: Option<Duration>) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    if let Some(ttl) = ttl {
        registry::check_renewal(client.store.as_ref(), ttl)?;
    }
    let (mut acquired, mut worst) = Acquired::select(claims, "renew", &mut client)?;
    let renewals: Vec<_> = acquired.iter().map(|claim| claim.renewal(ttl)).collect();
    let requests =
        acquired.iter().zip(&renewals).filter_map(|(claim, op)| Some(OpRequest::new(claim.key, op.as_ref()?)));
    let mut outcomes = client.apply_together(&requests.collect::<Vec<_>>()).into_iter();

    for (claim, renewal) in acquired.iter_mut().zip(&renewals) {
        let answer = renewal.as_ref().and_then(|_| outcomes.next()??.result.ok());
        let result = claim
            .renew(&mut client, ttl, answer)
            .or_else(|error| ClaimResult::failed(&mut client, "renew", claim.key, error))?;
        worst = worst.max(result.finish(&client, claim.key, claim.id));
    }
    Ok(Exit::Code(worst))
}

/// Whether a renewal for `ttl` was probably meant to shorten a lease with `left` remaining. Only leases over a day
/// count, because scripts routinely renew shorter leases for less than the time left.
fn is_longer_freeze(left: Duration, ttl: Duration) -> bool {
    // Allow an extra minute, because a store may round a ttl up.
    left > ttl.max(timing::GREATEST_TTL) + Duration::from_secs(60)
}

impl Acquired<'_> {
    /// The request that renews the claim for `ttl`, or for its own ttl. `None` if it does not hold, or is a freeze.
    fn renewal(&self, ttl: Option<Duration>) -> Option<Op> {
        let Entry { id, limit, ttl_ms, .. } = *self.held.as_ref().filter(|_| !self.is_freeze())?;
        let ttl_ms = ttl.map_or(ttl_ms, ms);
        Some(Op::Renew(RenewRequest { id, limit, ttl_ms, process: false, token: None, metadata: String::new() }))
    }

    /// Renews the claim, unless a batch has brought the store's `answer`, and reports the result.
    fn renew(
        &mut self,
        client: &mut RetryingClient<'_>,
        ttl: Option<Duration>,
        answer: Option<OpResult>,
    ) -> anyhow::Result<ClaimResult> {
        let Self { id, key, .. } = *self;
        if ci::is_kept_for_own_step(id) {
            self.held = self.entry(&client.inspect(key)?).cloned();
        }
        let result = match (answer, self.renewal(ttl)) {
            _ if self.is_freeze() => Some(OpResult::Renew(by_claim::renew(client, self, ttl)?)),
            (None, Some(renewal)) => Some(client.apply(key, &renewal)?),
            (answer, _) => answer,
        };
        if let Some(OpResult::Renew(RenewResult::Renewed { left_ms, .. })) = result {
            self.file.iter().for_each(|file| file.keep_for(Duration::from_millis(left_ms)));
            if ttl.is_some_and(|ttl| is_longer_freeze(Duration::from_millis(left_ms), ttl)) {
                let has_next = client.store.features().next;
                client.logger.log(&Notice::Claim(key.as_str(), ClaimNotice::NotShortened { left_ms, has_next }));
            }
            return Ok(ClaimResult::renewed(left_ms));
        }
        // Look for a revocation in the log. A failed read only makes the message less specific.
        let logs = client.store.history(slice::from_ref(key), MOST_ENTRIES, BootInstant::now() + timing::LONGEST_TRY);
        let why = match logs.iter().flatten().find_map(|log| log.revocation(id)) {
            None if result != Some(OpResult::Renew(RenewResult::Revoked)) => {
                ClaimNotice::NotRenewed { store: &client.store.name() }
            }
            revocation => ClaimNotice::Revoked(revocation),
        };
        Ok(self.report(client, why, ExitKind::Lost))
    }
}
