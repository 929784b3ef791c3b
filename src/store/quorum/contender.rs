//! What one claim sends to the servers of a quorum. No clock, no I/O, no randomness.

use std::time::Duration;

use crate::claim::{AcquireRequest, Op, RenewRequest};
use crate::clock::{BootInstant, ms};
use crate::store::Ballot;
use crate::timing;

/// A request for every server.
pub type Broadcast = (Op, Ballot);

/// The client-side state of one claim on a quorum: its tries, token and lease.
#[derive(Clone, Copy, Debug)]
pub struct Contender {
    sit_out: Duration,
    began: BootInstant,
    tries: u32,
    /// The greatest token that this claim has sent to the servers. One may still have it, and would
    /// refuse a smaller one.
    token: u64,
    /// Until when a majority is known to have the claim.
    deadline: BootInstant,
}

impl Contender {
    /// Creates the state of a claim first requested at `began`. Servers may not vote for `sit_out` after their start.
    pub fn new(sit_out: Duration, began: BootInstant) -> Self {
        Self { sit_out, began, tries: 0, token: 0, deadline: began }
    }

    /// Begins a try for the key, and returns the request for votes. A vote reserves the key on one server. Its lease is
    /// short, because it blocks that server until it expires if the request to withdraw it is lost. With full leases
    /// and 1 % loss, four contenders got 7 grants a second instead of 43.
    pub fn vote(&mut self, request: &AcquireRequest, round_trip: Duration) -> Broadcast {
        self.tries += 1;
        let ttl_ms = ms(round_trip * 20).max(50).min(request.ttl_ms);
        (Op::Acquire(AcquireRequest { ttl_ms, wait: false, ..request.clone() }), self.ballot())
    }

    /// Returns the claim's token and the request that writes it to the servers. `proposed` is the votes' greatest
    /// token.
    pub fn write_back(&mut self, request: &AcquireRequest, proposed: u64, now: BootInstant) -> (u64, Broadcast) {
        self.token = self.token.max(proposed);
        let AcquireRequest { id, limit, ttl_ms, process, metadata, .. } = request.clone();
        let renew = RenewRequest { id, limit, ttl_ms, process, token: Some(self.token), metadata };
        (self.token, (Op::Renew(renew), Ballot { waited: now.since(self.began), ..self.ballot() }))
    }

    /// Returns the request that removes the claim from the servers after a failed try for a majority.
    /// Returns `None` while an earlier grant is valid, because an acquire request must never shorten a lease.
    pub fn undo(&self, request: &AcquireRequest, now: BootInstant) -> Option<Broadcast> {
        let ballot = Ballot { attempt: self.tries, ..Ballot::default() };
        (!self.holds(now)).then_some((Op::Release { id: request.id, ttl_ms: request.ttl_ms }, ballot))
    }

    /// Returns a renewal request whose replies are accepted until `deadline`. While the lease is valid, no rival can
    /// hold the key, so a restarted server may restore the claim at once. A claim thus survives a rolling restart.
    pub fn renewal(&self, renew: &RenewRequest, deadline: BootInstant) -> Broadcast {
        let sit_out = if renew.token.is_none() || self.holds(deadline) { Duration::ZERO } else { self.sit_out };
        (Op::Renew(renew.clone()), Ballot { sit_out, ..Ballot::default() })
    }

    /// Extends the deadline after a majority has confirmed a lease of `ttl_ms`, which was requested at `sent`.
    pub fn leased(&mut self, sent: BootInstant, ttl_ms: u64) {
        let ttl = Duration::from_millis(ttl_ms);
        self.deadline = self.deadline.max((sent + ttl).before(timing::margin(ttl)));
    }

    /// Whether the lease is certain to be in force at `then`.
    pub fn holds(&self, then: BootInstant) -> bool {
        then < self.deadline
    }

    /// The pause before the next try; `random` must be uniformly random. Its bound doubles from 2 round trips to
    /// max(20 ms, 50 round trips), at most 1 s. It also grows to a tenth of the time waited, up to 200 ms: ten requests
    /// a second instead of a hundred. After a long wait the pause is 0.1 to 1 s, which makes 110 requests a minute.
    pub fn backoff(&self, round_trip: Duration, now: BootInstant, random: u32) -> Duration {
        let millis = Duration::from_millis;
        if now.since(self.began) >= timing::LONG_WAIT {
            return millis(100) + millis(900) * random / u32::MAX;
        }
        let most = (round_trip * 50).clamp(millis(20), millis(1000));
        let doubled = round_trip.saturating_mul(2_u32.saturating_pow(self.tries)).min(most);
        doubled.max((now.since(self.began) / 10).min(millis(200))) * random / u32::MAX
    }

    fn ballot(&self) -> Ballot {
        Ballot { attempt: self.tries, sit_out: self.sit_out, ..Ballot::default() }
    }
}

/// Returns the deadline of a try for a majority that begins at `now`. A try is shorter than any lease (2 s), so between
/// two of its replies no rival can be granted, expire on some servers and be restored on others.
pub fn try_ends(now: BootInstant) -> BootInstant {
    (now + timing::LEAST_TTL).before(timing::margin(timing::LEAST_TTL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_to_its_bound_and_relaxes_in_a_long_wait() {
        let began = BootInstant::at(Duration::ZERO);
        let millis = Duration::from_millis;
        for (tries, round_trip, waited, bound) in
            [(1, 1, 0, 2), (3, 1, 0, 8), (99, 1, 0, 50), (99, 80, 0, 1000), (99, 1, 900, 90), (99, 1, 29_999, 200)]
        {
            let contender = Contender { tries, ..Contender::new(Duration::ZERO, began) };
            let pause = |random| ms(contender.backoff(millis(round_trip), began + millis(waited), random));
            assert_eq!((pause(0), pause(u32::MAX)), (0, bound));
        }
        let pause =
            |random| Contender::new(Duration::ZERO, began).backoff(millis(1), began + timing::LONG_WAIT, random);
        assert_eq!((pause(0), pause(u32::MAX)), (millis(100), millis(1000)));
    }
}
