//! The jobs as their owners mean them, and the work that they still owe. Times are hours since a Monday at midnight.

use std::collections::BTreeSet;

use kit::Random;

pub(super) const DAY: u64 = 24;
/// A day of the week in cron's words, and as days since Monday.
const DAYS: [(&str, &[u64]); 4] =
    [("*", &[0, 1, 2, 3, 4, 5, 6]), ("1-5", &[0, 1, 2, 3, 4]), ("6,0", &[5, 6]), ("1,4", &[0, 3])];

/// One line of the crontab.
pub(super) struct Line {
    hour: u64,
    days: &'static [u64],
    options: String,
    /// The scheduled times at which its work was done.
    done: BTreeSet<u64>,
    /// When cron last started it.
    started: Option<u64>,
    /// The first scheduled time since the work was last done.
    owed_since: Option<u64>,
    /// Whether its last scheduled time on some host has passed without the work being done.
    is_troubled: bool,
    /// The last scheduled time that followed one whose work was not done.
    missed_until: Option<u64>,
}

/// Which options the lines of a fleet have.
#[derive(Clone, Copy)]
pub(super) struct Style {
    pub(super) has_only_once_per: bool,
    pub(super) has_limits: bool,
}

impl Line {
    pub(super) fn new(hour: u64, style: Style, random: &mut Random) -> Self {
        let (weekdays, days) = random.pick(&DAYS);
        let cron = format!("'0 {hour} * * {weekdays}'");
        let limit = if style.has_limits { "--overdue-after 2h" } else { "" };
        let option = if style.has_only_once_per || random.one_in(2) { "--once-per" } else { "--expect" };
        let options = format!("{option} {cron} {limit}");
        let done = BTreeSet::new();
        Self { hour, days, options, done, started: None, owed_since: None, is_troubled: false, missed_until: None }
    }

    pub(super) fn options(&self) -> &str {
        &self.options
    }

    /// Whether a `retire` command dismisses the missed runs of this line, whose job has this `name`.
    pub(super) fn is_dismissed_by(&self, command: &str, name: Option<&str>) -> bool {
        let is_named = name.is_some_and(|name| command.contains(&format!("--job={name} ")));
        let is_selected = !command.contains("--job") || is_named || command.contains(&format!("@0 {} ", self.hour));
        command.contains("--dismiss") && is_selected
    }

    pub(super) fn fires_at(&self, local: u64) -> bool {
        local % DAY == self.hour && self.days.contains(&(local / DAY % 7))
    }

    pub(super) fn is_done(&self, local: u64) -> bool {
        self.done.contains(&local)
    }

    /// A host's clock shows a scheduled time.
    pub(super) fn on_time(&mut self, local: u64) {
        self.is_troubled = true;
        if self.owed_since.is_some_and(|since| since < local) {
            self.missed_until = Some(local);
        }
        if !self.is_done(local) {
            self.owed_since.get_or_insert(local);
        }
    }

    /// Cron has started the line, and the key was free.
    pub(super) fn on_start(&mut self, now: u64) {
        self.started = Some(now);
    }

    pub(super) fn on_done(&mut self, local: u64) {
        self.done.insert(local);
        self.on_caught_up();
    }

    /// A host with an old crontab has run the job. The owner neither demands an alarm nor minds one.
    pub(super) fn on_work_elsewhere(&mut self) {
        self.owed_since = None;
    }

    pub(super) fn on_caught_up(&mut self) {
        self.owed_since = None;
        self.is_troubled = false;
    }
}

#[derive(Default)]
pub(super) struct Job {
    pub(super) name: Option<String>,
    pub(super) argument: u64,
    pub(super) lines: Vec<Line>,
    /// The line that the last host runs in place of the first, until an edit reaches it.
    pub(super) old_line: Option<Line>,
    /// Until then its lines are commented out by mistake.
    pub(super) lost_until: u64,
    /// Its last scheduled run has failed, and nobody has dealt with that.
    pub(super) has_failed: bool,
    /// When cron last started a line that it had never started before.
    newest_start: u64,
    /// The options with which cron has started it.
    seen: BTreeSet<String>,
}

impl Job {
    pub(super) fn new(name: Option<String>, argument: u64, lines: Vec<Line>) -> Self {
        Self { name, argument, lines, ..Self::default() }
    }

    pub(super) fn on_tick(&mut self, options: &str, now: u64) {
        let is_new = self.seen.insert(options.into());
        if is_new {
            self.newest_start = now;
        }
    }

    /// Whether its owner wants an alarm. Nobody can know of a line that has not run since the crontab last changed.
    pub(super) fn needs_alarm(&self, now: u64) -> bool {
        let is_known = |line: &&Line| line.started >= Some(self.newest_start);
        let is_late = |line: &Line| line.owed_since.is_some_and(|since| now >= since + 2);
        self.has_failed || self.lines.iter().filter(is_known).any(is_late)
    }

    /// Whether a period without a success has ended in the last 24 hours.
    pub(super) fn has_just_missed(&self, now: u64) -> bool {
        self.lines.iter().filter_map(|line| line.missed_until).any(|until| now <= until + DAY)
    }

    /// Whether its owner would understand an alarm.
    pub(super) fn is_troubled(&self) -> bool {
        self.has_failed || self.lines.iter().any(|line| line.is_troubled || line.started.is_none())
    }
}
