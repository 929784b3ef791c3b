//! The failures of the programs that run on a key without a `--name`. Nothing shows whether two such programs are one
//! job, so the success of one hides the failure of the other only after a day, when the morning check has seen it.
//!
//! `store/redis/lua/log.lua` has the same rule.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::claim::Limit;
use crate::exit::ExitKind;
use crate::job::jobs::{MOST_PROGRAMS, make_room};
use crate::job::once::job::MARK;
use crate::job::{Cause, LogEntry, RunResult};

/// For how long a failure outlasts the successes of other programs.
pub(crate) const OUTLASTS_MS: u64 = 24 * 3_600_000;

/// The last failure of each program, by its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct FailedPrograms(BTreeMap<String, FailedProgram>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct FailedProgram {
    at_ms: u64,
    /// The log entry. It is JSON text, because Lua would round its token.
    failure: String,
}

impl FailedPrograms {
    /// Applies the end of a run or step.
    pub(crate) fn add(&mut self, run: &LogEntry) {
        self.0.retain(|_, failed| run.at_ms < failed.at_ms.saturating_add(OUTLASTS_MS));
        self.retain(|failure| !run.makes_up_for(failure));
        if let Some(program) = run.failed_program() {
            self.0.remove(&program);
            make_room(&mut self.0, MOST_PROGRAMS, |failed| failed.at_ms);
            self.0.insert(program, FailedProgram { at_ms: run.at_ms, failure: run.to_json() });
        }
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        self.0.retain(|_, failed| failed.run().is_some_and(|run| is_kept(&run)));
    }

    pub(crate) fn failures(&self) -> impl Iterator<Item = LogEntry> {
        self.0.values().filter_map(FailedProgram::run)
    }
}

impl FailedProgram {
    fn run(&self) -> Option<LogEntry> {
        serde_json::from_slice(self.failure.as_bytes()).ok()
    }
}

impl LogEntry {
    /// The program of a failure without a name, or the name of a failed step, since a step counts for no job. `None` if
    /// any success should end the failure: a misspelled program never runs again, and a stop was somebody's decision.
    /// A job that was refused its ID has its own rule.
    fn failed_program(&self) -> Option<String> {
        let is_exempt = self.was_told_to_stop()
            || self.code == Some(ExitKind::NotFound.number())
            || self.cause() == Some(Cause::UnnamedJob);
        if !self.is_failure() || self.cannot_succeed() || is_exempt {
            return None;
        }
        let owner = self.owner()?;
        match owner.once_name {
            // No program has a slash in its name.
            Some(name) => self.is_step().then(|| format!("/{name}")),
            None => owner.cmd,
        }
    }

    pub(crate) fn program(&self) -> Option<String> {
        self.owner()?.cmd
    }

    /// Whether both runs have the same program, name and kind of lock.
    pub(crate) fn has_program_of(&self, other: &Self) -> bool {
        self.limit == other.limit && self.program() == other.program() && self.line().name() == other.line().name()
    }

    /// Whether this run has succeeded with the program or the ID of `failure`, or with `true`, or has marked a job's
    /// period as done. If both have names, those decide. A reader never does the work of a writer, and a step only that
    /// of an earlier claim's step.
    pub(crate) fn makes_up_for(&self, failure: &Self) -> bool {
        let is_lesser = self.limit == Some(Limit::SHARED) && failure.limit != self.limit;
        let has_succeeded = if self.is_step() {
            self.has_run_well() && failure.is_step() && failure.id != self.id
        } else {
            self.result == Some(RunResult::Succeeded)
        };
        if !has_succeeded || is_lesser {
            return false;
        }
        self.owner().zip(failure.owner()).is_some_and(|(own, failed)| {
            if own.once_name.is_some() && failed.once_name.is_some() {
                return own.once_name == failed.once_name;
            }
            let is_retry = failed.once.is_some() && (own.once == failed.once || !self.marked().is_empty());
            own.cmd == failed.cmd || own.cmd.as_deref() == Some(MARK) || is_retry && own.once_name.is_none()
        })
    }
}
