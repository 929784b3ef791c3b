//! Renews the lease of a claim that holds.

use std::time::Duration;

use super::{Claimant, Phase};
use crate::claim::{AcquireRequest, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::lock::lease::Loss;
use crate::lock::message::ClaimEvent;
use crate::store::ConnectionState;
use crate::timing;

/// How many round trips are sampled.
const ROUND_TRIP_SAMPLES: usize = 3;

impl Claimant {
    pub(super) fn try_limit(&self, connection: &ConnectionState) -> Duration {
        timing::try_limit(self.ttl(), connection.round_trip, connection.is_up)
    }

    pub(super) fn renew_request(&self, token: u64) -> RenewRequest {
        let AcquireRequest { limit, process, record, .. } = self.config.ask.clone();
        let process = process && self.adoption.is_none_or(|adoption| adoption.is_enough);
        let token = self.adoption.is_none().then_some(token);
        RenewRequest { id: self.id(), limit, ttl_ms: ms(self.ttl()), process, number: token, record }
    }

    pub(super) fn on_renew_result(&mut self, sent: BootInstant, connection: &ConnectionState, renewal: RenewResult) {
        let loss = match renewal {
            RenewResult::Renewed { left_ms, restored } => {
                self.schedule.succeeded(sent);
                self.events.push(ClaimEvent::Renewed { sent, left: Duration::from_millis(left_ms), restored });
                self.check_round_trips(connection);
                return self.check_clock(connection);
            }
            RenewResult::Condemned => Loss::Condemned,
            RenewResult::Gone => Loss::Gone,
        };
        self.phase = Phase::InspectingLoss(loss);
    }

    /// Warns of a store too slow for the ttl. The fastest sample counts, since a busy host can delay any one reply.
    pub(super) fn check_round_trips(&mut self, connection: &ConnectionState) {
        // A failed try yields no sample.
        if self.round_trips.len() == ROUND_TRIP_SAMPLES || !connection.is_up {
            return;
        }
        self.round_trips.push(connection.round_trip);
        let fastest = self.round_trips.iter().flatten().min().copied();
        let is_short = |round_trip: &Duration| timing::is_short_for(self.ttl(), *round_trip);
        let fastest = fastest.filter(is_short).filter(|_| self.round_trips.len() == ROUND_TRIP_SAMPLES);
        self.events.extend(fastest.map(ClaimEvent::ShortTtl));
    }

    /// Warns if the store's clock has jumped since the last reply.
    pub(super) fn check_clock(&mut self, connection: &ConnectionState) {
        let sent = self.schedule.sent();
        // After a failed try the reading is stale.
        let Some((now_ms, received)) = connection.clock.filter(|(_, received)| *received >= sent) else { return };
        let jump = self.clock.observe(sent, received, now_ms, timing::margin(self.ttl()));
        self.events.extend(jump.map(ClaimEvent::ClockJumped));
    }
}
