//! Adds a log to a store, and decides when each entry is written, relative to the operation that it describes.
//!
//! - A grant is normally written at once. A run that has waited, or whose store is slow, writes it 0.1 s later, once
//!   its command has begun, or with its end. If the run is killed before that, it is not logged.
//! - The end of a holder is written before its release, so that nobody takes it for lost.
//! - A revocation is written before it takes effect, since the claim's owner looks for it at once.
//! - Now and then a claim compacts the log and sweeps the store, once its run holds nothing any more.

mod batch;

use std::collections::HashMap;
use std::time::Duration;

use super::bulk::histories;
use super::log::{LoggedRelease, OpenRun};
use super::name::HEAD;
use super::once::OnceParts;
use super::read::spelling;
use super::supersede::{self, Arrival};
use super::writer::LogWriter;
use super::{RecordName, RecordStore, compact, history, once, sweep, time, transfer};
use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, ClaimOptions, Detail, Limit, Op, OpResult, RenewRequest, RenewResult,
};
use crate::clock::{BootInstant, ms};
use crate::job::once::OnceRecord;
use crate::job::{History, LogEntry, LogEvent, Retention};
use crate::key::Key;
use crate::net::extended_wait::{self, Scout};
use crate::store::StoreErrorKind::{Cancelled, Config, Indeterminate, ProcessLimit, Refused};
use crate::store::bulk::BulkValues;
use crate::store::doctor::{DoctorReport, DoctorRequest, Finding};
use crate::store::transfer::{Merge, Transfers, Work};
use crate::store::{
    Appended, Backend, Batches, ClaimOutcome, ConnectionState, Features, Foreign, Intent, KeyStatus, Liveness, Locking,
    Obstacle, OpRequest, Options, Outcome, PastClaim, Records, Recovers, Recovery, Repairs, Scope, SearchQuery,
    StoreError, StoreResult, Visit, Voter, WriteFault, bulk, policy,
};
use crate::timing;

/// How many failed log writes may delay a claim's release or its wait.
/// After that, the lock no longer waits for the log.
const MOST_DELAYS: u8 = 2;
/// The shortest wait in which pending log entries are written. A write that timed out would close the connection.
const SHORTEST_WAIT: Duration = Duration::from_millis(250);
/// Logging a grant may take at most the ttl divided by this. After a third of the ttl, a grant is too old to use.
const GRANT_SHARE: u32 = 6;
/// One claim in this many, chosen by its random id, compacts its key's log and deletes expired records.
const TIDY_EVERY: u128 = 32;

/// The logging state of one of this process's claims.
struct ClaimLog {
    writer: LogWriter,
    /// When the claim was first requested.
    began: BootInstant,
    has_waited: bool,
    is_granted: bool,
    /// Whether the claim's end has been queued for the log.
    is_ending: bool,
    /// How many more failed log writes may delay the claim.
    delays_left: u8,
}

impl ClaimLog {
    fn flush_ahead(&mut self, store: &mut dyn RecordStore, deadline: BootInstant) {
        if self.delays_left > 0 && self.writer.is_due() {
            self.writer.flush(store, deadline);
            self.delays_left -= u8::from(self.writer.failure.as_ref().is_some_and(StoreError::is_transient));
        }
    }

    fn grant(&mut self, grant: LogEntry, left_ms: u64, at_ms: u64) {
        self.is_granted = true;
        self.writer.unlogged.grant = Some(OpenRun::new(LogEntry { at_ms, ..grant }, at_ms + left_ms));
    }

    /// Queues an end that [is logged ahead](is_logged_ahead).
    fn end_ahead(&mut self, request: OpRequest<'_>, at_ms: u64) {
        self.end(request, request.intent != Intent::ForceRelease, at_ms);
    }

    /// Queues the claim's end for the log, once.
    /// `gives_up` means that the claim held the key and releases it voluntarily.
    fn end(&mut self, OpRequest { op, note, .. }: OpRequest<'_>, gives_up: bool, at_ms: u64) {
        if self.is_ending {
            return;
        }
        self.is_ending = true;
        self.delays_left = MOST_DELAYS;
        let kept_ms = if let Op::Finish { left_ms, .. } = op { *left_ms } else { 0 };
        self.writer.unlogged.note = note.map(|note| LogEntry { at_ms, ..note.clone() });
        self.writer.unlogged.release = gives_up.then_some(LoggedRelease { id: op.id(), at_ms, kept_ms });
    }
}

