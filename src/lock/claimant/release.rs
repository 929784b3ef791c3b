//! Releases a claim that holds.

use super::{Claimant, Phase, Response};
use crate::claim::{OpResult, ReleaseResult, RenewResult};
use crate::clock::BootInstant;
use crate::lock::message::{ClaimEvent, Release};
use crate::store::{ConnectionState, StoreError, StoreResult};

impl Claimant {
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
