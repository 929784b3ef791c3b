//! Decides when an unfinished freeze gives a key back, because a running job may need it.
//!
//! A job can wait for a run in ways that nothing shows, such as through ssh. So every waiter is let through in the end.
//! Such a run may be a new job, for which the freeze then has to wait too. Each guess therefore doubles the time for
//! which the next waiter must wait on that job's behalf, or else overlapping jobs could keep a freeze waiting forever.

use std::iter;
use std::time::Duration;

use nix::unistd::Pid;

use crate::child::mark;
use crate::claim::{Entry, Owner, metadata};
use crate::lock::inherited::CLAIM;
use crate::sys::proc;

/// How a waiter is related to a holder that the freeze waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kinship {
    /// The waiter is the holder's run, or is nested in it.
    Certain,
    /// Both are on one host, whose processes do not tell more.
    Likely,
    /// The store does not list its waiters.
    Unknown,
    Unlikely,
}

impl Kinship {
    /// How long the waiter must have waited, if the freeze has lost the holder's key to so many `guesses`.
    pub(super) fn patience(self, guesses: u32) -> Duration {
        let seconds = match self {
            Self::Certain => 0,
            Self::Likely => 3,
            Self::Unknown => 5,
            Self::Unlikely => 60,
        };
        Duration::from_secs(seconds << guesses.min(20))
    }

    /// Compares the owners of two claims, and their processes if those are on the host of `here`.
    pub(super) fn of(waiter: &Entry, holder: &Entry, here: &Owner) -> Self {
        // Since 0.8.0, a waiter lists the claims that stay held while it waits.
        if waiter.metadata.contains(&holder.id.to_string()) {
            return Self::Certain;
        }
        let [waiter, owner] = [waiter, holder].map(Entry::owner);
        if waiter.host != owner.host {
            return Self::Unlikely;
        }
        if waiter.pid == owner.pid && waiter.set_size > 0 {
            return Self::Certain;
        }
        let pid = waiter.pid.and_then(|pid| pid.try_into().ok()).map(Pid::from_raw);
        let Some(pid) = pid.filter(|pid| waiter.host == here.host && proc::parent_of(*pid).is_some()) else {
            return Self::Likely;
        };
        if encloses(holder, pid) {
            Self::Certain
        } else if metadata::is_acquire_or_hold(&holder.metadata) {
            // A script's runs do not descend from its lock.
            Self::Likely
        } else {
            Self::Unlikely
        }
    }
}

/// Whether `holder` cannot end before this process, which `here` describes.
pub(super) fn awaits(holder: &Entry, here: &Owner) -> bool {
    let owner = holder.owner();
    let is_own_hold = || mark::enclosing_holds().into_iter().any(|pid| u32::try_from(pid.as_raw()).ok() == owner.pid);
    owner.host == here.host && is_at_work(holder) && (encloses(holder, Pid::this()) || is_own_hold())
}

/// Whether the process `pid` descends from the run of `holder`, or has inherited its claim. Both are on this host.
fn encloses(holder: &Entry, pid: Pid) -> bool {
    let owner = holder.owner();
    let mut ancestors = iter::successors(proc::parent_of(pid), |pid| proc::parent_of(*pid));
    !owner.acquired && ancestors.any(|pid| u32::try_from(pid.as_raw()).ok() == owner.pid)
        || proc::variable_of(pid, CLAIM).is_some_and(|list| list.to_string_lossy().contains(&holder.id.to_string()))
}

/// Whether a command or a script may still be at work under `holder`.
pub(super) fn is_at_work(holder: &Entry) -> bool {
    (holder.process || holder.owner().acquired) && !holder.is_freeze()
}
