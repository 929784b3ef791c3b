//! What ties the background process of `rlock hold` to its script.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

use nix::unistd::{Pid, dup2_stderr, dup2_stdin, dup2_stdout, setsid};

use crate::child::mark::Mark;
use crate::child::{Process, Script};
use crate::cli::Format;
use crate::clock::BootInstant;
use crate::sys;
use crate::sys::descriptors::Descriptor;

/// Ends the message that the lock is held. No key contains it.
pub(super) const HELD: u8 = 0;
/// How often it is checked whether the script still has our stderr.
const CHECK_STDERR_EVERY: Duration = Duration::from_millis(500);

/// What the background process takes over.
pub(super) struct Start {
    pub(super) mark: Mark,
    pub(super) file: File,
    pub(super) callers: Vec<Process>,
    pub(super) to_caller: UnixStream,
    pub(super) format: Option<Format>,
}

/// The part of a run's state that only `hold` has.
pub(super) struct ScriptLink {
    pub(super) script: Script,
    pub(super) format: Option<Format>,
    /// To the `rlock hold` that the script waits for, until that is answered or gone.
    to_caller: Option<UnixStream>,
    pub(super) check_stderr_at: BootInstant,
    /// At the last check, the script had our stderr.
    was_stderr_shared: bool,
}

impl ScriptLink {
    /// Closes what was inherited: a reader would wait for it, and a lock on it would last as long as we do.
    pub(super) fn new(Start { mark, file, callers, to_caller, format }: Start) -> io::Result<Self> {
        sys::spawn::close_inherited(&[file.as_raw_fd(), to_caller.as_raw_fd()]);
        dup2_stdin(&file)?;
        dup2_stdout(File::options().write(true).open("/dev/null")?)?;
        to_caller.set_nonblocking(true)?;
        let script = Script::new(mark, file, callers)?;
        Ok(Self {
            script,
            format,
            to_caller: Some(to_caller),
            check_stderr_at: BootInstant::now(),
            was_stderr_shared: true,
        })
    }

    /// Readable once the caller is gone.
    pub(super) fn caller(&self) -> Option<BorrowedFd<'_>> {
        self.to_caller.as_ref().map(AsFd::as_fd)
    }

    /// Returns true once if the caller has given up.
    pub(super) fn take_cancel(&mut self) -> bool {
        let is_closed =
            |socket: &mut UnixStream| !socket.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.to_caller.take_if(is_closed).is_some()
    }

    /// Lets the script go on, with `text` on its stdout, unless the lock has ended already.
    pub(super) fn admit(&mut self, text: &str) {
        let Some(mut socket) = self.to_caller.take() else { return };
        // What the terminal sends is for the script. This fails only for a group's leader.
        let _ = setsid();
        let is_admitted = self.script.admit();
        if !is_admitted {
            return;
        }
        // Without a caller, the lock is held until the descriptor is closed, as with one.
        let _ = socket.set_nonblocking(false).and_then(|()| socket.write_all(&[text.as_bytes(), &[HELD]].concat()));
        let Script { mark, file, .. } = self.script.clone();
        // It only wakes the loop, which otherwise notices at its next check.
        let _ = thread::Builder::new().name("descriptor".into()).spawn(move || {
            mark.await_removal(file);
            sys::kill(Pid::this(), libc::SIGCHLD)
        });
    }

    /// Keeps a pipe or a socket as stderr only while the script itself does, so that no reader waits for us.
    pub(super) fn check_stderr(&mut self) {
        if BootInstant::now() < self.check_stderr_at {
            return;
        }
        self.check_stderr_at = BootInstant::now() + CHECK_STDERR_EVERY;
        let Some(pipe) = Descriptor::own(libc::STDERR_FILENO).target().filter(|name| name.is_relative()) else {
            return;
        };
        let mut descriptors = self.script.callers.iter().flat_map(|caller| Descriptor::all_of(caller.pid));
        let is_shared = descriptors.any(|fd| fd.target().as_ref() == Some(&pipe) && fd.is_for_writing());
        // The release of a script that has just ended may have something to say.
        let is_kept = is_shared || self.was_stderr_shared && !self.script.wants_lock();
        self.was_stderr_shared = is_shared;
        if !is_kept {
            // Both are open, and stdout is /dev/null.
            let _ = dup2_stderr(io::stdout());
        }
    }
}
