//! The system under test: rlock's real components, wired as in `run` and `status`, on an in-memory store.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Bug;
use super::calendar::{DAY, SECOND};
use super::crontab::{HOSTS, Job};
use super::model::End;
use super::plan::Tick;
use crate::claim::{ClaimId, Entry, Limit, Owner};
use crate::cli::{self, Cli};
use crate::exit::ExitKind;
use crate::job::once::OnceRecord;
use crate::job::once::attempt::{Attempt, OnceRequest, Presence, Step, WallClocks};
use crate::job::once::job::JobNote;
use crate::job::{ALREADY_DONE, Cause, Configured, History, LogEntry, LogEvent, RunResult, keep_newest};
use crate::report::job::JobView;
use crate::report::{KeyView, metrics};
use crate::settings::{RunSettings, Settings, Task};
use crate::store::KeyStatus;

pub(super) const TTL: u64 = 30 * SECOND;
const PROGRAM: &str = "work";
/// The number of log entries kept. They affect only the details that `status` shows, not the job's state.
const ENTRIES: usize = 2;

/// One rlock process.
struct Process {
    run: RunSettings,
    claim: Entry,
    attempt: Option<Attempt>,
}

/// The result of one start of rlock by cron.
pub(super) struct Outcome {
    pub(super) has_started: bool,
    pub(super) is_done: bool,
    /// Whether the run found the key busy.
    pub(super) is_blocked: bool,
    /// The warnings that the run printed, which cron would mail.
    pub(super) mail: Vec<String>,
}

/// rlock's simulated state for one key: its `--once` records, its log and its holder.
pub(super) struct Product<'a> {
    key: &'a str,
    bug: Option<Bug>,
    /// A cache of parsed command lines, keyed by their text.
    lines: BTreeMap<String, Cli>,
    claims: u128,
    records: BTreeMap<String, OnceRecord>,
    log: History,
    holder: Option<Process>,
    /// The claim of the last freeze, which may have expired.
    freeze: Option<Entry>,
}

