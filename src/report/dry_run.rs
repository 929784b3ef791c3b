//! What `run --dry-run` prints: the verdict, its reason, and the facts by which to judge it.

use std::time::Duration;

use jiff::tz::TimeZone;
use serde::Serialize;

use super::doctor::SettingView;
use super::job::minute_in;
use super::notice::{BusyIn, busy};
use super::{print, ticked};
use crate::claim::Owner;
use crate::exit::{Error, NOT_RUN};
use crate::job::once::OnceRecord;
use crate::job::schedule::period::Interval;
use crate::key::Key;
use crate::settings::{Origins, RunSettings, Settings};
use crate::store::KeyStatus;
use crate::text::{escape, instant, safe_json, short, shown};

/// What a run would do.
pub(crate) enum Forecast {
    Start {
        /// The number of the attempt under `--once`.
        attempt: Option<u32>,
        /// Whether the run would adopt an enclosing claim.
        is_nested: bool,
        /// Whether others hold one of its keys too.
        has_company: bool,
    },
    Wait(Hindrance),
    /// The run would end with `code` without starting its command.
    NotRun {
        hindrance: Hindrance,
        code: u8,
    },
    Refusal(Error),
    /// The store has refused this login a read.
    Unknown(Error),
}

/// Why a run would not start its command now.
pub(crate) enum Hindrance {
    /// The key is held, and the run would queue behind `ahead` others.
    Held { key: Key, held: Box<KeyStatus>, queue: BusyIn, ahead: usize },
    /// This many wait for the key, which is more than `--max-queue`.
    QueueFull(Key, usize),
    /// The claim with this metadata supersedes the run.
    Superseded(Key, String),
    /// The record shows that the ID is done or closed, or has no attempts left.
    Record(Box<OnceRecord>),
    /// The run would close its period.
    NewSchedule,
    /// The record's attempt is running under the same adopted claim.
    Attempt(Box<OnceRecord>),
    /// The store grants nothing for this much longer.
    Grace(Duration),
}

/// What a run would do.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum VerdictName {
    Start,
    Wait,
    Skip,
    GiveUp,
    Refused,
    Unknown,
}

/// What `run --dry-run --json` prints.
#[derive(Serialize)]
pub(crate) struct DryRunView {
    /// The format version.
    v: u8,
    /// start, wait, skip if the run would exit 0 without starting its command, `give_up`, refused, or unknown if the
    /// store does not let this login read.
    verdict: VerdictName,
    /// The reason for the verdict, as a message.
    why: String,
    /// The exit code of a run that would skip, give up or be refused.
    code: Option<u8>,
    /// The message of a run that would be refused, or of the store if the verdict is unknown.
    error: Option<String>,
    /// The run's keys.
    keys: Vec<String>,
    /// The store's name, without a login.
    store: String,
    /// What has named the store: --url, `RLOCK_URL`, or a file and its line. Null for the default.
    store_source: Option<String>,
    /// The settings that the run takes from the config file, as in the JSON of `doctor`.
    settings: Vec<SettingView>,
    /// The ID of --once or --once-per.
    id: Option<String>,
    /// The number of the attempt at that ID, if the command would start.
    attempt: Option<u32>,
    /// When the job's next period begins.
    next_at: Option<String>,
    /// The warnings that concern the verdict, as messages.
    notes: Vec<String>,
    /// `next_at` in the job's time zone.
    #[serde(skip)]
    next: Option<String>,
}

impl DryRunView {
    pub(crate) fn new(
        forecast: &Forecast,
        settings: &Settings,
        (run, origins): (&RunSettings, &Origins),
        mut notes: Vec<String>,
    ) -> Self {
        notes.extend(reservations(forecast, run, settings.store.timeout));
        let (verdict, code) = match forecast {
            Forecast::Start { .. } => (VerdictName::Start, None),
            Forecast::Wait(_) => (VerdictName::Wait, None),
            Forecast::NotRun { code: 0, .. } => (VerdictName::Skip, Some(0)),
            Forecast::NotRun { code, .. } => (VerdictName::GiveUp, Some(*code)),
            Forecast::Refusal(error) => (VerdictName::Refused, Some(error.code.number())),
            Forecast::Unknown(_) => (VerdictName::Unknown, None),
        };
        let next = run.next_period();
        Self {
            v: 1,
            verdict,
            why: why(forecast, run),
            code,
            error: if let Forecast::Refusal(it) | Forecast::Unknown(it) = forecast {
                Some(it.to_string())
            } else {
                None
            },
            keys: run.keys.iter().map(ToString::to_string).collect(),
            store: settings.store.url.name(),
            store_source: origins.store.clone(),
            settings: origins.settings.iter().map(SettingView::new).collect(),
            id: run.once.as_ref().map(|once| once.work.id.clone()),
            attempt: if let Forecast::Start { attempt, .. } = forecast { *attempt } else { None },
            next_at: next.as_ref().map(|(at_ms, _)| instant(*at_ms)),
            notes,
            next: next.map(|(at_ms, zone)| boundary(at_ms, zone)),
        }
    }

