//! The second half of a claim's life: its renewals and its release.

use std::time::Duration;

use super::{Claimant, Phase, Response};
use crate::claim::{AcquireRequest, OpResult, ReleaseResult, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::lock::lease::Loss;
use crate::lock::message::{ClaimEvent, Release};
use crate::store::{ConnectionState, StoreError, StoreResult};
use crate::timing;

/// How many round trips are sampled.
const SAMPLES: usize = 3;

impl Claimant {
    pub(super) fn try_limit(&self, line: &ConnectionState) -> Duration {
        timing::try_limit(self.ttl(), line.round_trip, line.is_up)
    }

    pub(super) fn renewal(&self, number: u64) -> RenewRequest {
        let AcquireRequest { limit, process, record, .. } = self.terms.ask.clone();
        let process = process && self.adoption.is_none_or(|adoption| adoption.is_enough);
        let number = self.adoption.is_none().then_some(number);
        RenewRequest { id: self.id(), limit, ttl_ms: ms(self.ttl()), process, number, record }
    }

    pub(super) fn renewed(&mut self, sent: BootInstant, line: &ConnectionState, renewal: RenewResult) {
        let loss = match renewal {
            RenewResult::Renewed { left_ms, restored } => {
                self.pace.answered(sent);
                self.news.push(ClaimEvent::Renewed { sent, left: Duration::from_millis(left_ms), restored });
                self.check_round_trips(line);
                return self.check_clock(line);
            }
            RenewResult::Condemned => Loss::Condemned,
            RenewResult::Gone => Loss::Gone,
        };
        self.phase = Phase::LookingAtLoss(loss);
    }

    /// Warns of a store too slow for the ttl. The fastest sample counts, since a busy host can delay any one reply.
    pub(super) fn check_round_trips(&mut self, line: &ConnectionState) {
        // A failed try yields no sample.
        if self.round_trips.len() == SAMPLES || !line.is_up {
            return;
        }
        self.round_trips.push(line.round_trip);
        let fastest = self.round_trips.iter().flatten().min().copied();
        let is_short = |one: &Duration| timing::is_short_for(self.ttl(), *one);
        let fastest = fastest.filter(is_short).filter(|_| self.round_trips.len() == SAMPLES);
        self.news.extend(fastest.map(ClaimEvent::ShortTtl));
    }

    /// Warns if the store's clock has jumped since the last reply.
    pub(super) fn check_clock(&mut self, line: &ConnectionState) {
        let sent = self.pace.sent();
        // After a failed try the reading is stale.
        let Some((now_ms, heard)) = line.clock.filter(|(_, heard)| *heard >= sent) else { return };
        let jump = self.clock.saw(sent, heard, now_ms, timing::margin(self.ttl()));
        self.news.extend(jump.map(ClaimEvent::ClockJumped));
    }

    /// Takes the reply to a release, which is retried until `by`.
    pub(super) fn released(
        &mut self,
        sent: BootInstant,
        now: BootInstant,
        line: &ConnectionState,
        reply: StoreResult<Response>,
    ) {
        let Phase::Releasing { by, may_be_done, .. } = &mut self.phase else { return };
        // A repeated finish succeeds until the lease ends; a drop finds the claim only once.
        let release = match reply {
            Ok(Response::Said(OpResult::Renew(RenewResult::Renewed { left_ms, .. }))) => {
                Release::Kept { until_ms: line.now_ms + left_ms }
            }
            Ok(Response::Said(OpResult::Renew(RenewResult::Condemned) | OpResult::Drop(ReleaseResult::Held(_)))) => {
                Release::Done
            }
            // An earlier try may have succeeded and lost only its reply.
            Ok(_) if *may_be_done => Release::Done,
            Ok(_) => Release::NotOurs,
            Err(error) => {
                *may_be_done |= matches!(error, StoreError::Indeterminate(_) | StoreError::Cancelled);
                self.pace.failed(sent, now, self.limit);
                self.not_before = self.pace.due();
                if self.pace.due() < *by {
                    let silent = ClaimEvent::Silent { error: error.to_string(), since: self.pace.sent(), until: *by };
                    return self.news.push(silent);
                }
                Release::Unanswered(error.to_string())
            }
        };
        self.news.push(ClaimEvent::Released(release));
        self.phase = Phase::Over;
    }
}
