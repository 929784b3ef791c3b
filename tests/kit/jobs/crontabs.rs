//! The laws for a fleet whose crontabs are edited, host by host. Time is in hours since a Monday's midnight.

use super::Violation;
use crate::Random;

const HOSTS: u64 = 3;
const DAY: u64 = 24;
const WEEK: u64 = 7 * DAY;
/// Edits come this many periods apart, and reach the last host within two.
const PERIODS_PER_EDIT: u64 = 6;
const EDITS: u64 = 3;

/// Due every `hours`, `shift` hours after a multiple of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub hours: u64,
    pub shift: u64,
}

impl Schedule {
    fn due_before(self, hour: u64) -> u64 {
        hour - (hour - self.shift) % self.hours
    }
}

/// A line of a crontab that fires on one key, and what comes of it.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Tick {
    pub hour: u64,
    pub program: &'static str,
    pub schedule: Schedule,
    pub fails: bool,
    /// Its host's clock is a period ahead.
    pub is_ahead: bool,
    pub has_started: bool,
    /// It has failed without a start.
    pub is_refused: bool,
    /// The doubts that it has printed.
    pub said: Vec<String>,
    /// Whether it has read all records of the key.
    pub has_listed: bool,
}

/// The job `save`, whose time is edited. Beside it runs a weekly line, for `prune` or also for `save`. Some worlds have
/// `twin`, a second job that has the same IDs and lacks a name.
pub fn ticks(seed: u64) -> Vec<Tick> {
    let random = &mut Random::new(seed);
    let hours = random.pick(&[6, DAY, DAY, WEEK]);
    let has_twin = random.one_in(4);
    let weekly_program = if has_twin { "prune" } else { random.pick(&["prune", "save"]) };
    let first_shift = random.below(hours);
    let mut shifts = [first_shift; 3];
    let mut edited = first_shift;
    let mut ticks = Vec::new();
    let first = 2 * WEEK;
    let step = hours.div_ceil(DAY);
    for hour in (first..first + (EDITS + 1) * PERIODS_PER_EDIT * hours).step_by(step.try_into().unwrap()) {
        let (periods, rest) = ((hour - first) / hours, (hour - first) % hours);
        if !has_twin && periods > 0 && periods % PERIODS_PER_EDIT == 0 && rest == 0 {
            edited = random.below(hours);
        }
        let host = usize::try_from(random.below(HOSTS)).unwrap();
        if random.one_in(6) {
            shifts[host] = edited;
        } else if periods % PERIODS_PER_EDIT >= 2 {
            shifts = [edited; 3];
        }
        let schedule = Schedule { hours, shift: shifts[host] };
        let fails = random.one_in(5);
        let tick = Tick {
            hour,
            program: "save",
            schedule,
            fails,
            is_ahead: random.one_in(40),
            has_started: false,
            is_refused: false,
            said: vec![],
            has_listed: false,
        };
        let weekly = Tick { program: weekly_program, schedule: Schedule { hours: WEEK, shift: 1 }, ..tick.clone() };
        let twin = Tick { program: "twin", ..tick.clone() };
        ticks.push(tick);
        ticks.extend((hours < WEEK && random.one_in(8)).then_some(weekly));
        ticks.extend(has_twin.then_some(twin));
    }
    ticks
}

pub fn check(ticks: &[Tick]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (run, tick) in ticks.iter().enumerate() {
        let found = if tick.is_ahead {
            vec![(2, !tick.is_refused, "has trusted a wrong clock")]
        } else {
            findings(&ticks[..run].iter().filter(|other| !other.is_ahead).collect::<Vec<_>>(), tick)
        };
        let broken = found.into_iter().filter(|(_, is_broken, _)| *is_broken);
        violations.extend(broken.map(|(law, _, what)| Violation { law, run, what }));
    }
    violations
}

/// Whether the schedule of `tick` has no record, or its job has succeeded in a period that it has missed since.
fn is_new(before: &[&Tick], tick: &Tick) -> bool {
    let under_it = || before.iter().filter(|other| other.schedule == tick.schedule);
    let Some(last) = under_it().next_back() else { return true };
    let last_due = tick.schedule.due_before(last.hour);
    let missed = last_due + tick.schedule.hours..tick.schedule.due_before(tick.hour);
    let is_success = |other: &&Tick| other.program == tick.program && other.has_started && !other.fails;
    before.iter().any(|other| is_success(other) && missed.contains(&other.hour))
}

fn findings(before: &[&Tick], tick: &Tick) -> Vec<(u8, bool, &'static str)> {
    let own = || before.iter().filter(|other| other.program == tick.program);
    let due = tick.schedule.due_before(tick.hour);
    let of_line = || own().filter(|other| other.schedule == tick.schedule);
    let is_done = of_line().any(|other| other.hour >= due && !(other.has_started && other.fails));
    let is_new = is_new(before, tick);
    let mut successes = own().filter(|other| other.has_started && !other.fails);
    let is_other_done = successes.any(|success| success.hour >= success.schedule.due_before(tick.hour));
    let has_failed = own().rfind(|other| other.has_started).is_some_and(|latest| latest.fails);
    let is_catching_up = is_new && tick.hour > due && !has_failed;
    let has_twin = tick.program == "twin" || before.iter().any(|other| other.program == "twin");
    let is_told = of_line().chain([&tick]).any(|other| !other.said.is_empty());
    let is_dropped = !tick.has_started && !tick.is_refused && !is_done;
    let is_plain = own().all(|other| other.schedule == tick.schedule) && (tick.program == "prune" || !has_twin);
    let is_said_again = of_line()
        .any(|other| other.said.iter().any(|doubt| tick.said.contains(doubt)) && tick.hour - other.hour <= WEEK);
    let is_known = own().any(|other| other.schedule == tick.schedule && other.hour >= due && !other.has_started);

    // Whether the other program has closed the period of a tick, or has succeeded in it.
    let is_taken = |at: &Tick, before: &[&Tick]| {
        let in_period = |other: &&&Tick| other.schedule == at.schedule && other.hour >= at.schedule.due_before(at.hour);
        let first_done = before.iter().filter(in_period).find(|other| !(other.has_started && other.fails));
        first_done.is_some_and(|done| done.program != at.program)
    };
    let mut earlier = (0..before.len()).filter(|at| before[*at].program == tick.program && before[*at].hour < due);
    let is_second_job = is_taken(tick, before) && earlier.any(|at| is_taken(before[at], &before[..at]));
    vec![
        (1, is_dropped && !is_catching_up && !is_taken(tick, before), "was dropped although it was due"),
        (1, is_dropped && if has_twin { !is_told } else { tick.said.is_empty() }, "was dropped in silence"),
        (1, is_second_job && !tick.is_refused, "has lost a second period to another program"),
        (1, !is_second_job && tick.is_refused, "was refused without a second job"),
        (1, is_plain && !is_catching_up && !tick.said.is_empty(), "had a doubt without a cause"),
        (1, is_said_again, "said a doubt again"),
        (1, !has_twin && !is_new && !tick.said.is_empty(), "had a doubt although its line had run"),
        (2, tick.has_started && is_done, "started although its period was done"),
        (2, tick.has_started && is_catching_up, "caught up a time before it was installed"),
        (
            2,
            tick.has_started && is_new && is_other_done && !has_failed && tick.said.is_empty(),
            "was repeated in silence",
        ),
        (3, is_known && tick.has_listed, "listed the records with nothing to do"),
    ]
}
