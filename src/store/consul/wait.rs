//! Wake-ups, from one blocking query for each claim.

use std::time::Duration;

use super::layout::{Admission, LOCK};
use super::{ClaimMemory, Consul};
use crate::claim::ClaimId;
use crate::clock::{Boot, wall_ms};
use crate::key::Key;
use crate::net::http::{Exchange, first_ready};
use crate::store::{Reply, StoreError};
use crate::timing;

/// How long a query blocks: less than the 60 s after which common proxies close an idle connection.
const BLOCKING: Duration = Duration::from_secs(30);
/// Consul adds up to a sixteenth. A query that is older than this has a dead connection.
const OVERDUE: Duration = Duration::from_secs(35);
/// Each query takes one of the 200 connections that an agent allows a host. Further claims hear at their renewals.
const MOST_QUERIES: usize = 16;

/// A read that Consul answers when something has changed.
pub(super) struct BlockingQuery {
    exchange: Exchange,
    prefix: String,
    began: Boot,
}

impl ClaimMemory {
    /// Stays out of the next races for a random time, up to 32 times what the lost one `took`. The more race, the longer
    /// that is, so a crowd thins out instead of swamping the server with transactions that must fail.
    pub(super) fn back_off(&mut self, took: Duration) {
        let share = f64::from(getrandom::u32().unwrap_or(u32::MAX)) / f64::from(u32::MAX);
        self.backoff = Some(Boot::now() + (took * 32).min(super::LONGEST_REST).mul_f64(share));
    }
}

impl Consul {
    pub(super) fn await_change(&mut self, claims: &[(&Key, ClaimId)], until: Boot) -> Reply<Option<ClaimId>> {
        let mut watched: Vec<_> = claims.iter().map(|&(key, id)| (key.clone(), id)).collect();
        watched.sort_by_key(|claim| (self.claims.get(claim).is_none_or(|memory| memory.awaits.is_none()), claim.1));
        watched.truncate(MOST_QUERIES);
        for (claim, memory) in &mut self.claims {
            memory.query.take_if(|query| !watched.contains(claim) || Boot::now().since(query.began) > OVERDUE);
        }
        let waiter =
            watched.first().filter(|claim| self.claims.get(claim).is_some_and(|memory| memory.awaits.is_some()));
        let backoff = waiter.and_then(|claim| self.claims.get(claim)?.backoff);
        if let Some(end) = backoff
            && let Some(woken) = self.listen(&watched[1..], until.min(end))?
        {
            return Ok(Some(woken));
        }
        match (self.listen(&watched, until), waiter) {
            // Without wake-ups, a waiter polls.
            (Err(error), Some((_, id))) if error.is_transient() => {
                self.listen(&[], until.min(Boot::now() + timing::REFRESH)).map(|_| Some(*id))
            }
            (heard, _) => heard,
        }
    }

    fn listen(&mut self, watched: &[(Key, ClaimId)], until: Boot) -> Reply<Option<ClaimId>> {
        while Boot::now() < until {
            watched.iter().try_for_each(|claim| self.begin_query(claim, until))?;
            let queries = watched.iter().filter_map(|claim| self.claims.get(claim)?.query.as_ref());
            let exchanges: Vec<_> = queries.map(|query| &query.exchange).collect();
            let ready = first_ready(&exchanges, &self.agent.cancel, until).map_err(|_| StoreError::Cancelled)?;
            if let Some(claim) = ready.map(|at| &watched[at])
                && self.is_woken(claim, until)?
            {
                return Ok(Some(claim.1));
            }
        }
        Ok(None)
    }

    fn begin_query(&mut self, claim: &(Key, ClaimId), until: Boot) -> Reply<()> {
        let (memory, began) = (self.claims.entry(claim.clone()).or_default(), Boot::now());
        if memory.query.is_none() {
            let (prefix, index) = memory.seen.clone().unwrap_or((self.agent.site.dir(&claim.0)? + LOCK, 0));
            // A connection that times out counts against the agent, so it gets a moment even at the end of a wait.
            let by = until.clamp(began + timing::FIRST_PAUSE, began + timing::LONGEST_TRY);
            memory.query =
                Some(BlockingQuery { exchange: self.agent.begin_read(&prefix, index, BLOCKING, by)?, prefix, began });
        }
        Ok(())
    }

    /// Takes the answer to the claim's query. A holder is woken if it must stop. A waiter is woken if there is room,
    /// and also if it has missed a hand-over, so that it backs off instead of following every change.
    fn is_woken(&mut self, claim: &(Key, ClaimId), until: Boot) -> Reply<bool> {
        let memory = self.claims.entry(claim.clone()).or_default();
        let Some(mut query) = memory.query.take() else { return Ok(false) };
        let Some(response) = query.exchange.response(until).map_err(|error| self.agent.explain(&error))? else {
            memory.query = Some(query);
            return Ok(false);
        };
        // The next operation finds out whether an error lasts: the token may merely have been rotated.
        let tree = self.agent.subtree(&self.agent.site.dir(&claim.0)?, query.prefix, &response);
        let (tree, now_ms) = (tree.map_err(|error| StoreError::Unavailable(error.to_string()))?, wall_ms());
        let before = memory.lock_index;
        memory.saw(&tree);
        Ok(match memory.awaits {
            Some(limit) => {
                memory.is_racing = memory.lock_index != before || tree.admission(limit, now_ms, &[]) != Admission::Full;
                memory.is_racing
            }
            None => !tree.holders(now_ms).any(|tenure| tenure.claim.id == claim.1 && !tenure.condemned),
        })
    }
}