/// Wraps a [`RecordStore`], and implements the log, `--once` and `--supersede` on top of its records.
pub(crate) struct Recorded {
    store: Box<dyn RecordStore>,
    retention: Retention,
    claims: HashMap<(Key, ClaimId), ClaimLog>,
    /// How far each `--supersede` claim has got in registering as the newest.
    arrivals: HashMap<ClaimId, Arrival>,
    /// The random number for a sweep that is to follow the current request. A batch thus sweeps only once.
    due_sweep: Option<usize>,
}

impl Recorded {
    pub(crate) fn new(store: impl RecordStore + 'static, options: &Options) -> Self {
        let retention = options.log;
        Self { store: Box::new(store), retention, claims: HashMap::new(), arrivals: HashMap::new(), due_sweep: None }
    }

    fn store_supersedes(&self) -> bool {
        self.store.features().supersede
    }

    fn read_obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        if !self.features().supersede || self.store_supersedes() {
            return self.store.obstacles(key, deadline);
        }
        supersede::highest_build(self.store.as_mut(), key, deadline).map(Vec::from_iter)
    }

    /// Sends an acquire request, and returns `Gone` if the claim is superseded. The claim's run then releases it.
    fn contend(&mut self, request: OpRequest<'_>, acquire: &AcquireRequest, deadline: BootInstant) -> Outcome {
        let options = ClaimOptions::of(&acquire.metadata);
        if !options.supersede || self.store_supersedes() {
            return self.store.apply(request, deadline);
        }
        let arrival = self.arrivals.entry(acquire.id).or_default();
        if options.goes_by_arrival() && *arrival != Arrival::Entered {
            let refusal =
                arrival.contend(self.store.as_mut(), request.key, acquire, acquire.wait, deadline).transpose();
            if let Some(refusal) = refusal {
                let detail = refusal.clone().ok().map(Detail::Superseded);
                let result = refusal.map(|_| OpResult::Acquire(AcquireResult::Gone));
                return Outcome { detail, ..Outcome::of(result, self.store.as_mut()) };
            }
        }
        let mut outcome = self.store.apply(request, deadline);
        let is_granted = match outcome.result {
            Ok(OpResult::Acquire(AcquireResult::Granted { .. })) => true,
            Ok(OpResult::Acquire(AcquireResult::Waiting { .. })) => false,
            _ => return outcome,
        };
        let successor = if options.goes_by_arrival() {
            arrival.contend(self.store.as_mut(), request.key, acquire, true, deadline)
        } else {
            supersede::contend(self.store.as_mut(), request.key, acquire, is_granted, deadline)
        };
        outcome.result = match successor {
            Ok(None) => outcome.result,
            Ok(Some(successor)) => {
                outcome.detail = Some(Detail::Superseded(successor));
                Ok(OpResult::Acquire(AcquireResult::Gone))
            }
            // Release the claim, since the caller takes these errors to mean that nothing was stored.
            Err(error @ StoreError { kind: Refused | Config | ProcessLimit, .. }) => {
                let release = Op::Release { id: acquire.id, ttl_ms: 0 };
                let deadline = BootInstant::now() + timing::FINAL_RELEASE_TIMEOUT;
                self.store.apply(OpRequest::new(request.key, &release), deadline);
                Err(error)
            }
            Err(StoreError { kind: Cancelled, .. }) => Err(StoreError::cancelled()),
            Err(error) => Err(StoreError { kind: Indeterminate, ..error }),
        };
        outcome
    }

    fn announce(&mut self, request: OpRequest<'_>, metadata: &str, deadline: BootInstant) -> Outcome {
        let mut outcome = self.store.apply(request, deadline);
        if matches!(outcome.result, Ok(OpResult::Renew(RenewResult::Renewed { .. }))) {
            match supersede::announce(self.store.as_mut(), request.key, metadata, deadline) {
                Ok(successor) => outcome.detail = successor.map(Detail::Superseded),
                Err(error) => outcome.result = Err(error),
            }
        }
        outcome
    }

    fn take_claim(&mut self, key: &Key, id: ClaimId) -> ClaimLog {
        self.claims.remove(&(key.clone(), id)).unwrap_or_else(|| ClaimLog {
            writer: LogWriter::new(key, self.retention),
            began: BootInstant::now(),
            has_waited: false,
            is_granted: false,
            is_ending: false,
            delays_left: MOST_DELAYS,
        })
    }

    /// Logs the expiries that the store has reported, as a best effort.
    /// Readers infer other losses, but not their times.
    fn log_losses(&mut self, key: &Key, deadline: BootInstant) {
        let deadline = BootInstant::now() + deadline.left() / 2;
        for held in self.store.take_losses() {
            let mut writer = LogWriter::new(key, self.retention);
            writer.unlogged.note = Some(policy::loss(&held));
            writer.flush(self.store.as_mut(), deadline);
        }
    }

    fn is_holding(&self) -> bool {
        self.claims.values().any(|claim| claim.is_granted)
    }

    /// Returns the deadline for log work after an operation: `latest`, or the operation's `deadline` if that is earlier
    /// and a claim holds, since a renewal could be due.
    fn log_deadline(&self, deadline: BootInstant, latest: BootInstant) -> BootInstant {
        if self.is_holding() { deadline.min(latest) } else { latest }
    }

    /// Logs the end of a claim, and occasionally compacts the log and plans a sweep. Returns a warning, if any.
    fn conclude(&mut self, mut claim: ClaimLog, request: OpRequest<'_>, deadline: BootInstant) -> Option<String> {
        let OpRequest { key, op, note, intent, .. } = request;
        let deadline = self.log_deadline(deadline, BootInstant::now() + timing::LONGEST_TRY);
        claim.writer.flush(self.store.as_mut(), deadline);
        if let Some(error) = claim.writer.failure.as_ref()
            && note.is_some_and(|note| note.reason.is_some())
        {
            return Some(format!("the holder is not told the --reason, which needs the log: {error}"));
        }
        if !claim.writer.has_logged() {
            return claim.writer.abandon_end(self.store.as_mut(), deadline);
        }
        if intent == Intent::ForceRelease { None } else { self.tidy(key, op.id(), deadline) }
    }

    /// Writes an `entry` that ends no claim of this process. `unused` is an id that no claim has.
    fn write_entry(
        &mut self,
        key: &Key,
        entry: &LogEntry,
        unused: ClaimId,
        deadline: BootInstant,
    ) -> Outcome<Appended> {
        let at_ms = time::now_ms(self.store.as_ref());
        let mut writer = LogWriter::new(key, self.retention);
        writer.unlogged.note = Some(LogEntry { at_ms, ..entry.clone() });
        // The start of a freeze names a claim that goes on. Readers would take it for that claim's end, unless the item
        // releases another.
        if entry.event == LogEvent::Frozen && entry.held_ms.is_some() {
            writer.unlogged.release = Some(LoggedRelease { id: unused, at_ms, kept_ms: 0 });
        }

        let deadline = self.log_deadline(deadline, BootInstant::now() + timing::LONGEST_TRY);
        writer.flush(self.store.as_mut(), deadline);
        let warning = if writer.has_logged() {
            self.tidy(key, unused, deadline)
        } else {
            writer.abandon_end(self.store.as_mut(), deadline)
        };
        self.sweep_if_due();

        let appended = match writer.failure {
            Some(error @ StoreError { kind: Refused, .. }) => Appended::Refused(error),
            _ => Appended::Sent,
        };
        let outcome = Outcome::of(Ok(appended), self);
        Outcome { warning: warning.or(outcome.warning), ..outcome }
    }

    /// Compacts the log and plans a sweep, if the random `id` says so and no claim holds. Returns a warning, if any.
    fn tidy(&mut self, key: &Key, id: ClaimId, deadline: BootInstant) -> Option<String> {
        if self.is_holding() || !tidies(id) {
            return None;
        }
        let warning = match compact::compact(self.store.as_mut(), key, deadline) {
            Err(StoreError { kind: Config, text: why, .. }) => {
                Some(format!("the log of `{key}` is no longer trimmed: {why}"))
            }
            _ => None,
        };
        self.due_sweep = Some(usize::from((id.bits() / TIDY_EVERY).to_le_bytes()[0]));
        warning
    }

    fn sweep_if_due(&mut self) {
        if let Some(random) = self.due_sweep.take() {
            let _ = sweep::sweep(self.store.as_mut(), random);
        }
    }

    fn acquire(&mut self, request: OpRequest<'_>, acquire: &AcquireRequest, deadline: BootInstant) -> Outcome {
        let key = request.key;
        let mut claim = self.take_claim(key, acquire.id);
        let outcome = self.contend(request, acquire, deadline);
        extended_wait::end_unless_needed();
        self.log_losses(key, deadline);
        let now_ms = time::now_ms(self.store.as_ref());
        match outcome.result {
            Ok(OpResult::Acquire(AcquireResult::Granted { token, left_ms })) if !claim.is_granted => {
                let waited_ms = Some(if claim.has_waited { ms(BootInstant::now().since(claim.began)) } else { 0 });
                let entry = entry(LogEvent::Acquired, acquire.id, acquire.limit, Some(token), &acquire.metadata);
                claim.grant(LogEntry { waited_ms, ..entry }, left_ms, now_ms);
                if !(claim.has_waited || extended_wait::was_needed()) || !acquire.process {
                    let limit = timing::LONGEST_TRY.min(Duration::from_millis(acquire.ttl_ms) / GRANT_SHARE);
                    let deadline = self.log_deadline(deadline, BootInstant::now() + limit);
                    claim.writer.flush(self.store.as_mut(), deadline);
                    // Compact the log at a grant too, since a key's claims may never log their end.
                    if claim.writer.has_logged() && tidies(acquire.id) {
                        let _ = compact::compact(self.store.as_mut(), key, deadline);
                    }
                }
            }
            Ok(OpResult::Acquire(AcquireResult::Waiting { .. })) => claim.has_waited = true,
            Ok(OpResult::Acquire(AcquireResult::Busy { .. })) => {
                claim.end(request, false, now_ms);
                return Outcome { warning: self.conclude(claim, request, deadline).or(outcome.warning), ..outcome };
            }
            _ => {}
        }
        self.claims.insert((key.clone(), acquire.id), claim);
        outcome
    }

    fn renew(&mut self, request: OpRequest<'_>, renew: &RenewRequest, deadline: BootInstant) -> Outcome {
        let outcome = self.store.apply(request, deadline);
        self.after_renewal(request.key, renew, outcome, deadline)
    }

    /// Logs what the `outcome` of a renewal shows.
    fn after_renewal(&mut self, key: &Key, renew: &RenewRequest, outcome: Outcome, deadline: BootInstant) -> Outcome {
        extended_wait::end_unless_needed();
        self.log_losses(key, deadline);
        if let Ok(OpResult::Renew(RenewResult::Renewed { left_ms, restored: true })) = outcome.result {
            let mut claim = self.take_claim(key, renew.id);
            let entry = entry(LogEvent::Restored, renew.id, renew.limit, renew.token, &renew.metadata);
            let unproven = (outcome.recovery == Some(Recovery::UnprovenReclaim)).then(|| LogEntry::UNPROVEN.into());
            claim.grant(LogEntry { outcome: unproven, ..entry }, left_ms, time::now_ms(self.store.as_ref()));
            self.claims.insert((key.clone(), renew.id), claim);
        }
        outcome
    }

    /// Releases, finishes or revokes a claim.
    fn end(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        let mut claim = self.take_claim(request.key, request.op.id());
        if is_logged_ahead(&claim, request) {
            claim.end_ahead(request, time::now_ms(self.store.as_ref()));
            extended_wait::with_half(|| {
                claim.flush_ahead(self.store.as_mut(), BootInstant::now() + deadline.left() / 2);
            });
        }
        let outcome = self.store.apply(request, deadline);
        self.after_end(claim, request, outcome, deadline)
    }

    /// Logs what is left to log once the request that ends `claim` has its `outcome`.
    fn after_end(
        &mut self,
        mut claim: ClaimLog,
        request: OpRequest<'_>,
        mut outcome: Outcome,
        deadline: BootInstant,
    ) -> Outcome {
        let OpRequest { key, op, intent, .. } = request;
        let is_revocation = intent == Intent::ForceRelease;
        extended_wait::end_unless_needed();
        self.log_losses(key, deadline);
        // Date the end of a claim that never held only now, since this reply may be the first with the store's time.
        claim.end(request, false, time::now_ms(self.store.as_ref()));
        match &outcome.result {
            Ok(_) => outcome.warning = self.conclude(claim, request, deadline).or(outcome.warning),
            Err(StoreError { kind: Refused, .. }) if is_revocation => claim.writer.undo(self.store.as_mut(), deadline),
            Err(_) => {
                self.claims.insert((key.clone(), op.id()), claim);
            }
        }
        outcome
    }
}

