//! Adopts an enclosing claim. One renewal decides whether the claim still holds. It has no token, so it cannot restore
//! a lost claim.

use super::{Claimant, Phase};
use crate::claim::{ClaimId, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::lock::message::{AcquireFailure, ClaimEvent};
use crate::store::{ConnectionState, KeyStatus};

/// An enclosing claim that this run tries to adopt. The run already has a shared lock on its claim file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Adoption {
    /// The id of the enclosing claim.
    pub id: ClaimId,
    /// The fencing token of the enclosing claim.
    pub token: u64,
    /// The ttl of the enclosing claim, which the adopter uses instead of its own.
    pub ttl_ms: u64,
    /// Whether a running process owns the claim. If so, the adopter must not listen for the store's wake-ups, or it
    /// could consume one meant for that process.
    pub has_owner: bool,
    /// Whether the enclosing claim covers what this run requests. If it does not and still holds, the run is refused.
    pub is_enough: bool,
    /// Whether the run fails if the claim has ended, instead of acquiring one of its own.
    pub is_required: bool,
}

impl Adoption {
    /// Whether the run adopts the claim, given whether that still `holds`. If not, it acquires one of its own.
    pub(crate) fn outcome(&self, holds: bool) -> Result<bool, AcquireFailure> {
        if holds && !self.is_enough {
            Err(AcquireFailure::HeldAround)
        } else if !holds && self.is_required {
            Err(AcquireFailure::ClaimEnded)
        } else {
            Ok(holds)
        }
    }

    /// Whether the enclosing run has restored its claim after the store lost its data, or still can because the key is
    /// untouched.
    pub(super) fn may_be_restored(&self, status: &KeyStatus) -> bool {
        let is_untouched = status.is_unknown() && status.last_token == 0;
        let is_restored = status.holders.iter().any(|holder| holder.id == self.id && holder.process);
        self.has_owner && (is_untouched || is_restored)
    }
}

impl Claimant {
    /// Makes the claimant try `adoption` before it acquires a claim of its own. An adopter never releases.
    #[must_use]
    pub(crate) fn adopting(self, adoption: Option<Adoption>) -> Self {
        Self { adoption, ..self }
    }

    /// Treats an adopted claim that the store has lost as a failed renewal, to give the enclosing run time to restore
    /// it. The lease's deadline still applies.
    pub(super) fn await_restore(&mut self, adoption: Adoption, sent: BootInstant, now: BootInstant) {
        self.phase = Phase::Holding { token: adoption.token };
        self.schedule.try_failed(sent, now);
        let error = "the store has lost the claim, and its owner has not restored it";
        self.events.push(ClaimEvent::NotRenewed(error.into()));
    }

    /// Handles the reply to an adopter's first renewal, which decides whether the adoption succeeds.
    pub(super) fn on_adopt_result(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        connection: &ConnectionState,
        result: RenewResult,
    ) {
        let holds = matches!(result, RenewResult::Renewed { .. });
        if let Some(Err(failure)) = self.adoption.map(|adoption| adoption.outcome(holds)) {
            return self.fail(failure);
        }
        if let (Some(adoption), RenewResult::Renewed { left_ms, .. }) = (self.adoption, result) {
            // Accept a shorter ttl from the server silently: the process that acquired the adopted claim has
            // already warned about it.
            let ttl_ms = connection.ttl.map_or(adoption.ttl_ms, |granted| ms(granted).min(adoption.ttl_ms));
            self.adoption = Some(Adoption { ttl_ms, ..adoption });
            self.granted((sent, now), connection, adoption.token, left_ms);
        } else {
            self.holders.set_missed_claim((result == RenewResult::Gone).then(|| self.id()));
            self.adoption = None;
            self.tries.reset_store_timeout(now);
            self.requests.start_over();
            self.events.push(ClaimEvent::NotAdopted);
        }
    }
}
