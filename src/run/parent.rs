//! Notices the death of the process that started rlock (`--die-with-parent`).
//!
//! The kernel sends its parent-death signal whenever the parent *thread* exits, which a thread pool's workers do all
//! the time. So the signal is only a wake-up, and a changed parent pid is the proof. SIGCHLD suits: rlock never ignores
//! or forwards it.

use nix::sys::signal::Signal;
use nix::unistd::getppid;

use crate::exit::{Error, ExitKind};
use crate::signal::Received;
use crate::sys;

/// A parent that was alive at the last check.
pub(super) struct Parent {
    has_lost_a_thread: bool,
}

impl Parent {
    /// Asks the kernel for SIGCHLD when the parent dies. Call it on the main thread, with signals blocked.
    pub(super) fn watch() -> Result<Self, Error> {
        sys::reaper::signal_on_parent_death(Signal::SIGCHLD).map_err(|errno| {
            ExitKind::Os.error(format!("cannot watch the parent process: {}; omit --die-with-parent", errno.desc()))
        })?;
        Ok(Self { has_lost_a_thread: false })
    }

    /// Notes whether a SIGCHLD is the parent-death signal of a parent outside this PID namespace.
    pub(super) fn on_sigchld(&mut self, received: Received) {
        self.has_lost_a_thread |= received.code == sys::signals::FROM_KILL && received.sender.is_none();
    }

    pub(super) fn is_dead(&self) -> bool {
        let pid = getppid();
        // A parent outside this PID namespace always has pid 0, so only the parent-death signal shows its death.
        pid != sys::parent_at_entry() || pid.as_raw() == 0 && self.has_lost_a_thread
    }

    /// The signal that the command gets when the parent dies: TERM, or KILL if the command inherits TERM as ignored.
    pub(super) fn death_signal() -> i32 {
        if sys::ignored_at_entry() & sys::bit(libc::SIGTERM) == 0 { libc::SIGTERM } else { libc::SIGKILL }
    }
}