/// Whether the end of `claim` is logged before `request` is sent: it has held, or is being revoked.
fn is_logged_ahead(claim: &ClaimLog, OpRequest { note, intent, .. }: OpRequest<'_>) -> bool {
    let has_held = claim.is_granted || note.is_some_and(|note| note.held_ms.is_some() && !note.is_step());
    has_held || intent == Intent::ForceRelease
}

/// The finding about a login that may not write the log. That is a problem, unless the settings turn the log off.
fn log_denied(refusal: String, keeps_log: bool) -> Finding {
    let what = "this login cannot keep the log";
    if !keeps_log {
        return Finding::note("permissions", what, "locks work, but --once exits 77", refusal);
    }
    let why = "locks work, but failures are recorded nowhere, --expect has no effect, and --once exits 77";
    let fix = format!("{refusal}; if the login is meant only for locks, set log-entries = 0 in the config file");
    Finding::problem("permissions", what, why, fix)
}

fn tidies(id: ClaimId) -> bool {
    id.bits().is_multiple_of(TIDY_EVERY)
}

fn entry(event: LogEvent, id: ClaimId, limit: Limit, token: Option<u64>, metadata: &str) -> LogEntry {
    LogEntry { event, id: Some(id), limit: Some(limit), token, metadata: metadata.into(), ..LogEntry::default() }
}

