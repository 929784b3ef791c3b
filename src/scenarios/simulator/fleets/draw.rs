//! Draws a fleet: one or two jobs on a key, perhaps a change of a crontab line, and up to two troubles.

use std::collections::BTreeSet;
use std::ops::Range;

use jiff::ToSpan as _;
use jiff::tz::TimeZone;
use kit::Random;

use super::super::calendar::{DAY, HOUR, MINUTE};

/// The periods that are played. The first begins on 2027-03-01 at 00:00 UTC, as a scenario does.
pub(super) const PERIODS: Range<usize> = 1..9;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Unit {
    Day,
    Month,
}

/// What the crontab lines say about their work, beside `--skip`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Style {
    Plain,
    /// `--expect CRON`
    Expect,
    /// `--once ID`, with a new ID in each period.
    Id,
    /// `--once-per day` or `--once-per month`
    Calendar,
    /// `--once-per CRON`
    Cron,
}

/// An argument that varies without making another job.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(clippy::enum_variant_names, reason = "reads as English")]
pub(super) enum Varying {
    ByHost,
    ByBuild,
    ByTempFile,
    ByDate,
}

/// One version of a job's crontab line.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CrontabLine {
    pub(super) name: Option<&'static str>,
    pub(super) command: String,
    /// How long after the beginning of a day or month the job is scheduled.
    pub(super) offset: u64,
}

pub(super) struct DrawnJob {
    pub(super) task: &'static str,
    pub(super) line: CrontabLine,
    /// The numbers of its hosts, in the order in which they start unless they race.
    pub(super) hosts: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Part {
    Program,
    Arguments,
    Time,
    Name,
}

/// The host that gets a change first. At `until`, the other hosts follow, or the change is rolled back.
pub(super) struct Canary {
    pub(super) host: u64,
    pub(super) until: u64,
    pub(super) is_rolled_back: bool,
}

pub(super) struct Change {
    pub(super) job: usize,
    pub(super) part: Part,
    pub(super) line: CrontabLine,
    pub(super) at: u64,
    pub(super) canary: Option<Canary>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Trouble {
    /// The jobs' hosts are down.
    Outage,
    /// The store is down, and returns empty.
    DataLoss,
    Freeze,
    /// The first job exits 1, and never recovers.
    FailingJob,
    /// The first job's command is not found, and never returns.
    MissingJob,
    /// The first job fails on all its hosts but the last, and never recovers there.
    FailingHosts,
}

#[expect(clippy::struct_excessive_bools, reason = "independent draws")]
pub(super) struct Draw {
    pub(super) seed: u64,
    pub(super) unit: Unit,
    pub(super) style: Style,
    /// Whether cron also starts the jobs between their scheduled times.
    pub(super) has_retries: bool,
    /// Whether the runs of one minute start in a random order.
    pub(super) has_races: bool,
    /// Whether each run has a host name of its own.
    pub(super) has_pods: bool,
    /// Whether both jobs run the same program.
    pub(super) has_shared_program: bool,
    pub(super) overdue_after: Option<u64>,
    pub(super) varying: Option<Varying>,
    pub(super) jobs: Vec<DrawnJob>,
    pub(super) change: Option<Change>,
    pub(super) troubles: Vec<(Trouble, Range<u64>)>,
}

impl Unit {
    /// When the `period` with this number begins, in milliseconds since 1970.
    pub(super) fn beginning(self, period: usize) -> u64 {
        let count = i64::try_from(period).unwrap() - 1;
        let day = jiff::civil::date(2027, 3, 1) + if self == Self::Day { count.days() } else { count.months() };
        TimeZone::UTC.to_timestamp(day.into()).unwrap().as_millisecond().unsigned_abs()
    }

    pub(super) fn period_at(self, at: u64) -> usize {
        (0..PERIODS.end + 2).rfind(|period| self.beginning(*period) <= at).unwrap()
    }

    /// The days on which something happens, as times since the beginning of their period.
    pub(super) fn days(self) -> &'static [u64] {
        if self == Self::Day { &[0] } else { &[0, 9 * DAY, 19 * DAY] }
    }

    fn draw_offset(self, random: &mut Random) -> u64 {
        let day = if self == Self::Month && random.one_in(3) { 9 * DAY } else { 0 };
        day + random.pick(&[2 * HOUR, 2 * HOUR + 30 * MINUTE, 4 * HOUR])
    }
}

impl Style {
    pub(super) fn is_once(self) -> bool {
        matches!(self, Self::Id | Self::Calendar | Self::Cron)
    }

