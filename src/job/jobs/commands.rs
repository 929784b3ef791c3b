//! What the hosts of a job without a name have started in its last two periods.
//!
//! Commands that differ are still one job, unless one host has them both. So these facts tell a second job from an
//! edit, from a rollout, and from arguments that vary by host or by run.

mod moves;
mod periods;

use serde::{Deserialize, Serialize};

use self::moves::Moves;
use self::periods::{CommandLine, LastPeriods};
use crate::job::schedule::period::is_period;
use crate::job::{Cause, LogEntry, Run, RunResult, is_default};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::job) struct Commands {
    periods: LastPeriods,
    #[serde(skip_serializing_if = "is_default")]
    moves: Moves,
    /// The present period's last skip of a line that may be losing to another line of its host again, as JSON text.
    #[serde(skip_serializing_if = "Option::is_none")]
    skip: Option<String>,
}

impl Commands {
    /// Notes a run of the job's own line, if that has no name and has the ID of a period.
    pub(in crate::job) fn add(&mut self, run: &Run<'_>) {
        if run.owner.once_name.is_some() {
            *self = Self::default();
            return;
        }
        let Some(id) = run.owner.once.as_deref().filter(|id| is_period(id)) else { return };
        let Some(line) = CommandLine::of(run) else { return };
        let (host, has_succeeded) = (run.host(), run.entry.result == Some(RunResult::Succeeded));

        // A long run may end after the next period has begun.
        if self.periods.earlier.id == id {
            self.periods.earlier.add(&host, &line, has_succeeded);
            return;
        }
        if self.periods.present.id != id {
            self.periods.begin(id);
            self.skip = None;
        }

        let replaced = self.replaced_program(&host, &line.program);
        self.periods.present.add(&host, &line, has_succeeded);
        let LastPeriods { earlier, present } = &self.periods;
        if let Some(replaced) = replaced.filter(|_| present.has_program(&host, &line.program)) {
            self.moves.add(&host, &replaced, &line.program);
        }
        self.moves.review(&host, &line.program, |program| [earlier, present].map(|it| it.has_program(&host, program)));

        if run.entry.is_skip() && self.periods.may_lose(&host, &line) {
            self.skip = Some(run.entry.to_json());
        }
    }

    /// The program that `host` has started last, if `program` is new to it.
    fn replaced_program(&self, host: &str, program: &str) -> Option<String> {
        let LastPeriods { earlier, present } = &self.periods;
        if present.has_program(host, program) || earlier.has_program(host, program) {
            return None;
        }
        Some(present.lines_of(host).last().or(earlier.lines_of(host).last())?.program.clone())
    }

    /// Whether the line of `run` has lost this period and the last to the same other line of its host.
    pub(in crate::job) fn has_lost_again(&self, run: &Run<'_>) -> bool {
        CommandLine::of(run).is_some_and(|line| self.periods.second_loss(&run.host(), &line).is_some())
    }

    /// Takes an earlier skip as a failure, once `latest` shows that its line has lost again. The skip could not know
    /// so itself, as when cron starts both lines in the same minute, and one finds the key busy.
    pub(in crate::job) fn take_lost_skip(&mut self, latest: &Run<'_>) -> Option<LogEntry> {
        let skip = LogEntry::from_json(self.skip.as_ref()?)?;
        let run = Run::of(&skip)?;
        let has_same_order = self.periods.second_loss(&run.host(), &CommandLine::of(&run)?)?;

        // Old and new on Monday, and new and old on Tuesday, are a canary that was rolled back. It is no canary if the
        // line has come back since, or the other line was running on its host.
        let is_beside = latest.host() == run.host() && latest.entry.began_ms() <= skip.at_ms;
        if !has_same_order && !is_beside {
            return None;
        }
        let has_same_program =
            run.owner.cmd.as_ref() == self.periods.present.done_by.as_ref().map(|winner| &winner.program);
        self.skip = None;
        Some(skip.with_cause(Some(Cause::UnnamedJob)).with_same_program(has_same_program))
    }

    /// Whether the two `programs` are one job, since a host other than `ignored` has gone from one to the other.
    pub(in crate::job) fn are_one_job(&self, programs: [&str; 2], ignored: Option<&str>) -> bool {
        self.moves.join(programs, ignored)
    }

    /// Whether `run` has the only line that its host has lately started for the job.
    pub(in crate::job) fn is_line_of_host(&self, run: &Run<'_>) -> bool {
        let (LastPeriods { earlier, present }, host) = (&self.periods, run.host());
        let lines = if present.lines_of(&host).is_empty() { earlier.lines_of(&host) } else { present.lines_of(&host) };
        matches!((lines, CommandLine::of(run)), ([only], Some(line)) if only.has_checksum_of(&line))
    }
}
