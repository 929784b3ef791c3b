//! Tells whether a CI job waits for this process, or has put it into the background.

use std::thread;
use std::time::Duration;

use nix::unistd::{Pid, getsid};

use crate::clock::BootInstant;
use crate::sys;
use crate::sys::dispositions::Dispositions;
use crate::sys::proc::Stat;

/// How long to wait for a busy shell to fall asleep. One that loops over built-in commands never does.
const SHELL_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether this process runs in the foreground of the job's `shell`, and is meant to end with it. One that was made to
/// ignore TERM, such as a rollback, is not.
pub(super) fn is_in_foreground_of(shell: Pid) -> bool {
    Stat::of(shell).is_some_and(|stat| !is_detached_from(shell, &stat)) && !is_newly_ignored(shell, libc::SIGTERM)
}

/// Whether this process was put into the background: nohup ignores HUP, a shell's `&` ignores INT, and setsid changes
/// the session. A signal that the job's `shell` ignores too shows nothing.
pub(super) fn is_detached_from(shell: Pid, caller: &Stat) -> bool {
    is_newly_ignored(shell, libc::SIGHUP) || getsid(None) != Ok(caller.session) || is_newly_ignored(shell, libc::SIGINT)
}

fn is_newly_ignored(shell: Pid, signal: i32) -> bool {
    sys::ignored_at_entry() & sys::bit(signal) != 0 && !ignores(shell, signal)
}

/// Whether `shell` ignores `signal`. Before each wait, bash catches INT for a moment even if it ignores it otherwise.
/// So a handler counts only once the shell is asleep.
fn ignores(shell: Pid, signal: i32) -> bool {
    let latest = BootInstant::now() + SHELL_TIMEOUT;
    loop {
        let signals = Dispositions::of(shell);
        if !signals.catches(signal) || signals.is_at_rest || BootInstant::now() >= latest {
            return signals.ignores(signal);
        }
        thread::sleep(Duration::from_millis(1));
    }
}
