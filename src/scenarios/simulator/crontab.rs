//! The simulated jobs. Each crontab line has its options twice: as text for rlock, and as values for the model.

use std::sync::LazyLock;

use super::calendar::Days::{All, OfMonth, OfWeek};
use super::calendar::{HOUR, MINUTE, Times};

pub(super) const HOSTS: [&str; 3] = ["web1", "web2", "web3"];

/// When a job should succeed.
#[derive(Clone, Debug)]
pub(super) enum Expectation {
    Nothing,
    /// A success is expected every so many milliseconds (`--expect DUR`).
    Every(u64),
    /// A success is expected at each scheduled time (`--expect CRON`).
    At(Times),
    /// The job succeeds once per scheduled time (`--once-per CRON`).
    OncePerCron(Times),
    /// The job succeeds once per calendar day, week or month (`--once-per day`).
    OncePerUnit(Times),
}

/// One version of a job's line in the crontab.
#[derive(Clone, Debug)]
pub(super) struct Line {
    /// The options of `rlock run`, separated by `|`.
    pub(super) options: String,
    pub(super) ticks: Times,
    pub(super) expectation: Expectation,
    pub(super) overdue_after: Option<u64>,
    pub(super) warn_held: Option<u64>,
    pub(super) jitter: u64,
    pub(super) attempts: Option<usize>,
    /// The shortest and the longest interval between expected successes.
    pub(super) intervals: [u64; 2],
}

impl Line {
    fn new(options: String, ticks: Times, expectation: Expectation) -> Self {
        let intervals = match &expectation {
            Expectation::Nothing => [0; 2],
            Expectation::Every(length) => [*length; 2],
            Expectation::At(times) | Expectation::OncePerCron(times) | Expectation::OncePerUnit(times) => times.gaps(),
        };
        Self { options, ticks, expectation, overdue_after: None, warn_held: None, jitter: 0, attempts: None, intervals }
    }

    fn plain(ticks: Times) -> Self {
        Self::new("--skip".into(), ticks, Expectation::Nothing)
    }

    fn every(hours: u64, ticks: Times) -> Self {
        Self::new(format!("--skip|--expect={hours}h"), ticks, Expectation::Every(hours * HOUR))
    }

    fn at(text: &str, times: Times) -> Self {
        Self::new(format!("--skip|--expect={text}"), times.clone(), Expectation::At(times))
    }

    fn once_per_cron(text: &str, times: Times) -> Self {
        Self::new(format!("--skip|--once-per={text}"), times.clone(), Expectation::OncePerCron(times))
    }

    fn once_per_unit(text: &str, times: Times, ticks: Times) -> Self {
        Self::new(format!("--skip|--once-per={text}"), ticks, Expectation::OncePerUnit(times))
    }

    /// Sets when cron starts rlock. Extra starts within a period let the job catch up after a miss.
    fn ticking(self, ticks: Times) -> Self {
        Self { ticks, ..self }
    }

    fn overdue_after(self, minutes: u64) -> Self {
        let options = format!("{}|--overdue-after={minutes}m", self.options);
        Self { options, overdue_after: Some(minutes * MINUTE), ..self }
    }

    fn warn_held(self, hours: u64) -> Self {
        Self { options: format!("{}|--warn-held={hours}h", self.options), warn_held: Some(hours * HOUR), ..self }
    }

    fn jitter(self, minutes: u64) -> Self {
        Self { options: format!("{}|--jitter={minutes}m", self.options), jitter: minutes * MINUTE, ..self }
    }

    fn attempts(self, most: usize) -> Self {
        Self { options: format!("{}|--attempts={most}", self.options), attempts: Some(most), ..self }
    }

    pub(super) fn has_cron(&self) -> bool {
        matches!(self.expectation, Expectation::At(_) | Expectation::OncePerCron(_))
    }

    /// Returns the scheduled times of `--expect`, or the period starts of `--once-per`.
    pub(super) fn times(&self) -> Option<&Times> {
        if let Expectation::At(times) = &self.expectation { Some(times) } else { self.periods() }
    }

