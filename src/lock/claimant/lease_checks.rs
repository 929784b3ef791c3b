//! Detects risks to a lease: a store that is too slow for the ttl, and a jump of the store's clock.

use std::time::Duration;

use crate::clock::BootInstant;
use crate::lock::message::ClaimEvent;
use crate::store::ConnectionState;
use crate::timing;

/// How many round trips are timed to decide whether the store is too slow for the ttl.
const ROUND_TRIP_SAMPLES: usize = 3;

/// The round-trip times and clock readings from the replies to one holder.
#[derive(Debug, Default)]
pub(super) struct LeaseChecks {
    /// The first round trips, for the warning about a short ttl.
    round_trips: Vec<Option<Duration>>,
    clock: StoreClock,
}

impl LeaseChecks {
    /// Starts sampling round-trip times, with the grant as the first sample.
    pub(super) fn granted(&mut self, connection: &ConnectionState) {
        self.round_trips = vec![connection.round_trip];
    }

    /// Warns of a store too slow for the ttl. The fastest sample counts, since a busy host can delay any one reply.
    pub(super) fn round_trips(&mut self, connection: &ConnectionState, ttl: Duration) -> Option<ClaimEvent> {
        // Stop once enough round trips are timed, and do not time a failed request.
        if self.round_trips.len() == ROUND_TRIP_SAMPLES || !connection.is_up {
            return None;
        }
        self.round_trips.push(connection.round_trip);
        if self.round_trips.len() == ROUND_TRIP_SAMPLES
            && let Some(&fastest) = self.round_trips.iter().flatten().min()
            && timing::is_short_for(ttl, fastest)
        {
            return Some(ClaimEvent::ShortTtl(fastest));
        }
        None
    }

    /// Warns if the store's clock has jumped since the last reply. `sent` is when the last answered try was sent.
    pub(super) fn clock(
        &mut self,
        connection: &ConnectionState,
        sent: BootInstant,
        ttl: Duration,
    ) -> Option<ClaimEvent> {
        // Ignore a reading of the store's clock from before `sent`: a failed request leaves a stale reading.
        let (now_ms, received) = connection.clock.filter(|(_, received)| *received >= sent)?;
        let jump = self.clock.observe(sent, received, now_ms, timing::margin(ttl));
        jump.map(ClaimEvent::ClockJumped)
    }
}

/// Bounds on how far the store's clock is ahead of this host's, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct OffsetBounds {
    least: i64,
    most: i64,
}

/// Detects a step of the store's clock, which makes leases expire sooner or later than their holders expect.
///
/// The store reads its clock between a request and the reply, so each reply bounds the offset to this host's clock. A
/// gap between two such ranges that drift cannot explain is a step.
#[derive(Debug, Default)]
struct StoreClock {
    last: Option<OffsetBounds>,
}

impl StoreClock {
    /// Notes the store's time `now_ms`, read between `sent` and `received`. Returns the jump since the last reply in
    /// milliseconds, if it exceeds `tolerated`, which the lease's margin covers.
    fn observe(&mut self, sent: BootInstant, received: BootInstant, now_ms: u64, tolerated: Duration) -> Option<i64> {
        let ahead_of = |here: BootInstant| signed(u128::from(now_ms)) - signed(here.since_boot().as_millis());
        // Both clocks have a resolution of one millisecond.
        let now = OffsetBounds { least: ahead_of(received) - 1, most: ahead_of(sent) + 1 };
        let last = self.last.replace(now)?;
        let jump = if now.least > last.most { now.least - last.most } else { (now.most - last.least).min(0) };
        (signed(tolerated.as_millis()) < jump.abs()).then_some(jump)
    }
}

fn signed(ms: u128) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARGIN: Duration = Duration::from_millis(302);

    fn at(ms: u64) -> BootInstant {
        BootInstant::at(Duration::from_millis(ms))
    }

    /// Returns the jump detected at each response, given as (sent, received, the store's clock).
    fn jumps(responses: &[(u64, u64, u64)]) -> Vec<Option<i64>> {
        let mut clock = StoreClock::default();
        responses
            .iter()
            .map(|&(sent, received, now_ms)| clock.observe(at(sent), at(received), now_ms, MARGIN))
            .collect()
    }

    #[test]
    fn a_slow_response_and_a_drift_are_no_jump() {
        assert_eq!(jumps(&[(1_000, 1_001, 90_000), (11_000, 11_900, 100_000), (21_000, 21_001, 110_000)]), [None; 3]);
        assert_eq!(jumps(&[(1_000, 1_001, 90_000), (11_000, 11_001, 100_100), (21_000, 21_001, 110_200)]), [None; 3]);
        assert_eq!(jumps(&[(1_000, 1_001, 0), (1_002, 1_003, 0)]), [None; 2]);
    }

    #[test]
    fn a_step_is_reported_once_in_both_directions() {
        let forth = jumps(&[(1_000, 1_001, 90_000), (11_000, 11_001, 160_000), (21_000, 21_001, 170_000)]);
        assert_eq!(forth, [None, Some(59_997), None]);
        let back = jumps(&[(1_000, 1_001, 90_000), (11_000, 11_001, 40_000), (21_000, 21_001, 50_000)]);
        assert_eq!(back, [None, Some(-59_997), None]);
    }
}
