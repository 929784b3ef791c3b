//! What a run has cause to say about its ID, and the records by which a job's ticks say each thing once.

use std::time::Duration;

use jiff::civil::DateTime;

use super::job::{JobNote, Likeness, digest};
use super::{FORMAT, JobRecord, OnceRecord};
use crate::claim::ClaimId;
use crate::clock::ms;

/// Begins the stored ID of a mark. No other has this tab.
const MARK: &str = "doubt\tsaid=";
const DAY_MS: u64 = 24 * 3600 * 1000;
/// A doubt is new again once it has not come up for this long, and for two periods.
const REMEMBERED_FOR: Duration = Duration::from_millis(8 * DAY_MS);
/// By how much the clocks of a host and of the store may differ without remark.
const TOLERATED_SKEW_MS: u64 = 5 * 60 * 1000;

/// Why a run may be dropped or repeated against its author's will.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ambiguity {
    /// This program has made the record that refuses the run.
    OtherProgram(String),
    OtherArguments(String),
    /// That record was written this many milliseconds before its period.
    Early(u64),
    /// A run around this one has `--again`.
    OuterAgain,
    /// Why the scheduler may have meant another period.
    OtherPeriod(String),
    /// The ID of another schedule counts for the period, which ends at the local time `next`.
    Counted {
        other_id: String,
        next: DateTime,
    },
    /// This ID of another schedule is done, but the command runs.
    NotCounted(String),
    /// A warning about the options, which holds whether or not the command runs.
    Setting(String),
}

impl Ambiguity {
    /// What stays the same when the doubt comes up again.
    pub(super) fn subject(&self) -> String {
        match self {
            Self::OtherProgram(cmd) => format!("program {cmd}"),
            Self::OtherArguments(_) => "arguments".into(),
            Self::Early(_) => "early".into(),
            Self::OuterAgain => "again".into(),
            Self::Counted { next, .. } => format!("counted {next}"),
            Self::NotCounted(id) => format!("not counted {id}"),
            Self::OtherPeriod(text) | Self::Setting(text) => text.clone(),
        }
    }
}

impl JobNote {
    /// Why `record` may not stand for the run that it refuses.
    pub(super) fn ambiguity(&self, record: &JobRecord) -> Option<Ambiguity> {
        let other = record.job.as_ref()?;
        match self.likeness(record) {
            Likeness::Other => Some(Ambiguity::OtherProgram(other.cmd.clone())),
            Likeness::Unsure => Some(Ambiguity::OtherArguments(other.cmd.clone())),
            Likeness::Same => {
                other.begins_ms?.checked_sub(record.at_ms).filter(|ms| *ms > TOLERATED_SKEW_MS).map(Ambiguity::Early)
            }
        }
    }
}

/// The record that a doubt has come up. Its round is the day, so that it is written once a day at most.
pub(crate) struct WarningRecord {
    pub(crate) record: JobRecord,
    remembered_days: u32,
}

impl WarningRecord {
    /// `words` name the job and the doubt. `keep` is that of the job's records.
    pub(crate) fn new(words: &[&str], claim: ClaimId, host: &str, now_ms: u64, keep: Duration) -> Self {
        let days = |ms: u64| u32::try_from(ms / DAY_MS).unwrap_or(u32::MAX);
        let remembered_ms = ms(keep.max(REMEMBERED_FOR));
        let record = OnceRecord {
            rlock: FORMAT,
            id: format!("{MARK}{:016x}", u64::from_be_bytes(digest(words.iter().map(|word| word.as_bytes())))),
            round: days(now_ms),
            done: true,
            attempts: 1,
            claim,
            host: host.into(),
            // Earlier releases show the latest record as the job's last success.
            at_ms: 1,
            keep_ms: now_ms.saturating_add(remembered_ms),
        };
        Self { record: record.into(), remembered_days: days(remembered_ms) }
    }

    /// Whether the doubt is still known from the `stored` mark.
    pub(crate) fn is_known_from(&self, stored: &JobRecord) -> bool {
        self.record.round.saturating_sub(stored.round) <= self.remembered_days
    }
}

/// Whether this stored ID is that of a [`WarningRecord`].
pub(crate) fn is_warning_record(id: &str) -> bool {
    id.starts_with(MARK)
}
