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
mod ops;
mod pool;
pub mod tally;
mod url;
mod worker;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use self::contender::Contender;
use self::inspect::merge;
use self::pool::{STRAGGLER, WorkerPool};
pub(crate) use self::url::QuorumUrl;
use self::worker::JobKind;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Ballot, Capabilities, ConnectionState, Foreign, KeyStatus, Limits, Listed, Options, Recovery, Requirement,
    SearchEvent, Store, StoreError, StoreResult,
};
use crate::claim::{AcquireRequest, AcquireResult, ClaimId, Limit, Op, OpResult, RenewRequest};
use crate::clock::{self, BootInstant};
use crate::history::{History, LogEntry};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::text::short;
use crate::timing;

/// How often a search reports its progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(50);

/// [`Store::search`] or [`Store::search_logs`].
type MemberSearch = fn(&mut dyn Store, Option<&str>, Duration, &mut dyn FnMut(SearchEvent) -> bool) -> StoreResult<()>;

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
        let (contenders, waiting, pause, renewal_due_from, woken) = Default::default();
        Self { url, options, cancel, pool: None, contenders, waiting, pause, renewal_due_from, woken, recovery: None }
    }

    fn pool(&mut self) -> StoreResult<Arc<WorkerPool>> {
        if self.cancel.is_fired() {
            return Err(StoreError::Cancelled);
        }
        let start = || WorkerPool::start(&self.url.servers, &self.options, self.cancel.clone()).map(Arc::new);
        let pool = self.pool.take().map_or_else(start, Ok).map_err(|error| {
            StoreError::HostExhausted(format!(
                "cannot start a thread for each server: {error} (see ulimit -n, -u and -v)"
            ))
        })?;
        Ok(Arc::clone(self.pool.insert(pool)))
    }

    fn contender(&mut self, key: &Key, id: ClaimId) -> &mut Contender {
        let sit_out = self.url.max_ttl.unwrap_or_default();
        self.contenders.entry((key.clone(), id)).or_insert_with(|| Contender::new(sit_out, BootInstant::now()))
    }

    /// Why a quorum could not keep its promise for such a claim.
    fn unsupported_reason(&self, limit: Limit, ttl: Duration) -> Option<String> {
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
                if let Some((undo, ballot)) = note.and_then(|_| contender.undo(request, BootInstant::now())) {
                    let _ = pool.end(key, &(undo, Ballot { note: note.cloned(), ..ballot }), true, deadline);
                }
                busy
            }
            result => result,
        })
    }

    /// Searches all servers, and merges what they find.
    fn search_all(
        &mut self,
        one: MemberSearch,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        let pool = self.pool()?;
        let pattern = pattern.map(str::to_owned);
        let (progress, reports) = channel();
        let search = move |store: &mut dyn Store, _| {
            let mut found = BTreeMap::new();
            one(store, pattern.as_deref(), step, &mut |event| match event {
                SearchEvent::Searched(searched, all) => progress.send((searched, all)).is_ok(),
                SearchEvent::Key(listed) => {
                    found.insert(listed.key, listed.look);
                    true
                }
            })?;
            Ok(found)
        };
        let mut round = pool.send((JobKind::Other, BootInstant::at(Duration::MAX)), |_| true, search);
        let mut furthest = (0, None);
        while !round.gather(BootInstant::now() + PROGRESS_EVERY, |all| {
            tally::has_majority(all) || tally::has_majority_failed(all)
        })? {
            furthest = reports.try_iter().fold(furthest, Ord::max);
            if !each(SearchEvent::Searched(furthest.0, furthest.1)) {
                return Ok(());
            }
        }
        let servers = round.into_replies()?;
        for key in servers.iter().flat_map(|(_, found)| found).flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let views = servers.iter().map(|(name, found)| {
                (
                    name.clone(),
                    found.as_ref().map(|found| found.get(key).cloned().unwrap_or_default()).map_err(Clone::clone),
                )
            });
            let mut status = merge::status(views.collect());
            // The key may have changed between the searches, and a search misses a value that is only foreign.
            if !status.is_free() && status.servers.iter().flat_map(|(_, view)| view).any(KeyStatus::is_free) {
                status = pool.inspect(key, BootInstant::now() + step)?;
            }
            if !each(SearchEvent::Key(Box::new(Listed { key: key.clone(), look: status }))) {
                break;
            }
        }
        Ok(())
    }

    /// The pauses between a waiter's tries are too short to listen in, so the holders beside it renew every second.
    fn holder_due_to_renew(&mut self, claims: &[(&Key, ClaimId)]) -> Option<ClaimId> {
        let now = BootInstant::now();
        let mut holders = claims.iter().map(|(_, id)| *id).filter(|id| !self.waiting.contains(id));
        let due = holders.find(|id| now.since(*self.renewal_due_from.entry(*id).or_insert(now)) >= timing::REFRESH)?;
        self.renewal_due_from.remove(&due);
        Some(due)
    }
}

impl Store for Quorum {
    fn name(&self) -> String {
        self.url.to_string()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: self.url.max_ttl.unwrap_or(timing::GREATEST_TTL),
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

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let pool = self.pool()?;
        if claims.iter().any(|(_, id)| self.waiting.contains(id)) {
            return pool.sleep(until).map(|()| self.holder_due_to_renew(claims));
        }
        let claims: Vec<_> = claims.iter().map(|(key, id)| ((*key).clone(), *id)).collect();
        let listen = move |store: &mut dyn Store, until| {
            store.wait(&claims.iter().map(|(key, id)| (key, *id)).collect::<Vec<_>>(), until)
        };
        let mut round = pool.send((JobKind::Listen, until), |_| true, listen);
        let woken = |replies: &tally::Replies<Option<ClaimId>>| tally::successes(replies).find_map(|woken| *woken);
        round.gather(until, |replies| woken(replies).is_some() || tally::has_majority_failed(replies))?;
        self.woken.extend(woken(&round.replies));
        match woken(&round.replies) {
            None if tally::has_majority_failed(&round.replies) => Err(tally::failure(&pool.names, &round.replies)),
            woken => Ok(woken),
        }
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
        self.search_all(|store, pattern, step, each| store.search(pattern, step, each), pattern, step, &mut |event| {
            matches!(&event, SearchEvent::Key(listed) if listed.look.is_free()) || each(event)
        })
    }

    fn search_logs(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_all(|store, pattern, step, each| store.search_logs(pattern, step, each), pattern, step, each)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        let wanted = keys.to_vec();
        let most = newest.saturating_add(history::SPARE_ENTRIES);
        let servers =
            self.pool()?.query_all(deadline, move |store, deadline| store.history(&wanted, most, deadline))?;
        let of_key = |at| servers.iter().filter_map(|(_, all)| all.as_ref().ok()?.get(at)).collect::<Vec<_>>();
        Ok((0..keys.len()).map(|at| history::history(&of_key(at), servers.len(), newest)).collect())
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
        let states = || self.pool.iter().flat_map(|pool| &pool.workers).map(|worker| worker.state());
        let now = BootInstant::now();
        if !states().any(|state| state.health.is_newly_dead(now)) {
            return states().find_map(|mut state| state.warning.take());
        }
        let failures: Vec<_> = states().filter_map(|mut state| state.health.take_failure(now)).collect();
        // A server may have answered meanwhile.
        (!failures.is_empty()).then(|| health::shortage_warning(&failures))
    }

    fn recovery(&mut self) -> Option<Recovery> {
        self.recovery.take()
    }
}
