//! Acquire, renew, release and revoke on a quorum.

mod rounds;

use std::time::Duration;

use super::Quorum;
use super::contender::Contender;
use super::pool::WorkerPool;
use crate::claim::{AcquireRequest, AcquireResult, ClaimId, Limit, Op, OpResult, RenewRequest};
use crate::clock::{self, BootInstant};
use crate::history::LogEntry;
use crate::key::Key;
use crate::store::{Ballot, StoreError, StoreResult};
use crate::text::short;

impl Quorum {
    /// Runs `op` on a majority.
    pub(super) fn operate(
        &mut self,
        key: &Key,
        op: &Op,
        note: Option<&LogEntry>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        if let Op::Ask(AcquireRequest { limit, ttl_ms, .. }) | Op::Renew(RenewRequest { limit, ttl_ms, .. }) = op
            && let Some(why) = self.unsupported_reason(*limit, Duration::from_millis(*ttl_ms))
        {
            return Err(StoreError::Config(format!("{}: {why}", self.url)));
        }
        let pool = self.pool()?;
        let id = op.id();
        let result = match op {
            Op::Ask(request) => self.acquire(&pool, key, request, note, deadline).map(OpResult::Ask),
            Op::Renew(renew) => {
                let was_woken = self.woken.remove(&id);
                pool.renew(key, renew, self.contender(key, id), was_woken, deadline).map(OpResult::Renew)
            }
            _ => {
                let is_own = self.contenders.remove(&(key.clone(), id)).is_some();
                pool.end(key, &(op.clone(), Ballot { note: note.cloned(), ..Ballot::default() }), is_own, deadline)
            }
        };
        // The error names the servers, and they may be back by the time that a majority answers.
        if result.as_ref().is_err_and(|error| *error != StoreError::Cancelled) {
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
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult> {
        self.waiting.remove(&request.id);
        let mut recovery = None;
        let result = pool.acquire(key, request, self.contender(key, request.id), &mut recovery, deadline);
        self.recovery = recovery;
        let contender = self.contender(key, request.id);
        Ok(match result? {
            AcquireResult::Busy { count, holders } if request.wait => {
                self.pause = pool.backoff(contender);
                self.waiting.insert(request.id);
                let lapse_ms = holders.iter().map(|held| held.until_ms.saturating_sub(clock::wall_ms())).min();
                AcquireResult::Waiting { position: 0, lapse_ms, count, holders }
            }
            busy @ AcquireResult::Busy { .. } => {
                // No single server knows that the result is busy, so the note follows with an undo. Best effort.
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
        let sit_out = self.url.max_ttl.unwrap_or_default();
        self.contenders.entry((key.clone(), id)).or_insert_with(|| Contender::new(sit_out, BootInstant::now()))
    }

    /// Why a quorum could not keep its promise for such a claim.
    pub(super) fn unsupported_reason(&self, limit: Limit, ttl: Duration) -> Option<String> {
        if !limit.is_exclusive() && limit != Limit::SHARED {
            let why = "different majorities would together admit too many holders";
            return Some(format!(
                "permits are not supported on a quorum, since {why}; omit --permits, or use one server"
            ));
        }
        let most = short(self.url.max_ttl.filter(|most| ttl > *most)?);
        Some(format!(
            "leases over {most} are not supported, since a restarted server sits out only that long; give a shorter \
             --ttl, or raise ?quorum-max-ttl= in the URL on every host"
        ))
    }
}
