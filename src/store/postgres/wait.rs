//! Waits for a change of a claim's row: by a notification, or by polling where a pooler would lose that.
//!
//! A database has few connections, so a waiter that is not near the head gives up its own between refreshes. So does
//! every claim behind a pooler in session mode.

use std::time::Duration;

use super::{Postgres, sql};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// The last position that keeps its connection.
const NEAR: usize = 8;
/// What each position adds to the time between polls, and further back to that between refreshes.
const PER_POSITION: Duration = Duration::from_millis(20);
/// Leaves 4 s of a heartbeat for the login.
const LONGEST_REST: Duration = Duration::from_secs(6);
/// In a queue that stands still, polls are this share of that time apart.
const POLL_SHARE: u32 = 50;
/// The time between polls that each need a login. A holder still notices a failover within the grace.
const POLL_WITH_LOGIN: Duration = Duration::from_secs(2);
/// How long a poll may delay a renewal, beyond its round trips.
const LEAST_TIMEOUT: Duration = Duration::from_millis(250);

/// A waiter's position, and how it has changed.
#[derive(Clone, Copy)]
pub(super) struct Place {
    position: usize,
    since: BootInstant,
    /// When it will be halfway to the head, at the pace at which it came here.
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

/// Far back, a rest is longer than the grant window. That is safe, since those ahead take nearly as long to wake.
pub(super) fn rest(position: usize, next_expiry: Option<Duration>) -> Duration {
    if position <= NEAR {
        timing::rest(position, next_expiry)
    } else {
        (timing::REFRESH + PER_POSITION * count(position)).min(LONGEST_REST)
    }
}

impl Postgres {
    pub(super) fn await_change(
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
        // There is no row to poll, and only a request can bring the tables back.
        if self.client.tables.are_away() {
            self.client.pause();
            let next = until.min(BootInstant::now() + timing::REFRESH);
            self.client.sleep(next)?;
            return Ok(ids.first().copied().filter(|_| next < until));
        }
        // What came before the first LISTEN shows only in a poll.
        let mut is_due = !self.client.hears(&ids);
        loop {
            match if is_due { self.poll(claims, until) } else { Ok(None) } {
                // Another slow poll would take the time that the renewal needs.
                Ok(None) if extended_wait::was_needed() => return Ok(ids.first().copied()),
                Ok(None) => {}
                // The request that is due now finds out more.
                Err(error) if error.is_transient() && until.left().is_zero() => return Ok(None),
                // A restore takes the rights away for a time. A holder must keep asking, or it would miss the grace.
                Err(StoreError::Refused(why) | StoreError::Config(why)) => return Err(StoreError::Unavailable(why)),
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
            // A holder polls in any case, to notice a failover within the grace. A waiter's refresh does that.
            let now = BootInstant::now();
            let next_poll = |(key, id): &(&Key, ClaimId)| match self.place(key, *id) {
                Some(_) if self.client.hears(&ids) => until,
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

    /// Returns a claim whose row somebody else has changed, and each change only once.
    fn poll(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let round_trips = self.client.state().round_trip.unwrap_or_default().min(timing::REFRESH) * 3;
        let deadline = BootInstant::now() + until.left().clamp(LEAST_TIMEOUT, timing::REFRESH) + round_trips;
        self.client.listen(claims.iter().map(|(_, id)| *id), deadline)?;
        let rows = self.client.read(&sql::row_versions(self.schema(), claims), deadline)?.unwrap_or_default();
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