impl Locking for Recorded {
    fn name(&self) -> String {
        self.store.name()
    }

    fn features(&self) -> Features {
        let features = self.store.features();
        Features { supersede: features.ordered, separate_log: true, ..features }
    }

    fn connection(&self) -> ConnectionState {
        ConnectionState { now_ms: time::now_ms(self.store.as_ref()), ..self.store.connection() }
    }

    fn scout(&self, keys: &[&Key]) -> Option<Scout> {
        self.store.scout(keys)
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        let outcome = match request.op {
            Op::Acquire(acquire) if self.retention.entries == 0 => self.contend(request, acquire, deadline),
            Op::Renew(renew) if renew.is_announcement() && !self.store_supersedes() => {
                self.announce(request, &renew.metadata, deadline)
            }
            _ if self.retention.entries == 0 => self.store.apply(request, deadline),
            Op::Acquire(acquire) => self.acquire(request, acquire, deadline),
            Op::Renew(renew) => self.renew(request, renew, deadline),
            Op::Amend(_) => self.store.apply(request, deadline),
            Op::Release { .. } | Op::Finish { .. } | Op::Revoke { .. } => self.end(request, deadline),
        };
        self.sweep_if_due();
        outcome
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let needed = SHORTEST_WAIT.max(self.store.connection().round_trip.unwrap_or_default() * 2);
        for claim in self.claims.values_mut().filter(|claim| !claim.is_ending && until.left() >= needed) {
            // Limit the log write, so that it leaves time for the next renewal.
            let deadline = until.min(BootInstant::now() + timing::LONGEST_TRY);
            extended_wait::ending_at(until + timing::LONGEST_TRY, || claim.flush_ahead(self.store.as_mut(), deadline));
        }
        if extended_wait::was_needed() {
            return Ok(claims.first().map(|(_, id)| *id));
        }
        self.store.wait(claims, until)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.store.inspect(key, deadline)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.store.remove_foreign(key, shown, deadline)
    }

    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        let mut report = self.store.diagnose(request, request_timeout)?;
        let key = request.key.as_ref().unwrap_or(&request.scratch);
        let name = RecordName::in_log(&spelling(self.store.as_ref(), key), HEAD);
        if let Err(StoreError { kind: Refused, text: refusal, .. }) =
            self.store.check_record(&name, BootInstant::now() + request_timeout)
        {
            report.findings.push(log_denied(refusal, request.keeps_log));
        }
        Ok(report)
    }

    fn refresh_interval(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        let rest = self.store.refresh_interval(position, next_expiry);
        // A `--supersede` waiter must ask the store often, since nothing wakes it when a newer run supersedes it.
        if self.arrivals.is_empty() { rest } else { rest.min(timing::REFRESH) }
    }

    fn take_warning(&mut self) -> Option<String> {
        self.store.take_warning()
    }

    fn write_fault(&mut self, key: Option<&Key>, deadline: BootInstant) -> Option<WriteFault> {
        self.store.write_fault(key, deadline)
    }

    fn check_acquire(&mut self, key: &Key, limit: Limit, deadline: BootInstant) -> StoreResult<()> {
        self.store.check_acquire(key, limit, deadline)
    }

    fn go_idle(&mut self) {
        self.store.go_idle();
    }

    fn create_tables(&mut self, deadline: BootInstant) -> StoreResult<bool> {
        self.store.create_tables(deadline)
    }
}

