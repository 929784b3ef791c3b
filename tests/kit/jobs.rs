//! The five laws of `docs/reference/guarantees.md`, for the simulator and the fault tests. Nothing here uses rlock's code.
//!
//! A world starts the runs of a [`plan`], and fills in a [`Run`] for each. [`check`] then judges them by what their
//! commands wrote. A [`Time`] is only a place in one journal, so no verdict depends on the speed of the machine.

pub mod crontabs;
mod laws;
mod plan;

use std::collections::BTreeMap;

pub use laws::{Violation, check};
pub use plan::{Fault, Job, KEYS, Mix, Order, Role, plan};

pub type Time = usize;

/// What rlock says of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Succeeded,
    Failed,
    AlreadyDone,
    NoAttemptsLeft,
    /// It was refused, because another program has its ID.
    NeedsName,
    Superseded,
    Busy,
    /// It lost its lease or the store.
    Error,
}

/// One run: what was asked, what was seen, and what rlock has said.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
pub struct Run {
    pub job: Job,
    pub launched: Time,
    /// When it was first seen in a queue.
    pub queued: Option<Time>,
    /// When its command began, and when that had done its work.
    pub started: Option<Time>,
    pub succeeded: Option<Time>,
    pub exited: Time,
    /// The ID that the command was given.
    pub given_id: Option<u64>,
    /// Whether its ID names a period, for which a run of another program may stand in.
    pub has_period: bool,
    /// From the report and the exit, unless rlock was killed.
    pub verdict: Option<Verdict>,
    pub code: Option<i32>,
    pub is_recorded: bool,
    /// The index of the run that it gave way to.
    pub successor: Option<usize>,
    /// From stderr: another command has made the record.
    pub names_other_command: bool,
    /// From stderr: the success is from before the job had a name.
    pub names_unnamed_success: bool,
    /// From stderr: `--supersede` could not order it.
    pub warns_of_order: bool,
    /// From the logs of its keys.
    pub logged: Vec<Verdict>,
}

/// What `inspect` shows of a key at the end.
#[derive(Clone, Debug, Default)]
pub struct Shown {
    /// The name, the ID, and whether it is done.
    pub ids: Vec<(Option<String>, u64, bool)>,
    pub build: Option<u64>,
}

/// How many runs have had each verdict, to show that a test has reached them all.
#[derive(Debug, Default)]
pub struct Tally(BTreeMap<Verdict, usize>);

impl Tally {
    pub fn add(&mut self, runs: &[Run]) {
        for verdict in runs.iter().filter_map(|run| run.verdict) {
            *self.0.entry(verdict).or_default() += 1;
        }
    }

    pub fn covers(&self, mix: Mix) -> bool {
        let always = [Verdict::Succeeded, Verdict::Failed, Verdict::AlreadyDone, Verdict::NoAttemptsLeft];
        always.into_iter().chain(mix.supersede.then_some(Verdict::Superseded)).all(|it| self.0.contains_key(&it))
    }
}
