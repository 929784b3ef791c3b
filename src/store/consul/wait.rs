//! Wake-ups, from one blocking query for each claim.

pub(super) mod queue;

use std::time::Duration;

use super::Consul;
use super::layout::{Eligibility, KvPair, LOCK};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::net::http::{Exchange, first_ready};
use crate::store::StoreErrorKind::Unavailable;
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// How long a query blocks: less than the 60 s after which common proxies close an idle connection.
const BLOCKING: Duration = Duration::from_secs(30);
/// The age at which a blocking query's connection counts as dead. Consul adds up to a sixteenth to `BLOCKING`.
const OVERDUE: Duration = Duration::from_secs(35);
/// The most blocking queries at once, since each takes one of the 200 connections that an agent allows a host.
/// Further claims learn of changes when they renew.
const MOST_QUERIES: usize = 16;
/// A waiter with less time left than this does not join the queue: the request to join could time out, which would
/// close the connection.
const SHORTEST_QUEUED_WAIT: Duration = Duration::from_millis(250);

/// A read that Consul answers when something has changed.
pub(super) struct BlockingQuery {
    exchange: Exchange,
    prefix: String,
    /// Whether the query watches the queue entry of the waiter ahead, instead of the lock.
    is_on_ticket: bool,
    began: BootInstant,
}

impl Consul {
    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let mut watched: Vec<_> = claims.iter().map(|&(key, id)| (key.clone(), id)).collect();
        self.client.is_urgent = false;
        let is_throttled = self.is_throttled();
        watched.retain(|claim| !is_throttled || self.claims.get(claim).is_none_or(|state| state.awaits.is_none()));
        watched.sort_by_key(|claim| (self.claims.get(claim).is_none_or(|state| state.awaits.is_none()), claim.1));
        watched.truncate(MOST_QUERIES);
        for (claim, state) in &mut self.claims {
            state.query.take_if(|query| !watched.contains(claim) || BootInstant::now().since(query.began) > OVERDUE);
        }
        let waiter = watched.first().filter(|claim| self.claims.get(claim).is_some_and(|state| state.awaits.is_some()));
        let settled = waiter.map_or(Ok(()), |claim| self.join_queue(claim, until));
        let round_trip = self.client.http.round_trip();
        let early =
            waiter.and_then(|claim| self.claims.get(claim)?.queue.early_attempt(BootInstant::now(), until, round_trip));
        let woken = settled.and_then(|()| self.next_wake_up(&watched, early.unwrap_or(until)));
        let Some(&(_, id)) = waiter else { return woken };
        match woken {
            Ok(None) if early.is_some() => Ok(Some(id)),
            // If the blocking query fails, fall back to polling: sleep, and then wake the waiter.
            Err(error) if error.is_transient() => {
                self.next_wake_up(&[], until.min(BootInstant::now() + timing::REFRESH)).map(|_| Some(id))
            }
            woken => woken,
        }
    }

    fn join_queue(&mut self, claim: &(Key, ClaimId), until: BootInstant) -> StoreResult<()> {
        let dir = self.client.url.dir(&claim.0)?;
        let state = self.claims.entry(claim.clone()).or_default();
        let Some((session, _)) = &state.session else { return Ok(()) };
        if until.left() < SHORTEST_QUEUED_WAIT {
            return Ok(());
        }
        state.queue.settle(&mut self.client, &dir, session, until.min(BootInstant::now() + timing::LONGEST_TRY))
    }

    fn next_wake_up(&mut self, watched: &[(Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        while BootInstant::now() < until {
            watched.iter().try_for_each(|claim| self.begin_query(claim, until))?;
            let queries = watched.iter().filter_map(|claim| self.claims.get(claim)?.query.as_ref());
            let exchanges: Vec<_> = queries.map(|query| &query.exchange).collect();
            let ready = first_ready(&exchanges, &self.client.cancel, until).map_err(|_| StoreError::cancelled())?;
            if let Some(claim) = ready.map(|at| &watched[at])
                && self.is_woken(claim, until)?
            {
                return Ok(Some(claim.1));
            }
        }
        Ok(None)
    }

    fn begin_query(&mut self, claim: &(Key, ClaimId), until: BootInstant) -> StoreResult<()> {
        let state = self.claims.entry(claim.clone()).or_default();
        let began = BootInstant::now();
        let ahead = if state.awaits.is_some() { state.queue.ahead.as_ref() } else { None };
        state.query.take_if(|query| ahead.map_or(query.is_on_ticket, |(ticket, _)| *ticket != query.prefix));
        if state.query.is_none() {
            let (prefix, index) =
                ahead.or(state.seen.as_ref()).cloned().unwrap_or((self.client.url.dir(&claim.0)? + LOCK, 0));
            // Allow a minimum time to connect even at the end of a wait, since a timeout counts as
            // a failure of the agent.
            let deadline = until.clamp(began + timing::FIRST_PAUSE, began + timing::LONGEST_TRY);
            let exchange = self.client.begin_read(&prefix, index, BLOCKING, deadline)?;
            state.query = Some(BlockingQuery { exchange, prefix, is_on_ticket: ahead.is_some(), began });
        }
        Ok(())
    }

    /// Reads the reply to the claim's blocking query, and returns whether to wake the claim. A holder is woken if it
    /// must stop. A waiter is woken if the key has room, if it has become first, or if it has missed a hand-over and
    /// must find its place in the queue again.
    fn is_woken(&mut self, claim: &(Key, ClaimId), until: BootInstant) -> StoreResult<bool> {
        let state = self.claims.entry(claim.clone()).or_default();
        let Some(mut query) = state.query.take() else { return Ok(false) };
        let Some(response) = query.exchange.response(until).map_err(|error| self.client.explain(&error))? else {
            state.query = Some(query);
            return Ok(false);
        };
        // Treat errors as transient, since the ACL token may have been rotated. The next operation finds out.
        let transient = |error: StoreError| StoreError { kind: Unavailable, ..error };
        if query.is_on_ticket {
            let ahead: Vec<KvPair> = self.client.parse(&response).map_err(transient)?.unwrap_or_default();
            return Ok(state.queue.advance(ahead.first()));
        }
        let tree = self.client.subtree(&self.client.url.dir(&claim.0)?, query.prefix, &response);
        let tree = tree.map_err(transient)?;
        let now_ms = wall_ms();
        let before = state.lock_index;
        state.observe(&tree);
        Ok(match state.awaits {
            Some(limit) if tree.admission(limit, now_ms, &[]) != Eligibility::Full => true,
            Some(_) => {
                state.queue.is_settled &= state.lock_index == before;
                state.lock_index != before
            }
            None => !tree.holders(now_ms).any(|holder| holder.claim.id == claim.1 && !holder.revoked),
        })
    }
}
