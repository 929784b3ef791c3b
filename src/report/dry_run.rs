//! What `run --dry-run` prints: the verdict, its reason, and the facts by which to judge it.

use std::time::Duration;

use jiff::tz::TimeZone;
use serde::Serialize;

use super::doctor::SettingView;
use super::job::minute_in;
use super::notice::{BusyIn, busy};
use super::{print, ticked};
use crate::claim::Owner;
use crate::exit::Error;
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
    /// The run would end with `code`, if that is known, without starting its command.
    NotRun {
        hindrance: Hindrance,
        code: Option<u8>,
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
    /// Why the store takes no writes.
    NoWrites(String),
}

/// What a run would do.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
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
    /// start, wait, skip if the run would exit 0 without starting its command, give_up, refused, or unknown if the
    /// store does not let this login read.
    verdict: Verdict,
    /// The reason for the verdict, as a message.
    why: String,
    /// The exit code of a run that would skip, give up or be refused, if it is known.
    code: Option<u8>,
    /// The message of a run that would be refused, or of the store if the verdict is unknown.
    error: Option<String>,
    /// The run's keys.
    keys: Vec<String>,
    /// The store's name, without a login.
    store: String,
    /// What has named the store: --url, RLOCK_URL, or FILE:LINE. Null for the default.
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
        notes: Vec<String>,
    ) -> Self {
        let (verdict, code) = match forecast {
            Forecast::Start { .. } => (Verdict::Start, None),
            Forecast::Wait(_) => (Verdict::Wait, None),
            Forecast::NotRun { code: Some(0), .. } => (Verdict::Skip, Some(0)),
            Forecast::NotRun { code, .. } => (Verdict::GiveUp, *code),
            Forecast::Refusal(error) => (Verdict::Refused, Some(error.code.number())),
            Forecast::Unknown(_) => (Verdict::Unknown, None),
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
            next: next.map(|(at_ms, zone)| minute_in(at_ms, Some(zone))),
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
            Verdict::Start => "would start".into(),
            Verdict::Wait => "would wait".into(),
            Verdict::Skip => "would skip".into(),
            Verdict::GiveUp => with_code("would give up"),
            Verdict::Refused => with_code("would be refused"),
            Verdict::Unknown => "cannot tell".into(),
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
                (true, ..) => "an enclosing rlock has the lock",
                (_, true, _) => "the lock has room for another holder",
                (.., 1) => "the key is free",
                _ => "the keys are free",
            };
            let work = attempt.map(|attempt| format!(", and {}", open_work(run, attempt))).unwrap_or_default();
            let delay = Some(run.jitter).filter(|most| !most.is_zero());
            let delay = delay.map(|most| format!("; --jitter delays the start by up to {}", short(most)));
            format!("{lock}{work}{}", delay.unwrap_or_default())
        }
        Forecast::Wait(hindrance @ Hindrance::Grace(_)) | Forecast::NotRun { hindrance, .. } => hindrance.text(run),
        Forecast::Wait(hindrance) => {
            let limit =
                run.wait.filter(|wait| !wait.is_zero()).map(|wait| format!("; it gives up after {}", short(wait)));
            hindrance.text(run) + &limit.unwrap_or_default()
        }
        // The whole message follows on stderr.
        Forecast::Refusal(error) => error.text.split("; ").next().unwrap_or_default().into(),
        Forecast::Unknown(_) => "the store does not let this login read the key's state".into(),
    }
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
            Self::NoWrites(why) => format!("the store refuses writes: {why}"),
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
    Some(without_zone(start_ms, zone))
}

/// Names the run's ID, as in `the period from 2027-03-01 02:30`.
fn work(run: &RunSettings) -> String {
    let id = || ticked(run.once.as_ref().map_or("", |once| &once.work.id));
    period_start(run).map_or_else(id, |start| format!("the period from {start}"))
}

/// Says where and when `record` was written, as in `on web1 at 02:41`. The date is left out if it is the period's.
fn place_and_time(record: &OnceRecord, run: &RunSettings) -> String {
    let zone = run.once.as_ref().map_or(TimeZone::UTC, |once| once.invocation.zone.clone());
    let time = without_zone(record.at_ms, &zone);
    let time = match (period_start(run), time.split_once(' ')) {
        (Some(start), Some((date, minute))) if start.starts_with(date) => minute.into(),
        (Some(_), _) => time,
        (None, _) => minute_in(record.at_ms, Some(zone)),
    };
    format!("on {} at {time}", shown(&record.host, 64))
}

fn without_zone(at_ms: u64, zone: &TimeZone) -> String {
    minute_in(at_ms, Some(zone.clone())).split(' ').take(2).collect::<Vec<_>>().join(" ")
}
