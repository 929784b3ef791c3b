//! Resolves `--hold-tree` and `--leave-running`.

use std::cmp::Ordering;

use super::sources::Sources;
use super::table::{HOLD_TREE, LEAVE_RUNNING};
use crate::cli::RunArgs;
use crate::exit::{Error, ExitKind};

/// What a run does about the processes that outlive its command's first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leftovers {
    /// Wait for all but daemons. If the first process has failed, stop them after a while.
    Await,
    /// Wait for all, even for daemons (`--hold-tree`).
    Hold,
    /// End the run without them (`--leave-running`).
    Leave,
}

/// Of the two switches, the command line's wins, and then that of the closer table.
pub(super) fn resolve(args: &RunArgs, sources: &Sources) -> Result<Leftovers, Error> {
    let hold = (args.hold_tree, sources.level_if_on(HOLD_TREE));
    let leave = (args.leave_running, sources.level_if_on(LEAVE_RUNNING));
    match (hold.cmp(&leave), sources.place(LEAVE_RUNNING).filter(|_| leave.1.is_some())) {
        (Ordering::Greater, _) => Ok(Leftovers::Hold),
        (Ordering::Less, _) => Ok(Leftovers::Leave),
        (Ordering::Equal, None) => Ok(Leftovers::Await),
        (Ordering::Equal, Some(place)) => {
            Err(ExitKind::Config.error(format!("{place}: `leave-running` contradicts `hold-tree`; keep one")))
        }
    }
}
