//! Keeps a release from waking every waiter.
//!
//! Each waiter locks a ticket, `KEY.rlock-waiter-SESSION`, and watches the ticket before its own; only the first
//! watches the lock. Tickets decide who is woken, never who may hold: any acquire request takes a free key, so a dead
//! waiter delays the others only until their next request. They lie outside `KEY/`, all of which every user of a
//! semaphore reads.
//!
//! That delay is up to 2 seconds, or 10 if more than 16 wait on a slow server.
//! If the ACL token may not write tickets, all waiters watch the lock and race for it.

use std::time::Duration;

use crate::clock::BootInstant;
use crate::store::StoreErrorKind::Refused;
use crate::store::consul::client::{Client, Commit};
use crate::store::consul::layout::{KvOp, KvPair, MOST_OPS, is_session_id};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// The time between a waiter's acquire requests. A dead waiter delays the next by this and one try, which must stay
/// within the 3 s that rlock allows for such a delay: 2 + 0.6 < 3 s.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// From this queue position on, a waiter sleeps for [`ROUND_TRIPS`] round trips if that exceeds its usual interval.
const CROWD: usize = 16;
/// The poll interval far back in the queue, in round trips. Each hundred waiters there have one request in flight.
const ROUND_TRIPS: u32 = 100;
/// How long before the end of a wait a waiter sends its last acquire request, if the server is fast. A short wait uses
/// half of its time instead.
const LEAST_LEAD: Duration = Duration::from_millis(250);
/// The most requests that a grant takes: two reads, a renewal and a transaction.
const GRANT_REQUESTS: u32 = 4;

pub(crate) fn ticket_prefix(client: &Client, dir: &str) -> String {
    let stem = if dir == client.url.prefix { dir } else { dir.trim_end_matches('/') };
    format!("{stem}.rlock-waiter-")
}

/// Reads the queue entries of a key's waiters as `(ended, live)`, by the state of their sessions.
/// Each list is oldest first.
fn tickets(client: &mut Client, dir: &str, deadline: BootInstant) -> StoreResult<(Vec<KvPair>, Vec<KvPair>)> {
    let prefix = ticket_prefix(client, dir);
    Ok(tickets_among(client.get(&format!("kv/{prefix}"), "recurse", deadline)?.unwrap_or_default(), &prefix))
}

/// Picks the waiters' queue entries out of `all`, and splits them into `(ended, live)`, each oldest first.
pub(crate) fn tickets_among(mut all: Vec<KvPair>, prefix: &str) -> (Vec<KvPair>, Vec<KvPair>) {
    all.retain(|pair| pair.key.strip_prefix(prefix).is_some_and(is_session_id));
    all.retain(|pair| pair.flags == 0 && pair.bytes().is_empty());
    all.sort_by_cached_key(|pair| pair.create_index);
    all.into_iter().partition(|pair| pair.session.is_empty())
}

fn remove(client: &mut Client, tickets: &[KvPair], deadline: BootInstant) -> StoreResult<()> {
    for batch in tickets.chunks(MOST_OPS) {
        client.write(&batch.iter().map(|pair| KvOp::new("delete", &pair.key)).collect::<Vec<_>>(), deadline)?;
    }
    Ok(())
}

pub(crate) fn remove_ended_tickets(client: &mut Client, dir: &str, deadline: BootInstant) -> StoreResult<()> {
    let (ended, _) = tickets(client, dir, deadline)?;
    remove(client, &ended, deadline)
}

/// Counts the live waiters that have an entry in the queue of the lock under `dir`.
pub(crate) fn count_waiters(client: &mut Client, dir: &str, deadline: BootInstant) -> StoreResult<usize> {
    tickets(client, dir, deadline).map(|(_, live)| live.len())
}

/// A waiter's entry and position in the queue that decides whom a release wakes.
#[derive(Default)]
pub(crate) struct QueuePlace {
    /// The Consul key that stands for this waiter in the queue. It is known to exist only if `is_stored`.
    ticket: Option<String>,
    is_stored: bool,
    /// The ACL token may not write queue entries, so this waiter watches the lock instead of the waiter ahead.
    is_refused: bool,
    /// Whether a waiter with nobody `ahead` may assume that it is first. Cleared after losing a race for the key, to
    /// list the queue again.
    pub(crate) is_settled: bool,
    /// How many waiters were ahead of this one when the queue was last read. That number cannot grow.
    position: Option<usize>,
    /// The name and `ModifyIndex` of the queue entry just ahead, which this waiter watches; `None` if it is first.
    pub(crate) ahead: Option<(String, u64)>,
}

