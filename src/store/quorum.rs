//! A quorum of independent servers (Redlock): a claim holds while a majority of them has it.
//!
//! Every request goes to all servers at once and is done when a majority agrees. An ask is a series of numbered tries:
//!
//! 1. *Vote.* Each server where the claim may hold reserves the key for a moment, and proposes a number.
//! 2. *Write-back.* With a majority, the greatest number goes to all with the full lease. A server takes it if the claim
//!    may hold there and, if exclusive, its number is the greatest so far. With a majority again, it is granted. Any two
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
    site: QuorumUrl,
    options: Options,
    cancel: Cancel,
    /// Started by the first request: a store is opened before the keeper is forked, when no thread may exist.
    crew: Option<Arc<WorkerPool>>,
    contenders: HashMap<(Key, ClaimId), Contender>,
    /// The claims whose last ask was answered with `Waiting`, and the pause for the latest.
    waiting: HashSet<ClaimId>,
    pause: Duration,
    /// When each holder was last sent to renew because it could not listen.
    nudged: HashMap<ClaimId, BootInstant>,
    woken: HashSet<ClaimId>,
    /// Why the last ask failed, if only because servers sit out.
    recovery: Option<Recovery>,
}

impl Quorum {
    fn new(site: QuorumUrl, options: Options, cancel: Cancel) -> Self {
        let (contenders, waiting, pause, nudged, woken) = Default::default();
        Self { site, options, cancel, crew: None, contenders, waiting, pause, nudged, woken, recovery: None }
    }

    fn crew(&mut self) -> StoreResult<Arc<WorkerPool>> {
        if self.cancel.is_fired() {
            return Err(StoreError::Cancelled);
        }
        let start = || WorkerPool::start(&self.site.servers, &self.options, self.cancel.clone()).map(Arc::new);
        let crew = self.crew.take().map_or_else(start, Ok).map_err(|error| {
            StoreError::HostExhausted(format!(
                "cannot start a thread for each server: {error} (see ulimit -n, -u and -v)"
            ))
        })?;
        Ok(Arc::clone(self.crew.insert(crew)))
    }

    fn contender(&mut self, key: &Key, id: ClaimId) -> &mut Contender {
        let sit_out = self.site.max_ttl.unwrap_or_default();
        self.contenders.entry((key.clone(), id)).or_insert_with(|| Contender::new(sit_out, BootInstant::now()))
    }

    /// Why a quorum could not keep its promise for such a claim.
    fn objection(&self, limit: Limit, ttl: Duration) -> Option<String> {
        if !limit.is_exclusive() && limit != Limit::SHARED {
            let why = "different majorities would together admit too many holders";
            return Some(format!(
                "permits are not supported on a quorum, since {why}; omit --permits, or use one server"
            ));
        }
        let most = short(self.site.max_ttl.filter(|most| ttl > *most)?);
        Some(format!(
            "leases over {most} are not supported, since a restarted server sits out only that long; give a shorter \
             --ttl, or raise ?quorum-max-ttl= in the URL on every host"
        ))
    }