    pub(crate) fn print(&self, is_json: bool) -> anyhow::Result<()> {
        let text = if is_json { safe_json(&serde_json::to_string(self)?) + "\n" } else { self.text() };
        Ok(print(&text)?)
    }

    fn text(&self) -> String {
        let with_code =
            |verdict: &str| self.code.map_or(String::from(verdict), |code| format!("{verdict} (exit code {code})"));
        let verdict = match self.verdict {
            VerdictName::Start => "would start".into(),
            VerdictName::Wait => "would wait".into(),
            VerdictName::Skip => "would skip".into(),
            VerdictName::GiveUp => with_code("would give up"),
            VerdictName::Refused => with_code("would be refused"),
            VerdictName::Unknown => "cannot tell".into(),
        };
        let source = self.store_source.as_ref().map_or("the default".into(), |source| format!("from {source}"));

        let mut facts: Vec<_> = self.notes.iter().map(|note| ("note", note.clone())).collect();
        facts.push(("store", format!("{}, {source}", self.store)));
        facts.extend(
            self.settings.iter().map(|it| ("config", format!("{} = {}, from {}", it.name, it.value, it.source))),
        );
        facts.extend(self.id.clone().map(|id| ("id", id)));
        facts.extend(self.next.clone().map(|next| ("next", next)));

        let lines = facts.iter().map(|(name, text)| format!("  {name:<7}{text}"));
        [format!("{verdict}: {}", self.why)].into_iter().chain(lines).map(|line| escape(&line) + "\n").collect()
    }
}

fn why(forecast: &Forecast, run: &RunSettings) -> String {
    match forecast {
        Forecast::Start { attempt, is_nested, has_company } => {
            let lock = match (is_nested, has_company, run.keys.len()) {
                (true, _, 1) => "an enclosing rlock has the lock",
                (true, ..) => "an enclosing rlock has a key, and any other is free",
                (_, true, _) => "the lock has room for another holder",
                (.., 1) => "the key is free",
                _ => "the keys are free",
            };
            let work = attempt.map(|attempt| format!(", and {}", open_work(run, attempt))).unwrap_or_default();
            format!("{lock}{work}")
        }
        Forecast::Wait(hindrance @ Hindrance::Grace(_)) | Forecast::NotRun { hindrance, .. } => hindrance.text(run),
        Forecast::Wait(hindrance) => {
            let limit =
                run.wait.filter(|wait| !wait.is_zero()).map(|wait| format!("; it gives up after {}", short(wait)));
            hindrance.text(run) + &limit.unwrap_or_default()
        }
        // The whole message follows on stderr.
        Forecast::Refusal(error) => {
            error.text.trim_start_matches(NOT_RUN).split("; ").next().unwrap_or_default().into()
        }
        Forecast::Unknown(_) => "the store does not let this login read the key's state".into(),
    }
}

/// What the verdict leaves out: a warning about the holder, and the timers that may change the outcome.
fn reservations(forecast: &Forecast, run: &RunSettings, store_timeout: Duration) -> Vec<String> {
    let mut notes = Vec::new();
    if let Forecast::NotRun { hindrance: Hindrance::Held { held, .. }, .. } = forecast
        && let Some(most) = run.warn_held.filter(|most| held.is_held_longer_than(*most))
    {
        notes.push(format!("that is longer than --warn-held {}, so the run would print a warning", short(most)));
    }
    if matches!(forecast, Forecast::Wait(Hindrance::Grace(left)) if *left > store_timeout) {
        notes.push(format!(
            "that is longer than --store-timeout {}, after which the run may exit 69",
            short(store_timeout)
        ));
    }
    if !run.jitter.is_zero() {
        notes.push(format!(
            "--jitter delays the run by up to {}, and the verdict may change by then",
            short(run.jitter)
        ));
    }
    notes
}

