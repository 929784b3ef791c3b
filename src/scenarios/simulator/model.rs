//! What an operator may expect, given what has really happened. It uses none of rlock's code, and follows
//! docs/reference/status.md and docs/reference/once.md.

use std::collections::BTreeMap;
use std::iter::successors;
use std::ops::Range;

use super::calendar::{DAY, HOUR, MINUTE};
use super::crontab::{Expectation, Line};
use super::freezes::Windows;

/// The longest delay after a scheduled time at which a start still counts as on time.
const PUNCTUAL: u64 = 30 * MINUTE;
pub(super) const OVERDUE_AFTER: u64 = HOUR;
/// How long a failing host or a missed period is reported, in addition to two of the job's intervals.
const MEMORY: u64 = 7 * DAY;
/// The shortest period that counts as a day.
pub(super) const SHORTEST_DAY: u64 = 23 * HOUR;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obligation {
    MustNot,
    /// The documented rules allow either answer.
    May,
    Must,
}

impl Obligation {
    /// Combines two interpretations of a rule: `Must` if both hold, `MustNot` if neither does, and otherwise `May`.
    fn of(readings: [bool; 2]) -> Self {
        match readings {
            [true, true] => Self::Must,
            [false, false] => Self::MustNot,
            _ => Self::May,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    Failure,
    Host,
    Overdue,
    MissedPeriod,
    Stuck,
}

/// How an ambiguous rule is interpreted: `Strict` raises the alarm earlier, `Lenient` later.
#[derive(Clone, Copy, PartialEq)]
enum Reading {
    Strict,
    Lenient,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum End {
    Succeeded,
    Failed,
    /// The run lost its lease, because its host or the store went down.
    Lost,
    Stopped,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Run<'a> {
    pub(super) line: &'a Line,
    pub(super) host: usize,
    /// When cron started rlock, and when the command started.
    pub(super) launched: u64,
    pub(super) started: u64,
}

impl Run<'_> {
    /// Returns the time from which a first run's deadline counts: rlock's launch with a schedule, or else the command's
    /// start.
    fn since(self) -> u64 {
        if self.line.times().is_some() { self.launched } else { self.started }
    }
}

/// The failures of a host since its last success.
#[derive(Clone, Copy, Default)]
struct Streak {
    last: u64,
    /// How often another host has then succeeded without having failed too.
    spells: u8,
    has_other_succeeded: bool,
    is_problem: bool,
    /// Whether it was a problem at the job's last success.
    was_problem: bool,
}

/// Applies a success on `host` to the `streaks`. It ends the spell that began with the success at `since`.
fn end_spell(streaks: &mut BTreeMap<usize, Streak>, host: usize, since: u64) {
    let is_joint = streaks.values().filter(|streak| streak.last > since).count() > 1;
    let has_failed_too = streaks.remove(&host).is_some_and(|streak| streak.last > since);
    for streak in streaks.values_mut().filter(|streak| streak.last > since && !streak.was_problem) {
        streak.spells += u8::from(!has_failed_too);
        // Hosts that failed together met an outage, but not three times.
        streak.is_problem = streak.spells >= 3 || streak.is_problem && !is_joint;
        streak.has_other_succeeded = streak.is_problem || !is_joint;
        streak.was_problem = streak.is_problem;
    }
}

/// A scheduled run that the job has missed, and that a new crontab line must make up.
#[derive(Clone, Copy)]
struct Debt {
    time: u64,
    /// Whether the job is overdue for it, whatever its new line says.
    alarm: Obligation,
}

/// A version of the crontab line, and when cron first launched it.
#[derive(Clone, Copy)]
struct Version<'a> {
    line: &'a Line,
    since: u64,
}

/// The reference model of one job: what really happened, and so what rlock must report.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Model<'a> {
    /// The version of the crontab line that the store knows. `None` before the first run, and after a retirement.
    known: Option<Version<'a>>,
    /// An edited crontab line that the store has seen only in a busy skip or a lost run.
    announced: Option<Version<'a>>,
    is_retired: bool,
    was_retired: bool,
    running: Option<Run<'a>>,
    starts: Vec<u64>,
    /// The last success, and when it ended.
    success: Option<(Run<'a>, u64)>,
    /// Whether the last run that started has ended without a success. A retirement does not change that.
    has_failed: bool,
    /// The launch time of the last run that succeeded or found its period done.
    done: u64,
    /// For each crontab line, keyed by its options: the launch time of its last run that succeeded or found its period
    /// done. It is 0 for a line that has started the command but never succeeded.
    done_by_line: BTreeMap<&'a str, u64>,
    /// The last failure that no success or retirement has followed, and its host.
    failure: Option<(End, usize)>,
    /// Each host's failures since its last success, under two interpretations of how long `status` reports them. The
    /// first uses the job's shortest interval, and forgets old failures permanently.
    streaks: [BTreeMap<usize, Streak>; 2],
    /// When a success last followed a missed period: first for a certain miss, then for a possible miss.
    missed: [Option<u64>; 2],
    /// Until when a missed period of a day or more keeps the job overdue: first for certain, then possibly.
    kept_overdue: [u64; 2],
    debt: Option<Debt>,
    freezes: Windows,
    /// When the last run that started has ended.
    ended: u64,
    /// Whether another program has succeeded on the key since then.
    has_other_succeeded: bool,
    /// Whether the present run has made another skip.
    has_blocked: bool,
    /// The longest success since the last retirement.
    longest: Option<u64>,
}

impl<'a> Model<'a> {
    /// Handles a run that reached the store but did not start the command. `is_done` means that its period has a
    /// success.
    pub(super) fn on_skip(&mut self, line: &'a Line, launched: u64, is_done: bool) {
        self.debt = self.debt_at(line, launched);
        if is_done {
            self.note_done(line, launched);
        } else if let Some(periods) = line.periods().filter(|_| !self.is_retired) {
            // A run that finds the key busy or frozen leaves its period owed.
            self.debt.get_or_insert(Debt { time: periods.latest(launched), alarm: Obligation::MustNot });
        }
        if !self.is_retired {
            // A skip does not put off the time at which a job becomes overdue while its first run is still going.
            let since = self.running.filter(|run| run.line.options == line.options).map_or(launched, Run::since);
            self.learn(Version { line, since }, is_done);
        }
    }

