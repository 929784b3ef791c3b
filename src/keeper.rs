//! The keeper: the process between rlock and the command that kills the command's tree when rlock cannot.
//!
//! The keeper is forked before any thread or connection exists, and is the command's parent. rlock publishes the two
//! [`Deadlines`] in one word of shared memory: a queue could fill with stale ones while the keeper is stopped. All
//! other messages use a socket pair. The keeper acts slightly later than rlock would, or at once if the socket closes,
//! which means that rlock has died.
//!
//! A cgroup could not replace the keeper, because some process must survive to write `cgroup.kill`.
//!
//! rlock stops and waits for only what its command started. The jobs of a shell that ran `exec rlock` are left alone,
//! and so are their orphans. But if the keeper is killed, rlock cannot distinguish the command's orphans from others
//! that it has inherited since it last counted the tree, and kills both.
//!
//! This file is rlock's side; `keeper/process.rs` is the keeper's.

mod claims;
mod pause;
mod process;
mod shared;
mod sightings;

use std::io;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::wait::WaitPidFlag;
use nix::unistd::{Pid, getpid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::claims::{ClaimLoss, GuardedClaims, StopReason};
pub use self::pause::{PAUSED_MODE, PauseEvent, PauseRule, PauseSpec, PauseStep};
use self::shared::SharedState;
pub(crate) use self::sightings::{Sightings, UnreadSignals};
use crate::child::{ChildStatus, Program, Script, StoppedServices, Survivor, Tree};
use crate::clock::BootInstant;
use crate::exit::{Error, ExitKind};
use crate::signal::AtEntry;
use crate::sys::{self, proc};

/// When the command's tree must be stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    /// When the first signal to the command is due; `None` with `--on-lost kill`, or once it has been sent.
    pub signal_at: Option<BootInstant>,
    /// When KILL is due.
    pub kill_at: BootInstant,
}

/// How long a new keeper may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// The keeper's configuration, fixed at the fork.
#[derive(Clone, Debug)]
pub struct Spec {
    /// The command.
    pub program: Program,
    /// The signal mask and dispositions that the command inherits.
    pub at_entry: AtEntry,
    /// The signal that asks the command to stop before KILL (`--signal`).
    pub signal: i32,
    /// Descriptors that the keeper holds open until it exits, after the command's processes. Their close-on-exec flags
    /// still apply.
    pub keep: Vec<RawFd>,
    /// The settings of `--on-lost pause`. If set, the command's processes get SIGSTOP instead of `--signal`, and KILL
    /// only if they do not stop.
    pub pause: Option<PauseSpec>,
    /// The script that called `rlock hold`. The keeper then starts nothing, and reports a command that has exited at
    /// once and left the script running.
    pub script: Option<Script>,
    /// Whether a TERM to the keeper cancels a command that has not started. Jenkins and GitLab's Docker executor signal
    /// the keeper first, and rlock only seconds later.
    pub cancels_on_term: bool,
    /// Whether the witness exits on TERM. A CI runner that signals one process after another waits for each.
    pub witness_exits_on_term: bool,
    /// `--max-runtime`, and the time between `--signal` and KILL after it.
    pub max_runtime: Option<(Duration, Duration)>,
}

/// How the command's environment differs from rlock's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Environment {
    /// Variables to set.
    pub set: Vec<(String, String)>,
    /// Variables to remove.
    pub unset: Vec<String>,
}

/// A message from the keeper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeeperEvent {
    /// The command is running.
    Started {
        /// The pid of the command's first process. It cannot be reused before [`Keeper::done`], unless rlock holds
        /// the tree of a dead first process.
        pid: i32,
    },
    /// The command was not started.
    NotStarted(StartFailure),
    /// The command's first process was stopped.
    Stopped {
        /// The signal that stopped the process.
        signal: i32,
    },
    /// The command's first process was resumed.
    Continued,
    /// The command's first process exited or was killed.
    Ended(ChildStatus),
    /// The lease is running out: the keeper has sent `--signal` to the command's whole process tree.
    Signalled {
        /// The processes that the keeper is not permitted to signal.
        left: Vec<Survivor>,
    },
    /// The deadline for KILL has passed: the keeper has killed the command's whole process tree.
    Killed {
        /// Up to 16 processes that have survived KILL. The event is repeated when they change.
        left: Vec<Survivor>,
    },
    /// The command's process tree was paused or resumed, or cannot be paused.
    Pause(PauseEvent),
    /// The keeper has died. This is the last event; rlock must now kill [`Keeper::tree`] itself.
    Gone,
}

