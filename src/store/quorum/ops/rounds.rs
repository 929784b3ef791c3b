//! The operations of the rule on a quorum, as rounds of requests.

use std::time::Duration;

use crate::claim::{AcquireRequest, AcquireResult, Entry, Op, OpResult, RenewRequest, RenewResult};
use crate::clock::{self, BootInstant};
use crate::key::Key;
use crate::store::quorum::contender::{Broadcast, Contender, try_ends};
use crate::store::quorum::inspect::merge;
use crate::store::quorum::pool::{Round, STRAGGLER, WorkerPool};
use crate::store::quorum::tally::{self, Election};
use crate::store::quorum::worker::{JobKind, WorkerState};
use crate::store::{KeyStatus, Recovery, StoreError, StoreResult};
use crate::timing;

/// The round trip to assume before one is measured, and the least that threads on a busy host keep to.
const LEAST_ROUND_TRIP: Duration = Duration::from_micros(500);
/// How long a busy host may keep a thread or a server from running: a few time slices.
const SCHEDULING: Duration = Duration::from_millis(10);

/// How long to wait for a server after a majority has answered, if the process may exit next.
fn patience(desk: &WorkerState) -> Duration {
    desk.line.round_trip.map_or(STRAGGLER, |one| (SCHEDULING + one * 3).min(STRAGGLER))
}