    /// What the job owes when cron launches `line`, which may be an edit.
    fn debt_at(&self, line: &Line, launched: u64) -> Option<Debt> {
        let Some(old) = self.known.filter(|known| known.line.options != line.options) else { return self.debt };
        if self.debt.is_some_and(|debt| debt.alarm != Obligation::MustNot) {
            return self.debt;
        }
        let time = self.next_time(old).unwrap_or(old.line.periods()?.latest(old.since));
        let alarm = Obligation::of([true, self.is_overdue(old, Reading::Lenient, launched)]);
        // A daily job that becomes a weekly job on Tuesday has done the week's work on Monday.
        let done = self.success.and_then(|(run, _)| Some(run.line.periods()?.latest(run.launched)));
        (time <= launched && done < Some(line.periods()?.nearest(time))).then_some(Debt { time, alarm })
    }

    fn note_done(&mut self, line: &'a Line, launched: u64) {
        self.done = launched;
        self.done_by_line.insert(&line.options, launched);
    }

    fn learn(&mut self, new: Version<'a>, is_certain: bool) {
        match self.known {
            Some(known) if known.line.options == new.line.options => {
                self.known = Some(Version { since: known.since.min(new.since), ..known });
            }
            Some(_) if !is_certain => self.announced = self.announced.or(Some(new)),
            _ => {
                self.known = Some(new);
                self.announced = None;
                self.kept_overdue[0] = 0;
            }
        }
    }

    pub(super) fn on_start(&mut self, run: Run<'a>) {
        self.debt = self.debt_at(run.line, run.launched);
        self.starts.push(run.started);
        self.done_by_line.entry(&run.line.options).or_default();
        self.running = Some(run);
        self.has_blocked = false;
    }

    pub(super) fn on_blocking(&mut self) {
        self.has_blocked = true;
    }

    pub(super) fn on_other_program(&mut self) {
        self.has_other_succeeded = true;
    }

    pub(super) fn on_freeze(&mut self, freeze: Range<u64>) {
        self.freezes.set(freeze);
    }

