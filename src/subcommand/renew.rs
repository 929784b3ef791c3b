//! `rlock renew`: extends the leases of claims that `acquire` printed.

use std::slice;
use std::time::Duration;

use super::acquired::Acquired;
use super::claim_result::ClaimResult;
use super::client::RetryingClient;
use super::freeze::notes;
use crate::claim::{Op, OpResult, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::history::MOST_ENTRIES;
use crate::lock::inherited::ClaimList;
use crate::registry;
use crate::report::{ClaimNotice, Notice};
use crate::settings::Settings;
use crate::timing;

/// Renews each claim for `ttl`, or for its own ttl, but never restores a lost claim. Returns the highest exit code: 79
/// if a claim no longer holds.
pub(crate) fn renew(settings: &Settings, claims: &ClaimList, ttl: Option<Duration>) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    if let Some(ttl) = ttl {
        registry::check_renewal(client.store.as_ref(), ttl)?;
    }
    let (acquired, mut worst) = Acquired::select(claims, "renew", &mut client)?;
    for claim in &acquired {
        let result = claim
            .renew(&mut client, ttl)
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
    fn renew(&self, client: &mut RetryingClient<'_>, ttl: Option<Duration>) -> anyhow::Result<ClaimResult> {
        let Self { id, key, .. } = *self;
        let status = client.inspect(key)?;
        let renewal = self.entry(&status).map(|held| {
            let ttl_ms = ttl.map_or(held.ttl_ms, ms);
            Op::Renew(RenewRequest {
                id,
                limit: held.limit,
                ttl_ms,
                process: false,
                token: None,
                metadata: String::new(),
            })
        });
        let result = renewal.map(|renewal| client.apply(key, &renewal)).transpose()?;
        if let Some(OpResult::Renew(RenewResult::Renewed { left_ms, .. })) = result {
            self.file.iter().for_each(|file| file.keep_for(Duration::from_millis(left_ms)));
            if let Some(held) = self.entry(&status) {
                notes::note_end(client, key, held, Duration::from_millis(left_ms))?;
            }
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
