//! The adoption of an enclosing claim: one renewal without a number, so that it restores nothing, decides.

use super::{Claimant, Phase};
use crate::claim::{ClaimId, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::lock::message::{AcquireFailure, ClaimEvent};
use crate::store::{ConnectionState, KeyStatus};

/// An enclosing claim whose gate the run has entered.
#[derive(Clone, Copy, Debug)]
pub struct Adoption {
    /// The claim.
    pub id: ClaimId,
    /// The number of its grant.
    pub number: u64,
    /// The length of its lease, which becomes the adopter's.
    pub ttl_ms: u64,
    /// A running owner listens for the claim's wake-up; an adopter must not take that away from it.
    pub has_owner: bool,
    /// If false and the claim still holds, the run is refused: it asks for more than the claim has.
    pub is_enough: bool,
}

impl Claimant {
    /// Makes the claimant try `adoption` before it asks for a claim of its own. An adopter never drops.
    #[must_use]
    pub fn adopting(self, adoption: Option<Adoption>) -> Self {
        Self { adoption, ..self }
    }

    /// Only an owner can restore a claim after the store has lost its data. While the key is untouched, its adopter treats
    /// `gone` as a failed renewal; the deadline still applies.
    pub(super) fn awaits_restore(&mut self, look: &KeyStatus, sent: BootInstant, now: BootInstant) -> bool {
        let Some(Adoption { id, number, has_owner: true, .. }) = self.adoption else { return false };
        let awaits =
            look.is_unknown() && look.number == 0 || look.holders.iter().any(|held| held.id == id && held.process);
        if awaits {
            self.phase = Phase::Holding { number };
            self.pace.failed(sent, now, self.limit);
            self.news
                .push(ClaimEvent::NotRenewed("the store has lost the claim, and its owner has not restored it".into()));
        }
        awaits
    }

    /// Takes the reply to the first renewal.
    pub(super) fn adopted(&mut self, times: (BootInstant, BootInstant), line: &ConnectionState, renewal: RenewResult) {
        match (self.adoption, renewal) {
            (Some(Adoption { is_enough: false, .. }), RenewResult::Renewed { .. }) => {
                self.end(AcquireFailure::HeldAround);
            }
            (Some(adoption), RenewResult::Renewed { left_ms, .. }) => {
                // The server may grant less than the owner asked for. The owner has warned of that.
                let ttl_ms = line.ttl.map_or(adoption.ttl_ms, |granted| ms(granted).min(adoption.ttl_ms));
                self.adoption = Some(Adoption { ttl_ms, ..adoption });
                self.granted(times, line, adoption.number, left_ms);
            }
            _ => {
                self.missed = (renewal == RenewResult::Gone).then(|| self.id());
                self.adoption = None;
                self.answered = times.1;
                self.has_asked = false;
                self.may_be_queued = false;
                self.news.push(ClaimEvent::NotAdopted);
            }
        }
    }
}
