//! Finds the command of a holder that runs on this host. The store knows only the pid of its rlock.

use nix::unistd::Pid;

use crate::claim::ClaimId;
use crate::lock::claim_file::ClaimFile;
use crate::sys::proc::{self, Stat};
use crate::text::escape;

/// Describes the command that `rlock_pid` runs under `claim`, as in `pid 4123 (pg_dump)`. If the command's first process
/// has ended, this is the oldest of those that it has left behind.
///
/// The pid may be that of another host or container, or may have been reused. So it counts only if that process and its
/// keeper have the claim's file open. Nothing is found if /proc hides them, as it does those of another user.
pub(super) fn describe(claim: ClaimId, rlock_pid: u32) -> Option<String> {
    let rlock = Pid::from_raw(rlock_pid.try_into().ok()?);
    if !ClaimFile::is_used_by(claim, rlock) || !proc::is_ours() {
        return None;
    }
    let keeper = children(rlock).find(|child| proc::is_keeper_name(&child.comm))?.pid;
    // The kernel lists older children first, which decides among those that started in the same tick.
    let command = children(keeper).filter(is_of_command).min_by_key(|child| child.started)?;
    ClaimFile::is_used_by(claim, keeper).then(|| format!("pid {} ({})", command.pid, escape(&command.comm)))
}

fn children(parent: Pid) -> impl Iterator<Item = Stat> {
    proc::children_of(parent).into_iter().filter_map(Stat::of).filter(move |child| child.parent == parent)
}

/// Whether a child of the keeper is alive, and is not one of rlock's helpers. The command may be another rlock.
fn is_of_command(child: &Stat) -> bool {
    child.needs_lock() && (!proc::is_helper_name(&child.comm) || child.comm.starts_with("rlock"))
}
