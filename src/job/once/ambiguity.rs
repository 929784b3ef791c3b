//! Warnings that `--once` may skip or repeat a run unexpectedly, and the records that keep scheduled runs from
//! repeating a warning.
//!
//! Even with `--skip`, a skipped run warns if its scheduler may have meant another period.

use std::time::Duration;

use jiff::ZonedDateTime;

use super::job::{JobMatch, JobNote, digest};
use super::{FORMAT, OnceRecord};
use crate::claim::ClaimId;
use crate::clock::ms;

/// The prefix of a warning record's stored ID. A user's ID cannot contain the tab, so IDs never collide.
const WARNING_PREFIX: &str = "doubt\tsaid=";
const DAY_MS: u64 = 24 * 3600 * 1000;
/// A warning is printed again once its cause has been absent for this long, and for at least two periods.
const REMEMBERED_FOR: Duration = Duration::from_millis(8 * DAY_MS);
/// The largest difference between a host's clock and the store's that causes no warning.
const TOLERATED_SKEW_MS: u64 = 5 * 60 * 1000;

/// A reason to warn that a run may be skipped or repeated against the user's intent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ambiguity {
    /// The record that skips the run was written for a different program, with this name.
    OtherProgram(String),
    OtherArguments(String),
    /// The record that skips the run was written this many milliseconds before its period began.
    Early(u64),
    /// An enclosing run has `--again`.
    OuterAgain,
    /// The scheduler may have meant another period, for this reason.
    OtherPeriod(String),
    /// This run has closed the period, since its cron expression is new. The next period begins at this time.
    NotCaughtUp(ZonedDateTime),
    /// The same, and the run that the job has missed belongs to that time.
    Moved(ZonedDateTime),
    /// This run has closed the period, since the store has no record of it.
    Unrecorded,
    /// The record that skips the run is a success from before the job had a name.
    DoneWithoutName,
    /// The record that skips the run is the success of the job's former line, for this ID.
    DoneByFormerLine(String),
    /// The job succeeded for this ID under another `--once-per` schedule. That does not count, so the command runs.
    NotCounted(String),
    /// A warning about the options, which applies whether or not the command runs.
    Setting(String),
}

impl Ambiguity {
    /// A stable text that identifies this warning across runs. `None` if only one run can give it, or it is manual.
    pub(super) fn subject(&self) -> Option<String> {
        Some(match self {
            Self::OtherProgram(cmd) => format!("program {cmd}"),
            Self::OtherArguments(_) => "arguments".into(),
            Self::Early(_) => "early".into(),
            Self::NotCounted(id) => format!("not counted {id}"),
            Self::OtherPeriod(text) | Self::Setting(text) => text.clone(),
            Self::OuterAgain
            | Self::NotCaughtUp(_)
            | Self::Moved(_)
            | Self::Unrecorded
            | Self::DoneWithoutName
            | Self::DoneByFormerLine(_) => {
                return None;
            }
        })
    }

    /// Whether this run has closed its period.
    pub(crate) fn is_of_closure(&self) -> bool {
        matches!(self, Self::NotCaughtUp(_) | Self::Moved(_) | Self::Unrecorded)
    }
}

impl JobNote {
    /// Returns a reason to suspect that `record`, which skips this run, belongs to another job or period.
    pub(super) fn ambiguity(&self, record: &OnceRecord) -> Option<Ambiguity> {
        let other = record.job.as_ref()?;
        match self.match_record(record) {
            JobMatch::Other if other.is_mark() => None,
            JobMatch::Other => Some(Ambiguity::OtherProgram(other.cmd.clone())),
            JobMatch::Unsure => Some(Ambiguity::OtherArguments(other.cmd.clone())),
            // The former line may have done the work before this period began.
            JobMatch::Same if other.former.is_some() => None,
            JobMatch::Same => {
                other.begins_ms?.checked_sub(record.at_ms).filter(|ms| *ms > TOLERATED_SKEW_MS).map(Ambiguity::Early)
            }
        }
    }
}

/// A stored record that suppresses repeats of a warning. Its `round` is the day number, so it is written at most once a
/// day.
pub(crate) struct WarningRecord {
    pub(crate) record: OnceRecord,
    remembered_days: u32,
}

impl WarningRecord {
    /// Creates the record for the job and warning that `words` identify. `keep` is the retention time of the job's
    /// records.
    pub(crate) fn new(words: &[&str], claim: ClaimId, host: &str, now_ms: u64, keep: Duration) -> Self {
        let days = |ms: u64| u32::try_from(ms / DAY_MS).unwrap_or(u32::MAX);
        let remembered_ms = ms(keep.max(REMEMBERED_FOR));
        let record = OnceRecord {
            rlock: FORMAT,
            id: format!(
                "{WARNING_PREFIX}{:016x}",
                u64::from_be_bytes(digest(words.iter().map(|word| word.as_bytes())))
            ),
            round: days(now_ms),
            done: true,
            attempts: 1,
            claim,
            host: host.into(),
            // Backdate this record of a warning, or older rlock versions would show it as the job's last success.
            at_ms: 1,
            keep_ms: now_ms.saturating_add(remembered_ms),
            job: None,
        };
        Self { record, remembered_days: days(remembered_ms) }
    }

    /// Whether the `stored` warning record is recent enough to suppress the warning.
    pub(crate) fn is_known_from(&self, stored: &OnceRecord) -> bool {
        self.record.round.saturating_sub(stored.round) <= self.remembered_days
    }
}

/// Whether this stored ID belongs to a [`WarningRecord`].
pub(crate) fn is_warning_record(id: &str) -> bool {
    id.starts_with(WARNING_PREFIX)
}