    pub(super) fn on_end(&mut self, end: End, now: u64) {
        let run = self.running.take().unwrap();
        let last_success = self.success.map_or(0, |(_, ended)| ended);
        if end == End::Succeeded {
            self.note_miss(run, now);
            self.success = Some((run, now));
            self.debt = None;
            self.longest = self.longest.max(Some(now - run.started));
            self.note_done(run.line, run.launched);
        }
        self.learn(Version { line: run.line, since: run.launched }, end != End::Lost);
        self.has_failed = end != End::Succeeded;
        self.ended = now;
        self.has_other_succeeded = false;
        self.failure = (end != End::Succeeded).then_some((end, run.host));
        let [shortest, _] = self.memories();
        self.streaks[0].retain(|_, streak| now <= streak.last + shortest);
        for streaks in &mut self.streaks {
            if end == End::Succeeded {
                end_spell(streaks, run.host, last_success);
            } else if end != End::Stopped {
                let streak = streaks.entry(run.host).or_default();
                streak.last = now;
                streak.is_problem = streak.has_other_succeeded;
            }
        }
    }

    /// Updates `missed` and `kept_overdue` if a whole period passed without a success before the successful `run`.
    fn note_miss(&mut self, run: Run<'a>, now: u64) {
        let Some((known, times)) = self.known.and_then(|known| Some((known, known.line.times()?))) else { return };
        let next_time = self.next_time(known);
        let first = next_time.unwrap_or(times.latest(known.since));
        if run.launched >= times.next(first) {
            // It is uncertain whether a period was missed before the first success, or across an edit of the schedule.
            let is_certain = next_time.is_some() && known.line.options == run.line.options;
            self.missed = [Some(now).filter(|_| is_certain).or(self.missed[0]), Some(now)];
            if times.next(first) - first < SHORTEST_DAY && self.freezes.overlap(first..times.next(first)) {
                self.missed = if is_certain { [None; 2] } else { [None, Some(now)] };
            }
            let periods = successors(Some(first), |start| Some(times.next(*start))).map(|it| it..times.next(it));
            for period in periods.take_while(|period| period.end <= run.launched) {
                let was_overdue = now > period.start + known.line.overdue_after.unwrap_or(0);
                if was_overdue && period.end - period.start >= SHORTEST_DAY {
                    // A freeze delays this alarm by the job's allowance, which depends on how punctual its runs were.
                    let latest = self.freezes.latest(known.line, Some(period.start), [period.end; 2]);
                    if is_certain && latest == period.end {
                        self.kept_overdue[0] = period.end + DAY;
                    }
                    self.kept_overdue[1] = self.kept_overdue[1].max(latest + DAY);
                }
            }
        }
    }

    pub(super) fn on_retirement(&mut self) {
        let Self { running, starts, success, has_failed, done, done_by_line, freezes, has_blocked, .. } =
            std::mem::take(self);
        let kept = Self { running, starts, success, has_failed, done, done_by_line, ..Self::default() };
        *self = Self { is_retired: true, was_retired: true, freezes, has_blocked, ..kept };
    }

    /// Undoes the effect of `rlock retire`. Called when a run of any job on the key ends.
    pub(super) fn on_revival(&mut self) {
        self.is_retired = false;
    }

    /// Returns the first scheduled time that has no success, or `None` if this crontab line has done no period yet.
    fn next_time(&self, Version { line, since }: Version<'_>) -> Option<u64> {
        let settled = if line.periods().is_some() { Some(self.done) } else { self.success.map(|(_, ended)| ended) };
        Some(line.times()?.next(settled.filter(|_| self.done >= since)?))
    }

    /// Returns when the job becomes overdue, even if it is running.
    fn deadline(&self, version: Version<'_>, reading: Reading) -> Option<u64> {
        let Version { line, since } = version;
        let (launched, ended) = self.success.map_or((0, 0), |(run, ended)| (run.launched, ended));
        let Some(times) = line.times() else {
            let Expectation::Every(length) = line.expectation else { return None };
            return Some(ended.max(since) + length);
        };
        let is_lenient = reading == Reading::Lenient;
        let has_slack = line.periods().is_none() || self.running.is_some();
        // A run that was still going when its crontab line was edited counts as a manual run of the new line.
        let by_hand = (is_lenient && launched < since && since < ended).then(|| times.next(ended));
        Some(match (self.next_time(version).or(by_hand), line.overdue_after) {
            // Before the first success, `--overdue-after` counts from when the job was set up, not from an earlier
            // scheduled time.
            (None, Some(limit)) if is_lenient || self.known.is_none() => since + limit,
            (None, Some(limit)) => times.latest(since) + limit,
            // The first run's period is partial, so the job has until the end of the next period.
            (None, None) => times.next(times.next(since)),
            (Some(next_time), Some(limit)) => next_time + limit,
            // A long run may count for the period in which it has ended, but with an ID only while the next is going.
            (Some(next_time), None) if is_lenient && has_slack && ended >= times.next(launched) => {
                times.next(next_time).max(ended + line.intervals[1])
            }
            (Some(next_time), None) => times.next(next_time),
        })
    }