impl<'a> Product<'a> {
    pub(super) fn new(key: &'a str, bug: Option<Bug>) -> Self {
        let log = History::default();
        Self { key, bug, lines: BTreeMap::new(), claims: 0, records: BTreeMap::new(), log, holder: None, freeze: None }
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn next_id(&mut self) -> ClaimId {
        self.claims += 1;
        ClaimId::from_bits(self.claims)
    }

    /// Resolves the job's command line, and returns its settings and warnings.
    fn settings(&mut self, job: &Job, tick: Tick<'_>) -> (RunSettings, Vec<String>) {
        let name = job.name.map(|name| format!("|--once-name={name}")).unwrap_or_default();
        let program = job.program.filter(|_| !self.has(Bug::ProgramNotLogged)).unwrap_or(PROGRAM);
        let line = format!("rlock|run|--url=redis://store|-k|{}|{}{name}|--|{program}", self.key, tick.line.options);
        let cli = self.lines.entry(line).or_insert_with_key(|line| cli::parse(line.split('|')).expect(line));
        let Ok((settings, Task::Run(run))) = Settings::with_config(cli, "", Duration::from_millis(tick.launched))
        else {
            panic!("`{}` is refused", tick.line.options);
        };
        (*run, settings.warnings().map(Into::into).collect())
    }

    fn launch(&mut self, run: RunSettings, host: &str, now: u64) -> Process {
        let mut owner = Owner { host: Some(host.into()), ..Owner::here(&run) };
        owner.host.take_if(|_| self.has(Bug::HostNotLogged));
        owner.once_name.take_if(|_| self.has(Bug::NameNotLogged));
        owner.warn_held_ms.take_if(|_| self.has(Bug::WarnHeldNotLogged));
        let claim = Entry {
            id: self.next_id(),
            limit: run.limit,
            process: true,
            token: 1,
            since_ms: now,
            until_ms: now + TTL,
            ttl_ms: TTL,
            metadata: owner.to_metadata(run.claim_options()),
        };
        let attempt = run.once.as_ref().map(|once| {
            let odd = self.has(Bug::OtherArguments) && self.claims % 2 == 1;
            let args = [PROGRAM.as_bytes(), if odd { b"-v" } else { b"-q" }];
            let note = JobNote::new(&run.keys, PROGRAM, &args, once.period_begins_ms).on(&once.invocation, &args);
            let claims = [(claim.id, None)].into_iter();
            Attempt::new(&once.work, run.once_name.as_deref(), note, host.into(), claims)
                .on(once.invocation.clone(), true)
        });
        Process { run, claim, attempt }
    }

    fn answer(&mut self, attempt: &mut Attempt, request: OnceRequest, now: u64) {
        attempt.on_clocks(WallClocks { host_ms: now, store_ms: now });
        match request {
            OnceRequest::Read(id) => attempt.on_record(0, id.clone(), self.records.get(&id).cloned()),
            OnceRequest::Offer(offer) => {
                let stored = self.records.entry(offer.id.clone()).or_insert_with(|| offer.dated(now));
                if offer.replaces(stored) {
                    *stored = offer.dated(now);
                }
                attempt.on_record(0, offer.id.clone(), Some(stored.clone()));
            }
            OnceRequest::List if self.has(Bug::EditsIgnored) => attempt.on_list(None),
            OnceRequest::List => attempt.on_list(Some(self.records.values().cloned().collect())),
            OnceRequest::Probe(record) => {
                let is_running = self.holder.as_ref().is_some_and(|holder| holder.claim.id == record.claim);
                attempt.on_presence(record.claim, if is_running { Presence::Running } else { Presence::Over });
            }
        }
    }

    /// Answers the store requests of `decide` until it reaches a decision. A run without `--once` always proceeds.
    fn settle(&mut self, process: &mut Process, decide: fn(&Attempt) -> Step, now: u64) -> Step {
        let Some(attempt) = &mut process.attempt else { return Step::Proceed };
        loop {
            match decide(attempt) {
                Step::Send(_, request) => self.answer(attempt, request, now),
                step => return step,
            }
        }
    }

    pub(super) fn tick(&mut self, job: &Job, tick: Tick<'_>, now: u64) -> Outcome {
        let (run, mut mail) = self.settings(job, tick);
        let mut process = self.launch(run, HOSTS[tick.host], now);
        let busy = LogEntry::finished(ExitKind::Busy, 0);
        let mut step = self.settle(&mut process, |attempt| attempt.before_lock(false), now);
        if !matches!(step, Step::Refuse(..)) {
            let cause = self.freeze_at(now).map(|_| Cause::Frozen);
            if self.holder.is_some() || cause.is_some() {
                if !self.has(Bug::SkipNotLogged) {
                    self.log(&process, busy.with_cause(cause), now);
                }
                return Outcome { has_started: false, is_done: false, is_blocked: true, mail };
            }
            step = self.settle(&mut process, Attempt::under_lock, now);
        }
        assert!(!matches!(step, Step::Object(..)), "a healthy crontab is refused: {step:?}");
        let refusal = if let Step::Refuse(_, record) = step { Some(record) } else { None };
        let ambiguities = process.attempt.iter().flat_map(|attempt| attempt.ambiguities(refusal.as_ref()));
        mail.extend(ambiguities.map(|ambiguity| ambiguity.text()));
        let Some(record) = refusal else {
            self.holder = Some(process);
            return Outcome { has_started: true, is_done: false, is_blocked: false, mail };
        };
        let skip = if record.done {
            LogEntry { outcome: Some(ALREADY_DONE.into()), ..busy }
                .with_cause(record.is_closed().then_some(Cause::NewSchedule))
        } else {
            busy.with_cause(Some(Cause::NoAttemptsLeft))
        };
        self.log(&process, self.with_due(&process, skip, now), now);
        Outcome { has_started: false, is_done: record.done, is_blocked: false, mail }
    }

    fn with_due(&self, process: &Process, note: LogEntry, now: u64) -> LogEntry {
        let timetable = process.run.timetable.as_ref().filter(|_| !self.has(Bug::ScheduleNotLogged));
        let granted = note.held_ms.map(|_| process.claim.since_ms);
        note.with_due(timetable.and_then(|timetable| timetable.due(process.run.launched_ms, granted, now)))
    }

    fn log(&mut self, process: &Process, note: LogEntry, now: u64) {
        let Entry { id, limit, metadata, .. } = process.claim.clone();
        let is_open = note.held_ms.is_some();
        let entry = LogEntry { at_ms: now, id: Some(id), limit: Some(limit), metadata, ..note };
        self.log.entries.extend(self.log.totals.add(entry, is_open));
        keep_newest(&mut self.log.entries, ENTRIES, 0);
        self.log.totals.forget_failures_before(now);
    }

    pub(super) fn end(&mut self, end: End, now: u64) {
        let mut process = self.holder.take().unwrap();
        let held_ms = Some(now - process.claim.since_ms);
        let exit = LogEntry { held_ms, ..LogEntry::finished(ExitKind::Ok, (end == End::Failed).into()) };
        let note = match end {
            End::Lost => {
                LogEntry { event: LogEvent::Lost, result: Some(RunResult::Lost), held_ms, ..LogEntry::default() }
            }
            End::Stopped => {
                let stopped = LogEntry { result: Some(RunResult::Failed), ..exit.with_cause(Some(Cause::Stopped)) };
                self.with_due(&process, stopped, now)
            }
            End::Succeeded | End::Failed => self.with_due(&process, exit, now),
        };
        let is_recorded = match end {
            End::Succeeded => !self.has(Bug::SuccessNotRecorded),
            _ => self.has(Bug::FailureRecordedAsDone),
        };
        if let Some(attempt) = process.attempt.as_mut().filter(|_| is_recorded) {
            let (_, offer) = attempt.success().unwrap();
            self.answer(attempt, OnceRequest::Offer(offer), now);
        }
        self.log(&process, note, now);
    }

    pub(super) fn retire(&mut self, now: u64) {
        let note = LogEntry { at_ms: now, ..LogEntry::retirement(self.next_id(), String::new()) };
        if !self.has(Bug::RetirementNotLogged) {
            self.log.totals.add(note, false);
        }
    }

    /// Freezes the key from `now` to `until`, or moves the end of its freeze there.
    pub(super) fn freeze(&mut self, until: u64, now: u64) {
        let owner = Owner { pid: Some(1), acquired: true, freeze: true, ..Owner::default() };
        let id = self.next_id();
        let claim = Entry {
            id,
            limit: Limit::EXCLUSIVE,
            process: false,
            token: 1,
            since_ms: now,
            until_ms: until,
            ttl_ms: until - now,
            metadata: owner.to_members(),
        };
        let left_ms = if self.has(Bug::FreezeNeverEnds) { 30 * DAY } else { until - now };
        if !self.has(Bug::FreezeNotLogged) {
            self.log.totals.add(LogEntry { at_ms: now, ..LogEntry::frozen(id, owner.to_members(), left_ms) }, true);
        }
        self.freeze = Some(claim);
    }

    fn freeze_at(&self, now: u64) -> Option<&Entry> {
        self.freeze.as_ref().filter(|freeze| now < freeze.until_ms)
    }

    fn lock(&self, now: u64) -> KeyView {
        let holder = self.holder.as_ref().filter(|_| !self.has(Bug::HolderNotSeen));
        let run = holder.map(|holder| Entry { until_ms: now + TTL, ..holder.claim.clone() });
        let holders = Vec::from_iter(run.or_else(|| self.freeze_at(now).cloned()));
        KeyView::of(self.key, "", &KeyStatus { holders, now_ms: now, ..KeyStatus::default() })
    }

    /// What `status` shows on a host that has no config file. `None` if it leaves the key out.
    pub(super) fn status(&mut self, now: u64) -> Option<JobView> {
        self.log.now_ms = now;
        let job = JobView::new(self.key, &self.log, Some(&self.lock(now)), &Configured::default());
        (!job.is_unknown()).then_some(job)
    }

    pub(super) fn metrics(&self, job: &JobView, now: u64) -> String {
        let text = metrics::of_jobs(&[(self.lock(now), self.log.totals.clone())], std::slice::from_ref(job), true);
        if self.has(Bug::MetricRenamed) { text.replace("rlock_due_", "rlock_late_") } else { text }
    }
}
