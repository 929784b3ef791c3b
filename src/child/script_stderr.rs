//! Writes to the stderr of a script that `rlock hold` guards, which the script may have redirected since rlock started.

use std::io::{self, Write as _};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use nix::unistd::dup2_stderr;

use super::Script;
use crate::file::output::Blocking;
use crate::sys::descriptors::Descriptor;
use crate::sys::proc;
use crate::text::escape;

/// How long a signal to a `hold` script may wait for the message that announces it. The message goes first, because a
/// dead script's stderr can no longer be opened.
const BEFORE_SIGNAL: Duration = Duration::from_millis(10);

/// A message that is being written to stderr on a separate thread, since the write may block.
pub(crate) struct Announcement(Receiver<()>);

impl Announcement {
    /// Writes `line` to the `hold` script's current stderr if that differs from ours, and to ours if `is_for_own`.
    pub(crate) fn make(line: &str, script: Option<&Script>, is_for_own: bool) -> Self {
        let theirs = script.and_then(other_stderr);
        let line = format!("rlock: {}\n", escape(line));
        let (done, finished) = mpsc::channel();
        // Ignore write errors: there is nowhere to report them.
        let write = move || {
            let _ = theirs.map(|stderr| stderr.reopen_to_append()?.write_all(line.as_bytes()));
            if is_for_own {
                let _ = Blocking(io::stderr()).write_all(line.as_bytes());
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
        // The wait ends when the writer thread drops its sender.
        let _ = self.0.recv_timeout(limit);
    }
}

fn other_stderr(script: &Script) -> Option<Descriptor> {
    let caller = script.callers().iter().rfind(|caller| caller.stat().is_some())?;
    let theirs = Descriptor { pid: caller.pid, number: libc::STDERR_FILENO };
    (theirs.target()? != Descriptor::own(libc::STDERR_FILENO).target()?).then_some(theirs)
}

/// Closes our stderr, if it is a pipe or socket, once the script that called `hold` has closed its copy. Otherwise we
/// would delay the reader's end of file.
pub(crate) struct StderrWatch {
    /// Whether the script that called `hold` had our stderr open at the last check.
    was_shared: bool,
}

impl StderrWatch {
    pub(crate) fn new() -> Self {
        Self { was_shared: true }
    }

    /// Redirects stderr to stdout, which must be /dev/null, if stderr is a pipe or socket that the script has closed.
    pub(crate) fn check(&mut self, script: &Script) {
        let Some(pipe) = Descriptor::own(libc::STDERR_FILENO).target().filter(|name| name.is_relative()) else {
            return;
        };
        let is_shared = script.callers().iter().any(|caller| {
            proc::hides_descriptors(caller.pid)
                || Descriptor::all_of(caller.pid).any(|fd| fd.target().as_ref() == Some(&pipe) && fd.is_for_writing())
        });
        // Keep stderr for one more check after the `hold` script has ended: releasing the lock may print a message.
        let is_kept = is_shared || self.was_shared && !script.wants_lock();
        self.was_shared = is_shared;
        if !is_kept {
            // `dup2` cannot fail: stdout and stderr are both open.
            let _ = dup2_stderr(io::stdout());
        }
    }
}
