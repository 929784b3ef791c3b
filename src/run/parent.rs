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
    /// Call it on the main thread, with signals blocked.
    pub(super) fn watch() -> Result<Self, Error> {
        sys::reaper::signal_on_parent_death(Signal::SIGCHLD).map_err(|errno| {
            ExitKind::Os.error(format!("cannot watch the parent process: {}; omit --die-with-parent", errno.desc()))
        })?;
        Ok(Self { has_lost_a_thread: false })
    }

    /// Takes note of a SIGCHLD.
    pub(super) fn on_sigchld(&mut self, received: Received) {
        self.has_lost_a_thread |= received.code == sys::signals::FROM_KILL && received.sender.is_none();
    }

    pub(super) fn is_dead(&self) -> bool {
        let pid = getppid();
        // Every parent outside our PID namespace has pid 0, so there the signal is all that we have.
        pid != sys::parent_at_entry() || pid.as_raw() == 0 && self.has_lost_a_thread
    }

    /// The signal for the command, which inherits an ignored TERM and would run on.
    pub(super) fn death_signal() -> i32 {
        if sys::ignored_at_entry() & sys::bit(libc::SIGTERM) == 0 { libc::SIGTERM } else { libc::SIGKILL }
    }
}