    /// The starts of the periods of `--once-per`.
    pub(super) fn periods(&self) -> Option<&Times> {
        match &self.expectation {
            Expectation::OncePerCron(times) | Expectation::OncePerUnit(times) => Some(times),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) name: Option<&'static str>,
    /// The job's program, if another job without a name shares the key.
    pub(super) program: Option<&'static str>,
    /// The number of hosts that run the job.
    pub(super) hosts: usize,
    /// The successive versions of the job's crontab line. Each edit moves to the next.
    pub(super) lines: Vec<Line>,
    /// Whether the job is a long-running service, so that each start by cron stops and replaces the holder.
    pub(super) is_service: bool,
}

fn job(hosts: usize, lines: impl Into<Vec<Line>>) -> Job {
    Job { name: None, program: None, hosts, lines: lines.into(), is_service: false }
}

/// The jobs of each key.
pub(super) static FLEET: LazyLock<Vec<(&str, Vec<Job>)>> = LazyLock::new(fleet);

fn fleet() -> Vec<(&'static str, Vec<Job>)> {
    let daily = |minute, hours: &[i8]| Times::new(minute, hours, All);
    let workdays = |hour| Times::new(0, &[hour], OfWeek(1, 5));
    let weekly = |hour, day| Times::new(0, &[hour], OfWeek(day, day));
    let monthly = |hour| Times::new(0, &[hour], OfMonth(1));
    let day = |ticks| Line::once_per_unit("day", daily(0, &[0]), ticks);
    let invoice = |hour| Line::once_per_cron(&format!("0 {hour} 1 * *"), monthly(hour)).ticking(daily(0, &[hour]));
    let report = |hour| Line::once_per_cron(&format!("0 {hour} * * 1-5"), workdays(hour)).jitter(10);
    let sync = |hour| {
        let at = |text: String, times| Line::at(&text, times).overdue_after(120);
        [at(format!("0 {hour} * * 1-5"), workdays(hour)), at(format!("0 {} * * *", hour + 5), daily(0, &[hour + 5]))]
    };
    let index = |hour| {
        let on = |days, times| {
            Line::once_per_cron(&format!("0 {hour} * * {days}"), times)
                .ticking(daily(0, &[hour, hour + 1]))
                .overdue_after(90)
        };
        [on("*", daily(0, &[hour])), on("1", weekly(hour, 1)).warn_held(2)]
    };
    let mirror = |hour| Line::at(&format!("30 {hour}-22/8 * * *"), daily(30, &[hour, hour + 8, hour + 16]));
    let prune = Line::once_per_cron("0 4 * * 0", weekly(4, 7));
    let archive = Line::once_per_unit("week", weekly(0, 1), daily(0, &[5])).overdue_after(30 * 60);
    let named = |name, job| Job { name: Some(name), ..job };
    let program = |name, hour| Job { program: Some(name), ..job(1, [Line::plain(daily(0, &[hour])).warn_held(3)]) };
    vec![
        ("backup", vec![job(3, [Line::once_per_cron("30 2 * * *", daily(30, &[2]))])]),
        ("report", vec![job(2, [9, 7, 10, 6, 11, 5].map(report))]),
        ("invoice", vec![job(1, [9, 8, 10, 7, 11, 6].map(invoice))]),
        ("sync", vec![job(1, [9, 10, 11].map(sync).concat())]),
        ("mirror", vec![job(1, [2, 4, 2].map(mirror))]),
        ("rotate", vec![job(2, [day(daily(15, &[1, 13])).attempts(2)])]),
        ("archive", vec![job(1, [archive])]),
        ("poll", vec![job(1, [Line::every(26, daily(0, &[12]))])]),
        ("app", vec![named("dump", job(1, [day(daily(40, &[3]))])), named("prune", job(2, [prune]))]),
        ("clean", vec![job(2, [Line::plain(weekly(23, 6)).warn_held(3)])]),
        ("index", vec![job(1, [6, 8, 10].map(index).concat())]),
        ("leader", vec![Job { is_service: true, ..job(3, [Line::plain(weekly(10, 3))]) }]),
        ("db", vec![program("backup", 2), program("vacuum", 5)]),
        ("tidy", vec![job(1, [Line::plain(daily(0, &[4]))])]),
    ]
}
