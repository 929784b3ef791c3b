//! What a run's lock protects: the command of `run`, or the script of `hold`. This file says how the two differ.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use nix::unistd::{Pid, getpgid, getppid};

use super::script_link::ScriptLink;
use crate::child::Script;
use crate::lock::claim_file::ShellJob;
use crate::report::{RunNotice, Terminal};
use crate::settings::{Leftovers, RunSettings};
use crate::{sys, timing};

pub(super) enum RunWork {
    /// A command that rlock starts. `acquire` starts nothing, but waits by the same rules.
    Command,
    /// The script that called `rlock hold`.
    Script(ScriptLink),
}

impl RunWork {
    /// The processes of the script that called `hold`, for the keeper and for messages on that script's stderr.
    pub(super) fn script(&self) -> Option<&Script> {
        match self {
            Self::Command => None,
            Self::Script(link) => Some(&link.script),
        }
    }

    /// The socket that becomes readable when the script's `rlock hold` gives up its wait.
    pub(super) fn caller(&self) -> Option<BorrowedFd<'_>> {
        match self {
            Self::Command => None,
            Self::Script(link) => link.caller(),
        }
    }

    /// The process that the user's script has started. Until the grant, it is the parent of a `hold` and of an
    /// `acquire` that follows a CI job.
    pub(super) fn called_process(&self, run: &RunSettings) -> Pid {
        if matches!(self, Self::Script(_)) || run.github_job.is_some() { getppid() } else { Pid::this() }
    }

    /// The shell job of [`Self::called_process`].
    pub(super) fn shell_job(&self, run: &RunSettings) -> Option<ShellJob> {
        let group = getpgid(Some(self.called_process(run))).ok()?.as_raw();
        let ignores = |signal| sys::ignored_at_entry() & sys::bit(signal) != 0;
        Some(ShellJob { group, ignores_int: ignores(libc::SIGINT), ignores_hup: ignores(libc::SIGHUP) })
    }

    /// The shell job whose commands must all end before this run does. Only a `run` that waits for its command's work
    /// without a limit has one.
    pub(super) fn awaited_job(&self, run: &RunSettings) -> Option<ShellJob> {
        let is_run = self.script().is_none() && run.command.is_some();
        self.shell_job(run).filter(|_| is_run && run.max_runtime.is_none() && run.leftovers != Leftovers::Leave)
    }

    /// Whether rlock learns the work's exit code. Only a script's parent learns how the script ended.
    pub(super) fn has_exit_code(&self) -> bool {
        matches!(self, Self::Command)
    }

    /// Whether a key that the run's own caller holds counts as busy instead of a deadlock. As under flock, it does for
    /// a `hold` whose wait has a limit.
    pub(super) fn meets_own_lock_as_busy(&self, run: &RunSettings) -> bool {
        matches!(self, Self::Script(_)) && run.wait.is_some()
    }

    /// Whether it is a usage error to request a key that the calling script has locked with `hold`. It is for a run
    /// that would wait for ever or skip silently. It is not for a `hold`, whose script would go on without the lock.
    pub(super) fn is_refused_inside_hold(&self, run: &RunSettings) -> bool {
        matches!(self, Self::Command) && (run.wait.is_none() || run.busy_code == 0)
    }

    /// How long a release is still retried after a stop signal. A service manager sends TERM to the `hold` of every
    /// script that has just ended, so that signal must not abort the release.
    pub(super) fn release_time_after_signal(&self) -> Duration {
        match self {
            Self::Command => Duration::ZERO,
            Self::Script(_) => timing::BRIEF_RELEASE,
        }
    }

    /// The terminal's settings, to restore if rlock kills the work. `hold` detaches from the terminal, and saves none.
    pub(super) fn save_terminal(&self) -> Option<Terminal> {
        match self {
            Self::Command => Terminal::now(),
            Self::Script(_) => None,
        }
    }

    /// The notice that `signal` stops the work's processes.
    pub(super) fn stop_notice(&self, signal: i32) -> RunNotice<'static> {
        match self {
            Self::Command => RunNotice::TreeStopped(signal),
            Self::Script(_) => RunNotice::ScriptStopped(signal),
        }
    }
}