    /// Returns the earlier time at which a cron job that last started on time becomes overdue, unless it is running.
    fn early_deadline(&self, version: Version<'_>, reading: Reading) -> Option<u64> {
        let Version { line, since } = version;
        let times = line.times().filter(|_| line.overdue_after.is_none() && line.has_cron())?;
        let is_strict = reading == Reading::Strict;
        let Some(next_time) = self.next_time(version) else {
            return (is_strict && self.failure.is_some()).then_some(times.latest(since) + OVERDUE_AFTER + line.jitter);
        };
        // A punctual start under an earlier schedule brings the overdue time forward only under `Reading::Strict`.
        let (run, _) = self.success.filter(|(run, _)| is_strict || run.launched >= since)?;
        let scheduled = run.line.times()?.latest(run.launched);
        let first_start = self.starts[self.starts.partition_point(|start| *start < scheduled)];
        (first_start <= scheduled + PUNCTUAL).then_some(next_time + OVERDUE_AFTER + line.jitter)
    }

    /// Returns when the job is overdue as things stand, after any freezes.
    fn overdue_at(&self, version: Version<'_>, reading: Reading) -> Option<u64> {
        let usual = |reading| {
            let early = self.early_deadline(version, reading).filter(|_| self.running.is_none());
            early.into_iter().chain(self.deadline(version, reading)).min()
        };
        let readings = [usual(Reading::Strict)?, usual(Reading::Lenient)?];
        let Version { line, since } = version;
        let next_time = self.next_time(version).or_else(|| Some(line.times()?.latest(since)));
        Some(match reading {
            Reading::Strict if self.next_time(version).is_none() && line.times().is_some() => readings[0],
            Reading::Strict => self.freezes.earliest(line, next_time, readings),
            Reading::Lenient => self.freezes.latest(line, next_time, readings),
        })
    }

    fn is_overdue(&self, version: Version<'_>, reading: Reading, now: u64) -> bool {
        self.overdue_at(version, reading).is_some_and(|deadline| now > deadline)
    }

    /// Returns the versions of the crontab line by which rlock may judge the job. A new version may apply from any of
    /// its launches, and must apply once one of its runs has ended.
    fn versions(&self) -> impl Iterator<Item = Version<'a>> {
        let is_new = |run: &Run<'_>| self.known.is_none_or(|known| known.line.options != run.line.options);
        let of_run = self.running.filter(is_new).map(|run| Version { line: run.line, since: run.since() });
        [self.known, self.announced, of_run].into_iter().flatten()
    }

    fn overdue(&self, now: u64) -> Obligation {
        // A new job is expected as soon as its first run starts.
        let is_expected = self.known.is_some() || self.running.is_some() && !self.was_retired;
        Obligation::of([
            self.versions().any(|version| self.is_overdue(version, Reading::Strict, now)),
            is_expected && self.versions().all(|version| self.is_overdue(version, Reading::Lenient, now)),
        ])
    }

    /// Returns the minimum and the maximum time for which a failing host or a missed period is reported.
    fn memories(&self) -> [u64; 2] {
        let lines = || self.versions().map(|version| version.line).chain(self.success.map(|(run, _)| run.line));
        let intervals = [lines().map(|line| line.intervals[0]).min(), lines().map(|line| line.intervals[1]).max()];
        intervals.map(|interval| MEMORY + 2 * interval.unwrap_or(0))
    }

    fn failing_host(&self, reading: usize, now: u64) -> Option<usize> {
        let memory = self.memories()[reading];
        let is_problem = |streak: &Streak| streak.is_problem && now <= streak.last + memory;
        self.streaks[reading].iter().find(|(_, streak)| is_problem(streak)).map(|(host, _)| *host)
    }

