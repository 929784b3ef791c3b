//! Handles the outcome of a request, and decides whether to accept a lock that was reclaimed without proof that
//! nobody else held it.

use std::time::Duration;

use super::{Claimant, Phase, Response};
use crate::claim::{OpResult, RenewResult};
use crate::clock::BootInstant;
use crate::store::StoreErrorKind::Cancelled;
use crate::store::{Outcome, Pace, Recovery, StoreError};

impl Claimant {
    /// Handles the outcome of the request sent at `sent`. `is_in_use` is whether the command has started, and `rest`
    /// gives the time until a waiter repeats its request. Returns whether the claim was reclaimed although somebody
    /// else may have held its key meanwhile.
    pub(crate) fn on_outcome(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        mut outcome: Outcome<Response>,
        is_in_use: bool,
        rest: impl Fn(usize, Option<Duration>) -> Duration,
    ) -> bool {
        let Outcome { recovery, pace, .. } = outcome;
        let lacks_proof = matches!(recovery, Some(Recovery::UnprovenReclaim | Recovery::UnseenReclaim));
        // Never start a command on an expired lease that was reclaimed without proof that nobody else held the key: the
        // store may have forgotten a newer token.
        let is_refused = lacks_proof && self.has_expired(sent) && !is_in_use;
        if is_refused {
            outcome.result = Ok(Response::Op(OpResult::Renew(RenewResult::Gone)));
        }

        self.tries.note_pace(pace, now);
        self.advance((sent, now), outcome, rest);
        if let Some(Pace::RenewAfter(after)) = pace {
            self.schedule.renew_now(sent + after);
        }
        recovery == Some(Recovery::UnprovenReclaim) && !is_refused
    }

    /// Passes the outcome to the present phase.
    fn advance(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        outcome: Outcome<Response>,
        rest: impl Fn(usize, Option<Duration>) -> Duration,
    ) {
        let Outcome { result: response, ref connection, detail, recovery, .. } = outcome;
        self.requests.note_response(&response);

        match &mut self.phase {
            Phase::Acquiring => {
                // Later phases ignore the detail: a command keeps the slot that it was started with.
                self.detail = detail;
                self.requests.note_requested();
                self.requests.note_recovery(recovery);
                self.tries.note_recovery(recovery, now);
                self.tries.note_try(now.since(sent));
                match response {
                    Ok(Response::Op(OpResult::Acquire(result))) => {
                        self.on_acquire_result(sent, now, connection, rest, result);
                    }
                    Ok(Response::Op(OpResult::Renew(result))) => {
                        self.on_adopt_result((sent, now), connection, result);
                    }
                    Ok(_) => {}
                    Err(error) => self.on_acquire_error(sent, now, error),
                }
            }
            Phase::InspectingHolders { .. } => self.on_holders_inspected(now, connection, response),
            Phase::Leaving(_) => self.on_leave_response(now, response.err()),
            Phase::Holding { .. } => match response {
                Ok(Response::Op(OpResult::Renew(result))) => self.on_renew_result(sent, connection, result),
                Ok(_) | Err(StoreError { kind: Cancelled, .. }) => {}
                Err(error) => self.on_renew_error(sent, now, connection, &error),
            },
            &mut Phase::InspectingLoss(loss) => self.on_loss_inspected(loss, sent, now, response),
            Phase::Releasing { .. } => self.on_release_response(sent, now, connection, response),
            Phase::Pending | Phase::Lost | Phase::Over => {}
        }
    }

    /// Whether the claim holds, but has not been renewed for a whole ttl by `now`.
    fn has_expired(&self, now: BootInstant) -> bool {
        matches!(self.phase, Phase::Holding { .. }) && now.since(self.schedule.sent()) >= self.schedule.ttl()
    }
}
