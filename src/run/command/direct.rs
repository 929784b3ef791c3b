//! Decides which of the command's processes have got a signal directly from its sender, and so need no second one.
//!
//! | who has got it besides rlock | conclusion |
//! |---|---|
//! | the witness | It went to the process group. |
//! | the witness and the keeper | It went to every process if a supervisor sent it, such as systemd or an outer rlock. |
//!
//! `killall /path/to/rlock` and `kill $(pidof rlock)` also reach both, but not the command. In doubt, rlock signals:
//! twice is safer than never.

use std::time::Duration;

use nix::unistd::{Pid, getpgid, getpgrp};

use crate::child::is_shell_name;
use crate::ci::lineage;
use crate::clock::BootInstant;
use crate::keeper::Sightings;
use crate::sys::bit;
use crate::sys::proc::{self, Stat};

/// How far apart a sender may signal rlock and the witness.
pub(super) const WITNESS_TIME: Duration = Duration::from_millis(50);

/// The processes to which a signal was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Group,
    /// All in rlock's cgroup.
    All,
}

impl Audience {
    /// Who has got `signal`; `None` in doubt.
    pub(super) fn of(signal: i32, seen: Sightings, is_from_supervisor: impl FnOnce() -> bool) -> Option<Self> {
        match [seen.witness, seen.keeper].map(|signals| signals & bit(signal) != 0) {
            [true, false] => Some(Self::Group),
            [true, true] => is_from_supervisor().then_some(Self::All),
            [false, _] => None,
        }
    }
}

/// Whether `sender` is another rlock, or an ancestor that is no shell. Neither picks processes by their program.
pub(super) fn is_supervisor(sender: Pid) -> bool {
    let name = Stat::of(sender).map(|stat| stat.comm);
    // With `hidepid`, the service manager has no name.
    let is_ancestor = || !name.as_deref().is_some_and(is_shell_name) && lineage().any(|pid| pid == sender);
    name.as_deref().is_some_and(proc::is_helper_name) || is_ancestor()
}

/// A signal that others have got along with rlock.
#[derive(Clone, Copy, Debug)]
pub(super) struct DirectSignal {
    pub(super) at: BootInstant,
    pub(super) audience: Audience,
}

impl DirectSignal {
    /// Whether the command's `first` process has got it. `timeout`, for one, leaves the process group.
    pub(super) fn has_reached_first(self, first: Pid) -> bool {
        getpgid(Some(first)) == Ok(getpgrp()) && (self.audience == Audience::Group || proc::shares_cgroup(first))
    }

    pub(super) fn has_reached(self, pid: Pid) -> bool {
        Stat::of(pid).filter(|stat| stat.had_started_by(self.at.since_boot())).is_some_and(|stat| match self.audience {
            // A signal to the keeper of a nested run would only confuse that run.
            Audience::Group => stat.group == getpgrp() || proc::is_keeper_name(&stat.comm),
            Audience::All => proc::shares_cgroup(pid),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_witness_can_show_that_the_command_has_got_a_signal() {
        let [term, other] = [libc::SIGTERM, libc::SIGHUP].map(bit);
        for (witness, keeper, is_from_supervisor, audience) in [
            (term, other, false, Some(Audience::Group)),
            (term, term, true, Some(Audience::All)),
            (term, term, false, None),
            (other, term, true, None),
            (0, 0, true, None),
        ] {
            assert_eq!(Audience::of(libc::SIGTERM, Sightings { witness, keeper }, || is_from_supervisor), audience);
        }
    }
}
