//! The adoption of an enclosing claim: one renewal without a number, so that it restores nothing, decides.

use super::Claimant;
use crate::claim::{ClaimId, Renewal};
use crate::clock::Boot;
use crate::hold::words::{End, News};
use crate::store::Line;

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

    /// Takes the reply to the first renewal.
    pub(super) fn adopted(&mut self, times: (Boot, Boot), line: &Line, renewal: Renewal) {
        match (self.adoption, renewal) {
            (Some(Adoption { is_enough: false, .. }), Renewal::Renewed { .. }) => self.end(End::HeldAround),
            (Some(Adoption { number, .. }), Renewal::Renewed { left_ms, .. }) => {
                self.granted(times, line, number, left_ms);
            }
            _ => {
                (self.adoption, self.answered, self.has_asked, self.may_be_queued) = (None, times.1, false, false);
                self.news.push(News::NotAdopted);
            }
        }
    }
}
