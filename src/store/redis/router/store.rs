//! The router as a [`Store`].

use std::mem;
use std::time::Duration;

use super::{Router, Trust};
use crate::claim::{ClaimId, Detail, Op, OpResult};
use crate::clock::{self, BootInstant};
use crate::history::{History, LogEntry};
use crate::key::Key;
use crate::once::OnceRecord;
use crate::store::doctor::{DoctorReport, DoctorRequest};
use crate::store::redis::Redis;
use crate::store::redis::history::history;
use crate::store::redis::inspect::search::Wanted;
use crate::store::{
    Ballot, BatchResult, Capabilities, ConnectionState, Foreign, KeyStatus, Limits, Operation, OptionSupport, Recovery,
    SearchEvent, Store, StoreError, StoreResult,
};
use crate::timing;

impl Store for Router {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_ACQUIRED_TTL,
            limits: Limits::Any,
            ordered: true,
            grant_window: true,
            condemn: true,
            detached: true,
            remembers: true,
            replicas: true,
            other_hosts: true,
        }
    }

    fn option_support(&self) -> OptionSupport {
        OptionSupport { slots: true, supersede: true, next: true }
    }

    fn line(&self) -> ConnectionState {
        self.nodes
            .first()
            .map_or_else(|| ConnectionState { now_ms: clock::wall_ms(), ..ConnectionState::default() }, Redis::line)
    }

    fn obey(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult> {
        self.obey_noted(key, op, None, deadline)
    }

    fn obey_noted(
        &mut self,
        key: &Key,
        op: &Op,
        note: Option<&LogEntry>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        self.queries_all |= matches!(op, Op::Ask(request) if !request.process);
        let is_acquire = matches!(op, Op::Ask(_));
        let result = self.route_request(key, is_acquire, deadline, |node| node.operate(key, op, note, deadline));
        result.map_err(|error| self.transient_after_failover(error))
    }

    fn batches(&self) -> bool {
        !self.is_cluster()
    }

    fn obey_together(&mut self, batch: &[Operation<'_>], deadline: BootInstant) -> StoreResult<Vec<BatchResult>> {
        let Some(first) = batch.first() else { return Ok(Vec::new()) };
        self.route(first.key, deadline, |node| node.operate_together(batch, deadline))
    }

    fn vote(&mut self, key: &Key, op: &Op, ballot: &Ballot, deadline: BootInstant) -> StoreResult<OpResult> {
        self.named_node().operate_in_quorum(key, op, ballot, deadline)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        match self.listen_and_follow(claims, until) {
            Err(error) if error.is_transient() => {
                let is_exhausted = matches!(error, StoreError::HostExhausted(_));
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

    fn look(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.route(key, deadline, |node| node.inspect(key, deadline))
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_for(Wanted::InUse, pattern, step, each)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        // A redirect is about one key.
        let together = if self.is_cluster() { 1 } else { usize::MAX };
        let mut all = Vec::new();
        for keys in keys.chunks(together) {
            all.extend(self.route(&keys[0], deadline, |node| history(node, keys, newest, deadline))?);
        }
        Ok(all)
    }

    fn search_logs(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_for(Wanted::Logged, pattern, step, each)
    }

    fn search_known(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_for(Wanted::Either, pattern, step, each)
    }

    fn keeps_records(&self) -> bool {
        true
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        let stored = self.route(key, deadline, |node| node.offer(key, offer, deadline));
        stored.map_err(|error| self.transient_after_failover(error))
    }

    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.route(key, deadline, |node| node.read_once_records(key, deadline))
    }

    fn examine(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.diagnose(request, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.route(key, deadline, |node| node.remove_if_unchanged(key, shown, deadline))
    }

    fn rest(&self, position: usize, lapse: Option<Duration>) -> Duration {
        self.nodes.first().map_or(timing::REFRESH, |node| node.rest(position, lapse))
    }

    fn warning(&mut self) -> Option<String> {
        self.nodes.iter_mut().find_map(|node| node.warning.take())
    }

    fn set_recovery_grace(&mut self, grace: Duration) {
        self.grace = grace;
    }

    fn detail(&mut self) -> Option<Detail> {
        self.nodes.iter_mut().find_map(|node| node.detail.take())
    }

    fn recovery(&mut self) -> Option<Recovery> {
        let of_nodes = self.nodes.iter_mut().find_map(|node| node.recovery.take());
        let is_failing_over = mem::take(&mut self.is_failing_over);
        of_nodes.or(is_failing_over.then_some(Recovery::Grace))
    }
}