/// Says why `--once` lets this `attempt` start.
fn open_work(run: &RunSettings, attempt: u32) -> String {
    let work = work(run);
    match attempt {
        _ if run.once.as_ref().is_some_and(|once| once.work.again) => format!("--again runs {work} anew"),
        1 => format!("{work} is not done yet"),
        _ => format!("this is attempt {attempt} at {work}"),
    }
}

impl Hindrance {
    fn text(&self, run: &RunSettings) -> String {
        match self {
            Self::Held { key, held, queue, ahead } => {
                let place = if *queue == BusyIn::LocalFirst { " (on this host, for --local-first)" } else { "" };
                let ahead = if *ahead == 0 { String::new() } else { format!("; {} first", waiting(*ahead)) };
                format!("{}{place}{ahead}", busy::is_held_in(*queue, key.as_str(), held))
            }
            Self::QueueFull(key, count) => {
                format!("{} for {}, which is more than --max-queue", waiting(*count), ticked(key.as_str()))
            }
            Self::Superseded(key, successor) => {
                busy::superseded_by(key.as_str(), run.build, &Owner::from_members(successor))
            }
            Self::Record(record) => {
                let state = match record.attempts {
                    _ if record.is_closed() => "was skipped for a new schedule".into(),
                    _ if record.done => "was done".into(),
                    1 => "has used up its only attempt".into(),
                    count => format!("has used up its {count} attempts, the last"),
                };
                format!("{} {state} {}", work(run), place_and_time(record, run))
            }
            Self::NewSchedule => format!("the schedule is new to the job, so it does not catch up {}", work(run)),
            Self::Attempt(record) => {
                format!("{} is running under the same lock, begun {}", work(run), place_and_time(record, run))
            }
            Self::Grace(left) => {
                format!("the store is new or has just restarted, and grants no lock for another {}", short(*left))
            }
        }
    }
}

fn waiting(count: usize) -> String {
    if count == 1 { "1 other run waits".into() } else { format!("{count} other runs wait") }
}

/// The start of the period that the run's ID names, in the job's time zone.
fn period_start(run: &RunSettings) -> Option<String> {
    let once = run.once.as_ref()?;
    let zone = &once.invocation.zone;
    let start_ms = once.period_begins_ms.or_else(|| Some(Interval::named(&once.work.id, zone)?.start_ms()))?;
    Some(without_zone(&boundary(start_ms, zone.clone())))
}

/// Names the run's ID, as in `the period from 2027-03-01 02:30`.
fn work(run: &RunSettings) -> String {
    let id = || format!("ID {}", ticked(run.once.as_ref().map_or("", |once| &once.work.id)));
    period_start(run).map_or_else(id, |start| format!("the period from {start}"))
}

/// Says where and when `record` was written, as in `on web1 at 02:41`. The date is left out if it is the period's.
fn place_and_time(record: &OnceRecord, run: &RunSettings) -> String {
    let zone = run.once.as_ref().map_or(TimeZone::UTC, |once| once.invocation.zone.clone());
    let in_full = minute_in(record.at_ms, Some(zone));
    let time = without_zone(&in_full);
    let time = match (period_start(run), time.split_once(' ')) {
        (Some(start), Some((date, minute))) if start.starts_with(date) => minute.into(),
        (Some(_), _) => time,
        (None, _) => in_full,
    };
    format!("on {} at {time}", shown(&record.host, 64))
}

/// Formats the start of a period, as in `2027-03-01 02:30 CET`, with its seconds if it has any.
fn boundary(at_ms: u64, zone: TimeZone) -> String {
    let time = minute_in(at_ms, Some(zone));
    match (at_ms / 1000 % 60, time.rsplit_once(' ')) {
        (seconds @ 1.., Some((minute, zone))) => format!("{minute}:{seconds:02} {zone}"),
        _ => time,
    }
}

fn without_zone(time: &str) -> String {
    time.split(' ').take(2).collect::<Vec<_>>().join(" ")
}
