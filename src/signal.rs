//! Signals. All are blocked and read from a descriptor, so no system call is interrupted and the sender is known.
//!
//! They are plain numbers here because nix's type cannot represent real-time signals.

use std::os::fd::{AsFd, BorrowedFd};
use std::{io, thread};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Pid, getpid, getsid};

use crate::exit::{Error, ExitKind};
use crate::sys::events::{SignalInfo, SignalReader};
use crate::sys::signals::FROM_KERNEL;
use crate::{sys, trace};

/// The signal mask and the ignored signals that rlock started with, which the command inherits.
#[derive(Clone, Copy, Debug)]
pub struct AtEntry {
    pub(crate) mask: SigSet,
    pub(crate) ignored: u64,
}

impl AtEntry {
    pub(crate) fn ignores(self, signal: i32) -> bool {
        self.ignored & sys::bit(signal) != 0
    }
}

/// A received signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Received {
    /// The signal number.
    pub signal: i32,
    /// How the signal was sent: the `si_code` of sigaction(2).
    pub code: i32,
    /// The sender; `None` for the kernel or a process in another PID namespace.
    pub sender: Option<Pid>,
}

impl Received {
    /// Traces the signal, unless it only wakes rlock up to look at its own processes.
    fn trace(self) {
        if self.signal == libc::SIGCHLD || self.is_from_descriptor() || self.is_own_size_limit() {
            return;
        }
        trace::step(|| match self.sender {
            Some(pid) => format!("got {} from pid {pid}", name(self.signal)),
            None if self.is_from_terminal() => format!("got {} from the terminal", name(self.signal)),
            None => format!("got {}", name(self.signal)),
        });
    }

    /// Whether this is a SIGXFSZ that rlock caused itself, by writing a claim file beyond `ulimit -f`.
    pub(crate) fn is_own_size_limit(&self) -> bool {
        self.signal == libc::SIGXFSZ && self.sender == Some(Pid::this())
    }

    /// Whether this is the SIGCONT that the kernel sends when a pipe closes. See [`sys::sigcont_on_hangup`].
    pub fn is_from_descriptor(&self) -> bool {
        self.signal == libc::SIGCONT && self.code > 0 && self.code != FROM_KERNEL
    }

    /// Whether the terminal sent the signal, in which case the whole process group already has it. The exception is a
    /// session leader's HUP and the CONT that follows, which only the leader gets.
    pub fn is_from_terminal(&self) -> bool {
        if self.code != FROM_KERNEL {
            return false;
        }
        match self.signal {
            libc::SIGINT | libc::SIGQUIT | libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU | libc::SIGWINCH => true,
            libc::SIGHUP | libc::SIGCONT => getsid(None) != Ok(getpid()),
            _ => false,
        }
    }
}

/// This process's signals, as a descriptor that can be polled.
#[derive(Debug)]
pub struct Signals {
    reader: SignalReader,
    at_entry: AtEntry,
}

impl Signals {
    /// Blocks every signal in this thread and the threads it starts. Call it once, before any other thread exists.
    /// Ignored signals stay ignored (`nohup`) and are never read; so does SIGPIPE, which only our own writes cause.
    /// SIGCHLD is never ignored, or the kernel would reap the command.
    pub fn block_all() -> Result<Self, Error> {
        initialise_threads();
        let ignored = sys::ignored_at_entry();
        let blocked = !(ignored & !sys::bit(libc::SIGCHLD)) & !sys::bit(libc::SIGPIPE);
        let set = sys::signal_set(blocked);
        let mask = SigSet::thread_get_mask().map_err(|error| cannot("read the signal mask", error))?;
        sys::set_disposition(libc::SIGCHLD, false).map_err(|error| cannot("turn SIGCHLD on", error))?;
        set.thread_block().map_err(|error| cannot("block signals", error))?;
        let reader = SignalReader::new(&set).map_err(|error| cannot("open a descriptor for signals", error))?;
        Ok(Self { reader, at_entry: AtEntry { mask, ignored } })
    }

    /// The next pending signal, if any. Never blocks.
    pub fn read(&self) -> Option<Received> {
        let SignalInfo { signal, code, sender } = self.reader.read()?;
        let received = Received { signal, code, sender };
        received.trace();
        Some(received)
    }

    /// The signal state that rlock started with.
    pub fn at_entry(&self) -> AtEntry {
        self.at_entry
    }
}

impl AsFd for Signals {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }
}

/// Triggers musl's one-time thread setup before signals are blocked. The setup unblocks signal 34, so `kill -RTMIN`
/// would otherwise kill rlock instead of being forwarded. The huge stack makes the spawn fail, so forking stays safe.
fn initialise_threads() {
    if cfg!(target_env = "musl") {
        let _ = thread::Builder::new().stack_size(usize::MAX / 8).spawn(|| ()).map(thread::JoinHandle::join);
    }
}

fn cannot(what: &str, error: impl Into<io::Error>) -> Error {
    ExitKind::Os.error(format!("cannot {what}: {}", error.into()))
}

/// Parses a signal: `TERM`, `SIGTERM` or `15`, case-insensitively.
pub fn parse(text: &str) -> Option<i32> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        // The C library reserves 32 and 33.
        return text.parse().ok().filter(|number| matches!(number, 1..32 | 34..=sys::LAST_SIGNAL));
    }
    let upper = text.to_ascii_uppercase();
    let full = if upper.starts_with("SIG") { upper } else { format!("SIG{upper}") };
    full.parse::<Signal>().ok().map(|signal| signal as i32)
}

