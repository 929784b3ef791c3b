//! The stderr of a script that `rlock hold` guards. It may have become another file than the stderr that rlock has.

use std::io::{self, Write as _};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use nix::unistd::dup2_stderr;

use super::Script;
use crate::sys::descriptors::Descriptor;
use crate::sys::proc;
use crate::text::escape;

/// How long a line may delay the signal that it announces. A dead script's stderr cannot be found any more.
const BEFORE_SIGNAL: Duration = Duration::from_millis(10);

/// A line that a thread is writing, since stderr may block.
pub(crate) struct Announcement(Receiver<()>);

impl Announcement {
    /// Writes `line` to the present stderr of `script`, if that is not ours, and to ours if `is_for_own`.
    pub(crate) fn make(line: &str, script: Option<&Script>, is_for_own: bool) -> Self {
        let theirs = script.and_then(other_stderr);
        let line = format!("rlock: {}\n", escape(line));
        let (done, finished) = mpsc::channel();
        // A failure has nowhere to be reported.
        let write = move || {
            let _ = theirs.map(|stderr| stderr.reopen_to_append()?.write_all(line.as_bytes()));
            if is_for_own {
                let _ = io::stderr().write_all(line.as_bytes());
            }
            drop(done);
        };
        if theirs.is_some() || is_for_own {
            let _ = thread::Builder::new().spawn(write);
        } else {
            drop(write);
        }
        let announcement = Self(finished);
        announcement.wait(BEFORE_SIGNAL);
        announcement
    }

    pub(crate) fn wait(&self, limit: Duration) {
        // It ends when the sender is dropped.
        let _ = self.0.recv_timeout(limit);
    }
}

fn other_stderr(script: &Script) -> Option<Descriptor> {
    let caller = script.callers().iter().rfind(|caller| caller.stat().is_some())?;
    let theirs = Descriptor { pid: caller.pid, number: libc::STDERR_FILENO };
    (theirs.target()? != Descriptor::own(libc::STDERR_FILENO).target()?).then_some(theirs)
}

/// Keeps a pipe or a socket as our stderr only while the script itself does, so that no reader waits for us.
pub(crate) struct StderrWatch {
    /// At the last check, the script had our stderr.
    was_shared: bool,
}

impl StderrWatch {
    pub(crate) fn new() -> Self {
        Self { was_shared: true }
    }

    /// Our stdout must be /dev/null.
    pub(crate) fn check(&mut self, script: &Script) {
        let Some(pipe) = Descriptor::own(libc::STDERR_FILENO).target().filter(|name| name.is_relative()) else {
            return;
        };
        let is_shared = script.callers().iter().any(|caller| {
            proc::hides_descriptors(caller.pid)
                || Descriptor::all_of(caller.pid).any(|fd| fd.target().as_ref() == Some(&pipe) && fd.is_for_writing())
        });
        // The release of a script that has just ended may have something to say.
        let is_kept = is_shared || self.was_shared && !script.wants_lock();
        self.was_shared = is_shared;
        if !is_kept {
            // Both are open.
            let _ = dup2_stderr(io::stdout());
        }
    }
}
