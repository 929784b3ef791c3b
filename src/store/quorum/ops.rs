//! Acquire, renew, release and revoke on a quorum.

mod batch;
mod rounds;

use std::time::Duration;

use super::Quorum;
use super::contender::Contender;
use super::pool::WorkerPool;
use crate::claim::{AcquireRequest, AcquireResult, ClaimId, Op, OpResult, RenewRequest};
use crate::clock::{self, BootInstant};
use crate::job::LogEntry;
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::StoreErrorKind::{Cancelled, Config};
use crate::store::{Ballot, Intent, Locking as _, MissingFeature, OpRequest, Recovery, Requirement, StoreResult};
use crate::text::short;
use crate::timing;

/// Returns the ballot of a request that ends a claim.
fn ballot_of_end(OpRequest { note, intent, .. }: OpRequest<'_>) -> Ballot {
    Ballot { note: note.cloned(), is_append: intent == Intent::Append, ..Ballot::default() }
}

impl Quorum {
    /// Fails if `op` asks for a lease or a limit that a quorum cannot grant.
    fn check_claim(&self, op: &Op) -> StoreResult<()> {
        let (Op::Acquire(AcquireRequest { limit, ttl_ms, .. }) | Op::Renew(RenewRequest { limit, ttl_ms, .. })) = *op
        else {
            return Ok(());
        };
        let ttl = Duration::from_millis(ttl_ms).max(timing::LEAST_TTL);
        let refusal = self.features().refusal(Requirement::Claim { limit, ttl, detached: false, replicas: 0 });
        refusal.map_or(Ok(()), |why| Err(Config.error(format!("{}: {why}", self.url))))
    }

    /// Runs the operation on a majority. Sets `recovery` if it fails only because restarted servers may not vote yet.
    pub(super) fn operate(
        &mut self,
        request: OpRequest<'_>,
        recovery: &mut Option<Recovery>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        let OpRequest { key, op, note, .. } = request;
        self.check_claim(op)?;
        let pool = self.pool()?;
        let id = op.id();
        let result = match op {
            // Never wait for overdue votes: the votes of a try must be close together in time (see `try_ends`).
            Op::Acquire(request) => {
                extended_wait::without(|| self.acquire(&pool, key, request, note, recovery, deadline))
                    .map(OpResult::Acquire)
            }
            Op::Renew(renew) => {
                let was_woken = self.woken.remove(&id);
                pool.renew(key, renew, self.contender(key, id), was_woken, deadline).map(OpResult::Renew)
            }
            Op::Amend(_) => pool.amend(key, op, deadline).map(OpResult::Renew),
            _ => {
                let is_own = self.contenders.remove(&(key.clone(), id)).is_some();
                pool.end(key, &(op.clone(), ballot_of_end(request)), is_own, deadline)
            }
        };
        // Skip the warning about dead servers: the error names them, and they may be back once a majority answers.
        if result.as_ref().is_err_and(|error| error.kind != Cancelled) {
            pool.workers.iter().for_each(|worker| worker.state().health.forget());
        }
        result
    }

    fn acquire(
        &mut self,
        pool: &WorkerPool,
        key: &Key,
        request: &AcquireRequest,
        note: Option<&LogEntry>,
        recovery: &mut Option<Recovery>,
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult> {
        self.waiting.remove(&request.id);
        let result = pool.acquire(key, request, self.contender(key, request.id), recovery, deadline);
        let contender = self.contender(key, request.id);
        Ok(match result? {
            AcquireResult::Busy { count, holders } if request.wait => {
                self.pause = pool.backoff(contender);
                self.waiting.insert(request.id);
                let next_expiry_ms = holders.iter().map(|held| held.until_ms.saturating_sub(clock::wall_ms())).min();
                AcquireResult::Waiting { position: 0, next_expiry_ms, count, holders }
            }
            busy @ AcquireResult::Busy { .. } => {
                // No single server knows that the overall result is busy, so send the log entry with a request that
                // withdraws the claim. This is a best effort.
                if note.is_some()
                    && let Some((undo, ballot)) = contender.undo(request, BootInstant::now())
                {
                    let _ = pool.end(key, &(undo, Ballot { note: note.cloned(), ..ballot }), true, deadline);
                }
                busy
            }
            result => result,
        })
    }

    fn contender(&mut self, key: &Key, id: ClaimId) -> &mut Contender {
        let new = self.new_contender();
        self.contenders.entry((key.clone(), id)).or_insert(new)
    }

    fn new_contender(&self) -> Contender {
        Contender::new(self.url.max_ttl.unwrap_or_default(), BootInstant::now())
    }

    /// Returns the error messages that explain why a quorum supports neither permits nor leases over its maximum ttl.
    pub(super) fn reasons(&self) -> Vec<(MissingFeature, String)> {
        let permits = "permits are not supported on a quorum, since different majorities would together admit too many \
                       holders; omit --permits, or use one server";
        let mut reasons = vec![(MissingFeature::Permits, permits.into())];
        if let Some(most) = self.url.max_ttl.map(short) {
            let why = format!("leases over {most} are not supported, since a restarted server sits out only that long");
            let advice = "pass a shorter --ttl, or raise ?quorum-max-ttl= in the URL on every host";
            reasons.push((MissingFeature::LongTtl, format!("{why}; {advice}")));
        }
        reasons
    }
}