    fn ask(
        &mut self,
        crew: &WorkerPool,
        key: &Key,
        ask: &AcquireRequest,
        note: Option<&LogEntry>,
        by: BootInstant,
    ) -> StoreResult<AcquireResult> {
        self.waiting.remove(&ask.id);
        let mut recovery = None;
        let answer = crew.ask(key, ask, self.contender(key, ask.id), &mut recovery, by);
        self.recovery = recovery;
        let contender = self.contender(key, ask.id);
        Ok(match answer? {
            AcquireResult::Busy { count, holders } if ask.wait => {
                self.pause = crew.backoff(contender);
                self.waiting.insert(ask.id);
                let lapse_ms = holders.iter().map(|held| held.until_ms.saturating_sub(clock::wall_ms())).min();
                AcquireResult::Waiting { position: 0, lapse_ms, count, holders }
            }
            busy @ AcquireResult::Busy { .. } => {
                // No single server knows that the answer is busy, so the note follows with an undo. Best effort.
                if let Some((undo, ballot)) = note.and_then(|_| contender.undo(ask, BootInstant::now())) {
                    let _ = crew.end(key, &(undo, Ballot { note: note.cloned(), ..ballot }), true, by);
                }
                busy
            }
            answer => answer,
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
        let crew = self.crew()?;
        let pattern = pattern.map(str::to_owned);
        let (progress, reports) = channel();
        let search = move |store: &mut dyn Store, _| {
            let mut found = BTreeMap::new();
            one(store, pattern.as_deref(), step, &mut |find| match find {
                SearchEvent::Searched(searched, all) => progress.send((searched, all)).is_ok(),
                SearchEvent::Key(listed) => {
                    found.insert(listed.key, listed.look);
                    true
                }
            })?;
            Ok(found)
        };
        let mut round = crew.send((JobKind::Other, BootInstant::at(Duration::MAX)), |_| true, search);
        let mut furthest = (0, None);
        while !round
            .gather(BootInstant::now() + PROGRESS_EVERY, |all| tally::is_quorate(all) || tally::is_hopeless(all))?
        {
            furthest = reports.try_iter().fold(furthest, Ord::max);
            if !each(SearchEvent::Searched(furthest.0, furthest.1)) {
                return Ok(());
            }
        }
        let servers = round.into_survey()?;
        for key in servers.iter().flat_map(|(_, found)| found).flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let views = servers.iter().map(|(name, found)| {
                (
                    name.clone(),
                    found.as_ref().map(|found| found.get(key).cloned().unwrap_or_default()).map_err(Clone::clone),
                )
            });
            let mut look = merge::look(views.collect());
            // The key may have changed between the searches, and a search misses a value that is only foreign.
            if !look.is_free() && look.servers.iter().flat_map(|(_, view)| view).any(KeyStatus::is_free) {
                look = crew.look(key, BootInstant::now() + step)?;
            }
            if !each(SearchEvent::Key(Box::new(Listed { key: key.clone(), look }))) {
                break;
            }
        }
        Ok(())
    }

    /// The pauses between a waiter's tries are too short to listen in, so the holders beside it renew every second.
    fn nudge(&mut self, claims: &[(&Key, ClaimId)]) -> Option<ClaimId> {
        let now = BootInstant::now();
        let mut holders = claims.iter().map(|(_, id)| *id).filter(|id| !self.waiting.contains(id));
        let due = holders.find(|id| now.since(*self.nudged.entry(*id).or_insert(now)) >= timing::REFRESH)?;
        self.nudged.remove(&due);
        Some(due)
    }
}

impl Store for Quorum {
    fn name(&self) -> String {
        self.site.to_string()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: self.site.max_ttl.unwrap_or(timing::GREATEST_TTL),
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
        let objection =
            if let Requirement::Claim { limit, ttl, .. } = wanted { self.objection(limit, ttl) } else { None };
        objection.or_else(|| self.can().refusal(wanted))
    }

    fn line(&self) -> ConnectionState {
        let up = self.crew.iter().flat_map(|crew| &crew.workers).filter(|worker| worker.desk().line.is_up);
        ConnectionState {
            ttl: None,
            round_trip: self.crew.as_ref().and_then(|crew| crew.round_trip(STRAGGLER)),
            is_up: up.count() >= tally::majority(&self.site.servers),
            clock: None,
            now_ms: clock::wall_ms(),
        }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
        self.obey_noted(key, op, None, by)
    }

