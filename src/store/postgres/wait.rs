//! Waits for a change of a claim's row: by LISTEN, or by polling where a pooler would lose notifications.
//!
//! A database has few connections, so a waiter far back in the queue disconnects between refreshes.
//! So does every claim behind a pooler in session mode.

use std::time::Duration;

use super::{Postgres, sql};
use crate::claim::{ClaimId, Limit, Op};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::StoreErrorKind::{Config, Refused, Unavailable};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// The last queue position at which a waiter keeps its connection open.
const NEAR: usize = 8;
/// How much each queue position adds to the poll interval, or beyond `NEAR` to the refresh interval.
const PER_POSITION: Duration = Duration::from_millis(20);
/// The longest time between a waiter's refreshes. It leaves 4 s to log in before the waiter's place expires.
const LONGEST_REST: Duration = Duration::from_secs(6);
/// In a stalled queue, a waiter's poll interval is its position times the length of the stall, divided by this. It
/// never exceeds [`timing::REFRESH`].
const POLL_SHARE: u32 = 50;
/// The poll interval if each poll needs a new login. A holder still notices a failover within the grace.
const POLL_WITH_LOGIN: Duration = Duration::from_secs(2);
/// The minimum timeout of a poll, in addition to its round trips. A poll may delay a renewal by this much.
const LEAST_TIMEOUT: Duration = Duration::from_millis(250);

/// A waiter's position, and how it has changed.
#[derive(Clone, Copy)]
pub(super) struct Place {
    position: usize,
    limit: Limit,
    since: BootInstant,
    /// For each of the last two refreshes, the time that the queue took to advance by one. `None` if it stood still.
    paces: [Option<Duration>; 2],
    /// How long the last refresh took, with its login.
    took: Duration,
    seen_at: BootInstant,
}

impl Place {
    /// Returns the place after a request that was `sent` and is answered `now`.
    pub(super) fn after(
        before: Option<Self>,
        position: usize,
        limit: Limit,
        (sent, now): (BootInstant, BootInstant),
    ) -> Self {
        let since = before.filter(|before| before.position == position).map_or(now, |before| before.since);
        let pace = before.and_then(|it| now.since(it.seen_at).checked_div(count(it.position.saturating_sub(position))));
        let paces = [pace, before.and_then(|before| before.paces[0])];
        Self { position, limit, since, paces, took: now.since(sent), seen_at: now }
    }

    /// Returns how long a waiter without a connection rests. While the queue moves, the usual [`rest`] changes:
    ///
    /// - It ends when the waiter is halfway to the front. The faster of the last two paces counts, since the slower may
    ///   include a stall behind a waiter that rested too long, and would make this waiter cause the next stall.
    /// - Slow refreshes lengthen it, so that a busy server has time for hand-overs. They add at most a second, which is
    ///   well within the time to take up a grant, and none past `next_expiry`, at which a dead claim must be passed.
    ///   They add nothing if the waiter can be granted the key together with the waiters ahead.
    fn rest(self, next_expiry: Option<Duration>) -> Duration {
        let usual = rest(self.position, next_expiry);
        let Some(pace) = self.paces.into_iter().flatten().min() else { return usual };
        let halfway = |each: Duration| each * count(self.position) / 2;
        let longest = next_expiry.filter(|_| self.limit.is_exclusive()).unwrap_or_default();
        let longest = longest.min(usual + timing::REFRESH).min(LONGEST_REST);
        halfway(self.took).min(longest).max(usual).min(halfway(pace))
    }

    fn is_far(self) -> bool {
        self.position > NEAR
    }

    fn poll_interval(self, now: BootInstant) -> Duration {
        (PER_POSITION.max(now.since(self.since) / POLL_SHARE) * count(self.position)).min(timing::REFRESH)
    }
}

fn count(positions: usize) -> u32 {
    u32::try_from(positions).unwrap_or(u32::MAX)
}

/// Returns how often a waiter refreshes its place in the queue. Far back, that exceeds the time in which a waiter must
/// take up a grant, which is safe because the waiters ahead take nearly as long to wake.
fn rest(position: usize, next_expiry: Option<Duration>) -> Duration {
    if position <= NEAR {
        timing::rest(position, next_expiry)
    } else {
        (timing::REFRESH + PER_POSITION * count(position)).min(LONGEST_REST)
    }
}

impl Postgres {
    pub(super) fn rest(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        self.offline_place().map_or_else(|| rest(position, next_expiry), |place| place.rest(next_expiry))
    }

