//! Plays a drawn fleet, and records what cron has started and what `status` has shown.

use std::fmt::Write as _;

use kit::Random;
use serde_json::Value;

use super::super::calendar::{DAY, HOUR, MINUTE, SECOND};
use super::draw::{CrontabLine, Draw, PERIODS, Style, Trouble, Unit, Varying};
use crate::run::simulated::CommandEnd;
use crate::scenarios::fleet::{Behaviour, Fate, Fleet, Progress};

/// The times of day at which the operator calls `status`. An alarm that ends before the next call reaches nobody.
pub(super) const LOOKS: [u64; 2] = [8 * HOUR, 20 * HOUR];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum StartResult {
    Worked,
    Failed,
    Skipped,
    /// rlock has exited with an error of its own.
    Refused,
    /// The key was frozen.
    TurnedAway,
    /// The host or the store was down.
    Lost,
}

/// One start of rlock by cron.
pub(super) struct Start<'a> {
    pub(super) at: u64,
    pub(super) job: usize,
    pub(super) host: u64,
    pub(super) line: &'a CrontabLine,
    /// The period whose work the run is to do.
    pub(super) period: usize,
    pub(super) result: StartResult,
}

#[derive(Clone, Copy)]
enum Step {
    Start { job: usize, host: u64 },
    Look,
    Freeze { length: u64 },
    EmptyStore,
}

pub(super) struct History<'a> {
    draw: &'a Draw,
    fleet: Fleet,
    random: Random,
    pub(super) starts: Vec<Start<'a>>,
    /// When `status` has shown a problem.
    pub(super) alarms: Vec<u64>,
    /// Each step as a line of the scenario table, without its time.
    lines: Vec<(u64, String)>,
}

pub(super) fn shown(at: u64, format: &str) -> String {
    jiff::Timestamp::from_millisecond(at.cast_signed()).unwrap().strftime(format).to_string()
}

/// When cron starts a line with this `offset`, as times since the beginning of a period.
fn ticks(draw: &Draw, offset: u64) -> Vec<u64> {
    match draw.unit {
        _ if !draw.has_retries => vec![offset],
        Unit::Day => vec![offset, offset + 40 * MINUTE, offset + 11 * HOUR],
        Unit::Month => draw.unit.days().iter().map(|day| day + offset % DAY).chain([offset + 40 * MINUTE]).collect(),
    }
}

/// All steps, sorted by time.
fn steps(draw: &Draw, random: &mut Random) -> Vec<(u64, Step)> {
    let mut steps = Vec::new();
    let mut lines: Vec<_> = draw.jobs.iter().map(|job| &job.line).enumerate().collect();
    lines.extend(draw.change.iter().map(|change| (change.job, &change.line)));

    for beginning in PERIODS.map(|period| draw.unit.beginning(period)) {
        for &(job, line) in &lines {
            for at in ticks(draw, line.offset).into_iter().map(|tick| beginning + tick) {
                let hosts = draw.jobs[job].hosts.iter().filter(|host| draw.line_at(job, **host, at) == line);
                steps.extend(hosts.map(|&host| (at, Step::Start { job, host })));
            }
        }
    }
    // Only a freeze moves an alarm to a day on which nothing else happens. Calls of `status` take most of the time.
    let whole = draw.unit.beginning(PERIODS.start)..draw.unit.beginning(PERIODS.end);
    for day in whole.step_by(DAY.try_into().unwrap()) {
        let since_beginning = day - draw.unit.beginning(draw.unit.period_at(day));
        if draw.unit.days().contains(&since_beginning) || draw.span_of(Trouble::Freeze).is_some() {
            steps.extend(LOOKS.map(|look| (day + look, Step::Look)));
        }
    }
    steps
        .extend(draw.span_of(Trouble::Freeze).map(|span| (span.start, Step::Freeze { length: span.end - span.start })));
    steps.extend(draw.span_of(Trouble::DataLoss).map(|span| (span.end, Step::EmptyStore)));

    steps.sort_by_cached_key(|(at, step)| match step {
        Step::Start { .. } if draw.has_races => (*at, random.bits()),
        Step::Start { job, host } => (*at, *job as u64 * 10 + host),
        _ => (*at, 0),
    });
    steps
}

impl<'a> History<'a> {
    pub(super) fn play(draw: &'a Draw) -> Self {
        let fleet = Fleet::new("UTC0", draw.unit.beginning(PERIODS.start));
        let random = Random::of(&[draw.seed, 1]);
        let mut history = Self { draw, fleet, random, starts: Vec::new(), alarms: Vec::new(), lines: Vec::new() };

        for (at, step) in steps(draw, &mut history.random) {
            // A command takes a second, and the next one starts after it.
            let at = at.max(history.fleet.now_ms() + 2 * SECOND);
            history.fleet.advance(at);
            match step {
                Step::Start { job, host } => history.start(job, host, at),
                _ if draw.has(Trouble::DataLoss, at) => {}
                Step::Look => history.look(at),
                Step::Freeze { length } => {
                    let words = ["freeze", "db", "--for", &format!("{}m", length / MINUTE)].map(String::from);
                    let (progress, output) = history.fleet.call("web1", &words, Behaviour::default());
                    assert_eq!(progress, Progress::Exited(0), "{output}");
                    history.lines.push((at, words.join(" ")));
                }
                Step::EmptyStore => {
                    history.fleet.store.contents().keys.clear();
                    history.lines.push((at, "store emptied".into()));
                }
            }
        }
        history
    }

