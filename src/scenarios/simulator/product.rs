//! The system under test: a fleet that runs the crontab of one key, with a planted bug or without.

use super::Bug;
use super::calendar::{BEGINNING, BERLIN, DAY, SECOND};
use super::crontab::{HOSTS, Job};
use super::model::End;
use super::plan::Tick;
use crate::claim::ClaimId;
use crate::job::{Configured, LogEntry, LogEvent};
use crate::key::Key;
use crate::report::job::JobView;
use crate::report::{KeyView, metrics};
use crate::run::simulated::CommandEnd;
use crate::scenarios::fleet::{Behaviour, Fate, Fleet, Progress};

pub(super) const TTL: u64 = 30 * SECOND;
const PROGRAM: &str = "work";
/// The log's entries affect only the details that `status` shows, not a job's state. So it keeps few, to save time.
const CONFIG: &str = "log-entries = 2\nlog-max-age = \"1h\"\n";

/// The result of one start of rlock by cron.
pub(super) struct Outcome {
    pub(super) has_started: bool,
    pub(super) is_done: bool,
    /// Whether the run found the key busy.
    pub(super) is_blocked: bool,
    /// What the run printed, which cron would mail.
    pub(super) mail: String,
}

pub(super) struct Product {
    key: Key,
    bug: Option<Bug>,
    fleet: Fleet,
    ticks: u64,
    holder: Option<ClaimId>,
}

impl Product {
    pub(super) fn new(key: &str, bug: Option<Bug>) -> Self {
        let mut fleet = Fleet::new(BERLIN, BEGINNING);
        fleet.config = CONFIG.into();
        if let Some(bug) = bug {
            plant(bug, &mut fleet);
        }
        Self { key: Key::parse(key).unwrap(), bug, fleet, ticks: 0, holder: None }
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Calls rlock with these `arguments`, which are separated by `|`.
    fn call(&mut self, host: &str, arguments: &str, behaviour: Behaviour) -> (Progress, String) {
        let arguments: Vec<_> = arguments.split('|').map(Into::into).collect();
        self.fleet.call(host, &arguments, behaviour)
    }

    pub(super) fn tick(&mut self, job: &Job, tick: Tick<'_>, now: u64) -> Outcome {
        self.fleet.advance(now);
        self.ticks += 1;
        let name = job.name.map(|name| format!("|--name={name}")).unwrap_or_default();
        let program = job.program.filter(|_| !self.has(Bug::ProgramNotLogged)).unwrap_or(PROGRAM);
        let argument = if self.has(Bug::OtherArguments) && self.ticks % 2 == 1 { "-v" } else { "-q" };
        let line = format!("run|-k|{}|{}{name}|--|{program}|{argument}", self.key, tick.line.options);

        let done_before = self.times_found_done();
        let behaviour = Behaviour { takes_ms: None, delayed_ms: now - tick.launched, ..Behaviour::default() };
        let (progress, mail) = self.call(HOSTS[tick.host], &line, behaviour);
        if let Progress::Started(id) = progress {
            self.holder = Some(id);
            return Outcome { has_started: true, is_done: false, is_blocked: false, mail };
        }
        // Two command lines that take turns are two jobs.
        assert!(
            progress == Progress::Exited(0) || self.has(Bug::OtherArguments),
            "a healthy crontab is refused: {mail}"
        );
        let is_done = self.times_found_done() > done_before;
        Outcome { has_started: false, is_done, is_blocked: !is_done && self.holder.is_some(), mail }
    }

    fn times_found_done(&self) -> u64 {
        self.fleet.store.with_key(&self.key, |stored| stored.log.totals.already_done)
    }

    pub(super) fn end(&mut self, end: End, now: u64) {
        let id = self.holder.take().unwrap();
        self.fleet.advance(now);
        let fate = match end {
            End::Succeeded => Fate::Ends(CommandEnd::Code(0)),
            End::Failed => Fate::Ends(CommandEnd::Code(1)),
            End::Stopped => Fate::Ends(CommandEnd::Stopped),
            End::Lost => {
                // The model gives the time at which the lease expires.
                self.fleet.set_clock(now - TTL);
                Fate::Killed
            }
        };
        self.fleet.end(id, fate);
        self.fleet.advance(now);

        if self.has(Bug::SuccessNotRecorded) || self.has(Bug::FailureRecordedAsDone) {
            let is_done = self.has(Bug::FailureRecordedAsDone);
            self.fleet.store.with_key(&self.key, |stored| {
                stored
                    .records
                    .values_mut()
                    .filter(|record| record.claim == id)
                    .for_each(|record| record.done = is_done);
            });
        }
    }

    pub(super) fn retire(&mut self, now: u64) {
        self.fleet.advance(now);
        self.call(HOSTS[0], &format!("retire|{}", self.key), Behaviour::default());
    }

    /// Freezes the key from `now` to `until`, or moves the end of its freeze there.
    pub(super) fn freeze(&mut self, until: u64, now: u64) {
        self.fleet.advance(now);
        self.fleet.freeze_until(&self.key, until);
    }

    fn lock(&self) -> KeyView {
        let mut status = self.fleet.store.status(&self.key);
        if self.has(Bug::HolderNotSeen) {
            status.holders.retain(|holder| !holder.process);
        }
        KeyView::of(self.key.as_str(), "", &status)
    }

    /// What `status` shows on a host that has no config file. `None` if it leaves the key out.
    pub(super) fn status(&mut self, now: u64) -> Option<JobView> {
        self.fleet.advance(now);
        let (host, lock) = (self.fleet.host(HOSTS[0]), self.lock());
        // A copy of the log for each look would be slow.
        let (job, _) = self.fleet.store.with_key(&self.key, |stored| {
            stored.log.now_ms = now;
            host.run(|| JobView::new(self.key.as_str(), &stored.log, Some(&lock), &Configured::default()))
        });
        (!job.is_unknown()).then_some(job)
    }

    pub(super) fn metrics(&self, job: &JobView) -> String {
        let totals = self.fleet.store.log(&self.key).totals;
        let text = metrics::of_jobs(&[(self.lock(), totals)], std::slice::from_ref(job), true);
        if self.has(Bug::MetricRenamed) { text.replace("rlock_due_", "rlock_late_") } else { text }
    }
}

/// Plants `bug`, if it is one of the hosts or of the store.
fn plant(bug: Bug, fleet: &mut Fleet) {
    let mut store = fleet.store.contents();
    match bug {
        Bug::NoSummerTime => fleet.zone = "CET-1".into(),
        Bug::HostNotLogged => fleet.garble = |owner| owner.host = None,
        Bug::NameNotLogged => fleet.garble = |owner| owner.once_name = None,
        Bug::WarnHeldNotLogged => fleet.garble = |owner| owner.warn_held_ms = None,
        Bug::EditsIgnored => store.hides_records = true,
        Bug::ScheduleNotLogged => store.garble = Some(|entry| Some(without(entry, "due"))),
        Bug::SkipNotLogged => store.garble = Some(|entry| (!entry.is_skip()).then_some(entry)),
        Bug::RetirementNotLogged => store.garble = Some(|entry| (!entry.is_retirement()).then_some(entry)),
        Bug::FreezeNotLogged => store.garble = Some(|entry| (entry.event != LogEvent::Frozen).then_some(entry)),
        Bug::FreezeNeverEnds => store.garble = Some(|entry| Some(entry.with_left_ms(30 * DAY))),
        _ => {}
    }
}

fn without(mut entry: LogEntry, member: &str) -> LogEntry {
    entry.unknown.remove(member);
    entry
}
