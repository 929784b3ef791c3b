//! Releases a claim that holds.

use std::time::Duration;

use super::{ClaimAction, Claimant, Phase, Request, Response};
use crate::claim::{Op, OpResult, ReleaseResult, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::lock::message::{ClaimEvent, Release};
use crate::lock::renewal_schedule::RenewalSchedule;
use crate::store::{ConnectionState, StoreError, StoreResult};

impl Claimant {
    /// An adopter leaves the release to the claim's owner.
    pub(super) fn begin_release(&mut self, deadline: BootInstant, keep_until: Option<BootInstant>, now: BootInstant) {
        if self.adoption.is_some() {
            self.phase = Phase::Over;
            self.events.push(ClaimEvent::Released(Release::Done));
            return;
        }
        self.schedule = RenewalSchedule::new(self.ttl(), now);
        self.phase = Phase::Releasing { deadline, keep_until, may_be_done: false };
    }

    /// The next try to release.
    pub(super) fn next_release(
        &mut self,
        deadline: BootInstant,
        keep_until: Option<BootInstant>,
        now: BootInstant,
        connection: &ConnectionState,
    ) -> ClaimAction {
        let keep_for = keep_until.map(|until| until.since(now)).filter(|left| !left.is_zero());
        self.try_timeout = self.try_limit(connection);
        ClaimAction::Send(Request::Op(self.release_op(keep_for)), deadline.min(now + self.try_timeout))
    }

    /// The operation that ends the claim, at once or after `keep_for`.
    pub(super) fn release_op(&self, keep_for: Option<Duration>) -> Op {
        let id = self.id();
        // A request that failed may yet reach the store, and the tombstone must outlast it.
        let ttl_ms = if self.has_failed { self.config.ask.ttl_ms } else { 0 };
        match keep_for {
            Some(left) => Op::Finish { id, left_ms: ms(left), ttl_ms },
            None => Op::Drop { id, ttl_ms },
        }
    }

    /// Takes the response to a release, which is retried until `deadline`.
    pub(super) fn on_release_response(
        &mut self,
        sent: BootInstant,
        now: BootInstant,
        connection: &ConnectionState,
        response: StoreResult<Response>,
    ) {
        let Phase::Releasing { deadline, may_be_done, .. } = &mut self.phase else { return };
        // A repeated finish succeeds until the lease ends; a release finds the claim only once.
        let release = match response {
            Ok(Response::Said(OpResult::Renew(RenewResult::Renewed { left_ms, .. }))) => {
                Release::Kept { until_ms: connection.now_ms + left_ms }
            }
            Ok(Response::Said(OpResult::Renew(RenewResult::Condemned) | OpResult::Drop(ReleaseResult::Held(_)))) => {
                Release::Done
            }
            // An earlier try may have succeeded and lost only its reply.
            Ok(_) if *may_be_done => Release::Done,
            Ok(_) => Release::NotOurs,
            Err(error) => {
                *may_be_done |= matches!(error, StoreError::Indeterminate(_) | StoreError::Cancelled);
                self.schedule.failed(sent, now, self.try_timeout);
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
