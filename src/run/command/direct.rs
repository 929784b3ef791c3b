//! Decides which of the command's processes have got a signal directly from its sender, and so need no second one.
//!
//! | who has got it besides rlock | conclusion |
//! |---|---|
//! | the witness | It went to the process group. |
//! | the witness and the keeper | It went to all if a supervisor sent it, such as systemd or an outer rlock. |
//!
//! `killall /path/to/rlock` and `kill $(pidof rlock)` also reach both, but not the command. In doubt, rlock signals:
//! twice is safer than never.

use std::time::Duration;

use nix::unistd::{Pid, getpgid, getpgrp};

use crate::child::is_shell_name;
use crate::ci::lineage;
use crate::clock::BootInstant;
use crate::sys::proc::{self, Stat};

/// How far apart a sender may signal rlock and the witness.
pub(super) const WITNESS_TIME: Duration = Duration::from_millis(50);
/// The same for an outer rlock that is still at work. On a busy host, the first process that it wakes takes its CPU.
pub(super) const OUTER_RLOCK_TIME: Duration = Duration::from_secs(3);

/// The processes to which a signal was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Group,
    /// All in rlock's cgroup.
    All,
}

impl Audience {
    /// Who has got a signal, given which of rlock's helpers have; `None` in doubt.
    pub(super) fn of(has_witness: bool, has_keeper: bool, is_from_supervisor: impl FnOnce() -> bool) -> Option<Self> {
        match [has_witness, has_keeper] {
            [true, false] => Some(Self::Group),
            [true, true] => is_from_supervisor().then_some(Self::All),
            [false, _] => None,
        }
    }
}

/// Whether `sender` is another rlock, or its keeper.
pub(super) fn is_rlock(sender: Pid) -> bool {
    let name = |pid| Stat::of(pid).map(|stat| stat.comm);
    name(sender).is_some_and(|its| its == "rlock" || proc::is_keeper_name(&its) || Some(its) == name(Pid::this()))
}

/// Whether `sender` is another rlock that may be halfway through signalling its command's processes.
pub(super) fn may_be_signalling(sender: Pid) -> bool {
    Stat::of(sender).is_some_and(|stat| stat.is_at_work()) && is_rlock(sender)
}

/// Whether `sender` is an ancestor that is no shell. A shell may pick its targets with `pidof`.
pub(super) fn is_manager(sender: Pid) -> bool {
    // A script's process has the script's name, but its first argument is the shell.
    let program = proc::arguments_of(sender).into_iter().next().unwrap_or_default();
    let name = program.rsplit('/').next().unwrap_or_default().trim_start_matches('-');
    !is_shell_name(name) && lineage().any(|pid| pid == sender)
}

/// A signal that others have got along with rlock.
#[derive(Clone, Copy, Debug)]
pub(super) struct DirectSignal {
    /// The earliest time at which it was sent. A process that is younger may have been started by a trap.
    pub(super) at: BootInstant,
    pub(super) audience: Audience,
    pub(super) is_from_rlock: bool,
}

impl DirectSignal {
    /// Whether the command's `first` process has got it. `timeout`, for one, leaves the process group.
    pub(super) fn has_reached_first(self, first: Pid) -> bool {
        getpgid(Some(first)) == Ok(getpgrp()) && (self.audience == Audience::Group || proc::shares_cgroup(first))
    }

    pub(super) fn has_reached(self, pid: Pid) -> bool {
        Stat::of(pid).filter(|stat| stat.had_started_by(self.at.since_boot())).is_some_and(|stat| match self.audience {
            // A nested run draws its conclusions from whether its keeper has got the same as itself.
            Audience::Group if proc::is_keeper_name(&stat.comm) => self.has_reached(stat.parent),
            Audience::Group => stat.group == getpgrp(),
            Audience::All => proc::shares_cgroup(pid),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_witness_can_show_that_the_command_has_got_a_signal() {
        for (has_witness, has_keeper, is_from_supervisor, audience) in [
            (true, false, false, Some(Audience::Group)),
            (true, true, true, Some(Audience::All)),
            (true, true, false, None),
            (false, true, true, None),
            (false, false, true, None),
        ] {
            assert_eq!(Audience::of(has_witness, has_keeper, || is_from_supervisor), audience);
        }
    }
}