/// The name of a signal, such as `SIGTERM`, or `signal 35` if it has none.
pub fn name(signal: i32) -> String {
    Signal::try_from(signal).map_or_else(|_| format!("signal {signal}"), |known| known.as_str().to_owned())
}

/// Whether the signal asks rlock to stop the command and exit.
pub fn is_stop(signal: i32) -> bool {
    matches!(signal, libc::SIGTERM | libc::SIGINT | libc::SIGHUP | libc::SIGQUIT)
}

/// Whether rlock forwards the signal to the command. KILL and STOP cannot be caught; CHLD and PIPE concern rlock.
pub fn is_forwardable(signal: i32) -> bool {
    (1..=sys::LAST_SIGNAL).contains(&signal)
        && !matches!(signal, libc::SIGKILL | libc::SIGSTOP | libc::SIGCHLD | libc::SIGPIPE)
}

/// Whether a terminal uses the signal to stop a job. SIGSTOP, by contrast, is aimed at one process.
pub fn is_job_control(signal: i32) -> bool {
    matches!(signal, libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU)
}

/// Whether the signal's default action terminates the process.
pub fn is_deadly(signal: i32) -> bool {
    !is_job_control(signal)
        && !matches!(signal, libc::SIGCHLD | libc::SIGCONT | libc::SIGURG | libc::SIGWINCH | libc::SIGSTOP)
}

/// Whether the signal reaches the command only once even if it is sent to rlock as well.
pub(crate) fn is_witnessed(signal: i32) -> bool {
    is_forwardable(signal) && is_deadly(signal)
}

/// The signals for which [`is_witnessed`] holds, one bit each.
pub(crate) fn witnessed() -> u64 {
    (1..=sys::LAST_SIGNAL).filter(|signal| is_witnessed(*signal)).fold(0, |all, signal| all | sys::bit(signal))
}

/// Dies of `signal` as the command did: an interactive shell breaks out of a loop on a signal, but not on an exit code.
/// Dumps no core, which would only be rlock's. Returns if the signal does not kill, as for PID 1.
pub fn die_of(signal: i32) {
    // Ignore errors below: they only make rlock's death differ a little from the command's.
    let _ = sys::process::forbid_core_dumps();
    if let Ok((_, hard_limit)) = getrlimit(Resource::RLIMIT_CORE) {
        let _ = setrlimit(Resource::RLIMIT_CORE, 0, hard_limit);
    }
    // Resetting the disposition fails for SIGKILL, which needs no reset.
    let _ = sys::set_disposition(signal, false);
    let _ = sys::raise(signal);
    let _ = sys::signal_set(sys::bit(signal)).thread_unblock();
}

/// Stops this process with the signal that stopped the command, and returns when resumed. In an orphaned process group
/// the kernel discards the signal, as for any job, and this returns at once.
pub fn stop_self(signal: i32) {
    let was_ignored = sys::ignored_at_entry() & sys::bit(signal) != 0;
    let set = sys::signal_set(sys::bit(signal));
    // These calls cannot fail: the signal exists, and a process may always signal itself.
    let _ = sys::set_disposition(signal, false);
    let _ = sys::raise(signal);
    let _ = set.thread_unblock();
    let _ = set.thread_block();
    let _ = sys::set_disposition(signal, was_ignored);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_have_names_and_numbers() {
        for text in ["TERM", "SIGTERM", "term", "sigterm", "15"] {
            assert_eq!(parse(text), Some(libc::SIGTERM), "{text}");
        }
        assert_eq!(parse("35"), Some(35));
        for bad in ["", "0", "-1", "+15", "65", "32", "33", "99999999999", "SIG", "TERMINATE", "15 "] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
        assert_eq!(name(libc::SIGUSR1), "SIGUSR1");
        assert_eq!(name(35), "signal 35");
    }

    #[test]
    fn every_signal_name_round_trips() {
        for signal in Signal::iterator() {
            assert_eq!(parse(&name(signal as i32)), Some(signal as i32));
        }
    }

    #[test]
    fn only_terminal_signals_count_as_sent_to_the_group() {
        let from_kernel = |signal| Received { signal, code: FROM_KERNEL, sender: None };
        assert!(from_kernel(libc::SIGINT).is_from_terminal());
        assert!(!from_kernel(libc::SIGTERM).is_from_terminal());
        let sent = Received { signal: libc::SIGINT, code: sys::signals::FROM_KILL, sender: Some(Pid::from_raw(1)) };
        assert!(!sent.is_from_terminal());
    }

    #[test]
    fn signals_are_classified() {
        assert!(is_stop(libc::SIGHUP) && !is_stop(libc::SIGUSR1));
        assert!(is_forwardable(libc::SIGUSR1) && is_forwardable(40) && is_forwardable(libc::SIGCONT));
        assert!(!is_forwardable(libc::SIGKILL) && !is_forwardable(libc::SIGCHLD) && !is_forwardable(0));
        assert!(is_deadly(libc::SIGALRM) && is_deadly(40) && !is_deadly(libc::SIGWINCH));
    }
}