    fn start(&mut self, job: usize, host: u64, at: u64) {
        let draw = self.draw;
        let line = draw.line_at(job, host, at);
        let period = draw.unit.period_at(if draw.style == Style::Cron { at - line.offset } else { at });
        let mut start = Start { at, job, host, line, period, result: StartResult::Lost };
        if !draw.has(Trouble::Outage, at) && !draw.has(Trouble::DataLoss, at) {
            start.result = self.call(&start);
        }
        self.starts.push(start);
    }

    fn call(&mut self, start: &Start<'_>) -> StartResult {
        let draw = self.draw;
        let host = if draw.has_pods { format!("pod{}", self.starts.len()) } else { format!("web{}", start.host) };
        let words = self.arguments(start, &host);

        let has = |trouble| start.job == 0 && draw.has(trouble, start.at);
        let is_host_broken = has(Trouble::FailingHosts) && Some(&start.host) != draw.jobs[0].hosts.last();
        let (fate, braces) = match () {
            // A wrapper such as `nice` is found, and then exits 127.
            () if has(Trouble::MissingJob) && draw.has_shared_program => {
                (Fate::Ends(CommandEnd::Code(127)), " {exit 127}")
            }
            () if has(Trouble::MissingJob) => (Fate::NotFound, " {not found}"),
            () if has(Trouble::FailingJob) || is_host_broken => (Fate::Ends(CommandEnd::Code(1)), " {exit 1}"),
            () => (Behaviour::default().fate, ""),
        };
        let (progress, output) = self.fleet.call(&host, &words, Behaviour { fate, ..Behaviour::default() });

        let (result, outcome) = match progress {
            Progress::Started(_) if braces.is_empty() => (StartResult::Worked, "ran".into()),
            Progress::Started(_) => (StartResult::Failed, "ran".into()),
            Progress::Exited(0) if draw.has(Trouble::Freeze, start.at) => (StartResult::TurnedAway, "skipped".into()),
            Progress::Exited(0) => (StartResult::Skipped, "skipped".into()),
            Progress::Exited(127) => (StartResult::Failed, "exit 127".into()),
            Progress::Exited(code) => (StartResult::Refused, format!("exit {code}")),
            Progress::Waiting => panic!("a run with --skip waits"),
        };
        let quoted = words.into_iter().map(|word| if word.contains(' ') { format!("'{word}'") } else { word });
        let mail = output.lines().next().map(|mail| format!(": {mail}")).unwrap_or_default();
        self.lines
            .push((start.at, format!("{host}$ {}{braces} => {outcome}{mail}", quoted.collect::<Vec<_>>().join(" "))));
        result
    }

    fn arguments(&mut self, start: &Start<'_>, host: &str) -> Vec<String> {
        let Draw { unit, style, overdue_after, varying, .. } = *self.draw;
        let CrontabLine { name, command, offset } = start.line;
        let cron = shown(*offset, if unit == Unit::Day { "%-M %-H * * *" } else { "%-M %-H %-d * *" });

        let mut words = ["run", "-k", "db", "--skip"].map(String::from).to_vec();
        words.extend(name.map(|name| format!("--name={name}")));
        words.extend(match style {
            Style::Plain => None,
            Style::Expect => Some(format!("--expect={cron}")),
            Style::Id => Some(format!("--once=v{}", start.period)),
            Style::Calendar => Some(format!("--once-per={unit:?}").to_lowercase()),
            Style::Cron => Some(format!("--once-per={cron}")),
        });
        words.extend(overdue_after.map(|limit| format!("--overdue-after={}h", limit / HOUR)));

        words.push("--".into());
        words.extend(command.split(' ').map(String::from));
        words.extend(varying.map(|varying| match varying {
            Varying::ByHost => format!("--node={host}"),
            Varying::ByBuild => format!("--build={}", 100 + self.starts.len()),
            Varying::ByTempFile => {
                let letters: String = (0..6).map(|_| char::from(self.random.pick(b"abcdwxyzABCDWXYZ"))).collect();
                format!("/tmp/tmp.{letters}")
            }
            Varying::ByDate => shown(start.at, "%F.sql"),
        }));
        words
    }

    fn look(&mut self, at: u64) {
        let (_, json) = self.fleet.call("web1", &["status".into(), "--json".into()], Behaviour::default());
        let Some(key) = json.lines().find(|line| line.starts_with('{')) else {
            return self.lines.push((at, "status => nothing".into()));
        };
        let key: Value = serde_json::from_str(key).unwrap();
        if key["problem"].as_bool().unwrap() {
            self.alarms.push(at);
        }
        let text = |row: &Value, member| row[member].as_str().unwrap().to_owned();
        let rows = key["jobs"].as_array().unwrap().iter().map(|row| match text(row, "detail") {
            detail if detail.is_empty() => text(row, "state"),
            detail => format!("{}: {detail}", text(row, "state")),
        });
        self.lines.push((at, format!("status => {}", rows.collect::<Vec<_>>().join(" | "))));
    }

    /// The history up to `until` as a scenario of the table, which expects what rlock has done.
    pub(super) fn scenario(&self, title: &str, until: u64) -> String {
        let mut scenario = format!("== {title}\n");
        for (at, line) in self.lines.iter().take_while(|(at, _)| *at <= until) {
            writeln!(scenario, "{} {line}", shown(*at, "%m-%d %T")).unwrap();
        }
        scenario
    }
}
