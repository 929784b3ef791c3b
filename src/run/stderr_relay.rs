//! For `--keep-stderr`: a process that forwards the command's stderr, and keeps its last bytes.
//!
//! It is a process and not a thread, because it must outlive rlock while a background process has the pipe or the
//! reader lags. rlock queries it once, when the command is over. It replies with the last bytes, and closes its socket
//! when all of the command's output has been forwarded.
//!
//! A slow reader delays neither a kill nor the release. After the release rlock waits for the reader, unless the
//! command was stopped. A run whose rlock is killed logs no stderr.
//!
//! Jenkins sends TERM to one process after another, and waits up to 5 s for each to exit. So on Jenkins the relay exits
//! on its first TERM, after it has forked a successor.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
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
use crate::sys::events::SignalReader;
use crate::sys::socket::{message_pair, receive_message, send_message};
use crate::sys::{self, proc};
use crate::{ci, trace};

/// How many bytes of the end of stderr are kept.
pub(super) const TAIL_BYTES: usize = 2048;
/// How many bytes are collected for that. The first or the last of them may turn out to be part of a trace line.
pub(super) const COLLECTED_BYTES: usize = TAIL_BYTES + trace::LONGEST_LINE;
/// The size of the read buffer: the largest pipe that a user other than root can have, so one read empties the pipe.
const LARGEST_PIPE: usize = 1 << 20;
/// The most bytes per write. This much never blocks once poll has reported a pipe writable.
const WRITE_CHUNK: usize = 4096;
/// How long fetching the end of stderr may delay the release. The relay replies at once unless it is stopped.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a slow reader may delay rlock's own last lines and its report.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The tags of the messages: rlock's query, the relay's reply, and the relay's notice that it keeps running.
const ASK: u8 = b'?';
const TAIL: u8 = b'>';
const STAYS: u8 = b'+';

/// rlock's handle to the process that forwards the command's stderr for `--keep-stderr`.
pub(super) struct StderrRelay {
    pid: Pid,
    /// The pid of the relay's successor, or 0.
    successor: &'static AtomicU64,
    socket: OwnedFd,
    /// The write end of the pipe for the command's stderr, until the keeper has inherited it.
    pipe: Option<OwnedFd>,
    is_asked: bool,
}

impl StderrRelay {
    /// Starts the process that forwards the command's stderr. Call it with all signals blocked, before any thread
    /// exists.
    pub(super) fn fork() -> Result<Self, Error> {
        let (reader, writer) = sys::spawn::pipe(OFlag::O_CLOEXEC).map_err(cannot_start)?;
        fcntl(&reader, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).map_err(cannot_start)?;
        // Make the pipe world-writable, so that a command that switches users can still open /dev/stderr. gVisor
        // refuses this, and the pipe then works like any other.
        let _ = sys::fs::chmod(&writer, Mode::from_bits_truncate(0o622));
        let (socket, theirs) = message_pair().map_err(cannot_start)?;
        let buffer = vec![0; LARGEST_PIPE];
        let [successor] = sys::shared_words().map_err(cannot_start)?;
        let Some(pid) = sys::fork().map_err(cannot_start)? else {
            let relay = Relay { pipe: Some(reader), socket: Some(theirs), buffer, ..Relay::default() };
            relay.run(successor)
        };
        Ok(Self { pid, successor, socket, pipe: Some(writer), is_asked: false })
    }

