//! The five operations. Each reads, decides and commits, and starts over if somebody else was faster.

use std::time::Duration;

use super::client::{Agent, Commit, TTLS_TO_EXPIRY};
use super::layout::{Admission, KvOp, LAYOUT, MOST_SWEPT, Subtree, Tenure, tombstone_key};
use super::{ClaimState, Consul};
use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, Entry, Op, OpResult, ReleaseResult, RenewResult, RevokeResult,
};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreError::{self, Config};
use crate::store::StoreResult;
use crate::text::shown;
use crate::timing;

/// The ttl divided by these is the age at which a session is renewed: by a waiter, before a run's grant, and before
/// that of `acquire`. At the default ttl a waiter's is never too old for a run: 30/6 + a rest of 2 < 30/4 s.
const WAITER_AGE: u32 = 6;
const GRANT_AGE: u32 = 4;
const DETACHED_AGE: u32 = 15;
/// How often a waiter with nobody ahead tries again at once after a lost race.
const RETRIES: u32 = 1;

impl Consul {
    /// `is_release`: the operation is that of `rlock release`, which a script may repeat.
    pub(super) fn carry_out(&mut self, key: &Key, op: &Op, is_release: bool, by: BootInstant) -> StoreResult<OpResult> {
        let dir = self.agent.site.dir(key)?;
        let id = op.id();
        let memory = self.claims.entry((key.clone(), id)).or_default();
        let mut turn = ConsulOp { agent: &mut self.agent, memory, dir, id, is_release, began: BootInstant::now(), by };
        let said = match op {
            Op::Ask(ask) => turn.ask(ask).map(OpResult::Ask),
            Op::Renew(renew) => turn.renew(renew.ttl_ms, renew.process).map(OpResult::Renew),
            Op::Drop { .. } => turn.drop_claim().map(OpResult::Drop),
            Op::Finish { left_ms, .. } => turn.finish(*left_ms).map(OpResult::Renew),
            Op::Condemn { .. } => turn.condemn().map(OpResult::Condemn),
        };
        if let (Op::Ask(_), Err(StoreError::Refused(_))) = (op, &said) {
            // No drop follows a refusal. If this fails too, the session expires.
            let _ = turn.end_session();
        }
        let is_unanswered = matches!((op, &said), (Op::Ask(_), Err(StoreError::Indeterminate(_))));
        self.unanswered = if is_unanswered { BootInstant::now().since(turn.began) } else { Duration::ZERO };
        match said {
            // The blocking queries went to the agent that has just failed.
            Err(StoreError::Indeterminate(_)) => self.claims.values_mut().for_each(|memory| memory.query = None),
            Ok(OpResult::Drop(_) | OpResult::Ask(AcquireResult::Busy { .. })) => {
                drop(self.claims.remove(&(key.clone(), id)));
            }
            _ => {}
        }
        said
    }
}

/// One operation on one claim. Its loops end at `by`, since every round makes a request.
struct ConsulOp<'a> {
    agent: &'a mut Agent,
    memory: &'a mut ClaimState,
    dir: String,
    id: ClaimId,
    is_release: bool,
    began: BootInstant,
    by: BootInstant,
}

