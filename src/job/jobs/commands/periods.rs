//! The command lines that each host has started in two periods, and which of them has lost to another.

use std::collections::BTreeMap;
use std::mem;

use serde::{Deserialize, Serialize};

use crate::job::once::job::MARK;
use crate::job::{MOST_PROGRAMS, Run, is_default};

/// How many hosts are followed in each period. Further hosts show no second line and no rollout.
const MOST_FOLLOWED_HOSTS: usize = 64;

/// The members of a run's metadata that describe its command. They are stored as an array, to save space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLine", into = "StoredLine")]
pub(super) struct CommandLine {
    pub(super) program: String,
    /// The checksum of the whole line.
    args: u64,
    /// The checksum of its lasting words.
    words: u64,
    /// The checksum of the present hour, day or weekday in its arguments, or 0.
    dated: u64,
}

type StoredLine = (String, u64, u64, u64);

impl From<StoredLine> for CommandLine {
    fn from((program, args, words, dated): StoredLine) -> Self {
        Self { program, args, words, dated }
    }
}

impl From<CommandLine> for StoredLine {
    fn from(line: CommandLine) -> Self {
        (line.program, line.args, line.words, line.dated)
    }
}

/// The present period, and the one before it in which the job was started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LastPeriods {
    pub(super) present: PeriodCommands,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) earlier: PeriodCommands,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PeriodCommands {
    pub(super) id: String,
    /// The first lines that each host has started or skipped, in that order.
    hosts: BTreeMap<String, Vec<CommandLine>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) done_by: Option<CommandLine>,
    /// Whether one line has done this period and another the previous one, on a host that had both lines both times.
    #[serde(skip_serializing_if = "is_default")]
    swapped: bool,
}

impl CommandLine {
    /// `None` for `true`, which only marks a period as done.
    pub(super) fn of(run: &Run<'_>) -> Option<Self> {
        let args = run.owner.args?;
        let program = run.owner.cmd.clone().filter(|program| program != MARK)?;
        Some(Self { program, args, words: run.owner.words.unwrap_or(args), dated: run.owner.dated.unwrap_or(0) })
    }

    pub(super) fn has_checksum_of(&self, other: &Self) -> bool {
        self.program == other.program && self.args == other.args
    }

    fn has_words_of(&self, other: &Self) -> bool {
        self.program == other.program && self.words == other.words
    }
}

/// A way to compare two lines. `dump db1` and `dump db2` differ only by their checksums. `make backup B=41` and
/// `make prune B=42` recur only by their words.
type Likeness = fn(&CommandLine, &CommandLine) -> bool;
const LIKENESSES: [Likeness; 2] = [CommandLine::has_checksum_of, CommandLine::has_words_of];

impl PeriodCommands {
    pub(super) fn lines_of(&self, host: &str) -> &[CommandLine] {
        self.hosts.get(host).map_or(&[], Vec::as_slice)
    }

    pub(super) fn has_program(&self, host: &str, program: &str) -> bool {
        self.lines_of(host).iter().any(|line| line.program == program)
    }

    pub(super) fn add(&mut self, host: &str, line: &CommandLine, has_succeeded: bool) {
        if has_succeeded && self.done_by.is_none() {
            self.done_by = Some(line.clone());
        }
        if self.hosts.len() >= MOST_FOLLOWED_HOSTS && !self.hosts.contains_key(host) {
            return;
        }

        let lines = self.hosts.entry(host.into()).or_default();
        let has_words = |lines: &[CommandLine], line: &CommandLine| lines.iter().any(|other| other.has_words_of(line));
        // A build number that changes every hour must leave room for the line that comes at night.
        if lines.len() >= MOST_PROGRAMS
            && !has_words(lines, line)
            && let Some(repeat) = (1..lines.len()).rfind(|at| has_words(&lines[..*at], &lines[*at]))
        {
            lines.remove(repeat);
        }
        if lines.len() < MOST_PROGRAMS && !lines.iter().any(|other| other.has_checksum_of(line)) {
            lines.push(line.clone());
        }
    }

    /// Whether `host` has started `one` before `other`. `None` unless they are two lines, and it has started both.
    fn order(&self, host: &str, [one, other]: [&CommandLine; 2], is_like: Likeness) -> Option<bool> {
        let position = |line| self.lines_of(host).iter().position(|it| is_like(it, line));
        let (one, other) = (position(one)?, position(other)?);
        (one != other).then_some(one < other)
    }

    /// Whether `host` has started the `lines` with different parts of the date or time, and with the same lasting words.
    fn may_differ_by_clock(&self, host: &str, lines: [&CommandLine; 2]) -> bool {
        let started = |line| self.lines_of(host).iter().find(|it| it.has_checksum_of(line));
        let [Some(one), Some(other)] = lines.map(started) else { return false };
        one.has_words_of(other) && one.dated != 0 && other.dated != 0 && one.dated != other.dated
    }
}

impl LastPeriods {
    /// Makes the period `id` the present one.
    pub(super) fn begin(&mut self, id: &str) {
        let swapped = self.have_swapped();
        let next = PeriodCommands { id: id.into(), ..PeriodCommands::default() };
        self.earlier = PeriodCommands { swapped, ..mem::replace(&mut self.present, next) };
    }

    fn have_swapped(&self) -> bool {
        let (Some(one), Some(other)) = (&self.earlier.done_by, &self.present.done_by) else { return false };
        let has_both = |host: &str, is_like| self.orders(host, [one, other], is_like).is_some();
        self.present.hosts.keys().any(|host| LIKENESSES.into_iter().any(|is_like| has_both(host, is_like)))
    }

    /// The [order](PeriodCommands::order) of two lines of `host` in each period.
    fn orders(&self, host: &str, lines: [&CommandLine; 2], is_like: Likeness) -> Option<[bool; 2]> {
        // `backup-$(date +%H).tar` is one line, although each of its hours comes back every day.
        if self.earlier.may_differ_by_clock(host, lines) && self.present.may_differ_by_clock(host, lines) {
            return None;
        }
        Some([self.earlier.order(host, lines, is_like)?, self.present.order(host, lines, is_like)?])
    }

    /// If `line` has lost both periods to the same other line of `host`, whether the two came in the same order.
    pub(super) fn second_loss(&self, host: &str, line: &CommandLine) -> Option<bool> {
        let winner = self.present.done_by.as_ref()?;
        LIKENESSES.into_iter().find_map(|is_like| {
            let [before, now] = self.orders(host, [line, winner], is_like)?;
            // If `line` has won before, it may have been edited to `winner` and back. But two swaps are a race.
            let has_won_before = self.earlier.done_by.as_ref().is_some_and(|it| is_like(it, winner));
            (has_won_before || self.earlier.swapped).then_some(before == now)
        })
    }

    /// Whether `host` had `line` and another in the earlier period, and `line` may lose this one.
    pub(super) fn may_lose(&self, host: &str, line: &CommandLine) -> bool {
        LIKENESSES.into_iter().any(|is_like| {
            let is_winner = self.present.done_by.as_ref().is_some_and(|winner| is_like(winner, line));
            let mut others = self.earlier.lines_of(host).iter();
            !is_winner && others.any(|other| self.earlier.order(host, [line, other], is_like).is_some())
        })
    }
}
