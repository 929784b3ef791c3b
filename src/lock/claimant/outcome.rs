//! Handles the full outcome of a request, and decides whether to accept a lock that was reclaimed without proof that
//! nobody else held it.

use std::time::Duration;

use super::{Claimant, Phase, Response};
use crate::claim::{OpResult, RenewResult};
use crate::clock::BootInstant;
use crate::store::{Outcome, Pace, Recovery};

impl Claimant {
    /// Like [`Claimant::on_response`], but for a whole outcome. `is_in_use` is whether the command has started. Returns
    /// whether the claim was reclaimed although somebody else may have held its key meanwhile.
    pub(crate) fn on_outcome(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        outcome: Outcome<Response>,
        is_in_use: bool,
        rest: impl Fn(usize, Option<Duration>) -> Duration,
    ) -> bool {
        let Outcome { mut result, connection, detail, recovery, pace, .. } = outcome;
        let lacks_proof = matches!(recovery, Some(Recovery::UnprovenReclaim | Recovery::UnseenReclaim));
        // Never start a command on an expired lease that was reclaimed without proof that nobody else held the key: the
        // store may have forgotten a newer token.
        let is_refused = lacks_proof && self.has_expired(sent) && !is_in_use;
        if is_refused {
            result = Ok(Response::Op(OpResult::Renew(RenewResult::Gone)));
        }
        self.note_detail(detail);
        self.recovering(recovery);
        self.tries.note_pace(pace, now);
        self.on_response((sent, now), &connection, rest, result);
        if let Some(Pace::RenewAfter(after)) = pace {
            self.schedule.renew_now(sent + after);
        }
        recovery == Some(Recovery::UnprovenReclaim) && !is_refused
    }

    /// Whether the claim holds, but has not been renewed for a whole ttl by `now`.
    fn has_expired(&self, now: BootInstant) -> bool {
        matches!(self.phase, Phase::Holding { .. }) && now.since(self.schedule.sent()) >= self.schedule.ttl()
    }
}
