//! What ties the background process of `rlock hold` to its script.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

use nix::unistd::{Pid, dup2_stderr, dup2_stdin, dup2_stdout, setsid};

use crate::child::script_stderr::StderrWatch;
use crate::child::{Script, ScriptOrigin};
use crate::cli::Format;
use crate::clock::BootInstant;
use crate::sys;
use crate::sys::descriptors::Descriptor;

/// The byte that ends the "lock is held" message from the background process of `hold`. No key contains it.
pub(super) const HELD: u8 = 0;
/// How often `hold` checks whether the calling script still uses the stderr that rlock inherited.
const CHECK_STDERR_EVERY: Duration = Duration::from_millis(500);

/// The state that the foreground `hold` passes to its background process.
pub(super) struct Start {
    pub(super) origin: ScriptOrigin,
    pub(super) file: File,
    pub(super) to_caller: UnixStream,
    pub(super) format: Option<Format>,
}

/// The part of a run's state that only `hold` has.
pub(super) struct ScriptLink {
    pub(super) script: Script,
    pub(super) format: Option<Format>,
    /// The socket to the foreground `rlock hold`; `None` once that process has its reply or is gone.
    to_caller: Option<UnixStream>,
    pub(super) check_stderr_at: BootInstant,
    stderr: StderrWatch,
    has_named_closer: bool,
}

impl ScriptLink {
    /// Sets up the background process of `hold`, and closes its inherited descriptors. They would keep a pipe's reader
    /// waiting, or a file locked, for as long as this process lives.
    pub(super) fn new(Start { origin, file, to_caller, format }: Start) -> io::Result<Self> {
        sys::spawn::close_inherited(&[file.as_raw_fd(), to_caller.as_raw_fd()]);
        dup2_stdin(&file)?;
        dup2_stdout(File::options().write(true).open("/dev/null")?)?;
        let stderr = Descriptor::own(libc::STDERR_FILENO);
        // Replace stderr if it is a copy of the descriptor given to `hold`. The lock lasts until every copy is closed,
        // so keeping this one would hold it for ever.
        if origin.mark.is_at(stderr) {
            stderr.reopen_to_append().map_or_else(|_| dup2_stderr(io::stdout()), dup2_stderr)?;
        }
        to_caller.set_nonblocking(true)?;
        let script = Script::new(origin, file)?;
        Ok(Self {
            script,
            format,
            to_caller: Some(to_caller),
            check_stderr_at: BootInstant::now(),
            stderr: StderrWatch::new(),
            has_named_closer: false,
        })
    }

    /// Returns the socket that becomes readable when the foreground `hold` exits.
    pub(super) fn caller(&self) -> Option<BorrowedFd<'_>> {
        self.to_caller.as_ref().map(AsFd::as_fd)
    }

    /// Returns true, only once, if the foreground `hold` has given up its wait.
    pub(super) fn take_cancel(&mut self) -> bool {
        let is_closed =
            |socket: &mut UnixStream| !socket.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.to_caller.take_if(is_closed).is_some()
    }

    /// Lets the script that called `hold` go on, with `text` on its stdout, unless the lock has ended already.
    pub(super) fn admit(&mut self, text: &str) {
        let Some(mut socket) = self.to_caller.take() else { return };
        // Leave the session, so that the terminal's signals reach only the script that called `hold`. This fails only
        // for a group leader.
        let _ = setsid();
        let is_admitted = self.script.admit();
        if !is_admitted {
            return;
        }
        // Ignore a write error: even if the foreground `hold` is gone, the lock lasts until the calling script closes
        // the descriptor that it gave to `hold`.
        let _ = socket.set_nonblocking(false).and_then(|()| socket.write_all(&[text.as_bytes(), &[HELD]].concat()));
        let script = self.script.clone();
        // This thread wakes the event loop when the calling script closes the descriptor that it gave to `hold`. If the
        // thread cannot start, the next periodic check notices.
        let _ = thread::Builder::new().name("descriptor".into()).spawn(move || {
            script.await_closing();
            sys::kill(Pid::this(), libc::SIGCHLD)
        });
    }

    /// Periodically drops the inherited stderr if the script that called `hold` no longer uses it.
    pub(super) fn check_stderr(&mut self) {
        if BootInstant::now() >= self.check_stderr_at {
            self.check_stderr_at = BootInstant::now() + CHECK_STDERR_EVERY;
            self.stderr.check(&self.script);
        }
    }

    /// Returns, only once, the name and pid of an ssh or doas whose shell has died. Such a process keeps the lock of
    /// `hold`, although it closes its inherited descriptors.
    pub(super) fn take_orphaned_closer(&mut self) -> Option<(String, Pid)> {
        if self.has_named_closer {
            return None;
        }
        let closer = self.script.orphaned_closer()?;
        self.has_named_closer = true;
        Some((closer.stat()?.comm, closer.pid))
    }
}
