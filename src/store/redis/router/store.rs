//! The router as a [`Backend`].

use std::mem;
use std::time::Duration;

use super::{Router, Trust};
use crate::claim::{ClaimId, Limit, Op, OpResult};
use crate::clock::{self, BootInstant};
use crate::job::once::OnceRecord;
use crate::job::{History, LogEntry, Totals};
use crate::key::Key;
use crate::net::extended_wait::Scout;
use crate::store::StoreErrorKind::HostExhausted;
use crate::store::bulk::BulkValues;
use crate::store::doctor::{DoctorReport, DoctorRequest};
use crate::store::redis::Redis;
use crate::store::redis::history::{history, read_totals};
use crate::store::transfer::{Merge, Transfers, Work};
use crate::store::{
    Appended, Backend, Ballot, Batches, ClaimOutcome, ConnectionState, Features, Foreign, KeyStatus, Liveness, Locking,
    Obstacle, OpRequest, Outcome, PastClaim, Records, Recovers, Recovery, Repairs, SearchQuery, SharesKeys,
    StoreResult, Visit, Voter, WriteFault, policy,
};
use crate::timing;

impl Locking for Router {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn features(&self) -> Features {
        Features::all()
    }

    fn connection(&self) -> ConnectionState {
        self.nodes.first().map_or_else(
            || ConnectionState { now_ms: clock::wall_ms(), ..ConnectionState::default() },
            Redis::connection,
        )
    }

    fn scout(&self, keys: &[&Key]) -> Option<Scout> {
        Some(self.scout_for(keys))
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        self.queries_all |= matches!(request.op, Op::Acquire(acquire) if !acquire.process);

        let mut detail = None;
        let mut recovery = None;
        let mut pace = None;
        let is_acquire = matches!(request.op, Op::Acquire(_));
        let refusal = self.memory.refusal(request.op.id()).filter(|_| is_acquire);
        let pending = self.pending(request);
        let result = self.route_request(request.key, is_acquire, deadline, |node| {
            // Reuse an earlier "busy" reply that is not yet shown to come from the current master, while its connection
            // is up: only that connection can show it.
            if let Some((master, refusal)) = &refusal
                && node.client.url().endpoint == *master
                && node.connection().is_up
            {
                return Ok(refusal.clone());
            }
            let outcome = node.operate(request, deadline);
            pace = node.client.take_pace().or(outcome.pace).or(pace);
            detail = outcome.detail;
            recovery = outcome.recovery.or(recovery);
            outcome.result
        });

        let is_answered = result.is_ok();
        let result = self.confirmed(pending, result, deadline);
        // Treat an acquire reply that may be a replaced master's like a failover: its time counts against
        // `--store-timeout`, not `--wait`.
        let is_failing_over = mem::take(&mut self.is_failing_over) || is_acquire && is_answered && result.is_err();
        let recovery = recovery.or(is_failing_over.then_some(Recovery::Grace));

        if let Some(node) = self.nodes.first_mut() {
            node.fold_after(request.op, &result, deadline);
        }
        Outcome { detail, recovery, pace, ..Outcome::of(result, self) }
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        match self.await_wake_up(claims, until) {
            Err(error) if error.is_transient() => {
                let is_exhausted = error.kind == HostExhausted;
                let is_freed = if is_exhausted { self.free_descriptor() } else { false };
                if is_freed {
                    return self.wait(claims, until);
                }

                self.trust = Trust::Suspect;
                Err(error)
            }
            woken => woken,
        }
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.route(key, deadline, |node| node.client.inspect(key, deadline))
    }

    fn diagnose(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.diagnosis(request, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.delete_foreign(key, shown, deadline)
    }

    fn refresh_interval(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        self.nodes.first().map_or(timing::REFRESH, |node| node.refresh_interval(position, next_expiry))
    }

    fn write_fault(&mut self, key: Option<&Key>, deadline: BootInstant) -> Option<WriteFault> {
        self.refusal_of_writes(key, deadline).map(WriteFault::Refuses)
    }

    fn check_acquire(&mut self, key: &Key, _: Limit, deadline: BootInstant) -> StoreResult<()> {
        self.route(key, deadline, |node| Ok(node.client.check_replicas(deadline)))?
    }

    fn take_warning(&mut self) -> Option<String> {
        self.nodes.iter_mut().find_map(|node| node.warning.take())
    }

    fn writes_on_close(&self) -> bool {
        self.nodes.iter().any(Redis::is_fold_due)
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        let deadline = BootInstant::now() + timing::FOLD_TIMEOUT;
        self.nodes.iter_mut().for_each(|node| node.fold(deadline));
    }
}

impl Records for Router {
    fn append(&mut self, key: &Key, entry: &LogEntry, deadline: BootInstant) -> Outcome<Appended> {
        policy::append_by_release(self, key, entry, deadline)
    }