impl Records for Recorded {
    fn append(&mut self, key: &Key, entry: &LogEntry, deadline: BootInstant) -> Outcome<Appended> {
        if self.retention.entries == 0 {
            return Outcome::of(Ok(Appended::Sent), self);
        }
        // The reply also brings the store's time, by which the entry is dated.
        let found = self.store.find_losses(key, deadline);
        extended_wait::end_unless_needed();
        self.log_losses(key, deadline);
        match found.and_then(|()| policy::unused_id()) {
            Ok(unused) => self.write_entry(key, entry, unused, deadline),
            Err(error) => Outcome::of(Err(error), self),
        }
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        let allowed = deadline.left();
        let read = bulk::attempt(keys, || histories(self.store.as_mut(), keys, newest, deadline));
        let mut alone = |key| history::history(self.store.as_mut(), key, newest, BootInstant::now() + allowed);
        read.into_iter().map(|(key, log)| log.map_or_else(|| alone(key), Ok)).collect()
    }

    fn read_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        once::find(self.store.as_mut(), key, id, deadline)
    }

    fn peek_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        once::peek(self.store.as_mut(), key, id, deadline)
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        once::offer(self.store.as_mut(), key, offer, deadline)
    }

    /// Reads a key's `--once` records. Returns an empty list if the login may not read records.
    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        match OnceParts::of(self.store.as_mut(), key, deadline) {
            Err(StoreError { kind: Refused, .. }) => Ok(Vec::new()),
            parts => parts.map(OnceParts::into_records),
        }
    }

    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        self.store.trace(claim, deadline)
    }
}

