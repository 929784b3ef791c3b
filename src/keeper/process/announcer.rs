//! Says why the keeper ends the command, when rlock cannot.

use std::io;
use std::time::Duration;

use nix::unistd::{Pid, dup2_stderr};

use crate::child::Script;
use crate::child::script_stderr::{Announcement, StderrWatch};

/// How long a blocked stderr may delay the release.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

/// It says one line at most.
pub(super) struct Announcer {
    subject: Option<String>,
    script: Option<Script>,
    stderr: StderrWatch,
    said: Option<Announcement>,
}

impl Announcer {
    pub(super) fn new(script: Option<Script>) -> Self {
        Self { subject: None, script, stderr: StderrWatch::new(), said: None }
    }

    /// Without one, it says nothing.
    pub(super) fn set_subject(&mut self, subject: Option<String>) {
        self.subject = subject;
    }

    /// rlock has the same stderr open, so no reader waits longer for that.
    pub(super) fn needs_stderr(&self) -> bool {
        self.subject.is_some()
    }

    pub(super) fn say_killed(&mut self, rlock: Pid) {
        self.say(&format!("rlock (pid {rlock}) was killed; the command is killed with it"));
    }

    pub(super) fn say_stopped(&mut self, rlock: Pid) {
        self.say(&format!("rlock (pid {rlock}) is stopped and cannot renew the lease, so the command is ended"));
    }

    fn say(&mut self, text: &str) {
        let is_running = self.script.as_ref().is_none_or(Script::is_admitted);
        if let Some(subject) = self.subject.take().filter(|_| is_running) {
            self.said = Some(Announcement::make(&format!("{subject}: {text}"), self.script.as_ref(), true));
        }
    }

    /// Lets go of stderr if the script has.
    pub(super) fn check(&mut self) {
        if let Some(script) = &self.script {
            self.stderr.check(script);
        }
    }

    /// There is nothing more to say, and no reader must wait for us.
    pub(super) fn close(&mut self) {
        if let Some(said) = self.said.take() {
            said.wait(FLUSH_TIMEOUT);
        }
        // Both are open, and stdout leads nowhere.
        let _ = dup2_stderr(io::stdout());
    }
}