    /// The place of a waiter that rests without a connection, since it is far back and its run has no other claim.
    fn offline_place(&self) -> Option<Place> {
        self.claims.values().next()?.place.filter(|place| place.is_far() && self.claims.len() == 1)
    }

    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        if self.offline_place().is_some() {
            self.client.disconnect();
            return self.client.sleep(until).map(|()| None);
        }
        let ids: Vec<_> = claims.iter().map(|(_, id)| *id).collect();
        // Without tables there is no row to poll. Wake a claim periodically, so that it notices their return.
        if self.client.tables.are_unusable() {
            self.client.pause();
            let next = until.min(BootInstant::now() + timing::REFRESH);
            self.client.sleep(next)?;
            return Ok(ids.first().copied().filter(|_| next < until));
        }
        // Poll at once unless already listening, since changes before the first LISTEN send no notification.
        let mut is_due = !self.client.is_listening(&ids);
        loop {
            match if is_due { self.poll(claims, until) } else { Ok(None) } {
                // After a slow poll, wake the claim: another slow poll would use up the time that the renewal needs.
                Ok(None) if extended_wait::was_needed() => return Ok(ids.first().copied()),
                Ok(None) => {}
                // Ignore a transient error at the end of the wait: the claim's next request is due anyway.
                Err(error) if error.is_transient() && until.left().is_zero() => return Ok(None),
                // Treat a refusal as transient: a restore briefly removes privileges, and a holder that stopped asking
                // would miss the grace.
                Err(error @ StoreError { kind: Refused | Config, .. }) => {
                    return Err(StoreError { kind: Unavailable, ..error });
                }
                woken => return woken,
            }
            is_due = true;
            self.client.pause();
            if self.client.connection().is_none() {
                self.client.sleep(until.min(BootInstant::now() + POLL_WITH_LOGIN))?;
                if until.left().is_zero() {
                    return Ok(None);
                }
                continue;
            }
            // A holder polls even while it listens for notifications, to notice a failover within the grace.
            // A waiter that listens need not poll, since it regularly refreshes its place in the queue.
            let now = BootInstant::now();
            let next_poll = |(key, id): &(&Key, ClaimId)| match self.place(key, *id) {
                Some(_) if self.client.is_listening(&ids) => until,
                Some(place) => now + place.poll_interval(now),
                None => now + timing::REFRESH,
            };
            let next = claims.iter().map(next_poll).fold(until, BootInstant::min);
            let woken = self.client.await_notification(&ids, next)?;
            if woken.is_some() || next == until {
                return Ok(woken);
            }
        }
    }

    /// Returns the SQL with which a waiter far back refreshes its place while it reads its snapshot, or else nothing.
    /// A commit would lock the key, so that a crowd's refreshes would delay each other and every hand-over.
    pub(super) fn heartbeat(&self, key: &Key, op: Option<&Op>) -> String {
        match op {
            Some(Op::Acquire(request)) if self.place(key, request.id).is_some_and(Place::is_far) => {
                sql::heartbeat(self.schema(), key, request.id)
            }
            _ => String::new(),
        }
    }

    fn place(&self, key: &Key, id: ClaimId) -> Option<Place> {
        self.claims.get(&(key.clone(), id))?.place
    }

    /// Returns a claim whose row another client has changed. Each change is reported once.
    fn poll(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let round_trips = self.client.state().round_trip.unwrap_or_default().min(timing::REFRESH) * 3;
        let deadline = BootInstant::now() + until.left().clamp(LEAST_TIMEOUT, timing::REFRESH) + round_trips;
        self.client.listen(claims.iter().map(|(_, id)| *id), deadline)?;
        let rows = self.client.read(&sql::row_versions(self.schema(), claims), deadline)?;
        for (key, id) in claims {
            let row = rows.iter().find(|row| ClaimId::parse(row.text(0)) == Some(*id));
            let version = row.map(|row| row.parse(1)).transpose()?.unwrap_or_default();
            if let Some(claim) = self.claims.get_mut(&((*key).clone(), *id)).filter(|claim| claim.version != version) {
                claim.version = version;
                return Ok(Some(*id));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ms;

    const MS: fn(u64) -> Duration = Duration::from_millis;
    const LEASE: Option<Duration> = Some(timing::DEFAULT_TTL);

    /// Returns the place after refreshes that come a second apart, find these `positions`, and each take `took_ms`.
    fn place(positions: &[usize], took_ms: u64) -> Place {
        let refresh = |before, (position, second): (&usize, u64)| {
            let sent = BootInstant::at(Duration::from_secs(second));
            Some(Place::after(before, *position, Limit::EXCLUSIVE, (sent, sent + MS(took_ms))))
        };
        positions.iter().zip(0..).fold(None, refresh).unwrap()
    }

    #[test]
    fn a_rest_ends_halfway_to_the_front_by_the_faster_of_the_last_two_paces() {
        for positions in [&[200, 100][..], &[210, 110, 100], &[200, 100, 100], &[210, 200, 100]] {
            assert_eq!([1, 900].map(|took_ms| ms(place(positions, took_ms).rest(LEASE))), [500; 2], "{positions:?}");
        }
        assert_eq!(place(&[240, 140, 120, 100], 1).rest(LEASE), MS(2500));
    }

    #[test]
    fn a_waiter_that_does_not_advance_takes_the_usual_rest() {
        for positions in [&[100][..], &[99, 100], &[200, 100, 100, 100]] {
            assert_eq!(place(positions, 900).rest(LEASE), MS(3000), "{positions:?}");
        }
    }

    #[test]
    fn slow_refreshes_lengthen_the_rest_of_an_exclusive_waiter_until_a_lease_expires() {
        let rests = [10, 70, 900].map(|took_ms| ms(place(&[101, 100], took_ms).rest(LEASE)));
        assert_eq!(rests, [3000, 3500, 4000]);
        let slow = place(&[101, 100], 900);
        assert_eq!([Some(MS(3200)), Some(MS(1)), None].map(|expiry| ms(slow.rest(expiry))), [3200, 3000, 3000]);
        assert_eq!([Limit::SHARED, Limit::of(2)].map(|limit| ms(Place { limit, ..slow }.rest(LEASE))), [3000; 2]);
    }

    #[test]
    fn every_rest_leaves_time_to_log_in_before_the_place_or_a_grant_in_a_fast_queue_expires() {
        for position in NEAR + 1..2000 {
            let rest = place(&[position + 1, position], 30_000).rest(LEASE);
            assert!(rest + timing::LONGEST_WAITERS_TRY < timing::HEARTBEAT, "{position}");
            assert!(rest + timing::REFRESH <= PER_POSITION * count(position) + timing::WINDOW, "{position}");
        }
    }
}