impl Transfers for Recorded {
    fn read_work(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<Vec<Work>> {
        let allowed = deadline.left();
        let builds = bulk::attempt(keys, || transfer::builds(self.store.as_mut(), keys, deadline));
        let parts = OnceParts::of_all(self.store.as_mut(), keys, BootInstant::now() + allowed)?;
        let mut alone = |key| -> StoreResult<_> {
            let obstacles = self.read_obstacles(key, BootInstant::now() + allowed)?;
            Ok(obstacles.into_iter().find_map(Obstacle::into_build))
        };
        let work = |((key, build), parts): ((_, Option<_>), OnceParts)| {
            Ok(Work { once: parts.into_records(), build: build.map_or_else(|| alone(key), Ok)? })
        };
        builds.into_iter().zip(parts).map(work).collect()
    }

    fn merge(&mut self, merges: &[(Key, Merge)], deadline: BootInstant) -> StoreResult<()> {
        transfer::merge(self.store.as_mut(), merges, self.retention, deadline.left())
    }

    fn has_clock_tokens(&self) -> bool {
        self.store.has_clock_tokens()
    }
}

impl Backend for Recorded {
    fn search(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        if query.scope.has_logged_keys() {
            match history::search(self.store.as_mut(), query, visit) {
                Ok(()) | Err(StoreError { kind: Refused, .. })
                    if matches!(query.scope, Scope::Either | Scope::Names) => {}
                Ok(()) if query.scope.has_keys_in_use() => {}
                result => return result,
            }
        }
        self.store.search_keys(query, visit)
    }

    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        self.store.statuses(keys, deadline)
    }

    fn obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        match self.read_obstacles(key, deadline) {
            // Report no build number if the login may not read records.
            Err(StoreError { kind: Refused, .. }) if !self.store_supersedes() => Ok(Vec::new()),
            obstacles => obstacles,
        }
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        self.store.batches()?;
        Some(self)
    }

    fn liveness(&mut self) -> Option<&mut dyn Liveness> {
        None
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        self.store.recovers()
    }

    fn repairs(&mut self) -> Option<&mut dyn Repairs> {
        None
    }

    fn voter(&mut self) -> Option<&mut dyn Voter> {
        None
    }
}