    /// Calls `fork` with stderr redirected to the relay. If stdout has the same reader, it is redirected too, to keep
    /// the output in order.
    pub(super) fn with_streams<T>(&mut self, fork: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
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

    /// Whether somebody has sent TERM to the relay, which never unblocks it.
    pub(super) fn has_got_term(&self) -> bool {
        proc::pending_signals(self.pid) & sys::bit(libc::SIGTERM) != 0 || self.current() != self.pid
    }

    /// The process that relays now.
    fn current(&self) -> Pid {
        i32::try_from(self.successor.load(Ordering::SeqCst))
            .ok()
            .filter(|pid| *pid != 0)
            .map_or(self.pid, Pid::from_raw)
    }

    /// Fetches the end of the command's stderr from the relay. Later calls return `None`.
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

    /// Waits, for at most `limit`, until a slow reader has taken all output. Otherwise the next program's output could
    /// come first, or a container's exit could kill the relay. Call it last, since a signal may end rlock here.
    pub(super) fn wait_for_reader(self, limit: Option<Duration>) {
        // Unblocking fails only for an invalid signal set.
        let _ = SigSet::from_iter([SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP]).thread_unblock();
        self.wait(limit.map(|limit| BootInstant::now() + limit));
    }

    /// Waits until the relay has forwarded all output, and reaps it if it exits. Returns false on timeout.
    fn wait(&self, deadline: Option<BootInstant>) -> bool {
        while let Some(message) = self.receive(deadline) {
            if message.is_empty() {
                // Ignore an error: the relay may have been reaped already.
                let _ = waitpid(self.current(), None);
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
            // Ignore an error: it means that the process that forwards stderr is dead, which the next read shows.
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

/// The last `count` of `bytes`, or all of them.
pub(super) fn last(bytes: &[u8], count: usize) -> &[u8] {
    &bytes[bytes.len().saturating_sub(count)..]
}

fn cannot_start(error: impl Into<io::Error>) -> Error {
    ExitKind::Os.error(format!("cannot start the process for --keep-stderr: {} (see ulimit -u and -n)", error.into()))
}

/// The state of the process that forwards the command's stderr. It reads only after writing everything, so a slow
/// reader blocks the command just as it would without rlock.
#[derive(Default)]
struct Relay {
    /// The read end of the command's stderr; `None` after EOF, or once nobody reads the relay's stderr.
    pipe: Option<OwnedFd>,
    socket: Option<OwnedFd>,
    is_asked: bool,
    /// Our stderr is a pipe.
    is_to_pipe: bool,
    /// On Jenkins, the descriptor that shows the first TERM. It is never read.
    term: Option<SignalReader>,
    buffer: Vec<u8>,
    unwritten: VecDeque<u8>,
    tail: Vec<u8>,
    filter: trace::Filter,
}

impl Relay {
    fn run(mut self, successor: &AtomicU64) -> ! {
        sys::process::rename(proc::RELAY_NAME);
        let own: Vec<_> = self.pipe.iter().chain(&self.socket).map(OwnedFd::as_raw_fd).collect();
        sys::spawn::close_inherited(&own);
        // Close stdin and stdout, so that the reader of rlock's stdout sees EOF when the command ends.
        let _ = [libc::STDIN_FILENO, libc::STDOUT_FILENO].map(close);
        self.is_to_pipe = fstat(io::stderr()).is_ok_and(|stat| stat.st_mode & libc::S_IFMT == libc::S_IFIFO);
        self.term = ci::is_jenkins_step().then(|| SignalReader::new(&SIGTERM.into()).ok()).flatten();
        while self.pipe.is_some() || self.socket.is_some() || !self.unwritten.is_empty() {
            let has_got_term = self.step();
            if has_got_term && let Ok(Some(pid)) = sys::fork() {
                successor.store(pid.as_raw().unsigned_abs().into(), Ordering::SeqCst);
                break;
            }
            self.term.take_if(|_| has_got_term);
        }
        sys::exit_now(0)
    }

    /// Handles the next event. Returns whether TERM has come.
    fn step(&mut self) -> bool {
        let stderr = io::stderr();
        let data = if self.unwritten.is_empty() {
            self.pipe.as_ref().map(|pipe| PollFd::new(pipe.as_fd(), PollFlags::POLLIN))
        } else {
            Some(PollFd::new(stderr.as_fd(), PollFlags::POLLOUT))
        };
        let has_data = data.is_some();
        let socket = self.socket.as_ref().map(|socket| PollFd::new(socket.as_fd(), PollFlags::POLLIN));
        // Watch for the reader closing stderr: the command's next write must then fail, as it would without rlock.
        let is_watched = self.is_to_pipe && self.pipe.is_some();
        let reader = is_watched.then(|| PollFd::new(stderr.as_fd(), PollFlags::empty()));
        let term = self.term.as_ref().map(|term| PollFd::new(term.as_fd(), PollFlags::POLLIN));
        let mut fds: Vec<_> = data.into_iter().chain(term).chain(socket).chain(reader).collect();

        // Ignore a failed poll: the next iteration polls again.
        let _ = poll(&mut fds, PollTimeout::NONE);
        let is_ready = has_data && fds[0].any() == Some(true);
        let has_got_term = self.term.is_some() && fds[usize::from(has_data)].any() == Some(true);
        let is_reader_gone = is_watched && fds.last().and_then(PollFd::any) == Some(true);

        if is_ready && self.unwritten.is_empty() {
            self.read();
        } else if is_ready {
            self.write();
        } else if is_reader_gone {
            self.pipe = None;
        }
        self.answer();
        has_got_term
    }

    fn read(&mut self) {
        let Some(pipe) = &self.pipe else { return };
        match read(pipe, &mut self.buffer) {
            Err(Errno::EAGAIN | Errno::EINTR) => {}
            Ok(0) | Err(_) => self.pipe = None,
            Ok(length) => {
                let bytes = &self.buffer[..length];
                self.unwritten.extend(bytes);
                self.tail.extend(bytes);
                self.tail = last(&self.filter.apply(&self.tail), COLLECTED_BYTES).into();
            }
        }
    }

    fn write(&mut self) {
        let (front, _) = self.unwritten.as_slices();
        let chunk = &front[..front.len().min(WRITE_CHUNK)];
        let done = match write(io::stderr(), chunk) {
            Ok(length) => length,
            Err(Errno::EAGAIN | Errno::EINTR) => 0,
            // Close the pipe, so that the command gets SIGPIPE as it would without rlock.
            Err(Errno::EPIPE) => {
                self.pipe = None;
                self.unwritten.len()
            }
            // Drop the chunk on other errors, such as a full disk, so that they do not block the command.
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
                let _ = send_message(&socket, &[&[TAIL], last(&self.tail, TAIL_BYTES)].concat());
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
