//! Prints why the keeper ends the command, when rlock cannot.

use std::io;
use std::time::Duration;

use nix::unistd::{Pid, dup2_stderr};

use crate::child::Script;
use crate::child::script_stderr::{Announcement, StderrWatch};
use crate::keeper::StopReason;

/// How long a blocked stderr may delay the keeper's release of the lock.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

/// Prints at most one line on stderr, to explain why the keeper ends the command.
pub(super) struct Announcer {
    subject: Option<String>,
    script: Option<Script>,
    stderr: StderrWatch,
    announcement: Option<Announcement>,
}

impl Announcer {
    pub(super) fn new(script: Option<Script>) -> Self {
        Self { subject: None, script, stderr: StderrWatch::new(), announcement: None }
    }

    /// Sets the lock's name for the message that says why the keeper ends the command. With `None`, nothing is printed.
    pub(super) fn set_subject(&mut self, subject: Option<String>) {
        self.subject = subject;
    }

    /// Whether stderr must stay open for a possible message. That delays no reader, since rlock has it open too.
    pub(super) fn needs_stderr(&self) -> bool {
        self.subject.is_some()
    }

    pub(super) fn print_killed(&mut self, rlock: Pid) {
        self.print(&format!("rlock (pid {rlock}) was killed; the command is killed with it"));
    }

    pub(super) fn print_stopped(&mut self, rlock: Pid, reason: Option<StopReason>) {
        let why = match reason {
            None => "cannot renew the lease",
            Some(StopReason::Revoked(_)) => "somebody ran force-release",
            Some(StopReason::Overrun) => "--max-runtime is over",
        };
        self.print(&format!("rlock (pid {rlock}) is stopped and {why}, so the command is ended"));
    }

    fn print(&mut self, text: &str) {
        let is_running = self.script.as_ref().is_none_or(Script::is_admitted);
        if let Some(subject) = self.subject.take()
            && is_running
        {
            self.announcement = Some(Announcement::make(&format!("{subject}: {text}"), self.script.as_ref(), true));
        }
    }

    /// Closes our stderr if it is a pipe or socket that the `hold` script has closed.
    pub(super) fn check(&mut self) {
        if let Some(script) = &self.script {
            self.stderr.check(script);
        }
    }

    /// Flushes any message and closes stderr, so that its reader does not wait for the keeper.
    pub(super) fn close(&mut self) {
        if let Some(announcement) = self.announcement.take() {
            announcement.wait(FLUSH_TIMEOUT);
        }
        // Replace stderr with stdout, which discards output. This cannot fail, since both are open.
        let _ = dup2_stderr(io::stdout());
    }
}