    fn obey_noted(&mut self, key: &Key, op: &Op, note: Option<&LogEntry>, by: BootInstant) -> StoreResult<OpResult> {
        if let Op::Ask(AcquireRequest { limit, ttl_ms, .. }) | Op::Renew(RenewRequest { limit, ttl_ms, .. }) = op
            && let Some(why) = self.objection(*limit, Duration::from_millis(*ttl_ms))
        {
            return Err(StoreError::Config(format!("{}: {why}", self.site)));
        }
        let crew = self.crew()?;
        let id = op.id();
        let said = match op {
            Op::Ask(ask) => self.ask(&crew, key, ask, note, by).map(OpResult::Ask),
            Op::Renew(renew) => {
                let was_woken = self.woken.remove(&id);
                crew.renew(key, renew, self.contender(key, id), was_woken, by).map(OpResult::Renew)
            }
            _ => {
                let is_own = self.contenders.remove(&(key.clone(), id)).is_some();
                crew.end(key, &(op.clone(), Ballot { note: note.cloned(), ..Ballot::default() }), is_own, by)
            }
        };
        // The error names the servers, and they may be back by the time that a majority answers.
        if said.as_ref().is_err_and(|error| *error != StoreError::Cancelled) {
            crew.workers.iter().for_each(|worker| worker.desk().health.forget());
        }
        said
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let crew = self.crew()?;
        if claims.iter().any(|(_, id)| self.waiting.contains(id)) {
            return crew.sleep(until).map(|()| self.nudge(claims));
        }
        let claims: Vec<_> = claims.iter().map(|(key, id)| ((*key).clone(), *id)).collect();
        let listen = move |store: &mut dyn Store, until| {
            store.wait(&claims.iter().map(|(key, id)| (key, *id)).collect::<Vec<_>>(), until)
        };
        let mut round = crew.send((JobKind::Listen, until), |_| true, listen);
        let woken = |replies: &tally::Replies<Option<ClaimId>>| tally::answers(replies).find_map(|woken| *woken);
        round.gather(until, |replies| woken(replies).is_some() || tally::is_hopeless(replies))?;
        self.woken.extend(woken(&round.replies));
        match woken(&round.replies) {
            None if tally::is_hopeless(&round.replies) => Err(tally::failure(&crew.names, &round.replies)),
            woken => Ok(woken),
        }
    }

    fn look(&mut self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        self.crew()?.look(key, by)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_all(|store, pattern, step, each| store.search(pattern, step, each), pattern, step, &mut |find| {
            matches!(&find, SearchEvent::Key(listed) if listed.look.is_free()) || each(find)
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

    fn history(&mut self, keys: &[Key], newest: usize, by: BootInstant) -> StoreResult<Vec<History>> {
        let wanted = keys.to_vec();
        let most = newest.saturating_add(history::SPARE_ENTRIES);
        let servers = self.crew()?.survey(by, move |store, by| store.history(&wanted, most, by))?;
        let of_key = |at| servers.iter().filter_map(|(_, all)| all.as_ref().ok()?.get(at)).collect::<Vec<_>>();
        Ok((0..keys.len()).map(|at| history::history(&of_key(at), servers.len(), newest)).collect())
    }

    fn examine(&mut self, exam: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.checkup(exam, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, by: BootInstant) -> StoreResult<bool> {
        let key = key.clone();
        let shown = shown.clone();
        let servers = self.crew()?.survey(by, move |store, by| store.remove_foreign(&key, &shown, by))?;
        Ok(servers.iter().any(|(_, removed)| *removed == Ok(true)))
    }

    fn rest(&self, _: usize, lapse: Option<Duration>) -> Duration {
        lapse.map_or(self.pause, |lapse| lapse.min(self.pause))
    }

    fn warning(&mut self) -> Option<String> {
        let desks = || self.crew.iter().flat_map(|crew| &crew.workers).map(|worker| worker.desk());
        let now = BootInstant::now();
        if !desks().any(|desk| desk.health.is_newly_dead(now)) {
            return desks().find_map(|mut desk| desk.warning.take());
        }
        let complaints: Vec<_> = desks().filter_map(|mut desk| desk.health.take_complaint(now)).collect();
        // A server may have answered meanwhile.
        (!complaints.is_empty()).then(|| health::shortage(&complaints))
    }

    fn recovery(&mut self) -> Option<Recovery> {
        self.recovery.take()
    }
}