impl WorkerPool {
    fn propose(
        &self,
        key: &Key,
        (op, ballot): Broadcast,
        by: BootInstant,
        chosen: impl Fn(usize) -> bool,
    ) -> Round<'_, OpResult> {
        let errand = match op {
            Op::Ask(_) => JobKind::Vote(op.id()),
            Op::Renew(_) => JobKind::Lease(op.id()),
            Op::Condemn { .. } => JobKind::Other,
            _ if ballot.attempt > 0 => JobKind::Undo(op.id()),
            _ => JobKind::LastWord(op.id()),
        };
        let key = key.clone();
        self.send((errand, by), chosen, move |store, by| store.vote(&key, &op, &ballot, by))
    }

    fn pace(&self) -> Duration {
        self.round_trip(LEAST_ROUND_TRIP).unwrap_or_default().max(LEAST_ROUND_TRIP)
    }

    pub(in crate::store::quorum) fn backoff(&self, contender: &Contender) -> Duration {
        contender.backoff(self.pace(), BootInstant::now(), getrandom::u32().unwrap_or(u32::MAX))
    }

    /// Tries until the claim is granted or a holder is in the way. Never answers `Waiting`. Sets `recovery` if it fails
    /// only because servers sit out.
    pub(in crate::store::quorum) fn ask(
        &self,
        key: &Key,
        ask: &AcquireRequest,
        contender: &mut Contender,
        recovery: &mut Option<Recovery>,
        by: BootInstant,
    ) -> StoreResult<AcquireResult> {
        while !by.left().is_zero() {
            let ends = by.min(try_ends(BootInstant::now()));
            let vote = contender.vote(ask, self.pace());
            let mut votes = self.propose(key, vote.clone(), ends, |_| true);
            let election = self.elect(key, &vote, &mut votes, ends);
            *recovery = (election.is_err() && tally::is_short_by_sit_out(&votes.replies)).then_some(Recovery::SitOut);
            let answer = election.and_then(|election| match election {
                Some(Election::Won(number)) => self.write_back(key, ask, contender, number, (votes.sent, ends)),
                Some(Election::Held(at)) => Ok(self.busy(at, &votes)),
                Some(Election::Gone) => Ok(Some(AcquireResult::Gone)),
                Some(Election::Split) | None => Ok(None),
            });
            if let Some(undo) = contender.undo(ask, BootInstant::now()) {
                // Without a write-back, a server that is yet to answer has at most a vote, which lapses by itself.
                let is_won = matches!(tally::election(&votes.replies), Some(Election::Won(_)));
                let is_held = matches!(answer, Ok(Some(AcquireResult::Busy { .. })));
                let chosen = |at: usize| match &votes.replies[at] {
                    Some(reply) => is_won || matches!(reply, Ok(OpResult::Ask(AcquireResult::Granted { .. }))),
                    None => !is_held,
                };
                let mut undone = self.propose(key, undo, BootInstant::now() + timing::LAST_WORD, chosen);
                if is_won {
                    undone.settle(|desk| patience(desk).min(by.left()))?;
                }
            }
            if let Some(answer) = answer? {
                return Ok(answer);
            }
            self.sleep(by.min(BootInstant::now() + self.backoff(contender).min(by.left() / 4)))?;
        }
        Err(StoreError::Indeterminate(format!("no majority of {} servers: their votes are split", self.names.len())))
    }

    /// Waits for the result of `votes`; `None` to try again. If holders block only a minority, the outstanding votes
    /// decide. Their servers may be far away and the holder a leftover, or frozen and the holder on its way out: so wait
    /// for them, and meanwhile ask the blocked servers again.
    fn elect(
        &self,
        key: &Key,
        vote: &Broadcast,
        votes: &mut Round<'_, OpResult>,
        ends: BootInstant,
    ) -> StoreResult<Option<Election>> {
        let mut grace = self.pace();
        loop {
            let election = votes.decide(grace, tally::election)?;
            if election.is_some() || !tally::answers(&votes.replies).any(tally::is_blocked) {
                return Ok(election);
            }
            if ends.left().is_zero() {
                votes.close();
                return Ok(tally::election(&votes.replies));
            }
            let is_blocked = |at: &usize| matches!(&votes.replies[*at], Some(Ok(said)) if tally::is_blocked(said));
            let blocked: Vec<_> = (0..self.workers.len()).filter(is_blocked).collect();
            grace *= 2;
            let mut again = self.propose(key, vote.clone(), ends, |at| blocked.contains(&at));
            again.gather(ends.min(BootInstant::now() + grace), |replies| {
                blocked.iter().all(|at| replies[*at].is_some())
            })?;
            for (old, new) in votes.replies.iter_mut().zip(again.replies).filter(|(_, new)| matches!(new, Some(Ok(_))))
            {
                *old = new;
            }
        }
    }

    /// The second half of a try that `began` and `ends` then. `None` if a rival was faster.
    fn write_back(
        &self,
        key: &Key,
        ask: &AcquireRequest,
        contender: &mut Contender,
        proposed: u64,
        (began, ends): (BootInstant, BootInstant),
    ) -> StoreResult<Option<AcquireResult>> {
        let (number, motion) = contender.write_back(ask, proposed, BootInstant::now());
        let mut round = self.propose(key, motion, ends, |_| true);
        let grace = SCHEDULING + round.sent.since(began) * 2;
        let Some(RenewResult::Renewed { left_ms, .. }) = round.decide(grace, tally::renewal)? else { return Ok(None) };
        contender.leased(round.sent, ask.ttl_ms);
        if !ask.process {
            // `acquire` exits next. A server that has not answered at all may be frozen, and adds at most an eighth.
            round.gather(BootInstant::now() + BootInstant::now().since(began) / 8, |_| false)?;
            round.settle(|desk| if desk.line.is_up { patience(desk) } else { Duration::ZERO })?;
        }
        Ok(Some(AcquireResult::Granted { number, left_ms }))
    }

    /// The refusal of the server `at`, without votes and on this host's clock.
    fn busy(&self, at: usize, votes: &Round<'_, OpResult>) -> Option<AcquireResult> {
        let Some(Ok(OpResult::Ask(AcquireResult::Busy { count, holders: all }))) = &votes.replies[at] else {
            return None;
        };
        let there_ms = self.workers[at].desk().line.now_ms;
        let here_ms = clock::wall_ms();
        let shift = |then_ms: u64| then_ms.saturating_add(here_ms).saturating_sub(there_ms);
        let shifted =
            |held: &Entry| Entry { since_ms: shift(held.since_ms), until_ms: shift(held.until_ms), ..held.clone() };
        let holders: Vec<_> = all.iter().filter(|held| !tally::is_vote(held)).map(shifted).collect();
        Some(AcquireResult::Busy { count: count.saturating_sub(all.len() - holders.len()), holders })
    }

    /// Renews on a majority. After a wake-up the others are heard too: so far, only one may have the condemned mark.
    pub(in crate::store::quorum) fn renew(
        &self,
        key: &Key,
        renew: &RenewRequest,
        contender: &mut Contender,
        was_woken: bool,
        by: BootInstant,
    ) -> StoreResult<RenewResult> {
        // Without its number, a renewal restores nothing.
        let is_missing = |replies: &tally::Replies<OpResult>| {
            renew.number.is_none() && tally::answers(replies).any(|said| *said == OpResult::Renew(RenewResult::Gone))
        };
        let mut round = self.propose(key, contender.renewal(renew, by), by, |_| true);
        round.gather(by, |replies| tally::is_quorate(replies) || tally::is_hopeless(replies))?;
        let is_split = |replies: &tally::Replies<OpResult>| {
            tally::is_quorate(replies) && is_missing(replies) && tally::renewal(replies).is_none()
        };
        if is_split(&round.replies) {
            round.settle(|_| STRAGGLER)?;
        }
        let was_split = is_split(&round.replies);
        if was_split {
            // The claim may have had a bare majority, of which a server has failed.
            round = self.spread(key, renew, contender, by)?.unwrap_or(round);
        }
        round.decide(by.left(), tally::renewal)?;
        if was_woken || !renew.process {
            round.settle(|_| STRAGGLER)?;
        }
        let renewal = tally::renewal(&round.replies).ok_or_else(|| round.failure())?;
        if let RenewResult::Renewed { .. } = renewal {
            contender.leased(round.sent, renew.ttl_ms);
            // Now even a server that sits out takes the claim. The lease is renewed whether or not this works.
            if (was_split || is_missing(&round.replies))
                && let Ok(Some(mut copies)) = self.spread(key, renew, contender, by)
            {
                let _ = copies.settle(patience);
            }
        }
        Ok(renewal)
    }

    /// Renews a claim as its owner would, with its number, so that the servers that lack it take it. An acquired claim
    /// has no owner to do that. `None` if no majority can have the claim.
    fn spread(
        &self,
        key: &Key,
        renew: &RenewRequest,
        contender: &Contender,
        by: BootInstant,
    ) -> StoreResult<Option<Round<'_, OpResult>>> {
        let held = self.look(key, by)?.holders.into_iter().find(|held| held.id == renew.id);
        Ok(held.map(|Entry { limit, number, record, .. }| {
            let restoring = RenewRequest { limit, number: Some(number), record, ..renew.clone() };
            self.propose(key, contender.renewal(&restoring, by), by, |_| true)
        }))
    }

    /// Drops, finishes or condemns a claim. The process may exit next, and a copy left on a minority would stand for a
    /// ttl. So the request is at least written to each server that may have one; for an `is_own` claim those are known.
    pub(in crate::store::quorum) fn end(
        &self,
        key: &Key,
        motion: &Broadcast,
        is_own: bool,
        by: BootInstant,
    ) -> StoreResult<OpResult> {
        let (op, _) = motion;
        let count = |replies: &tally::Replies<OpResult>| match op {
            Op::Finish { .. } => tally::renewal(replies).map(OpResult::Renew),
            _ => tally::removal(replies),
        };
        let may_hold = |desk: &WorkerState| desk.may_hold.contains(&op.id());
        let mut round = self.propose(key, motion.clone(), by, |_| true);
        let said = round.decide(by.left(), count).and_then(|said| said.ok_or_else(|| round.failure()));
        round.settle(|desk| match () {
            () if !is_own => STRAGGLER,
            () if may_hold(desk) || desk.line.is_up => patience(desk),
            () => Duration::ZERO,
        })?;
        let owing: Vec<_> = (0..self.workers.len()).filter(|at| may_hold(&self.workers[*at].desk())).collect();
        if !owing.is_empty() && !matches!(op, Op::Condemn { .. }) {
            // Overdue from the start, it is written behind the unanswered requests and awaits no reply.
            for at in &owing {
                self.workers[*at].interrupt();
            }
            let mut posted = self.propose(key, motion.clone(), BootInstant::now(), |at| owing.contains(&at));
            posted.gather(BootInstant::now() + STRAGGLER, |replies| owing.iter().all(|at| replies[*at].is_some()))?;
        }
        said
    }

    pub(in crate::store::quorum) fn look(&self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        let key = key.clone();
        self.survey(by, move |store, by| store.look(&key, by)).map(merge::look)
    }
}
