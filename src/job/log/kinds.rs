//! The kinds of event, result and cause that a log entry can have.

use serde::{Deserialize, Serialize};

/// The kind of event in a log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogEvent {
    /// The key was granted.
    Acquired,
    /// The holder was removed.
    Released,
    /// A renewal put back a claim that the store had lost.
    Restored,
    /// The lease expired.
    Lost,
    /// force-release revoked the claim.
    #[serde(rename = "condemned")]
    Revoked,
    /// A run reported its own end.
    #[default]
    Finished,
    /// `retire` with an option ended the jobs and failures that the entry lists.
    Dismissed,
    /// `freeze` or `unfreeze` set the end of a freeze.
    Frozen,
    /// Processes keep a lock after its command or its CI job has ended.
    Outlived,
    /// `retire` ended all of the key's expectations and failures.
    Retired,
    /// A run that had adopted the claim of an `acquire` ended.
    Step,
    /// An event of a newer rlock.
    #[serde(untagged)]
    Other(String),
}

/// How a run ended. The store counts each key's runs by this result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunResult {
    /// The command exited with 0 under its lock.
    Succeeded,
    /// The command failed, or the run ended in an error or a signal.
    Failed,
    /// The lock was not obtained.
    Busy,
    /// The lease was lost, or rlock was killed.
    Lost,
    /// force-release took the key away.
    ForceReleased,
    /// The lock was released without an exit code, as after acquire.
    #[serde(other)]
    Released,
}

/// What users are shown as the result of a run. The log stores a run that was already done as busy, with an outcome of
/// its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunVerdict {
    /// `--once` found its ID done.
    AlreadyDone,
    /// The stored result of any run that was not skipped for a done `--once` ID.
    #[serde(untagged)]
    Result(RunResult),
}

impl RunVerdict {
    /// All verdicts, in the order in which the metrics list them.
    pub(crate) const ALL: [Self; 7] = [
        Self::Result(RunResult::Succeeded),
        Self::Result(RunResult::Failed),
        Self::Result(RunResult::Busy),
        Self::Result(RunResult::Lost),
        Self::Result(RunResult::ForceReleased),
        Self::Result(RunResult::Released),
        Self::AlreadyDone,
    ];
}

/// Why a run ended as it did, where its outcome and exit code do not show that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The run was busy because `--wait` ran out.
    TimedOut,
    /// The run was busy because `--attempts` were used up.
    NoAttemptsLeft,
    /// The run was busy because another with `--supersede` took its place. This is also its outcome.
    Superseded,
    /// The run was busy because the key was frozen.
    Frozen,
    /// A stop signal reached the running command, so it failed whatever its exit code.
    Stopped,
    /// The run was skipped because a new cron expression does not catch up.
    NewSchedule,
    /// The run was refused for a placeholder, a stray character or an empty part in its key, ID, name or store's path.
    UnusableName,
    /// The run was refused because its `-c` is empty.
    EmptyLine,
    /// The run was refused because /bin/sh would misread its line.
    BashSyntax,
    /// The run was refused because a pipe could hide a failure from `--once`.
    UncheckedPipe,
    /// The run was refused because another job without a name has its ID.
    UnnamedJob,
    /// The run was refused because the clocks disagree on its period.
    WrongClock,
    /// The run was skipped, but its shell has emptied the file after `>`. Only the log has this cause.
    EmptiedStdout,
    /// A cause of a newer rlock.
    #[serde(other)]
    Other,
}

impl Cause {
    /// Says why rlock refused the run, if it did. The entry may have a more exact reason.
    pub(crate) fn refusal(self) -> Option<&'static str> {
        Some(match self {
            Self::UnusableName => "its key, ID, name or store's path has a mistake",
            Self::EmptyLine => "its shell command is empty",
            Self::BashSyntax => "its shell command needs --shell bash",
            Self::UncheckedPipe => "its shell command has a pipe without pipefail",
            Self::UnnamedJob => "another command has taken its ID, so it needs a --name",
            Self::WrongClock => "a clock is wrong by more than an hour",
            _ => return None,
        })
    }
}
