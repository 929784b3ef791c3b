//! Waits for a change of a claim's row: by LISTEN, or by polling where a pooler would lose notifications.
//!
//! A database has few connections, so a waiter far back in the queue disconnects between refreshes.
//! So does every claim behind a pooler in session mode.

use std::time::Duration;

use super::{Postgres, sql};
use crate::claim::ClaimId;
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
    since: BootInstant,
    /// When the waiter will be halfway to the front, if the queue keeps its recent speed.
    halfway_at: Option<BootInstant>,
    seen_at: BootInstant,
}

impl Place {
    pub(super) fn after(before: Option<Self>, position: usize, now: BootInstant) -> Self {
        let since = before.filter(|before| before.position == position).map_or(now, |before| before.since);
        let pace = before.and_then(|it| now.since(it.seen_at).checked_div(count(it.position.saturating_sub(position))));
        Self { position, since, halfway_at: pace.map(|pace| now + pace * count(position) / 2), seen_at: now }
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
pub(super) fn rest(position: usize, next_expiry: Option<Duration>) -> Duration {
    if position <= NEAR {
        timing::rest(position, next_expiry)
    } else {
        (timing::REFRESH + PER_POSITION * count(position)).min(LONGEST_REST)
    }
}

impl Postgres {
    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        if let [(key, id)] = claims
            && self.claims.len() == 1
            && let Some(place) = self.place(key, *id).filter(|place| place.position > NEAR)
        {
            self.client.disconnect();
            let early = place.halfway_at.filter(|at| *at < until);
            self.client.sleep(early.unwrap_or(until))?;
            return Ok(early.map(|_| *id));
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