/// Why the keeper has not started the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartFailure {
    /// The fork or the exec failed with this error number. See [`Program::not_started`].
    Os(i32),
    /// The lease was so near its end that the command was already due to be stopped.
    TooLate,
    /// A TERM has cancelled the start, which rlock may not have requested yet.
    Cancelled,
}

impl From<Errno> for StartFailure {
    fn from(errno: Errno) -> Self {
        Self::Os(errno as i32)
    }
}

/// A message to the keeper.
#[derive(Debug, Serialize, Deserialize)]
enum Instruction {
    /// Start the command. The string names the lock in the keeper's messages; see [`Keeper::with_subject`].
    Spawn(Environment, Option<String>),
    /// The deadlines for signalling and killing the command in shared memory have changed.
    Reload,
    /// rlock waits for the command's other processes, and no longer uses the pid of its first.
    ReapFirst,
    /// rlock has finished, and the keeper must exit.
    Done,
}

/// rlock's handle on the keeper.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Keeper {
    pid: Pid,
    socket: OwnedFd,
    /// A pipe that closes when the keeper dies and then resumes us if we are stopped: only we can still kill the
    /// command's process tree.
    _liveness_pipe: OwnedFd,
    shared: SharedState,
    /// The shell script that called `rlock hold`, which the keeper guards in place of a command.
    script: Option<Script>,
    subject: Option<String>,
    /// The command's first process, once it has started.
    first: Option<Pid>,
    /// The command's first process is dead.
    has_ended: bool,
    /// The keeper may reap that process, so its pid may belong to another.
    is_first_forgotten: bool,
    /// This process's children outside the command's tree, as of when the keeper was last seen alive: the children that
    /// it was started with, and their orphans.
    unrelated_children: Mutex<Vec<Pid>>,
    /// The keeper was asked to start the command and has not replied yet.
    is_starting: bool,
    is_gone: bool,
}

impl Keeper {
    /// Forks the keeper and makes this process a subreaper, to inherit the command's process tree if the keeper dies.
    /// Call it after [`crate::signal::Signals::block_all`] and [`sys::take_fd`], before any other thread or any
    /// connection exists.
    ///
    /// If rlock dies, the keeper releases the `claims` once all of the command's work is over.
    pub fn fork(spec: Spec, claims: &dyn GuardedClaims) -> Result<Self, Error> {
        check_proc()?;
        sys::reaper::become_subreaper().map_err(cannot_start)?;

        let (ours, theirs) = sys::socket::message_pair().map_err(cannot_start)?;
        let (our_pipe, their_pipe) = sys::spawn::pipe(OFlag::O_CLOEXEC).map_err(cannot_start)?;
        let shared = SharedState::new().map_err(cannot_start)?;
        let unrelated_children = if sys::has_live_children() { proc::children_of(getpid()) } else { Vec::new() };

        let Some(pid) = sys::fork().map_err(cannot_start)? else {
            drop(ours);
            drop(our_pipe);
            process::run(spec, theirs, their_pipe, shared, claims);
        };
        drop(theirs);
        drop(their_pipe);
        sys::sigcont_on_hangup(our_pipe.as_fd()).map_err(cannot_start)?;

        Ok(Self {
            pid,
            socket: ours,
            _liveness_pipe: our_pipe,
            shared,
            script: spec.script,
            subject: None,
            first: None,
            has_ended: false,
            is_first_forgotten: false,
            unrelated_children: Mutex::new(unrelated_children),
            is_starting: false,
            is_gone: false,
        })
    }