    fn append_all(&mut self, entries: &[(&Key, &LogEntry)], deadline: BootInstant) -> StoreResult<Vec<bool>> {
        policy::append_all_by_release(self, entries, deadline)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        self.read_all(keys, deadline, |node, keys, deadline| history(&mut node.client, keys, newest, deadline))
    }

    fn totals(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Totals> {
        self.route(key, deadline, |node| read_totals(&mut node.client, key, deadline))
    }

    fn read_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        let stored = self.route(key, deadline, |node| node.read_once_record(key, id, deadline))?;
        self.confirm_record(deadline).map(|()| stored)
    }

    fn peek_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        self.route(key, deadline, |node| node.peek_once_record(key, id, deadline))
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        let stored = self.route(key, deadline, |node| node.offer(key, offer, deadline))?;
        self.confirm_record(deadline).map(|()| stored)
    }

    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.route(key, deadline, |node| node.client.read_once_records(key, deadline))
    }

    fn list_once(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.route(key, deadline, |node| node.list_once_records(key, deadline))
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        Ok(None)
    }
}

impl Transfers for Router {
    fn read_work(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<Vec<Work>> {
        self.read_all(keys, deadline, |node, keys, deadline| node.client.read_work(keys, deadline))
    }

    fn merge(&mut self, merges: &[(Key, Merge)], deadline: BootInstant) -> StoreResult<()> {
        let merge = |node: &mut Redis, merges: &[(Key, Merge)], deadline| {
            node.client.merge(merges, node.retention, deadline).map(|()| vec![(); merges.len()])
        };
        self.route_all(merges, |(key, _)| key, deadline, merge, Self::confirm_record).map(drop)
    }

    fn has_clock_tokens(&self) -> bool {
        true
    }
}

impl Backend for Router {
    fn search(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        self.search_each(query, &[query.pattern], visit)
    }

    fn search_each(&mut self, query: SearchQuery<'_>, patterns: &[Option<&str>], visit: Visit<'_>) -> StoreResult<()> {
        self.search_for(query.scope, patterns, query.request_timeout, visit)
    }

    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        self.read_all(keys, deadline, |node, keys, deadline| node.client.inspect_all(keys, deadline))
    }

    fn obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        self.route(key, deadline, |node| node.client.obstacles(key, node.grace.lengths(), deadline))
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        Some(self)
    }

    fn liveness(&mut self) -> Option<&mut dyn Liveness> {
        None
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        Some(self)
    }

    fn repairs(&mut self) -> Option<&mut dyn Repairs> {
        None
    }

    fn voter(&mut self) -> Option<&mut dyn Voter> {
        Some(self)
    }

    fn shares_keys(&mut self) -> Option<&mut dyn SharesKeys> {
        Some(self)
    }
}

impl Recovers for Router {
    fn set_grace(&mut self, grace: Duration) {
        self.grace.new = grace;
    }

    fn set_grace_with_past(&mut self, grace: Duration) {
        self.grace.with_past = grace;
    }

    fn set_confirms(&mut self, confirms: bool) {
        self.confirms = confirms;
    }

    fn forget_lost(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        self.route(key, deadline, |node| node.client.forget_lost(key, deadline))
    }
}

impl Voter for Router {
    fn vote(&mut self, key: &Key, op: &Op, ballot: &Ballot, deadline: BootInstant) -> Outcome {
        let node = self.named_node();
        let outcome = node.operate_in_quorum(key, op, ballot, deadline);
        Outcome { pace: node.client.take_pace(), ..outcome }
    }

    fn vote_on_all(
        &mut self,
        votes: &[(Key, Op, Ballot)],
        deadline: BootInstant,
    ) -> StoreResult<Vec<StoreResult<OpResult>>> {
        self.named_node().vote_together(votes, deadline)
    }

    fn uptime(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<Duration>> {
        self.named_node().client.uptime(key, deadline)
    }
}
