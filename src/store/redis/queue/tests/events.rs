//! The random events of one key: runs, skips, steps, losses, holds, readers and retirements, of several jobs and hosts.

use std::time::Duration;

use jiff::tz::TimeZone;
use kit::Random;

use crate::claim::metadata::{self, ACQUIRE, HOLD};
use crate::claim::{ClaimId, ClaimOptions, Entry, Limit, Owner};
use crate::exit::ExitKind;
use crate::job::once::job::MARK;
use crate::job::schedule::cron::Schedule;
use crate::job::schedule::period::Period;
use crate::job::schedule::timetable::Timetable;
use crate::job::{ALREADY_DONE, BUCKETS_MS, Cause, Due, LogEntry, LogEvent, RetiredItems, RunResult};

/// The clock starts in 2100, so that nothing expires by the server's real clock.
const BEGINNING_MS: u64 = 4_102_444_800_000;
const HOUR_MS: u64 = 3_600_000;
/// Host names, including some that need JSON escapes or contain Lua pattern characters.
const HOSTS: [&str; 12] =
    ["web1", "web2", "web-3.example", "wéb \"4\"\\%d/", "h5", "h6", "h7", "h8", "h9", "h10", "h11", "h12"];
const NAMES: [&str; 4] = ["dump", "4", "shared runs", "a \"b\", ü\\/"];
/// A sentinel value that generates more job names than a key keeps.
const MANY: &str = "many";
/// A special name that gives every run the same job name, to reach the per-job limits on hosts and schedule changes.
const ONLY: &str = "only";
/// A label that would be read as further JSON members if it were not escaped.
const LABEL: &str = r#"","host":"x","once_name":"y","expect_ms":7,"due_ms":7,"cmd":"rlock hold"#;

#[derive(Clone, Debug)]
pub(super) enum Event {
    Grant(ClaimId),
    /// The store notices that the lease has expired.
    Loss(Entry),
    Note(LogEntry),
}

impl Event {
    pub(super) fn id(&self) -> ClaimId {
        match self {
            Self::Grant(id) => *id,
            Self::Loss(held) => held.id,
            Self::Note(note) => note.id.unwrap(),
        }
    }
}

/// An endless iterator of random events, each with its time in milliseconds.
pub(super) struct Events {
    random: Random,
    now_ms: u64,
    /// The holder limits that this seed's runs choose from. A small pool, here and below, makes each value recur often.
    limits: &'static [u32],
    programs: &'static [&'static str],
    hosts: &'static [&'static str],
    names: &'static [&'static str],
    timetables: u64,
    failure_percent: u64,
    /// How many of the runs have a schedule.
    scheduled_percent: u64,
    pace_ms: u64,
    timetable: Timetable,
    /// The claims that were granted and have not reported their end, whether or not they still hold.
    claims: Vec<Entry>,
    notes: Vec<LogEntry>,
}

fn timetable(random: &mut Random) -> Timetable {
    let period = match random.below(4) {
        0 | 1 => Period::Cron(Box::new(Schedule::parse("0 * * * *").unwrap())),
        2 => Period::Fixed(6 * 3600),
        _ => Period::Fixed(24 * 3600),
    };
    let of = random.pick(&[Timetable::of_once_per, Timetable::of_expect]);
    let overdue_after = random.one_in(3).then_some(Duration::from_secs(7200));
    of(TimeZone::UTC, period).with_limits(overdue_after, Duration::ZERO)
}