    /// Lets the keeper print why it ends the command if rlock cannot. `subject` names the lock in that message.
    pub(crate) fn with_subject(self, subject: String) -> Self {
        Self { subject: Some(subject), ..self }
    }

    /// Waits until the keeper is ready. Call it before any other method.
    pub fn wait_ready(&self) -> Result<(), Error> {
        let mut fds = [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)];
        let deadline = BootInstant::now() + READY_TIMEOUT;
        while poll(&mut fds, PollTimeout::from(100_u8)).map_err(cannot_start)? == 0 {
            // Nothing else would wake a keeper that was stopped this early.
            self.resume();
            if deadline.left().is_zero() {
                return Err(cannot_start(io::ErrorKind::TimedOut));
            }
        }
        match receive::<Result<(), i32>>(&self.socket) {
            Incoming::Message(ready) => ready.map_err(|errno| cannot_start(io::Error::from_raw_os_error(errno))),
            Incoming::Nothing | Incoming::End => Err(cannot_start(io::Error::other("it was killed"))),
        }
    }

    /// Asks the keeper to start the command; [`KeeperEvent::Started`] or [`KeeperEvent::NotStarted`] follows. After
    /// `BrokenPipe` or `ConnectionReset` the keeper is dead and there are no more events.
    pub fn spawn(&mut self, environment: Environment) -> io::Result<()> {
        let sent = send(&self.socket, &Instruction::Spawn(environment, self.subject.clone()));
        self.is_starting = sent.is_ok();
        self.is_gone |= sent.as_ref().is_err_and(|error| matches!(error.kind(), BrokenPipe | ConnectionReset));
        sent
    }

    /// Sets or clears the deadlines for stopping the command, and the end of the lease: if rlock dies, a keeper that
    /// cannot kill the whole process tree stays until then. Never blocks, and the latest values win however long the
    /// keeper was stopped. Once rlock has sent `--signal` itself, `signal_at` must be `None`.
    pub fn set_deadlines(&self, deadlines: Option<Deadlines>, ends_at: Option<BootInstant>) {
        self.shared.set_lease_end(ends_at);
        // Do not wake a keeper that has no command yet: it reads the deadlines before it starts the command.
        let is_idle = !self.is_starting && self.first.is_none();
        let needs_reload = self.shared.set_deadlines(deadlines);
        if !needs_reload {
            return;
        }
        let is_sent = if is_idle { false } else { send(&self.socket, &Instruction::Reload).is_ok() };
        if !is_sent {
            self.shared.clear_reload_pending();
        }
    }

    /// Says when a lasting lease's next renewal must have its result. The keeper then stands in for an absent rlock.
    pub(crate) fn set_renewal_due(&self, at: Option<BootInstant>) {
        self.shared.set_renewal_due(at);
    }

    /// Why the keeper has ended the command while rlock was stopped, if the lease was lasting.
    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        self.shared.stop_reason()
    }

    /// Sends SIGCONT: a stopped keeper would report neither the command's start nor its exit.
    pub fn resume(&self) {
        // Ignore the error: sending SIGCONT fails only if the keeper is dead.
        let _ = sys::kill(self.pid, libc::SIGCONT);
    }

    /// Resumes the keeper if it has been stopped. Call it on SIGCHLD.
    pub fn resume_if_stopped(&self) {
        if matches!(sys::wait_child(Some(self.pid), WaitPidFlag::WSTOPPED), Ok(Some(_))) {
            self.resume();
        }
    }

    /// The next event, if any. Never blocks.
    pub fn try_recv(&mut self) -> Option<KeeperEvent> {
        if self.is_gone {
            return None;
        }
        match receive(&self.socket) {
            Incoming::Message(event) => {
                if let KeeperEvent::Started { pid } = event {
                    self.first = Some(Pid::from_raw(pid));
                }
                self.has_ended |= matches!(event, KeeperEvent::Ended(_));
                self.is_starting &= !matches!(event, KeeperEvent::Started { .. } | KeeperEvent::NotStarted(_));
                Some(event)
            }
            Incoming::Nothing => None,
            Incoming::End => {
                self.is_gone = true;
                Some(KeeperEvent::Gone)
            }
        }
    }

    /// Lets the keeper reap the command's first process if it is dead. Its pid must not be used afterwards.
    pub(crate) fn forget_first(&mut self) {
        self.is_first_forgotten = self.has_ended;
        if self.is_first_forgotten {
            // Ignore the error: sending fails only if the keeper is dead.
            let _ = send(&self.socket, &Instruction::ReapFirst);
        }
    }

    /// The pid of the command's first process, as long as no other process can have it.
    fn reserved_first(&self) -> Option<Pid> {
        self.first.filter(|_| !self.is_first_forgotten)
    }

    /// Tells the keeper to exit, and returns its pid for [`reap_exited`]. The command's first process dies if it is
    /// still running; its other processes live on.
    pub fn done(self) -> Pid {
        // Ignore the error: sending fails only if the keeper is dead.
        let _ = send(&self.socket, &Instruction::Done);
        self.resume();
        self.pid
    }

    /// Closes the socket to the keeper, which then kills the command. The keeper prints nothing, since rlock has
    /// printed the reason.
    pub(crate) fn leave(self) {
        self.shared.set_left();
    }

    /// Whether the keeper has paused the command's whole process tree. Unlike an event, the answer cannot be stale.
    pub fn has_paused(&self) -> bool {
        self.shared.is_paused()
    }

    /// Whether the keeper has signalled or killed a process that was still alive. Its event may come later.
    pub(crate) fn has_cut_short(&self) -> bool {
        self.shared.is_cut_short()
    }

    /// Returns true if rlock must send `--signal` to stop the command, in which case the keeper will not send it.
    pub(crate) fn take_first_signal(&self) -> bool {
        self.shared.take_first_signal()
    }

    /// The time by which the keeper had sent KILL to the command's whole process tree; `None` if it has killed nothing.
    pub(crate) fn killed_at(&self) -> Option<BootInstant> {
        self.shared.killed_at().map(|at| at.min(BootInstant::now()))
    }

    pub(crate) fn guards_script(&self) -> bool {
        self.script.is_some()
    }

    /// Whether the keeper is known to be dead.
    pub fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// The keeper's pid, which cannot be reused while this value exists.
    pub fn pid(&self) -> Pid {
        self.pid
    }

    /// Publishes whether rlock has stopped itself along with the command. If so, the keeper resumes rlock when the
    /// command resumes. Set it before checking that the command is stopped, so that the keeper sees it after any later
    /// SIGCONT.
    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        self.shared.set_suspended(is_suspended);
    }

    /// The command's tree: the descendants of the keeper, which rlock inherits if the keeper dies, possibly in the
    /// middle of a kill. While the command is starting, the tree includes the keeper: a stopped keeper would start the
    /// command later.
    pub fn tree(&self) -> Tree {
        self.tree_without(&self.update_unrelated_children())
    }

    /// [`Self::tree`] for a look that signals nobody. If the keeper dies meanwhile, it can have unrelated processes.
    pub(crate) fn rough_tree(&self) -> Tree {
        self.tree_without(&[])
    }

    fn tree_without(&self, unrelated: &[Pid]) -> Tree {
        let tree = self.own_children().without(unrelated).or_script(self.script.as_ref());
        if self.is_gone {
            return tree;
        }
        // The keeper has seen the first process die, which /proc may hide from us.
        let dead = self.reserved_first().filter(|_| self.has_ended);
        let tree = tree.without(dead.as_slice()).without(self.shared.witness().as_slice());
        if self.is_starting { tree } else { tree.through(self.pid) }
    }

    pub(crate) fn services(&self) -> StoppedServices {
        self.shared.services()
    }

    /// The pid that the command's first process has, or had.
    pub(crate) fn first(&self) -> Option<Pid> {
        self.first
    }

    /// Whether the command is known to have ended without leaving any process.
    pub(crate) fn is_empty(&self) -> bool {
        self.shared.is_empty()
    }

    /// The number of live processes in the command's tree.
    pub fn count(&self) -> usize {
        if self.is_empty() { 0 } else { self.tree().count() }
    }

    /// Whether a quick check finds a live process of the command or of the script that called `rlock hold`. The check
    /// can miss a process.
    pub(crate) fn sees_live_process(&self) -> bool {
        self.script.as_ref().map_or_else(|| proc::has_live_child(self.pid, self.shared.witness()), Script::wants_lock)
    }

    /// Whether `pid` is the command's first process.
    pub fn is_first(&self, pid: Pid) -> bool {
        match self.first {
            Some(_) => Some(pid) == self.reserved_first(),
            None => proc::parent_of(pid) == Some(self.pid),
        }
    }

    /// Reaps inherited orphans and unrelated children that have exited. Call it on SIGCHLD.
    pub fn reap(&mut self) {
        let reaped = self.own_children().reap();
        let unrelated = self.unrelated_children.get_mut().unwrap_or_else(PoisonError::into_inner);
        unrelated.retain(|child| !reaped.contains(child));
        self.update_unrelated_children();
    }

    /// Refreshes and returns the list of our children that are not part of the command. While the keeper lives, it
    /// inherits the command's orphans, so all our other children are unrelated.
    fn update_unrelated_children(&self) -> Vec<Pid> {
        let mut unrelated = self.unrelated_children.lock().unwrap_or_else(PoisonError::into_inner);
        let children = proc::children_of(getpid());
        // Check the keeper after listing: if it is still alive, the list cannot contain the command's orphans.
        if children.contains(&self.pid) && !proc::is_exiting(self.pid) {
            *unrelated = children.into_iter().filter(|child| *child != self.pid).collect();
        }
        unrelated.clone()
    }

    fn own_children(&self) -> Tree {
        Tree::below(getpid()).keeping([self.pid]).keeping(self.reserved_first())
    }
}

