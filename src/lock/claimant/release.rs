//! Releases a claim that holds.

use std::time::Duration;

use super::{ClaimAction, Claimant, Phase, Request, Response};
use crate::claim::{Op, OpResult, ReleaseResult, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::lock::message::{ClaimEvent, Release};
use crate::store::StoreErrorKind::{Cancelled, Indeterminate};
use crate::store::{ConnectionState, StoreResult};

impl Claimant {
    /// Starts the release. An adopter finishes at once, since only the claim's owner releases.
    pub(super) fn begin_release(&mut self, deadline: BootInstant, keep_until: Option<BootInstant>, now: BootInstant) {
        if self.adoption.is_some() {
            self.phase = Phase::Over;
            self.events.push(ClaimEvent::Released(Release::Done));
            return;
        }
        let is_valid = |ends: &BootInstant| matches!(self.phase, Phase::Holding { .. }) && now < *ends;
        let lease_ends = Some(self.schedule.sent() + self.schedule.ttl()).filter(is_valid);
        self.schedule.restart(self.ttl(), now);
        self.phase = Phase::Releasing { deadline, keep_until, may_be_done: false, lease_ends };
    }

    /// Returns the action that sends or retries the release.
    pub(super) fn next_release(
        &mut self,
        deadline: BootInstant,
        keep_until: Option<BootInstant>,
        now: BootInstant,
        connection: &ConnectionState,
    ) -> ClaimAction {
        let keep_for = keep_until.map(|until| until.since(now)).filter(|left| !left.is_zero());
        let try_ends = self.schedule.begin_try(now, self.try_limit(connection));
        ClaimAction::Send(Request::Op(self.release_op(keep_for)), deadline.min(try_ends))
    }

    /// The operation that ends the claim, at once or after `keep_for`.
    pub(super) fn release_op(&self, keep_for: Option<Duration>) -> Op {
        let id = self.id();
        let ttl_ms = self.requests.tombstone_ms(self.config.request.ttl_ms);
        match keep_for {
            Some(left) => Op::Finish { id, left_ms: ms(left), ttl_ms },
            None => Op::Release { id, ttl_ms },
        }
    }

    /// Handles the response to a release, and schedules a retry after an error if the deadline allows.
    pub(super) fn on_release_response(
        &mut self,
        sent: BootInstant,
        now: BootInstant,
        connection: &ConnectionState,
        response: StoreResult<Response>,
    ) {
        let Phase::Releasing { deadline, may_be_done, keep_until, lease_ends } = &mut self.phase else { return };

        // A retried request to keep the key until `keep_until` succeeds until the lease ends, but a retried plain
        // release no longer finds the claim.
        let release = match response {
            Ok(Response::Op(OpResult::Renew(RenewResult::Renewed { left_ms, .. }))) => {
                Release::Kept { until_ms: connection.now_ms + left_ms }
            }
            Ok(Response::Op(OpResult::Renew(RenewResult::Revoked) | OpResult::Release(ReleaseResult::Held(_)))) => {
                Release::Done
            }
            // An earlier try may have succeeded and lost only its reply.
            Ok(_) if *may_be_done => Release::Done,
            // A lease that expired only during the release does no harm: the command had already ended.
            Ok(_) if keep_until.is_none() && lease_ends.is_some_and(|ends| now >= ends) => Release::Done,
            Ok(_) => Release::NotOurs,
            Err(error) => {
                *may_be_done |= matches!(error.kind, Indeterminate | Cancelled);
                self.schedule.try_failed(sent, now);
                self.not_before = self.schedule.due();
                if self.schedule.due() < *deadline {
                    let silent =
                        ClaimEvent::Silent { error: error.to_string(), since: self.schedule.sent(), until: *deadline };
                    return self.events.push(silent);
                }
                Release::Unanswered(error.to_string())
            }
        };

        self.events.push(ClaimEvent::Released(release));
        self.phase = Phase::Over;
    }
}