impl ConsulOp<'_> {
    fn read(&mut self) -> StoreResult<Subtree> {
        let tree = self.agent.read(&self.dir, self.memory.seen.clone().map(|(extent, _)| extent), self.by)?;
        self.memory.saw(&tree);
        Ok(tree)
    }

    fn own(&self, tree: &Subtree) -> Option<Tenure> {
        tree.holders(wall_ms()).find(|tenure| tenure.claim.id == self.id).cloned()
    }

    /// The current state and the claim's part of it, if it holds.
    fn find(&mut self) -> StoreResult<Option<(Tenure, Subtree)>> {
        let tree = self.read()?;
        self.agent.confirm(&tree, self.by)?;
        Ok(self.own(&tree).map(|tenure| (tenure, tree)))
    }

    /// Like [`Self::find`], but trusts the last known state once. The write that follows must check it.
    fn recall(&mut self) -> StoreResult<Option<(Tenure, Subtree)>> {
        let guess = self.memory.guess.take().and_then(|tree| Some((self.own(&tree)?, tree)));
        let found = match guess.filter(|(tenure, _)| !tenure.condemned) {
            None => self.find()?,
            guess => guess,
        };
        self.memory.guess = None;
        Ok(found)
    }

    fn commit(&mut self, extent: String, ops: &[KvOp]) -> StoreResult<Commit> {
        self.memory.guess = None;
        let commit =
            self.agent.commit(&self.dir, extent, ops, self.by).inspect_err(|_| self.memory.has_stray = true)?;
        if let Commit::Done(tree) = &commit {
            self.memory.saw(tree);
        }
        Ok(commit)
    }

    fn commits(&mut self, tree: &Subtree, ops: &[KvOp]) -> StoreResult<bool> {
        Ok(matches!(self.commit(tree.extent(), ops)?, Commit::Done(_)))
    }

    fn ask(&mut self, ask: &AcquireRequest) -> StoreResult<AcquireResult> {
        let mut delayed = Vec::new();
        let mut current = None;
        let mut losses = 0;
        if self.memory.has_stray {
            // A grant whose reply came too late is confirmed without a write, or the retry would be slower still.
            let fresh = self.new_tenure(ask)?;
            let tree = self.read()?;
            if let Some(held) = self.own(&tree).filter(|held| held.session == fresh.session && !held.condemned) {
                return Ok(self.granted(&held, &fresh));
            }
            current = Some(tree);
        }
        loop {
            // A guess is good enough to try a write on, but never for an answer.
            let has_room = |tree: &Subtree| matches!(tree.admission(ask.limit, wall_ms(), &[]), Admission::Beside(_));
            let guess = self.memory.guess.take().filter(has_room);
            let tree = current.take().or(guess).map_or_else(|| self.read(), Ok)?;
            if let Some(held) = self.own(&tree) {
                return Ok(match self.renew(ask.ttl_ms, false)? {
                    RenewResult::Renewed { left_ms, .. } => {
                        AcquireResult::Granted { number: held.claim.number, left_ms }
                    }
                    RenewResult::Condemned | RenewResult::Gone => AcquireResult::Gone,
                });
            }
            if has_room(&tree) {
                delayed.extend(self.agent.delayed(tree.abandoned().get(MOST_SWEPT..).unwrap_or_default(), self.by)?);
            }
            let others = match tree.admission(ask.limit, wall_ms(), &delayed) {
                Admission::Beside(others) => others,
                Admission::Full => {
                    self.memory.lineup.is_settled &= losses == 0;
                    return self.refuse(ask, &tree);
                }
                Admission::OtherLimit(permits) => {
                    let name = &self.agent.site;
                    let path = shown(&tree.lock_key(), 120);
                    return Err(Config(format!(
                        "{name}: `{path}` is held with {permits} permits, and Consul needs all holders to agree; \
                         give --permits {permits}, or change it while nobody holds the key"
                    )));
                }
            };
            let tenure = self.new_tenure(ask)?;
            let extent = if ask.limit.is_exclusive() { tree.lock_key() } else { self.dir.clone() };
            let mut ops = tree.admit(&tenure, &others);
            ops.extend(self.memory.lineup.removal());
            match self.commit(extent, &ops)? {
                Commit::Done(tree) => {
                    let Some(held) = self.own(&tree) else { continue };
                    return Ok(self.granted(&held, &tenure));
                }
                Commit::Delayed(keys) if keys.iter().any(|key| !delayed.contains(key)) => delayed.extend(keys),
                Commit::Delayed(_) => return self.refuse(ask, &tree),
                Commit::NoSession => self.memory.session = None,
                // A crowd that retried until it won would leave the server time for nothing else. The state is out of
                // date, so the first waiter's next query returns at once.
                Commit::Conflict if ask.wait && (losses == RETRIES || self.memory.lineup.ahead.is_some()) => {
                    self.memory.lineup.is_settled = false;
                    return self.refuse(ask, &tree);
                }
                Commit::Conflict => losses += 1,
            }
        }
    }

    /// The grant that is stored as `held`, with the lease of `fresh`.
    fn granted(&mut self, held: &Tenure, fresh: &Tenure) -> AcquireResult {
        self.memory.awaits = None;
        self.memory.lineup.granted();
        AcquireResult::Granted { number: held.claim.number, left_ms: fresh.claim.until_ms - fresh.claim.since_ms }
    }

    /// What to store for a grant. Its lease is what the session had left when this operation began.
    fn new_tenure(&mut self, ask: &AcquireRequest) -> StoreResult<Tenure> {
        // A run renews an older lease sooner. Nobody does that for `acquire`.
        let (session, renewed) = self.session(ask, if ask.process { GRANT_AGE } else { DETACHED_AGE })?;
        let AcquireRequest { id, limit, ttl_ms, process, record, .. } = ask.clone();
        let since_ms = wall_ms();
        let until_ms = since_ms + ttl_ms.saturating_sub(ms(self.began.since(renewed)));
        let claim = Entry { id, limit, process, number: 0, since_ms, until_ms, ttl_ms, record };
        let lock_delay_ms = ms(self.agent.site.lock_delay(Duration::from_millis(ttl_ms)));
        Ok(Tenure { rlock: LAYOUT, claim, session, lock_delay_ms, condemned: false, finished: false })
    }

    /// A contender's session, renewed no more than ttl / `share` ago. One that has ended is replaced.
    fn session(&mut self, ask: &AcquireRequest, share: u32) -> StoreResult<(String, BootInstant)> {
        let ttl = Duration::from_millis(ask.ttl_ms);
        let now = BootInstant::now();
        let session = match self.memory.session.clone() {
            Some(recent) if now.since(recent.1) < ttl / share => return Ok(recent),
            Some((session, _)) if self.agent.renew_session(&session, self.by)? => session,
            _ => {
                let delay = self.agent.site.lock_delay(ttl);
                self.agent.create_session(&self.dir, ttl, delay, !ask.limit.is_exclusive(), self.by)?
            }
        };
        Ok(self.memory.session.insert((session, now)).clone())
    }

    /// A waiter keeps a session ready, so that a hand-over need not wait for one.
    fn refuse(&mut self, ask: &AcquireRequest, tree: &Subtree) -> StoreResult<AcquireResult> {
        let now_ms = wall_ms();
        let holders = tree.holders(now_ms).map(|tenure| tenure.claim.clone()).collect();
        let count = tree.sessions(now_ms).count();
        if !ask.wait {
            return self.end_session().map(|()| AcquireResult::Busy { count, holders });
        }
        self.session(ask, WAITER_AGE)?;
        self.memory.awaits = Some(ask.limit);
        // Nothing announces the end of a lock delay or of a finished claim, and the session must be renewed.
        let is_delayed =
            self.memory.lineup.ahead.is_none() && tree.admission(ask.limit, now_ms, &[]) != Admission::Full;
        let renewal = timing::renew_every(Duration::from_millis(ask.ttl_ms));
        let rest = if is_delayed { timing::REFRESH } else { self.memory.lineup.rest(self.agent.http.round_trip()) };
        let finished = tree.holders(now_ms).filter(|tenure| tenure.finished);
        let lapse_ms = finished.map(|tenure| tenure.claim.until_ms - now_ms).chain([ms(rest.min(renewal))]).min();
        Ok(AcquireResult::Waiting { position: 0, lapse_ms, count, holders })
    }

    /// A deposed leader also renews sessions. The write that follows proves that a majority knows the claim.
    fn renew(&mut self, ttl_ms: u64, process: bool) -> StoreResult<RenewResult> {
        self.memory.awaits = None;
        while let Some((mut tenure, tree)) = self.recall()?.filter(|(tenure, _)| !tenure.finished) {
            if tenure.condemned {
                return Ok(RenewResult::Condemned);
            }
            let grows = ttl_ms > tenure.claim.ttl_ms;
            let left_ms = ttl_ms.max(tenure.claim.ttl_ms);
            tenure.claim.ttl_ms = left_ms;
            tenure.claim.until_ms = wall_ms().saturating_add(left_ms);
            tenure.claim.process |= process;
            let is_done = if grows {
                self.transfer(&tree, tenure, left_ms)?
            } else {
                // The state that it leaves shows whether a semaphore still lists the holder.
                self.agent.renew_session(&tenure.session, self.by)?
                    && matches!(self.commit(tree.extent(), &tree.update(&tenure))?, Commit::Done(left) if self.own(&left).is_some())
            };
            if is_done {
                return Ok(RenewResult::Renewed { left_ms, restored: false });
            }
        }
        Ok(RenewResult::Gone)
    }

    /// A session's ttl is fixed, so another length takes a new session.
    fn transfer(&mut self, tree: &Subtree, mut tenure: Tenure, ttl_ms: u64) -> StoreResult<bool> {
        let ttl = Duration::from_millis(ttl_ms);
        let delay = if tenure.finished { Duration::ZERO } else { self.agent.site.lock_delay(ttl) };
        let new =
            self.agent.create_session(&self.dir, ttl, delay, tenure.finished || tree.permits.is_some(), self.by)?;
        let old = std::mem::replace(&mut tenure.session, new);
        tenure.lock_delay_ms = ms(delay);
        let is_done = self.commits(tree, &tree.transfer(&old, &tenure))?;
        self.agent.destroy_session(if is_done { &old } else { &tenure.session }, self.by)?;
        Ok(is_done)
    }

    fn finish(&mut self, left_ms: u64) -> StoreResult<RenewResult> {
        let until_ms = wall_ms() + left_ms;
        while let Some((mut tenure, tree)) = self.find()? {
            if tenure.condemned {
                return self.drop_claim().map(|_| RenewResult::Condemned);
            }
            let is_repeated = std::mem::replace(&mut tenure.finished, true);
            tenure.claim.until_ms = until_ms;
            tenure.claim.process = false;
            if is_repeated || self.transfer(&tree, tenure, left_ms)? {
                return Ok(RenewResult::Renewed { left_ms: until_ms.saturating_sub(wall_ms()), restored: false });
            }
        }
        self.end_session().map(|()| RenewResult::Gone)
    }

    fn drop_claim(&mut self) -> StoreResult<ReleaseResult> {
        // A run that gives up on a silent store leaves no time. One request must still go out, to undo a late grant.
        if self.by.left().is_zero() && self.memory.session.is_some() {
            self.by = BootInstant::now() + timing::FIRST_PAUSE;
            return self.end_session().map(|()| ReleaseResult::Unknown);
        }
        while let Some((tenure, tree)) = self.recall()? {
            if self.leave(&tree, &tenure, tree.vacate(&tenure.session))?
                || tree.permits.is_some() && self.leave(&tree, &tenure, tree.withdraw(&tenure).into())?
            {
                return Ok(ReleaseResult::Held(Box::new(tenure.claim)));
            }
        }
        self.end_session().map(|()| ReleaseResult::Unknown)
    }

    /// Commits `ops`, which remove the holder, and then ends its session.
    fn leave(&mut self, tree: &Subtree, tenure: &Tenure, mut ops: Vec<KvOp>) -> StoreResult<bool> {
        if self.is_release {
            ops.extend(self.bury(tenure)?);
        }
        // If the reply is lost, the repeated drop still has a session to end.
        self.memory.session = Some((tenure.session.clone(), BootInstant::at(Duration::ZERO)));
        let is_done = self.commits(tree, &ops)?;
        let ended = is_done.then(|| self.end_session());
        if tree.permits.is_some() && ended == Some(Ok(())) {
            // The permit is released either way, and the next holder tries again.
            let _ = self.clear_semaphore();
        }
        match ended {
            // Without a stray request to disarm, the key is released, and an idle session may as well expire.
            Some(Err(error)) if self.memory.has_stray => Err(error),
            _ => Ok(is_done),
        }
    }

    /// Holders that withdrew or died stay listed in `.lock`, and while that exists `consul lock KEY` fails.
    fn clear_semaphore(&mut self) -> StoreResult<()> {
        let tree = self.memory.guess.take().map_or_else(|| self.read(), Ok)?;
        if let Some(ops) = tree.dissolve()
            && self.agent.delayed(&tree.abandoned(), self.by)?.is_empty()
        {
            self.agent.write(&ops, self.by)?;
        }
        Ok(())
    }

    /// Writes a tombstone, which ends with a session of its own. A token that may create none can still release.
    fn bury(&mut self, tenure: &Tenure) -> StoreResult<Option<KvOp>> {
        let ttl = (Duration::from_millis(tenure.claim.ttl_ms) + timing::TOMBSTONE).min(timing::GREATEST_TTL);
        let tombstone = tombstone_key(&self.dir, self.id);
        match self.agent.create_session(&tombstone, ttl, Duration::ZERO, true, self.by) {
            Err(StoreError::Refused(_) | Config(_)) => Ok(None),
            session => Ok(Some(KvOp::new("lock", &tombstone).by(&session?))),
        }
    }

    fn end_session(&mut self) -> StoreResult<()> {
        if let Some((session, _)) = &self.memory.session {
            self.agent.destroy_session(session, self.by)?;
        }
        self.memory.session = None;
        std::mem::take(&mut self.memory.lineup).leave(self.agent, self.by);
        Ok(())
    }

    /// An unknown claim needs no mark, since nothing restores it.
    fn condemn(&mut self) -> StoreResult<RevokeResult> {
        while let Some((tenure, tree)) = self.find()? {
            let left_ms = tenure.claim.ttl_ms.saturating_mul(TTLS_TO_EXPIRY.into());
            if !tenure.claim.process {
                if self.leave(&tree, &tenure, tree.vacate(&tenure.session))? {
                    return Ok(RevokeResult::Dropped);
                }
            } else if self.commits(&tree, &tree.update(&Tenure { condemned: true, ..tenure }))? {
                return Ok(RevokeResult::Marked { left_ms });
            }
        }
        Ok(RevokeResult::Unknown)
    }
}