impl Events {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::of(&[seed]);
        let drawn = Self {
            now_ms: BEGINNING_MS,
            limits: random.pick(&[&[1][..], &[1], &[1, 0], &[0, 0, 0, 0, 0, 1], &[1, 3, 0]]),
            programs: random.pick(&[
                &["dump"][..],
                &["dump", "prune"],
                &[ACQUIRE, HOLD],
                &["dump", "dump", ACQUIRE, HOLD],
            ]),
            hosts: &HOSTS[..random.pick(&[1, 2, 4, HOSTS.len()])],
            names: &NAMES[..random.pick(&[0, 0, 1, 4])],
            timetables: random.pick(&[2, 4, 99]),
            failure_percent: random.pick(&[15, 50, 85]),
            scheduled_percent: 70,
            timetable: timetable(&mut random),
            pace_ms: random.pick(&[HOUR_MS / 30, 6 * HOUR_MS]),
            claims: Vec::new(),
            notes: Vec::new(),
            random,
        };
        // Steer some seeds to rare cases: a first writer after readers, a marked ID, and the limits on jobs and hosts.
        match seed % 10 {
            1 | 5 => Self { limits: &[0, 0, 0, 0, 0, 0, 0, 1], programs: &["dump"], failure_percent: 50, ..drawn },
            2 => Self { limits: &[1], programs: &["dump", "prune", MARK], failure_percent: 15, ..drawn },
            3 => Self { limits: &[1], programs: &["dump"], names: &[MANY], ..drawn },
            7 | 9 => Self {
                limits: &[1],
                programs: &["dump"],
                names: &[ONLY],
                hosts: &HOSTS,
                failure_percent: 95,
                timetables: 99,
                ..drawn
            },
            _ => drawn,
        }
    }

    /// If `is_plain`, makes failures and schedules rare, so that most entries may wait for their fold.
    pub(super) fn plain_if(self, is_plain: bool) -> Self {
        if is_plain { Self { failure_percent: 10, scheduled_percent: 3, ..self } } else { self }
    }

    fn id(&mut self) -> ClaimId {
        ClaimId::from_bits(u128::from(self.random.bits()) << 64 | u128::from(self.random.bits()))
    }

    /// Returns a random duration within 1 ms of a histogram bucket's bound.
    fn duration_ms(&mut self) -> u64 {
        self.random.pick(&BUCKETS_MS) - 1 + self.random.below(3)
    }

    fn name(&mut self) -> Option<String> {
        match self.names {
            [ONLY] => Some(ONLY.into()),
            [MANY] => Some(format!("job{}", self.random.below(200))),
            names => names.get(self.random.index(names.len() + 1)).map(|&name| name.into()),
        }
    }

    fn owner(&mut self) -> Owner {
        let program = self.random.pick(self.programs);
        let name = self.name();
        let random = &mut self.random;
        let timetables = self.timetables;
        let is_run = ![ACQUIRE, HOLD].contains(&program);
        let once_name = name.filter(|_| is_run);
        let has_once = is_run && random.percent(60);
        let expect_ms = random.percent(self.scheduled_percent).then(|| random.pick(&[1, 24, 168]) * HOUR_MS);
        let timetable = expect_ms.filter(|_| random.percent(80)).map(|_| random.below(timetables));
        // Map some timetable checksums to the same schedule, as happens with one schedule in two time zones.
        let schedule = timetable.filter(|_| random.percent(90)).map(|number| format!("*/{} * * * *", number * 2 / 3));
        Owner {
            zone: schedule.as_ref().map(|_| random.pick(&["UTC0", "<+09>-9"]).into()),
            schedule,
            overdue_after_ms: random.one_in(3).then_some(HOUR_MS),
            backfill: random.one_in(9),
            ahead: random.one_in(4),
            own_ttl: random.one_in(3),
            host: (!random.one_in(30)).then(|| random.pick(self.hosts).into()),
            pid: Some(7),
            cmd: Some(program.into()),
            label: random.one_in(5).then(|| LABEL.into()),
            acquired: program == ACQUIRE,
            freeze: program == ACQUIRE && random.one_in(3),
            once: has_once.then(|| ["v0", "2100-01-01", "2100-01-02"][random.index(3)].into()),
            once_name,
            once_per: (has_once && random.percent(70)).then(|| "UTC0 day".into()),
            set: vec!["a/b".into(); random.index(3)],
            set_size: random.pick(&[0, 0, 2]),
            expect_ms,
            timetable: timetable.map(|number| u64::from(u32::MAX) - number),
            args: random.percent(80).then(|| random.below(3)),
            overdue_ms: random.one_in(3).then_some(self.now_ms + HOUR_MS),
            due_ms: expect_ms.filter(|_| random.percent(70)).map(|every_ms| (self.now_ms / every_ms + 2) * every_ms),
            ..Owner::default()
        }
    }

    /// Returns the due times that a run logs, and occasionally changes the timetable first.
    fn due(&mut self, claim: &Entry) -> Option<Due> {
        if self.random.one_in(20) {
            self.timetable = timetable(&mut self.random);
        }
        let granted_ms = self.random.percent(70).then_some(claim.since_ms);
        let is_scheduled = claim.owner().due_ms.is_some() || self.random.one_in(9);
        is_scheduled.then(|| self.timetable.due(claim.since_ms, granted_ms, self.now_ms))?
    }

    fn new_claim(&mut self) -> Entry {
        let options = ClaimOptions { next: self.random.one_in(9), ..ClaimOptions::default() };
        Entry {
            id: self.id(),
            limit: Limit::of(self.random.pick(self.limits)),
            process: true,
            // Use a token with more digits than cjson preserves.
            token: self.now_ms * 1000 + 1,
            since_ms: self.now_ms,
            until_ms: self.now_ms + self.duration_ms(),
            ttl_ms: 30_000,
            metadata: self.owner().to_metadata(options),
        }
    }

    /// Returns the log entry of a run that ended without being granted the key.
    fn refusal(&mut self) -> LogEntry {
        let busy = LogEntry::finished(ExitKind::Busy, 75);
        let end = match self.random.below(9) {
            0..3 => LogEntry { outcome: Some(ALREADY_DONE.into()), code: Some(0), ..busy },
            3..5 => busy,
            5 => busy.with_cause(Some(Cause::TimedOut)),
            6 => busy.with_cause(Some(self.random.pick(&[Cause::NoAttemptsLeft, Cause::Superseded]))),
            7 => LogEntry::finished(ExitKind::Usage, 64).with_cause(Some(Cause::UnnamedJob)),
            _ => LogEntry::finished(ExitKind::Interrupted, 143).with_signal(Some(15)),
        };
        let claim = self.new_claim();
        LogEntry { token: None, held_ms: None, ..self.note(&claim, end) }
    }

    /// Returns the log entry for a random outcome of a command.
    fn exit(&mut self) -> LogEntry {
        let success = LogEntry::finished(ExitKind::Ok, 0);
        if !self.random.percent(self.failure_percent) {
            let marks = !self.notes.is_empty() && self.random.one_in(4);
            return success.with_marked(&Vec::from_iter(marks.then(|| self.random.pick(&self.notes).line())));
        }
        match self.random.below(8) {
            0 => LogEntry { result: Some(RunResult::Failed), ..success.with_cause(Some(Cause::Stopped)) },
            1 => LogEntry::finished(ExitKind::Lost, 79),
            2 => LogEntry { result: Some(RunResult::ForceReleased), ..LogEntry::finished(ExitKind::Lost, 79) },
            3 => LogEntry::finished(ExitKind::Ok, 2).with_stderr(Some("no \"space\"\n,\"stderr\":\"}")),
            4 => LogEntry::finished(ExitKind::Ok, 127),
            _ => LogEntry::finished(ExitKind::Ok, 1),
        }
    }

    fn end(&mut self, claim: &Entry) -> LogEntry {
        let mut end = self.exit();
        if metadata::is_acquire_or_hold(&claim.metadata) && end.result == Some(RunResult::Succeeded) {
            end = LogEntry { result: Some(RunResult::Released), outcome: Some("released".into()), code: None, ..end };
        }
        LogEntry { renewals: self.random.percent(80).then_some(3), ..self.note(claim, end) }
    }

    fn note(&mut self, claim: &Entry, end: LogEntry) -> LogEntry {
        LogEntry {
            id: Some(claim.id),
            limit: Some(claim.limit),
            token: Some(claim.token),
            metadata: claim.metadata.clone(),
            held_ms: Some(self.duration_ms()),
            waited_ms: Some(self.duration_ms()),
            ..end.with_due(self.due(claim))
        }
    }

    fn revocation(&mut self, claim: &Entry) -> LogEntry {
        LogEntry {
            result: Some(RunResult::ForceReleased),
            held_ms: Some(self.duration_ms()),
            by: Some(self.owner().to_members()),
            reason: Some("stuck".into()),
            ..LogEntry::about(LogEvent::Revoked, claim)
        }
    }

    /// Returns a log entry that dismisses some recent failures, and sometimes retires a job.
    fn dismissal(&mut self) -> LogEntry {
        let jobs = Vec::from_iter(self.random.one_in(2).then(|| self.random.pick(&self.notes).line()));
        let count = self.random.pick(&[0, 1, 20]);
        let excused =
            (0..count).map(|_| (format!("@{}", self.random.below(50)), self.now_ms - self.random.below(HOUR_MS)));
        let excused = excused.collect();
        let recent = self.notes.iter().rev().take(self.random.pick(&[1, 3, 40]));
        let ends = RetiredItems {
            jobs,
            excused,
            failures: recent.filter_map(|note| note.id).collect(),
            ..RetiredItems::default()
        };
        LogEntry::dismissal(self.id(), self.owner().to_members()).with_ends(&ends)
    }

    fn event(&mut self) -> Event {
        if self.claims.is_empty() || self.random.one_in(8) {
            let claim = self.new_claim();
            self.claims.push(claim.clone());
            return Event::Grant(claim.id);
        }
        let at = self.random.index(self.claims.len());
        let claim = self.claims[at].clone();
        let note = match self.random.below(100) {
            0..8 => return Event::Loss(claim),
            // A repeated grant simulates a restored claim.
            8..10 => return Event::Grant(claim.id),
            10..13 => self.revocation(&claim),
            13 => LogEntry::retirement(self.id(), self.owner().to_members()),
            14..19 if !self.notes.is_empty() => self.random.pick(&self.notes),
            19..23 if !self.notes.is_empty() => self.dismissal(),
            23..35 => {
                let exit = self.exit();
                self.note(&claim, exit).into_step()
            }
            35..52 => self.refusal(),
            52..55 => {
                let left_ms = self.random.pick(&[0, 1000, 6 * HOUR_MS]);
                LogEntry::frozen(self.id(), self.owner().to_members(), left_ms)
            }
            _ => {
                self.claims.remove(at);
                self.end(&claim)
            }
        };
        self.notes.push(note.clone());
        Event::Note(note)
    }
}

impl Iterator for Events {
    type Item = (u64, Event);

    fn next(&mut self) -> Option<Self::Item> {
        // Advance at least 1 ms after a retirement or dismissal, or the next failure would count as preceding it.
        let least_ms = self.notes.last().is_some_and(|note| note.is_retirement() || note.is_dismissal()).into();
        let longest_ms = self.random.pick(&[1, 1000, self.pace_ms, 4 * self.pace_ms, 12 * self.pace_ms]);
        self.now_ms += self.random.between(least_ms, longest_ms);
        Some((self.now_ms, self.event()))
    }
}