    pub(super) fn has_cron(self) -> bool {
        matches!(self, Self::Expect | Self::Cron)
    }

    pub(super) fn has_expectation(self) -> bool {
        self.has_cron() || self == Self::Calendar
    }
}

impl Draw {
    pub(super) fn new(seed: u64) -> Self {
        use Style::{Calendar, Cron, Expect, Id, Plain};
        use Varying::{ByBuild, ByDate, ByHost, ByTempFile};

        let random = &mut Random::new(seed);
        let style = random.pick(&[Plain, Expect, Id, Calendar, Calendar, Cron, Cron, Cron, Cron]);
        let mut draw = Self {
            seed,
            unit: if style.has_expectation() && random.one_in(3) { Unit::Month } else { Unit::Day },
            style,
            has_retries: style.is_once() && random.percent(70),
            has_races: random.one_in(3),
            has_pods: random.one_in(6),
            has_shared_program: false,
            overdue_after: (style.has_cron() && random.one_in(4)).then_some(12 * HOUR),
            varying: random.percent(40).then(|| random.pick(&[ByHost, ByBuild, ByTempFile, ByDate])),
            jobs: Vec::new(),
            change: None,
            troubles: Vec::new(),
        };
        draw.draw_jobs(random);

        // Most things happen in the same period, so that they meet.
        for _ in 0..random.pick(&[0, 0, 1, 1, 1, 2]) {
            let trouble = draw.draw_trouble(random);
            if draw.span_of(trouble.0).is_none() {
                draw.troubles.push(trouble);
            }
        }
        if style != Id && random.percent(75) {
            draw.change = Some(draw.draw_change(random));
        }
        draw
    }

    fn draw_jobs(&mut self, random: &mut Random) {
        let count = if self.style.is_once() { random.pick(&[1, 2]) } else { random.pick(&[1, 2, 2, 2]) };
        let wrapper = random.pick(&["", "", "make ", "python3 ", "nice "]);
        self.has_shared_program = count == 2 && !wrapper.is_empty();
        let mut hosts: Vec<_> = (1..=random.between(1, 3)).collect();
        let mut offset = self.unit.draw_offset(random);

        for task in ["backup", "prune"].into_iter().take(count) {
            let name = random.one_in(6).then_some(task);
            let line = CrontabLine { name, command: format!("{wrapper}{task}"), offset };
            self.jobs.push(DrawnJob { task, line, hosts: hosts.clone() });
            if random.one_in(5) {
                hosts = vec![4];
            }
            if random.one_in(2) {
                offset += HOUR;
            }
        }
    }

    fn draw_change(&self, random: &mut Random) -> Change {
        let job = random.index(self.jobs.len());
        let DrawnJob { task, line: old, hosts } = &self.jobs[job];
        let mut parts = vec![Part::Program, Part::Program, Part::Arguments];
        if old.name.is_none() {
            parts.extend([Part::Name; 2]);
        }
        if self.style.has_cron() {
            parts.extend([Part::Time; 4]);
        }

        let part = random.pick(&parts);
        let mut line = old.clone();
        match part {
            Part::Program => line.command.insert_str(0, "new-"),
            Part::Arguments => line.command.push_str(" --fast"),
            Part::Name => line.name = Some(task),
            Part::Time => line.offset = self.unit.draw_offset(random) + 15 * MINUTE,
        }

        let period = random.pick(&[3, 3, 4]);
        let mut at = self.unit.beginning(period) + random.pick(self.unit.days()) + random.pick(&[1, 12, 12, 22]) * HOUR;
        // The operator often edits the line right after it has missed its time.
        let pause = self.span_of(Trouble::Outage).or(self.span_of(Trouble::Freeze));
        if let Some(pause) = pause.filter(|_| random.percent(70)) {
            at = pause.end + MINUTE;
        }

        let has_canary = matches!(part, Part::Program | Part::Arguments) && hosts.len() > 1 && random.percent(60);
        let canary = has_canary.then(|| Canary {
            host: random.pick(hosts),
            until: self.unit.beginning(self.unit.period_at(at) + random.pick(&[1, 3])) + 12 * HOUR,
            is_rolled_back: random.one_in(2),
        });
        Change { job, part, line, at, canary }
    }

