//! The operations of the locking rule on a quorum, as rounds of requests.

use std::time::Duration;

use crate::claim::{AcquireRequest, AcquireResult, Entry, Op, OpResult, RenewRequest, RenewResult};
use crate::clock::{self, BootInstant};
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::quorum::contender::{Broadcast, Contender, try_ends};
use crate::store::quorum::pool::{Round, STRAGGLER, WorkerPool};
use crate::store::quorum::tally::{self, Election};
use crate::store::quorum::worker::{JobKind, WorkerState};
use crate::store::{Ballot, Outcome, Recovery, StoreError, StoreResult};
use crate::timing;

/// The round trip to assume before one is measured. Also the minimum, since threads on a busy host are no faster.
const LEAST_ROUND_TRIP: Duration = Duration::from_micros(500);
/// How long a busy host may keep a thread or a server from running: a few time slices.
const SCHEDULING: Duration = Duration::from_millis(10);

/// How long to wait for a server after a majority has answered, if the process may exit next.
fn straggler_timeout(state: &WorkerState) -> Duration {
    state.connection.round_trip.map_or(STRAGGLER, |one| (SCHEDULING + one * 3).min(STRAGGLER))
}

impl WorkerPool {
    fn propose(
        &self,
        key: &Key,
        (op, ballot): Broadcast,
        deadline: BootInstant,
        chosen: impl Fn(usize) -> bool,
    ) -> Round<'_, OpResult> {
        let kind = match op {
            Op::Acquire(_) => JobKind::Vote(op.id()),
            Op::Renew(_) => JobKind::Lease(op.id()),
            Op::Amend(_) | Op::Revoke { .. } => JobKind::Other,
            _ if ballot.attempt > 0 => JobKind::Undo(op.id()),
            _ => JobKind::Release(op.id()),
        };
        let key = key.clone();
        self.send_for_outcomes(kind, deadline, chosen, move |store, deadline| match store.voter() {
            Some(voter) => voter.vote(&key, &op, &ballot, deadline),
            None => Outcome::of(Err(StoreError::no_voter(&store.name())), store),
        })
    }

    fn round_trip_estimate(&self) -> Duration {
        self.round_trip(LEAST_ROUND_TRIP).unwrap_or_default().max(LEAST_ROUND_TRIP)
    }

    pub(in crate::store::quorum) fn backoff(&self, contender: &Contender) -> Duration {
        contender.backoff(self.round_trip_estimate(), BootInstant::now(), getrandom::u32().unwrap_or(u32::MAX))
    }

    /// Tries until the claim is granted or a holder is in the way. Never returns `Waiting`. Sets `recovery` if it fails
    /// only because restarted servers may not vote yet.
    pub(super) fn acquire(
        &self,
        key: &Key,
        request: &AcquireRequest,
        contender: &mut Contender,
        recovery: &mut Option<Recovery>,
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult> {
        while !deadline.left().is_zero() {
            let ends = deadline.min(try_ends(BootInstant::now()));
            let vote = contender.vote(request, self.round_trip_estimate());
            let mut votes = self.propose(key, vote.clone(), ends, |_| true);
            let election = self.elect(key, &vote, &mut votes, ends);
            *recovery = (election.is_err() && tally::is_short_by_sit_out(&votes.replies, votes.sitting_out))
                .then_some(Recovery::SitOut);
            let result = election.and_then(|election| match election {
                Some(Election::Won(token)) => self.write_back(key, request, contender, token, votes.sent, ends),
                Some(Election::Held(at)) => Ok(self.busy(at, &votes)),
                Some(Election::Gone) => Ok(Some(AcquireResult::Gone)),
                Some(Election::Split) | None => Ok(None),
            });
            if let Some(undo) = contender.undo(request, BootInstant::now()) {
                // Only a try that won the vote can leave a full lease. Otherwise a server that has not replied has at
                // most a vote, which expires by itself.
                let is_won = matches!(tally::election(&votes.replies), Some(Election::Won(_)));
                let is_held = matches!(result, Ok(Some(AcquireResult::Busy { .. })));
                let chosen = |at: usize| match &votes.replies[at] {
                    Some(reply) => is_won || matches!(reply, Ok(OpResult::Acquire(AcquireResult::Granted { .. }))),
                    None => !is_held,
                };
                let mut undone = self.propose(key, undo, BootInstant::now() + timing::FINAL_RELEASE_TIMEOUT, chosen);
                if is_won {
                    undone.settle(|state| straggler_timeout(state).min(deadline.left()))?;
                }
            }
            if let Some(result) = result? {
                return Ok(result);
            }
            self.sleep(deadline.min(BootInstant::now() + self.backoff(contender).min(deadline.left() / 4)))?;
        }
        Err(Indeterminate.error(format!("no majority of {} servers: their votes are split", self.names.len())))
    }

    /// Waits for the result of `votes`. Returns `None` if a new try is needed.
    ///
    /// If holders block only a minority, the outstanding votes decide. Their servers may be slow while the holder is
    /// stale, or frozen while the holder is releasing. So this waits for them, and meanwhile retries the blocked
    /// servers.
    fn elect(
        &self,
        key: &Key,
        vote: &Broadcast,
        votes: &mut Round<'_, OpResult>,
        ends: BootInstant,
    ) -> StoreResult<Option<Election>> {
        let mut extra_wait = self.round_trip_estimate();
        loop {
            let election = votes.decide(extra_wait, tally::election)?;
            if election.is_some() || !tally::successes(&votes.replies).any(tally::is_blocked) {
                return Ok(election);
            }
            if ends.left().is_zero() {
                votes.close();
                return Ok(tally::election(&votes.replies));
            }
            let is_blocked = |at: &usize| matches!(&votes.replies[*at], Some(Ok(result)) if tally::is_blocked(result));
            let blocked_servers: Vec<_> = (0..self.workers.len()).filter(is_blocked).collect();
            extra_wait *= 2;
            let mut again = self.propose(key, vote.clone(), ends, |at| blocked_servers.contains(&at));
            again.gather(ends.min(BootInstant::now() + extra_wait), |replies| {
                blocked_servers.iter().all(|at| replies[*at].is_some())
            })?;
            for (old, new) in votes.replies.iter_mut().zip(again.replies).filter(|(_, new)| matches!(new, Some(Ok(_))))
            {
                *old = new;
            }
        }
    }

    /// Writes the token and the full lease to all servers after a won vote. `began` and `ends` are the start and the
    /// deadline of the try. Returns `None` if a rival was faster.
    fn write_back(
        &self,
        key: &Key,
        request: &AcquireRequest,
        contender: &mut Contender,
        proposed: u64,
        began: BootInstant,
        ends: BootInstant,
    ) -> StoreResult<Option<AcquireResult>> {
        let (token, broadcast) = contender.write_back(request, proposed, BootInstant::now());
        let mut round = self.propose(key, broadcast, ends, |_| true);
        let extra_wait = SCHEDULING + round.sent.since(began) * 2;
        let Some(RenewResult::Renewed { left_ms, .. }) = round.decide(extra_wait, tally::renewal)? else {
            return Ok(None);
        };
        contender.leased(round.sent, request.ttl_ms);
        if !request.process {
            // `rlock acquire` exits next, so wait for the remaining servers. A server that has never replied may be
            // frozen, and gets only an eighth of the time spent so far.
            round.gather(BootInstant::now() + BootInstant::now().since(began) / 8, |_| false)?;
            round.settle(|state| if state.connection.is_up { straggler_timeout(state) } else { Duration::ZERO })?;
        }
        Ok(Some(AcquireResult::Granted { token, left_ms }))
    }

    /// Returns the `Busy` reply of the server at index `at`, with times on this host's clock.
    /// Omits claims that have only reserved the key while they try for a majority.
    fn busy(&self, at: usize, votes: &Round<'_, OpResult>) -> Option<AcquireResult> {
        let Some(Ok(OpResult::Acquire(AcquireResult::Busy { count, holders: all }))) = &votes.replies[at] else {
            return None;
        };
        let there_ms = self.workers[at].state().connection.now_ms;
        let here_ms = clock::wall_ms();
        let shift = |then_ms: u64| then_ms.saturating_add(here_ms).saturating_sub(there_ms);
        let shifted =
            |held: &Entry| Entry { since_ms: shift(held.since_ms), until_ms: shift(held.until_ms), ..held.clone() };
        let holders: Vec<_> = all.iter().filter(|held| !tally::is_vote(held)).map(shifted).collect();
        Some(AcquireResult::Busy { count: count.saturating_sub(all.len() - holders.len()), holders })
    }

    /// Renews on a majority. After a wake-up it also waits for the other servers, since a revocation may have reached
    /// only one server so far.
    pub(in crate::store::quorum) fn renew(
        &self,
        key: &Key,
        renew: &RenewRequest,
        contender: &mut Contender,
        was_woken: bool,
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        // A renewal without a token cannot restore the claim on a server that lacks it, so detect such servers.
        let is_missing = |replies: &tally::Replies<OpResult>| {
            renew.token.is_none()
                && tally::successes(replies).any(|result| *result == OpResult::Renew(RenewResult::Gone))
        };
        let mut round =
            self.propose(key, contender.renewal(renew, extended_wait::latest(deadline)), deadline, |_| true);
        round.gather_majority()?;
        let is_split = |replies: &tally::Replies<OpResult>| {
            tally::has_majority(replies) && is_missing(replies) && tally::renewal(replies).is_none()
        };
        if is_split(&round.replies) {
            round.settle(|_| STRAGGLER)?;
        }
        let was_split = is_split(&round.replies);
        if was_split {
            // The claim may have had a bare majority, of which a server has failed. Restore it on the other servers.
            round = self.restore_copies(key, renew, contender, deadline)?.unwrap_or(round);
        }
        round.decide(deadline.left(), tally::renewal)?;
        if was_woken || !renew.process {
            round.settle(|_| STRAGGLER)?;
        }
        let renewal = tally::renewal(&round.replies).ok_or_else(|| round.failure())?;
        if let RenewResult::Renewed { .. } = renewal {
            contender.leased(round.sent, renew.ttl_ms);
            // With the lease confirmed, even a just restarted server accepts the claim, so restore the missing copies.
            // The renewal succeeds whether or not this works.
            if (was_split || is_missing(&round.replies))
                && let Ok(Some(mut copies)) = self.restore_copies(key, renew, contender, deadline)
            {
                let _ = copies.settle(straggler_timeout);
            }
        }
        Ok(renewal)
    }

    /// Renews a claim with its token, which restores it on the servers that lack it. A claim from `rlock acquire` has
    /// no running process to do that. Returns `None` if no majority can have the claim.
    fn restore_copies(
        &self,
        key: &Key,
        renew: &RenewRequest,
        contender: &Contender,
        deadline: BootInstant,
    ) -> StoreResult<Option<Round<'_, OpResult>>> {
        let held = self.inspect(key, deadline)?.holders.into_iter().find(|held| held.id == renew.id);
        Ok(held.map(|Entry { limit, token, metadata, .. }| {
            let restoring = RenewRequest { limit, token: Some(token), metadata, ..renew.clone() };
            self.propose(key, contender.renewal(&restoring, extended_wait::latest(deadline)), deadline, |_| true)
        }))
    }

    /// Amends a claim on each server that has the expected metadata. The result is `Gone` unless those are a majority.
    /// Nothing is undone, so the caller amends the other copies next.
    pub(super) fn amend(&self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<RenewResult> {
        let mut round = self.propose(key, (op.clone(), Ballot::default()), deadline, |_| true);
        round.gather_majority()?;
        round.settle(|_| STRAGGLER)?;
        if !tally::has_majority(&round.replies) {
            return Err(round.failure());
        }
        Ok(tally::renewal(&round.replies).unwrap_or(RenewResult::Gone))
    }

    /// Releases, finishes or revokes a claim. The process may exit next, and a copy left on a minority would last for a
    /// ttl. So the request is at least written to each server that may have a copy. If the claim `is_own`, those
    /// servers are known.
    pub(super) fn end(
        &self,
        key: &Key,
        broadcast: &Broadcast,
        is_own: bool,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        let (op, _) = broadcast;
        let count = |replies: &tally::Replies<OpResult>| match op {
            Op::Finish { .. } => tally::renewal(replies).map(OpResult::Renew),
            _ => tally::removal(replies),
        };
        let may_hold = |state: &WorkerState| state.may_hold.contains(&op.id());
        let mut round = self.propose(key, broadcast.clone(), deadline, |_| true);
        let result = round.decide(deadline.left(), count).and_then(|result| result.ok_or_else(|| round.failure()));
        round.settle(|state| {
            if !is_own {
                STRAGGLER
            } else if may_hold(state) || state.connection.is_up {
                straggler_timeout(state)
            } else {
                Duration::ZERO
            }
        })?;
        let unconfirmed: Vec<_> = (0..self.workers.len()).filter(|at| may_hold(&self.workers[*at].state())).collect();
        if !unconfirmed.is_empty() && !matches!(op, Op::Revoke { .. }) {
            // Resend with an expired deadline: the request is written after the unanswered ones, and awaits no reply.
            for at in &unconfirmed {
                self.workers[*at].interrupt();
            }
            let mut posted = self.propose(key, broadcast.clone(), BootInstant::now(), |at| unconfirmed.contains(&at));
            posted.gather(BootInstant::now() + STRAGGLER, |replies| {
                unconfirmed.iter().all(|at| replies[*at].is_some())
            })?;
        }
        result
    }
}
