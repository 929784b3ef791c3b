//! For `--keep-stderr`: a process that passes the command's stderr on, and remembers how it ends.
//!
//! It is a process and not a thread, because it must outlive rlock for as long as a background process has the pipe or
//! the reader lags. rlock asks it once, when the command is over. It answers with the last bytes, and closes its socket
//! when all that the command wrote has been passed on.

use std::collections::VecDeque;
use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SigSet};
use nix::sys::stat::{Mode, fstat};
use nix::sys::wait::waitpid;
use nix::unistd::{Pid, close, dup2_stderr, dup2_stdout, read, write};

use crate::clock::{BootInstant, poll_timeout};
use crate::exit::{Error, ExitKind};
use crate::sys::socket::{message_pair, receive_message, send_message};
use crate::sys::{self, proc};

/// How many bytes are kept.
pub(super) const KEPT: usize = 2048;
/// The most that a pipe holds unless root enlarges it, so one read empties it.
const LARGEST_PIPE: usize = 1 << 20;
/// A write of this much does not block once its pipe has been reported writable.
const AT_ONCE: usize = 4096;
/// How long the release waits for the answer, which comes at once unless the relay is stopped.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a slow reader may delay rlock's own last lines and its report.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const NAME: &CStr = c"stderr-relay";

/// The first bytes of the messages: the question, the answer, and the relay's notice that it lives on.
const ASK: u8 = b'?';
const TAIL: u8 = b'>';
const STAYS: u8 = b'+';

/// rlock's side.
pub(super) struct StderrRelay {
    pid: Pid,
    socket: OwnedFd,
    /// The pipe's write end, until the keeper has inherited it.
    pipe: Option<OwnedFd>,
    is_asked: bool,
}

impl StderrRelay {
    /// Call it with all signals blocked, before any thread exists.
    pub(super) fn fork() -> Result<Self, Error> {
        let (reader, writer) = sys::spawn::pipe(OFlag::O_CLOEXEC).map_err(cannot_start)?;
        fcntl(&reader, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).map_err(cannot_start)?;
        // A command that becomes another user may still open /dev/stderr.
        sys::fs::chmod(&writer, Mode::from_bits_truncate(0o622)).map_err(cannot_start)?;
        let (socket, theirs) = message_pair().map_err(cannot_start)?;
        let buffer = vec![0; LARGEST_PIPE];
        let Some(pid) = sys::fork().map_err(cannot_start)? else {
            let relay = Relay { pipe: Some(reader), socket: Some(theirs), buffer, ..Relay::default() };
            relay.run()
        };
        Ok(Self { pid, socket, pipe: Some(writer), is_asked: false })
    }

    /// Calls `fork` with the pipe as stderr. It is stdout too if both lead to one reader, who would see them out of order.
    pub(super) fn lend<T>(&mut self, fork: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        let Some(pipe) = self.pipe.take() else { return fork() };
        let stderr = io::stderr().as_fd().try_clone_to_owned().map_err(cannot_start)?;
        let stdout = has_one_reader().then(|| io::stdout().as_fd().try_clone_to_owned());
        let stdout = stdout.transpose().map_err(cannot_start)?;
        if stdout.is_some() {
            dup2_stdout(&pipe).map_err(cannot_start)?;
        }
        dup2_stderr(pipe).map_err(cannot_start)?;
        let forked = fork();
        dup2_stderr(stderr).map_err(cannot_start)?;
        stdout.map(dup2_stdout).transpose().map_err(cannot_start)?;
        forked
    }

    /// The end of what the command has written. Only the first call has it.
    pub(super) fn tail(&mut self) -> Option<Vec<u8>> {
        if self.is_asked {
            return None;
        }
        self.ask();
        let answer = self.receive(Some(BootInstant::now() + ANSWER_TIMEOUT))?;
        answer.strip_prefix(&[TAIL]).map(Into::into)
    }

    /// Waits a moment for the output to reach its reader. Returns the relay if it has not.
    pub(super) fn flush(mut self) -> Option<Self> {
        self.pipe = None;
        self.ask();
        let is_flushed = self.wait(Some(BootInstant::now() + FLUSH_TIMEOUT));
        (!is_flushed).then_some(self)
    }

    /// Waits for the reader as the command would have. Otherwise the next program's output could come first, and the end
    /// of a container would take the relay with it. Call it last, since a signal may end rlock here.
    pub(super) fn outwait_reader(self, limit: Option<Duration>) {
        // Fails only for an invalid set.
        let _ = SigSet::from_iter([SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP]).thread_unblock();
        self.wait(limit.map(|limit| BootInstant::now() + limit));
    }

    /// Returns whether all has been passed on, and reaps a relay that ends with that.
    fn wait(&self, deadline: Option<BootInstant>) -> bool {
        while let Some(message) = self.receive(deadline) {
            if message.is_empty() {
                // Fails if it has been reaped already.
                let _ = waitpid(self.pid, None);
            }
            if message.is_empty() || message == [STAYS] {
                return true;
            }
        }
        false
    }

    fn ask(&mut self) {
        if !self.is_asked {
            self.is_asked = true;
            // Fails only if the relay is dead, which the next read shows.
            let _ = send_message(&self.socket, &[ASK]);
        }
    }