    fn draw_trouble(&self, random: &mut Random) -> (Trouble, Range<u64>) {
        use Trouble::{DataLoss, FailingHosts, FailingJob, Freeze, MissingJob, Outage};

        let mut troubles = vec![Outage, Outage, DataLoss, DataLoss, Freeze, Freeze, FailingJob, MissingJob];
        if self.style == Style::Cron {
            troubles.extend([Outage, Freeze, DataLoss]);
        }
        if !self.style.has_expectation() {
            troubles.extend([FailingJob, MissingJob].repeat(2));
        }
        if self.jobs[0].hosts.len() > 1 && !self.has_pods {
            troubles.extend([FailingHosts; 2]);
        }
        let trouble = random.pick(&troubles);

        // It begins just before the first job's time, or just after its run.
        let scheduled = self.unit.beginning(3) + self.jobs[0].line.offset;
        let start = if random.one_in(4) { scheduled + 7 * MINUTE } else { scheduled - 3 * MINUTE };
        let period = self.unit.beginning(4) - self.unit.beginning(3);
        let length = match trouble {
            DataLoss => random.pick(&[30 * MINUTE, 30 * MINUTE, 3 * HOUR, period + 3 * HOUR]),
            Outage | Freeze => random.pick(&[30 * MINUTE, 3 * HOUR, 3 * HOUR, period + 3 * HOUR]),
            FailingJob | MissingJob | FailingHosts => 20 * period,
        };
        (trouble, start..start + length)
    }

    pub(super) fn span_of(&self, wanted: Trouble) -> Option<Range<u64>> {
        self.troubles.iter().find(|(trouble, _)| *trouble == wanted).map(|(_, span)| span.clone())
    }

    pub(super) fn has(&self, trouble: Trouble, at: u64) -> bool {
        self.span_of(trouble).is_some_and(|span| span.contains(&at))
    }

    /// The line of `job` in the crontab of `host`.
    pub(super) fn line_at(&self, job: usize, host: u64, at: u64) -> &CrontabLine {
        let old = &self.jobs[job].line;
        let Some(change) = self.change.as_ref().filter(|change| change.job == job && change.at <= at) else {
            return old;
        };
        let is_changed = match &change.canary {
            None => true,
            Some(canary) if at < canary.until => host == canary.host,
            Some(canary) => !canary.is_rolled_back,
        };
        if is_changed { &change.line } else { old }
    }

    /// Whether the crontab has a mistake: two jobs without names take each other's IDs.
    pub(super) fn has_shared_ids(&self) -> bool {
        self.style.is_once() && self.has_two_unnamed_jobs() && self.has_one_schedule()
    }

    pub(super) fn has_two_unnamed_jobs(&self) -> bool {
        self.jobs.iter().filter(|job| job.line.name.is_none()).count() == 2
    }

    /// Whether the jobs' options name the same times, or none.
    pub(super) fn has_one_schedule(&self) -> bool {
        !self.style.has_cron() || self.jobs.iter().all(|job| job.line.offset == self.jobs[0].line.offset)
    }

    pub(super) fn has_separate_hosts(&self) -> bool {
        self.jobs.iter().any(|job| job.hosts != self.jobs[0].hosts)
    }

    /// A word for each thing that was drawn.
    pub(super) fn kinds(&self) -> BTreeSet<String> {
        let canary = self.change.as_ref().and_then(|change| change.canary.as_ref());
        let facts = [
            ("healthy", self.troubles.is_empty() && !self.has_shared_ids()),
            ("retries", self.has_retries),
            ("races", self.has_races),
            ("pods", self.has_pods),
            ("overdue-after", self.overdue_after.is_some()),
            ("two jobs", self.jobs.len() == 2),
            ("shared program", self.has_shared_program),
            ("shared IDs", self.has_shared_ids()),
            ("separate hosts", self.has_separate_hosts()),
            ("named", self.jobs.iter().any(|job| job.line.name.is_some())),
            ("rollback", canary.is_some_and(|canary| canary.is_rolled_back)),
        ];
        let mut kinds = BTreeSet::from([format!("{:?}", self.unit), format!("{:?}", self.style)]);
        kinds.extend(facts.into_iter().filter(|(_, holds)| *holds).map(|(kind, _)| kind.into()));
        kinds.extend(self.varying.map(|varying| format!("{varying:?}")));
        kinds.extend(self.troubles.iter().map(|(trouble, _)| format!("{trouble:?}")));
        if let Some(Change { part, .. }) = self.change {
            kinds.insert(format!("{} of {part:?}", if canary.is_some() { "canary" } else { "edit" }));
        }
        kinds
    }
}
