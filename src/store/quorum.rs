//! A quorum of independent servers (Redlock): a claim holds while a majority of them has it.
//!
//! Every request goes to all servers at once and is done when a majority agrees. An acquire request is a series of
//! numbered tries:
//!
//! 1. *Vote.* Each server where the claim may hold reserves the key for a moment, and proposes a token.
//! 2. *Write-back.* With a majority, the greatest token goes to all with the full lease. A server takes it if the claim
//!    may hold there and, if exclusive, its token is the greatest so far. With a majority again, it is granted. Any two
//!    majorities share a server, so holders exclude each other and tokens grow.
//! 3. *Undo*, otherwise, and a random pause. The number of the try keeps a late undo from removing a later grant.
//!
//! A server that started less than the longest lease ago may have forgotten one, and takes no part in a try.
//!
//! There is no queue: servers that saw the waiters in different orders would each serve another, for good. There are no
//! permits: with two permits on each of three servers, three claims can each have a majority.

pub mod contender;
mod doctor;
mod health;
mod history;
mod inspect;
mod once;
mod ops;
mod pool;
pub mod tally;
mod url;
mod wait;
mod worker;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use self::contender::Contender;
use self::pool::{STRAGGLER, WorkerPool};
pub(crate) use self::url::QuorumUrl;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Capabilities, ConnectionState, Foreign, KeyStatus, Limits, Options, Recovery, Requirement, SearchEvent, Store,
    StoreResult,
};
use crate::claim::{ClaimId, Op, OpResult};
use crate::clock::{self, BootInstant};
use crate::history::{History, LogEntry};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::once::OnceRecord;
use crate::timing;

/// A store on several servers.
struct Quorum {
    url: QuorumUrl,
    options: Options,
    cancel: Cancel,
    /// Started by the first request: a store is opened before the keeper is forked, when no thread may exist.
    pool: Option<Arc<WorkerPool>>,
    contenders: HashMap<(Key, ClaimId), Contender>,
    /// The claims whose last acquire request was answered with `Waiting`, and the pause for the latest.
    waiting: HashSet<ClaimId>,
    pause: Duration,
    /// When each holder was last sent to renew because it could not listen.
    renewal_due_from: HashMap<ClaimId, BootInstant>,
    woken: HashSet<ClaimId>,
    /// Why the last acquire request failed, if only because servers sit out.
    recovery: Option<Recovery>,
}

impl Quorum {
    fn new(url: QuorumUrl, options: Options, cancel: Cancel) -> Self {
        Self {
            url,
            options,
            cancel,
            pool: None,
            contenders: HashMap::new(),
            waiting: HashSet::new(),
            pause: Duration::ZERO,
            renewal_due_from: HashMap::new(),
            woken: HashSet::new(),
            recovery: None,
        }
    }
}

impl Store for Quorum {
    fn name(&self) -> String {
        self.url.to_string()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: self.url.max_ttl.unwrap_or(timing::GREATEST_ACQUIRED_TTL),
            limits: Limits::ExclusiveAndShared,
            ordered: false,
            grant_window: true,
            condemn: true,
            detached: true,
            remembers: true,
            replicas: false,
            other_hosts: true,
        }
    }

    fn refusal(&self, wanted: Requirement) -> Option<String> {
        let unsupported_reason =
            if let Requirement::Claim { limit, ttl, .. } = wanted { self.unsupported_reason(limit, ttl) } else { None };
        unsupported_reason.or_else(|| self.can().refusal(wanted))
    }

    fn line(&self) -> ConnectionState {
        let up = self.pool.iter().flat_map(|pool| &pool.workers).filter(|worker| worker.state().connection.is_up);
        ConnectionState {
            ttl: None,
            round_trip: self.pool.as_ref().and_then(|pool| pool.round_trip(STRAGGLER)),
            is_up: up.count() >= tally::majority(&self.url.servers),
            clock: None,
            now_ms: clock::wall_ms(),
        }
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
        self.operate(key, op, note, deadline)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_wake_up(claims, until)
    }

    fn look(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.pool()?.inspect(key, deadline)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_keys(pattern, step, each)
    }

    fn search_logs(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_all(|store, pattern, step, each| store.search_logs(pattern, step, each), pattern, step, each)
    }

    fn search_known(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_all(|store, pattern, step, each| store.search_known(pattern, step, each), pattern, step, each)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        self.read_logs(keys, newest, deadline)
    }

    fn keeps_records(&self) -> bool {
        true
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        self.offer(key, offer, deadline)
    }

    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.read_once_records(key, deadline)
    }

    fn examine(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.diagnose(request, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        let key = key.clone();
        let shown = shown.clone();
        let servers =
            self.pool()?.query_all(deadline, move |store, deadline| store.remove_foreign(&key, &shown, deadline))?;
        Ok(servers.iter().any(|(_, removed)| *removed == Ok(true)))
    }

    fn rest(&self, _: usize, lapse: Option<Duration>) -> Duration {
        lapse.map_or(self.pause, |lapse| lapse.min(self.pause))
    }

    fn warning(&mut self) -> Option<String> {
        self.pool.as_ref()?.take_warning()
    }

    fn recovery(&mut self) -> Option<Recovery> {
        self.recovery.take()
    }
}