    /// The next message, which is empty once the socket is closed.
    fn receive(&self, deadline: Option<BootInstant>) -> Option<Vec<u8>> {
        let timeout = deadline.map_or(PollTimeout::NONE, |deadline| poll_timeout(deadline.left()));
        poll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], timeout).ok()?;
        receive_message(&self.socket).ok()
    }
}

/// Whether stdout and stderr are the same pipe, socket or file. A terminal must stay the command's stdout.
fn has_one_reader() -> bool {
    let (Ok(stdout), Ok(stderr)) = (fstat(io::stdout()), fstat(io::stderr())) else { return false };
    (stdout.st_dev, stdout.st_ino) == (stderr.st_dev, stderr.st_ino) && stderr.st_mode & libc::S_IFMT != libc::S_IFCHR
}

fn cannot_start(error: impl Into<io::Error>) -> Error {
    ExitKind::Os.error(format!("cannot start the process for --keep-stderr: {} (see ulimit -u and -n)", error.into()))
}

/// The relay's side. It reads only when it has written all, so a slow reader holds the command up as it would anyway.
#[derive(Default)]
struct Relay {
    /// `None` at its end, or once nobody reads stderr.
    pipe: Option<OwnedFd>,
    socket: Option<OwnedFd>,
    is_asked: bool,
    /// Our stderr is a pipe.
    is_to_pipe: bool,
    buffer: Vec<u8>,
    unwritten: VecDeque<u8>,
    tail: Vec<u8>,
}

impl Relay {
    fn run(mut self) -> ! {
        // Whoever kills rlock by name must not cut the output short.
        let _ = sys::process::set_name(NAME);
        let _ = proc::set_command_line(NAME);
        let own: Vec<_> = self.pipe.iter().chain(&self.socket).map(OwnedFd::as_raw_fd).collect();
        sys::spawn::close_inherited(&own);
        // Whoever reads rlock's stdout must see it end with the command.
        let _ = [libc::STDIN_FILENO, libc::STDOUT_FILENO].map(close);
        self.is_to_pipe = fstat(io::stderr()).is_ok_and(|stat| stat.st_mode & libc::S_IFMT == libc::S_IFIFO);
        while self.pipe.is_some() || self.socket.is_some() || !self.unwritten.is_empty() {
            self.step();
        }
        sys::exit_now(0)
    }

    fn step(&mut self) {
        let stderr = io::stderr();
        let data = if self.unwritten.is_empty() {
            self.pipe.as_ref().map(|pipe| PollFd::new(pipe.as_fd(), PollFlags::POLLIN))
        } else {
            Some(PollFd::new(stderr.as_fd(), PollFlags::POLLOUT))
        };
        let has_data = data.is_some();
        let socket = self.socket.as_ref().map(|socket| PollFd::new(socket.as_fd(), PollFlags::POLLIN));
        // The command's first write after its reader has left must fail, as it would without rlock.
        let is_watched = self.is_to_pipe && self.pipe.is_some();
        let reader = is_watched.then(|| PollFd::new(stderr.as_fd(), PollFlags::empty()));
        let mut fds: Vec<_> = data.into_iter().chain(socket).chain(reader).collect();
        // On error, just loop again.
        let _ = poll(&mut fds, PollTimeout::NONE);
        let is_ready = has_data && fds[0].any() == Some(true);
        let is_reader_gone = is_watched && fds.last().and_then(PollFd::any) == Some(true);
        if is_ready && self.unwritten.is_empty() {
            self.read();
        } else if is_ready {
            self.write();
        } else if is_reader_gone {
            self.pipe = None;
        }
        self.answer();
    }

    fn read(&mut self) {
        let Some(pipe) = &self.pipe else { return };
        match read(pipe, &mut self.buffer) {
            Err(Errno::EAGAIN | Errno::EINTR) => {}
            Ok(0) | Err(_) => self.pipe = None,
            Ok(length) => {
                let bytes = &self.buffer[..length];
                self.unwritten.extend(bytes);
                self.tail.extend(&bytes[length.saturating_sub(KEPT)..]);
                self.tail.drain(..self.tail.len().saturating_sub(KEPT));
            }
        }
    }

    fn write(&mut self) {
        let (front, _) = self.unwritten.as_slices();
        let chunk = &front[..front.len().min(AT_ONCE)];
        let done = match write(io::stderr(), chunk) {
            Ok(length) => length,
            Err(Errno::EAGAIN | Errno::EINTR) => 0,
            // The command gets SIGPIPE, as it would without rlock.
            Err(Errno::EPIPE) => {
                self.pipe = None;
                self.unwritten.len()
            }
            // A full disk, for instance, must not stop it.
            Err(_) => chunk.len(),
        };
        self.unwritten.drain(..done);
    }

    fn answer(&mut self) {
        let Some(socket) = self.socket.take() else { return };
        match receive_message(&socket) {
            Err(Errno::EAGAIN) => {}
            Ok(question) if !question.is_empty() => {
                self.is_asked = true;
                self.read();
                let _ = send_message(&socket, &[&[TAIL], self.tail.as_slice()].concat());
            }
            // rlock is gone.
            _ => return,
        }
        if !self.is_asked || !self.unwritten.is_empty() {
            self.socket = Some(socket);
            return;
        }
        self.read();
        if self.pipe.is_some() {
            let _ = send_message(&socket, &[STAYS]);
        }
    }
}