impl QueuePlace {
    /// Adds `session` to the queue if it is missing, finds the waiter ahead, and removes the entries of ended sessions.
    pub(crate) fn settle(
        &mut self,
        client: &mut Client,
        dir: &str,
        session: &str,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let own = ticket_prefix(client, dir) + session;
        if self.ticket.as_ref() != Some(&own) {
            *self = Self { ticket: Some(own.clone()), ..Self::default() };
        }
        if !self.is_stored && !self.is_refused {
            match client.write(&[KvOp::new("lock", &own).with_session(session)], deadline) {
                Err(StoreError { kind: Refused, .. }) => self.is_refused = true,
                commit => self.is_stored = matches!(commit?, Commit::Done(())),
            }
        }
        if self.is_settled || self.position == Some(0) || self.ahead.is_some() || !self.is_stored {
            return Ok(());
        }
        let (ended, live) = tickets(client, dir, deadline)?;
        self.ahead = live.windows(2).find(|two| two[1].key == own).map(|two| (two[0].key.clone(), two[0].modify_index));
        self.is_settled = true;
        self.position = live.iter().position(|pair| pair.key == own);
        if self.position.is_none() {
            // A later waiter got the key and removed this waiter's queue entry. The next call creates a new one.
            self.is_stored = false;
            self.is_settled = false;
        }
        remove(client, &ended, deadline)
    }

    /// Updates the place from the current state of the queue entry `ahead`, and returns whether its waiter has stopped
    /// waiting. A deleted entry most likely means a grant, so this waiter assumes that it is first without another
    /// listing.
    pub(crate) fn advance(&mut self, ahead: Option<&KvPair>) -> bool {
        self.ahead = ahead.filter(|pair| !pair.session.is_empty()).map(|pair| (pair.key.clone(), pair.modify_index));
        self.is_settled = ahead.is_none();
        self.ahead.is_none()
    }

    /// The time until the next acquire request.
    pub(crate) fn poll_interval(&self, round_trip: Option<Duration>) -> Duration {
        if self.ahead.is_none() || self.position < Some(CROWD) {
            return POLL_INTERVAL;
        }
        (round_trip.unwrap_or_default() * ROUND_TRIPS).clamp(POLL_INTERVAL, timing::HEARTBEAT)
    }

    /// Returns when to make a last acquire attempt shortly before `until`, if another waiter is ahead.
    /// A dead waiter wakes nobody, and `until` may be the end of `--wait`, after which no request is sent.
    pub(crate) fn early_attempt(
        &self,
        now: BootInstant,
        until: BootInstant,
        round_trip: Option<Duration>,
    ) -> Option<BootInstant> {
        let left = until.since(now);
        let lead = LEAST_LEAD.max(round_trip.unwrap_or_default() * GRANT_REQUESTS);
        (self.ahead.is_some() && left > lead).then(|| until.before(lead.min(left / 2)))
    }

    /// Returns the deletions for a grant's transaction: this waiter's queue entry, and that of the waiter ahead, who
    /// ignored a free key and may be dead. Empty unless this waiter's entry is known to be stored, since a deletion
    /// that the ACL forbids would fail the grant.
    pub(crate) fn removal(&self) -> Vec<KvOp> {
        if !self.is_stored {
            return Vec::new();
        }
        let ahead = self.ahead.iter().map(|(ticket, _)| ticket);
        self.ticket.iter().chain(ahead).map(|ticket| KvOp::new("delete", ticket)).collect()
    }

    /// Resets the place after a grant that included [`Self::removal`]. If it is unknown whether this waiter's queue
    /// entry was stored, keeps its name to delete it later.
    pub(crate) fn granted(&mut self) {
        let is_unconfirmed = !self.is_stored && !self.is_refused;
        let ticket = if is_unconfirmed { self.ticket.take() } else { None };
        *self = Self { ticket, ..Self::default() };
    }

    /// Removes this waiter's queue entry after its session has ended. If that fails, the next waiter does it.
    pub(crate) fn leave(self, client: &mut Client, deadline: BootInstant) {
        if !self.is_refused
            && let Some(ticket) = self.ticket
        {
            let _ = client.write(&[KvOp::new("delete", &ticket)], deadline);
        }
    }
}