impl AsFd for Keeper {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// After [`Keeper::done`], reaps the keeper `pid` and the zombies inherited from it: not every container's PID 1 reaps
/// orphans. Returns whether the keeper has exited; if not, try again on SIGCHLD.
pub fn reap_exited(pid: Pid) -> bool {
    let mut is_gone = false;
    while let Ok(Some((reaped, _))) = sys::wait_child(None, WaitPidFlag::WEXITED) {
        is_gone |= reaped == pid;
    }
    is_gone
}

fn cannot_start(error: impl Into<io::Error>) -> Error {
    ExitKind::Os
        .error(format!("cannot start the process that guards the command: {} (see ulimit -u, -n and -i)", error.into()))
}

/// Fails unless /proc is mounted and belongs to our PID namespace, since the process tree is read from it.
pub(crate) fn check_proc() -> Result<(), Error> {
    if proc::is_ours() {
        return Ok(());
    }
    Err(ExitKind::Os.error(
        "/proc is not mounted, or belongs to another PID namespace; rlock needs it to track the command: mount it \
         (docker and `unshare --mount-proc` do)",
    ))
}

enum Incoming<T> {
    Message(T),
    Nothing,
    End,
}

/// The next message that can be parsed. Never blocks.
fn receive<T: DeserializeOwned>(socket: &OwnedFd) -> Incoming<T> {
    loop {
        match sys::socket::receive_message(socket) {
            Ok(bytes) if bytes.is_empty() => return Incoming::End,
            Ok(bytes) => {
                if let Ok(message) = serde_json::from_slice(&bytes) {
                    return Incoming::Message(message);
                }
            }
            Err(Errno::EAGAIN) => return Incoming::Nothing,
            // ECONNRESET: the peer closed with unread messages. Our own queue may still hold some.
            Err(Errno::ECONNRESET | Errno::EINTR) => {}
            Err(_) => return Incoming::End,
        }
    }
}

fn send<T: Serialize>(socket: &OwnedFd, message: &T) -> io::Result<()> {
    let text = serde_json::to_vec(message)?;
    sys::socket::send_message(socket, &text)?;
    Ok(())
}
