//! The adoption of an enclosing claim: one renewal without a token, so that it restores nothing, decides.

use super::{Claimant, Phase};
use crate::claim::{ClaimId, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::lock::message::{AcquireFailure, ClaimEvent};
use crate::store::{ConnectionState, KeyStatus};

/// An enclosing claim whose claim file the run has entered.
#[derive(Clone, Copy, Debug)]
pub struct Adoption {
    /// The claim.
    pub id: ClaimId,
    /// The fencing token of its grant.
    pub number: u64,
    /// The length of its lease, which becomes the adopter's.
    pub ttl_ms: u64,
    /// A running owner listens for the claim's wake-up; an adopter must not take that away from it.
    pub has_owner: bool,
    /// If false and the claim still holds, the run is refused: it requests more than the claim has.
    pub is_enough: bool,
}

impl Adoption {
    /// Only an owner can restore a claim after the store has lost its data, and only while the key is untouched.
    pub(super) fn may_be_restored(&self, status: &KeyStatus) -> bool {
        let is_untouched = status.is_unknown() && status.number == 0;
        let is_restored = status.holders.iter().any(|holder| holder.id == self.id && holder.process);
        self.has_owner && (is_untouched || is_restored)
    }
}

impl Claimant {
    /// Makes the claimant try `adoption` before it acquires a claim of its own. An adopter never releases.
    #[must_use]
    pub fn adopting(self, adoption: Option<Adoption>) -> Self {
        Self { adoption, ..self }
    }

    /// Treats `gone` as a failed renewal; the deadline still applies.
    pub(super) fn await_restore(&mut self, adoption: Adoption, sent: BootInstant, now: BootInstant) {
        self.phase = Phase::Holding { token: adoption.number };
        self.schedule.try_failed(sent, now);
        let error = "the store has lost the claim, and its owner has not restored it";
        self.events.push(ClaimEvent::NotRenewed(error.into()));
    }

    /// Takes the response to the first renewal.
    pub(super) fn on_adopt_result(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        connection: &ConnectionState,
        result: RenewResult,
    ) {
        match (self.adoption, result) {
            (Some(Adoption { is_enough: false, .. }), RenewResult::Renewed { .. }) => {
                self.fail(AcquireFailure::HeldAround);
            }
            (Some(adoption), RenewResult::Renewed { left_ms, .. }) => {
                // The server may grant less than the owner requested. The owner has warned of that.
                let ttl_ms = connection.ttl.map_or(adoption.ttl_ms, |granted| ms(granted).min(adoption.ttl_ms));
                self.adoption = Some(Adoption { ttl_ms, ..adoption });
                self.granted((sent, now), connection, adoption.number, left_ms);
            }
            _ => {
                self.holders.set_missed_claim((result == RenewResult::Gone).then(|| self.id()));
                self.adoption = None;
                self.tries.reset_store_timeout(now);
                self.requests.start_over();
                self.events.push(ClaimEvent::NotAdopted);
            }
        }
    }
}
