//! The command lines that each host has started for a job without a name, in the job's last two periods.
//!
//! Commands that differ are still one job, unless one host has them both. So these facts tell a second job from an
//! edit, from a rollout, and from arguments that vary by host or by run.

mod moves;

use std::collections::BTreeMap;
use std::mem;

use serde::{Deserialize, Serialize};

use self::moves::Moves;
use super::MOST_PROGRAMS;
use crate::job::once::job::MARK;
use crate::job::schedule::period::is_period;
use crate::job::{Cause, LogEntry, Run, RunResult, is_default};

/// How many hosts are followed in each period. Further hosts show no second line and no rollout.
const MOST_FOLLOWED_HOSTS: usize = 64;

/// A program, and the checksum of its command line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::job) struct CommandLine(pub(in crate::job) String, pub(in crate::job) u64);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::job) struct Commands {
    present: PeriodCommands,
    /// The period before it in which the job was started.
    #[serde(skip_serializing_if = "is_default")]
    earlier: PeriodCommands,
    #[serde(skip_serializing_if = "is_default")]
    moves: Moves,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct PeriodCommands {
    id: String,
    /// The first lines that each host has started or skipped.
    hosts: BTreeMap<String, Vec<CommandLine>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    done_by: Option<CommandLine>,
    /// Whether one line has done this period and another the previous one, on a host that had both lines both times.
    #[serde(skip_serializing_if = "is_default")]
    swapped: bool,
    /// The last skip of a line that may be losing to another line of its host again, as JSON text.
    #[serde(skip_serializing_if = "Option::is_none")]
    skip: Option<String>,
}

impl CommandLine {
    /// `None` for `true`, which only marks a period as done.
    fn of(run: &Run<'_>) -> Option<Self> {
        Some(Self(run.owner.cmd.clone().filter(|program| program != MARK)?, run.owner.args?))
    }
}

impl PeriodCommands {
    fn lines_of(&self, host: &str) -> &[CommandLine] {
        self.hosts.get(host).map_or(&[], Vec::as_slice)
    }

    fn has_program(&self, host: &str, program: &str) -> bool {
        self.lines_of(host).iter().any(|line| line.0 == program)
    }

    /// Returns whether the line is on record afterwards.
    fn add(&mut self, host: &str, line: &CommandLine, has_succeeded: bool) -> bool {
        if has_succeeded && self.done_by.is_none() {
            self.done_by = Some(line.clone());
        }
        if self.hosts.len() >= MOST_FOLLOWED_HOSTS && !self.hosts.contains_key(host) {
            return false;
        }
        let lines = self.hosts.entry(host.into()).or_default();
        if lines.len() < MOST_PROGRAMS && !lines.contains(line) {
            lines.push(line.clone());
        }
        lines.contains(line)
    }

    fn has_both(&self, host: &str, lines: [&CommandLine; 2]) -> bool {
        lines[0] != lines[1] && lines.iter().all(|line| self.lines_of(host).contains(line))
    }

    fn has_swapped_with(&self, earlier: &Self) -> bool {
        let (Some(own), Some(other)) = (&self.done_by, &earlier.done_by) else { return false };
        self.hosts.keys().any(|host| self.has_both(host, [own, other]) && earlier.has_both(host, [own, other]))
    }

    /// Whether this period shows that `line` competes with `winner` on `host`.
    fn has_contest(&self, host: &str, line: &CommandLine, winner: &CommandLine) -> bool {
        // If `line` has won, it may have been edited to `winner` and back. But two swaps in a row are a race.
        self.has_both(host, [line, winner]) && (self.done_by.as_ref() == Some(winner) || self.swapped)
    }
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
        if self.earlier.id == id {
            self.earlier.add(&host, &line, has_succeeded);
            return;
        }
        if self.present.id != id {
            let next = PeriodCommands { id: id.into(), ..PeriodCommands::default() };
            let swapped = self.present.has_swapped_with(&self.earlier);
            self.earlier = PeriodCommands { swapped, skip: None, ..mem::replace(&mut self.present, next) };
        }

        let replaced = self.replaced_program(&host, &line.0);
        let is_on_record = self.present.add(&host, &line, has_succeeded);
        if let Some(replaced) = replaced.filter(|_| is_on_record) {
            self.moves.add(&host, &replaced, &line.0);
        }
        self.moves
            .review(&host, &line.0, |program| [&self.earlier, &self.present].map(|it| it.has_program(&host, program)));

        let had_contest = self.earlier.lines_of(&host).iter().any(|it| self.earlier.has_contest(&host, &line, it));
        if run.entry.is_skip() && had_contest && self.present.done_by.as_ref() != Some(&line) {
            self.present.skip = Some(run.entry.to_json());
        }
    }

    /// The program that `host` has started last, if `program` is new to it.
    fn replaced_program(&self, host: &str, program: &str) -> Option<String> {
        if self.present.has_program(host, program) || self.earlier.has_program(host, program) {
            return None;
        }
        let last = self.present.lines_of(host).last().or(self.earlier.lines_of(host).last())?;
        Some(last.0.clone())
    }

    /// Whether the line of `run` competed with `winner` on its host in the last period, and the host still has `winner`.
    pub(in crate::job) fn has_lost_again(&self, run: &Run<'_>, winner: &CommandLine) -> bool {
        let (Some(line), host) = (CommandLine::of(run), run.host()) else { return false };
        self.earlier.has_contest(&host, &line, winner) && self.present.lines_of(&host).contains(winner)
    }

    /// Takes the skip of a line that has lost both periods to the same other line of its host, as a failure. That run
    /// could not know so itself, as when cron starts both lines in the same minute, and one finds the key busy.
    pub(in crate::job) fn take_lost_skip(&mut self) -> Option<LogEntry> {
        let skip = LogEntry::from_json(self.present.skip.as_ref()?)?;
        let (run, winner) = (Run::of(&skip)?, self.present.done_by.as_ref()?);
        if !self.has_lost_again(&run, winner) {
            return None;
        }
        let has_same_program = run.owner.cmd.as_ref() == Some(&winner.0);
        self.present.skip = None;
        Some(skip.with_cause(Some(Cause::UnnamedJob)).with_same_program(has_same_program))
    }

    /// Whether the two `programs` are one job, since a host other than `ignored` has gone from one to the other.
    pub(in crate::job) fn are_one_job(&self, programs: [&str; 2], ignored: Option<&str>) -> bool {
        self.moves.join(programs, ignored)
    }

    /// Whether `run` has the only line that its host has lately started for the job.
    pub(in crate::job) fn is_line_of_host(&self, run: &Run<'_>) -> bool {
        let host = run.host();
        let lines = self.present.hosts.get(&host).or(self.earlier.hosts.get(&host));
        CommandLine::of(run).is_some_and(|line| lines == Some(&vec![line]))
    }
}
