//! Waits for a change of a claim's row: by LISTEN, or by polling where a pooler would lose notifications.
//!
//! A database has few connections, so a waiter far back in the queue disconnects between refreshes.
//! So does every claim behind a pooler in session mode.

use std::time::Duration;

use super::absence::LONGEST_ABSENCE;
use super::place::{self, Place};
use super::{Postgres, sql};
use crate::claim::{ClaimId, Op};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::StoreErrorKind::{Config, Refused, Unavailable};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// The poll interval if each poll needs a new login. A holder still notices a failover within the grace.
const POLL_WITH_LOGIN: Duration = Duration::from_secs(2);
/// The minimum timeout of a poll, in addition to its round trips. A poll may delay a renewal by this much.
const LEAST_TIMEOUT: Duration = Duration::from_millis(250);

/// Treats a refusal as transient: a restore briefly removes privileges, and a holder that stopped asking would miss the
/// grace.
fn refusal_as_outage(error: StoreError) -> StoreError {
    if matches!(error.kind, Refused | Config) { StoreError { kind: Unavailable, ..error } } else { error }
}

impl Postgres {
    pub(super) fn rest(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        self.offline_place().map_or_else(|| place::refresh_interval(position, next_expiry), |place| place.rest)
    }

    /// The place of a waiter that rests without a connection, since it is far back and its run has no other claim.
    pub(super) fn offline_place(&self) -> Option<Place> {
        self.claims.values().next()?.place.filter(|place| place.is_far() && self.claims.len() == 1)
    }

    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        if let (Some(_), [(key, id)]) = (self.offline_place(), claims) {
            return self.rest_offline(key, *id, until);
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
                woken => return woken.map_err(refusal_as_outage),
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

    /// Tells the other runs that the waiter `id` is away `until` then, logs out and sleeps.
    fn rest_offline(&mut self, key: &Key, id: ClaimId, until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let statement = sql::extend_place(self.schema(), key, id, until.left().min(LONGEST_ABSENCE));
        let deadline = BootInstant::now() + until.left().clamp(LEAST_TIMEOUT, timing::LONGEST_WAITERS_TRY);
        let extended = self.client.read(&format!("{statement} RETURNING 1"), deadline).map_err(refusal_as_outage)?;
        // The claim has been granted or removed since its refresh.
        if extended.is_empty() {
            return Ok(Some(id));
        }
        self.client.disconnect();
        self.client.sleep(until).map(|()| None)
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
