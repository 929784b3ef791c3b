//! The notices of `--once`. Each follows the name of its key.

use super::Level;
use crate::job::once::OnceRecord;
use crate::job::once::ambiguity::Ambiguity;
use crate::job::once::attempt::{Objection, Rival, WallClocks};
use crate::job::once::job::{LONGEST_NAME, StoredId};
use crate::job::schedule::period::is_period;
use crate::key::Key;
use crate::report::job::options_of;
use crate::report::phrases::brief_id;
use crate::store::StoreError;
use crate::suggestion::{self, key_options};
use crate::text::{instant_in_seconds, short_ms, shown};

const AGAIN: &str = "--again runs it anyway";

/// A message about a run's `--once` ID.
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum OnceNotice<'a> {
    AlreadyDone(&'a OnceRecord),
    NoAttemptsLeft(&'a OnceRecord),
    NotRecorded {
        id: &'a str,
        why: NotRecorded<'a>,
    },
    /// Like `AlreadyDone`, but always printed: on a terminal or in a deploy, somebody expects the command to run.
    DoneInView(&'a OnceRecord),
    /// The run is skipped because of this record, which may belong to another job or period. The strings say why.
    Ambiguous(&'a OnceRecord, &'a [String]),
    Awaited(&'a OnceRecord),
    StillRuns(&'a OnceRecord),
    RetryCannotSupersede,
    /// The command starts, but may repeat work that is done. The string says why.
    RunsDespite(&'a str),
    /// Like `NoAttemptsLeft`, but always printed.
    NoAttemptsInView(&'a OnceRecord),
    /// The period of this record began before its schedule was installed. The strings say what follows from that.
    NotCaughtUp(&'a OnceRecord, &'a [String]),
    /// The run on these keys fails.
    Objected(&'a Objection, &'a [Key]),
}

/// Why no success was recorded for a command that exited with 0.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum NotRecorded<'a> {
    Stopped,
    NotHeld,
    Overtaken,
    Unconfirmed(&'a StoreError),
}

impl OnceNotice<'_> {
    pub(super) fn level(&self) -> Level {
        match self {
            Self::AlreadyDone(_) => Level::Verbose,
            Self::Awaited(_) => Level::Waiting,
            Self::NoAttemptsLeft(_) | Self::StillRuns(_) => Level::Busy,
            _ => Level::Always,
        }
    }

    /// See [`super::Notice::hint`].
    pub(super) fn hint(&self) -> Option<&'static str> {
        matches!(*self, Self::AlreadyDone(record) | Self::DoneInView(record) if names_period(&record.id))
            .then_some(AGAIN)
    }

    /// Whether the message says why the command has not started.
    pub(super) fn is_not_run(&self) -> bool {
        !matches!(self, Self::NotRecorded { .. } | Self::Awaited(_) | Self::RetryCannotSupersede | Self::RunsDespite(_))
    }

    pub(super) fn text(&self) -> String {
        let runs = |record: &OnceRecord| format!("{} is running under the same claim", named(&record.id));
        match *self {
            Self::AlreadyDone(record) | Self::DoneInView(record) if names_period(&record.id) => state(record),
            // The run may be a rollback in CI, whose log is all that anybody sees.
            Self::AlreadyDone(record) | Self::DoneInView(record) => format!("{} ({AGAIN})", state(record)),
            Self::NotCaughtUp(record, why) => {
                format!("{} is skipped; {}", named(&record.id), why.join(", and "))
            }
            Self::NoAttemptsLeft(record) | Self::NoAttemptsInView(record) => format!(
                "{} (to retry it, omit --attempts, or pass --unset attempts if the config file has it)",
                state(record)
            ),
            Self::Ambiguous(record, ambiguities) => {
                format!("{}, but {}", state(record), ambiguities.join(", and "))
            }
            Self::Objected(objection, keys) => objection.text(keys),
            Self::RunsDespite(ambiguity) => format!("the command runs, but {ambiguity}"),
            Self::NotRecorded { id, why } => {
                format!("the command exited with 0, but {} {}; it may run again", named(id), why.text())
            }
            Self::Awaited(record) => format!("waiting for its result: {}", runs(record)),
            Self::StillRuns(record) => format!("{} (a longer --wait awaits its result)", runs(record)),
            Self::RetryCannotSupersede => "--supersede has no effect, since the run has waited for an earlier attempt \
                                           at its ID; pass the build's number, as in --supersede=42"
                .into(),
        }
    }
}

fn ticked(stored_id: &str) -> String {
    format!("`{}`", brief_id(StoredId::parse(stored_id)))
}

fn names_period(stored_id: &str) -> bool {
    is_period(StoredId::parse(stored_id).id)
}

/// An ID with its noun, since a bare one reads like the name of a program.
fn named(stored_id: &str) -> String {
    format!("{} {}", if names_period(stored_id) { "period" } else { "ID" }, ticked(stored_id))
}

fn state(record: &OnceRecord) -> String {
    let what = match record.attempts {
        _ if record.is_closed() => "was skipped for a new schedule".into(),
        _ if record.done => "was done".into(),
        1 => "has no success after 1 attempt, the last".into(),
        count => format!("has no success after {count} attempts, the last"),
    };
    format!("{} {what} on {} at {}", named(&record.id), shown(&record.host, 64), instant_in_seconds(record.at_ms))
}

impl Ambiguity {
    /// Returns the warning as a dry run shows it, for a run that would start or else skip.
    pub(crate) fn note(&self, would_start: bool) -> String {
        let text = self.text();
        if would_start && !matches!(self, Self::Setting(_)) { OnceNotice::RunsDespite(&text).text() } else { text }
    }

    /// Returns the warning's text, worded to follow "but" or a semicolon. Only the text of a `Setting` is a message
    /// of its own.
    pub(crate) fn text(&self) -> String {
        // Advise `--name` only for a different job: under a new name no ID is done, so the same job would repeat.
        let advice = "only if this is a different job, pass --name NAME";
        match self {
            Self::OtherProgram(cmd) => format!("`{}` made that record ({advice})", shown(cmd, LONGEST_NAME)),
            Self::OtherArguments(cmd) => {
                format!("`{}` made that record with another command line ({advice})", shown(cmd, LONGEST_NAME))
            }
            Self::NotCaughtUp(next) => format!(
                "a new cron expression does not catch up, so it next runs at {} (to run it now, repeat it with --again)",
                next.strftime("%F %R %Z")
            ),
            Self::Moved(next) => format!(
                "the run that the job has missed belongs to the next time of its edited schedule, so it runs at {}",
                next.strftime("%F %R %Z")
            ),
            Self::Unrecorded => "the store has no record of whether it ran, so the job is overdue (if it has not run, \
                                 start its usual command with --again)"
                .into(),
            Self::DoneWithoutName => {
                "that was before the job had a --name (if this is a different job, pass --again this once)".into()
            }
            Self::DoneByFormerLine(id) => {
                format!("that was for {}, under the job's earlier schedule or name ({AGAIN})", named(id))
            }
            Self::NotCounted(id) => format!(
                "under a new schedule; it last succeeded for {} of another schedule (if you have edited the schedule, \
                 change nothing; if these are two jobs, give each its own --name; see: man rlock-once, Naming a job)",
                named(id)
            ),
            Self::OtherPeriod(text) | Self::Setting(text) => text.clone(),
            Self::OuterAgain => "the run around it has --again (to run this too, add ${RLOCK_AGAIN:+--again})".into(),
            Self::Early(ms) => format!(
                "that was {} before its period (check the clocks of that host and the store; if the job is still due, --again runs it)",
                short_ms(*ms)
            ),
        }
    }
}

impl Objection {
    fn text(&self, keys: &[Key]) -> String {
        let advice = "correct the wrong clock, or pass --again to run it anyway";
        match self {
            Self::TakenId(rival @ Rival { record, .. }) => {
                let keys = key_options(&keys.iter().map(Key::as_str).collect::<Vec<_>>());
                let run = format!("run {keys} {}", options_of(None, StoredId::parse(&record.id).id));
                format!(
                    "{}, but by {}; if this is a different job, pass --name NAME, and if it is the same, \
                     mark the ID with: {} --again -- true",
                    state(record),
                    rival.text(),
                    suggestion::command(&run, &[])
                )
            }
            Self::TakenPeriod(rival) => format!(
                "{} has again taken the period {} from this job; if they are two jobs, pass --name NAME, and \
                 if they are one job, it needs the same name on every host (see: man rlock-once, Naming a job)",
                rival.text(),
                ticked(&rival.record.id)
            ),
            Self::OtherPeriod(WallClocks { host_ms, store_ms }) => format!(
                "this host's clock says {}, but the store's says {}, which is in another period; {advice}",
                instant_in_seconds(*host_ms),
                instant_in_seconds(*store_ms)
            ),
            Self::DatedAhead(record, WallClocks { store_ms, .. }) => {
                format!("{}, but it is only {} now; {advice}", state(record), instant_in_seconds(*store_ms))
            }
        }
    }
}

impl Rival {
    fn text(&self) -> String {
        let program = shown(self.record.job.as_ref().map_or("", |job| &job.cmd), LONGEST_NAME);
        format!("`{program}`{}", if self.has_same_program { " with another command line" } else { "" })
    }
}

impl NotRecorded<'_> {
    fn text(self) -> String {
        let why = match self {
            Self::Stopped => "a signal has interrupted it",
            Self::NotHeld => "its lock was not held to the end",
            Self::Overtaken => "another attempt has begun meanwhile",
            Self::Unconfirmed(error) => return format!("is not known to be recorded as done ({error})"),
        };
        format!("is not recorded as done, since {why}")
    }
}