    /// Returns, for each reason, whether `status` must, may or must not report a problem.
    pub(super) fn obligations(&self, now: u64) -> [(Obligation, Reason); 5] {
        let has_failed = self.failure.is_some_and(|(end, _)| !(end == End::Stopped && self.running.is_some()));
        let has_failed = has_failed && !(self.has_other_succeeded && now >= self.ended + DAY);
        let is_stuck = self.stuck_at().is_some_and(|at| now > at);
        // An edit ends the alarm of a missed period.
        let [is_kept, may_be_kept] = self.kept_overdue.map(|until| now < until);
        // A job that is making up its missed run need not be overdue.
        let debt = self.debt.map_or(Obligation::MustNot, |debt| debt.alarm);
        let debt = if self.running.is_some() { debt.min(Obligation::May) } else { debt };
        [
            (Obligation::of([has_failed; 2]), Reason::Failure),
            (Obligation::of([0, 1].map(|reading| self.failing_host(reading, now).is_some())), Reason::Host),
            (self.overdue(now).max(debt), Reason::Overdue),
            (Obligation::of([is_kept && self.versions().count() == 1, may_be_kept]), Reason::MissedPeriod),
            (Obligation::of([is_stuck; 2]), Reason::Stuck),
        ]
    }

    /// Returns the hosts that `status` must name as failing or stuck.
    pub(super) fn hosts_to_name(&self, now: u64) -> impl Iterator<Item = usize> {
        let reasons = self.obligations(now).into_iter().filter(|(obligation, _)| *obligation == Obligation::Must);
        reasons.filter_map(move |(_, reason)| match reason {
            Reason::Failure => self.failure.map(|(_, host)| host),
            Reason::Host => self.failing_host(0, now),
            Reason::Stuck => self.running.map(|run| run.host),
            Reason::Overdue | Reason::MissedPeriod => None,
        })
    }

    fn stuck_at(&self) -> Option<u64> {
        let run = self.running?;
        let usual = self.longest.filter(|_| self.has_blocked).map(|longest| HOUR.max(10 * longest));
        Some(run.started + run.line.warn_held.or(usual)?)
    }

    /// Returns whether `status` must, may or must not mention a missed period.
    pub(super) fn reports_miss(&self, now: u64) -> Obligation {
        Obligation::of([0, 1].map(|at| self.missed[at].is_some_and(|since| now <= since + self.memories()[at])))
    }

    /// Returns the times at which the expected status may change without any event.
    pub(super) fn turning_points(&self) -> Vec<u64> {
        let mut times = Vec::from_iter(self.stuck_at());
        times.extend(self.failure.map(|_| self.ended + DAY));
        times.extend(self.kept_overdue.into_iter().filter(|until| *until > 0));
        for version in self.versions() {
            times.extend(self.early_deadline(version, Reading::Strict));
            times.extend(self.deadline(version, Reading::Strict));
            times.extend(self.overdue_at(version, Reading::Strict));
            times.extend(self.overdue_at(version, Reading::Lenient));
        }
        for ((streaks, missed), memory) in self.streaks.iter().zip(self.missed).zip(self.memories()) {
            times.extend(streaks.values().map(|streak| streak.last).chain(missed).map(|since| since + memory));
        }
        times
    }

    /// Whether a run of `line` should start the command if it finds the key free.
    pub(super) fn starts(&self, line: &Line, launched: u64) -> bool {
        let Some(periods) = line.periods() else { return true };
        let begins = periods.latest(launched);
        let attempts = self.starts.iter().rev().take_while(|start| **start >= begins).count();
        let done = self.done_by_line.get(line.options.as_str());
        let is_catching_up = line.has_cron() && done.is_none() && launched > begins + PUNCTUAL;
        // A new crontab line catches up what the old line has failed to do or has missed. The missed run belongs to
        // the nearest time of the new line.
        let is_owed = self.debt_at(line, launched).is_some_and(|debt| periods.nearest(debt.time) <= begins);
        // On a key without records, it also catches up a daily run that is not yet overdue.
        let is_in_time = line.overdue_after.is_some_and(|limit| launched <= begins + limit);
        let may_be_lost = self.done_by_line.is_empty() && is_in_time && line.intervals[0] <= DAY;
        let is_new = is_catching_up && !self.has_failed && !is_owed && !may_be_lost;
        let is_done = done.is_some_and(|done| *done >= begins) || is_new;
        !is_done && line.attempts.is_none_or(|most| attempts < most)
    }
}
