//! The notices of `--once`. Each follows the name of its key.

use super::Level;
use crate::job::once::OnceRecord;
use crate::job::once::ambiguity::Ambiguity;
use crate::job::once::attempt::{Objection, Rival, WallClocks};
use crate::job::once::job::{LONGEST_NAME, StoredId};
use crate::key::Key;
use crate::report::job::options_of;
use crate::report::phrases::brief_id;
use crate::store::StoreError;
use crate::suggestion::{self, key_options};
use crate::text::{instant, short_ms, shown};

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

    pub(super) fn text(&self) -> String {
        let runs = |record: &OnceRecord| format!("{} is running under the same claim", ticked(&record.id));
        match *self {
            Self::AlreadyDone(record) | Self::DoneInView(record) => {
                format!("{}; not run (--again runs it anyway)", state(record))
            }
            Self::NotCaughtUp(record, why) => {
                format!("the run of {} is skipped; {}", ticked(&record.id), why.join(", and "))
            }
            Self::NoAttemptsLeft(record) | Self::NoAttemptsInView(record) => format!(
                "{}; not run (to retry it, omit --attempts, or give --unset attempts if the config file has it)",
                state(record)
            ),
            Self::Ambiguous(record, ambiguities) => {
                format!("{}; not run, but {}", state(record), ambiguities.join(", and "))
            }
            Self::Objected(objection, keys) => objection.text(keys),
            Self::RunsDespite(ambiguity) => format!("the command runs, but {ambiguity}"),
            Self::NotRecorded { id, why } => {
                format!("the command exited with 0, but {} {}; it may run again", ticked(id), why.text())
            }
            Self::Awaited(record) => format!("{}; waiting for its result", runs(record)),
            Self::StillRuns(record) => format!("{}; not run (a longer --wait awaits its result)", runs(record)),
            Self::RetryCannotSupersede => "--supersede has no effect, since the run has waited for an earlier attempt \
                                           at its ID; give the build's number, as in --supersede=42"
                .into(),
        }
    }
}

fn ticked(stored_id: &str) -> String {
    format!("`{}`", brief_id(StoredId::parse(stored_id)))
}

fn state(record: &OnceRecord) -> String {
    let what = match record.attempts {
        _ if record.is_closed() => "was skipped for a new schedule".into(),
        _ if record.done => "was done".into(),
        1 => "has no success after 1 attempt, the last".into(),
        count => format!("has no success after {count} attempts, the last"),
    };
    format!("{} {what} on {} at {}", ticked(&record.id), shown(&record.host, 64), instant(record.at_ms))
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
        let advice = "if this is the same job, change nothing; if it is a different job, give it --name NAME";
        match self {
            Self::OtherProgram(cmd) => format!("`{}` made that record ({advice})", shown(cmd, LONGEST_NAME)),
            Self::OtherArguments(cmd) => {
                format!("`{}` made that record with another command line ({advice})", shown(cmd, LONGEST_NAME))
            }
            Self::NotCaughtUp(next) => format!(
                "a cron expression that is new to the job does not catch up, so it next runs at {} (to run it now, \
                 start its usual command with --again)",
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
                format!(
                    "that was for {}, under the job's earlier schedule or name (--again runs it anyway)",
                    ticked(id)
                )
            }
            Self::NotCounted(id) => format!(
                "under a new schedule; it last succeeded for {} of another schedule (if you have edited the schedule, \
                 change nothing; if these are two jobs, give each its own --name; see: man rlock-once, Naming a job)",
                ticked(id)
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
        let advice = "not run; correct the wrong clock, or pass --again to run it anyway";
        match self {
            Self::TakenId(rival @ Rival { record, .. }) => {
                let keys = key_options(&keys.iter().map(Key::as_str).collect::<Vec<_>>());
                let run = format!("run {keys} {}", options_of(None, StoredId::parse(&record.id).id));
                format!(
                    "{}, but by {}; not run; if this is a different job, pass --name NAME, and if it is the same, \
                     mark the ID with: {} --again -- true",
                    state(record),
                    rival.text(),
                    suggestion::command(&run, &[])
                )
            }
            Self::TakenPeriod(rival) => format!(
                "{} has again taken the period {} from this job; not run; if they are two jobs, pass --name NAME, and \
                 if they are one job, it needs the same name on every host (see: man rlock-once, Naming a job)",
                rival.text(),
                ticked(&rival.record.id)
            ),
            Self::OtherPeriod(WallClocks { host_ms, store_ms }) => format!(
                "this host's clock says {}, but the store's says {}, which is in another period; {advice}",
                instant(*host_ms),
                instant(*store_ms)
            ),
            Self::DatedAhead(record, WallClocks { store_ms, .. }) => {
                format!("{}, but it is only {} now; {advice}", state(record), instant(*store_ms))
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
            Self::Stopped => "it was told to stop",
            Self::NotHeld => "its lock was not held to the end",
            Self::Overtaken => "another attempt has begun meanwhile",
            Self::Unconfirmed(error) => return format!("is not known to be recorded as done ({error})"),
        };
        format!("is not recorded as done, since {why}")
    }
}
