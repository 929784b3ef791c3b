//! The processes that `rlock hold` guards: those that have the descriptor that it was given, and their descendants.
//!
//! Once rlock begins to stop them, a process stays in this set even if it closes the descriptor or is orphaned.
//!
//! Before that, a watch list tracks up to 64 processes that their descriptors do not identify: ssh, doas, and those
//! with hidden descriptors. rlock checks each calling shell's newest child every 50 ms, and 32 descendants every
//! second. An orphaned ssh keeps the lock if it was the newest child of a sleeping shell at the last check.

mod memory;
mod search;

use std::fs::File;
use std::io;
use std::os::fd::RawFd;
use std::sync::Arc;

use nix::unistd::Pid;

use self::memory::{ScriptStage, SharedMemory};
use self::search::ProcessSearch;
use super::family::{Family, Process};
use super::{HIDDEN, SurvivalReason, Survivor, is_overdue};
use crate::child::mark::{self, Mark};
use crate::clock::BootInstant;
use crate::sys::descriptors::{Depth, Descriptor};
use crate::sys::proc::{self, Stat};

/// Programs that close inherited descriptors. Closing the script's descriptor must not end the lock while they run.
const CLOSERS: [&str; 2] = ["ssh", "doas"];

/// The descriptor that `hold` was given, and the processes that it was called from.
#[derive(Clone, Debug)]
pub(crate) struct ScriptOrigin {
    pub(crate) mark: Mark,
    /// The number of the descriptor given to `hold`, which is probably the same in all the calling script's processes.
    pub(crate) number: RawFd,
    /// The ancestors of the `hold` process, outermost first.
    pub(crate) ancestors: Vec<Process>,
    /// The ancestors of `hold` that had a copy of the descriptor that it was given.
    pub(crate) callers: Vec<Process>,
}

/// The processes of a script that has called `rlock hold`. Create it in rlock, before the keeper is forked.
#[derive(Clone, Debug)]
pub struct Script {
    origin: ScriptOrigin,
    /// The file behind the descriptor given to `hold`, opened separately so that it is no copy of that descriptor.
    file: Arc<File>,
    rlock: Process,
    memory: SharedMemory,
}

impl Script {
    pub(crate) fn new(origin: ScriptOrigin, file: File) -> io::Result<Self> {
        let rlock = Process::of(Pid::this()).ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { origin, file: file.into(), rlock, memory: SharedMemory::new()? })
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// The ancestors of `hold` that had a copy of the descriptor that it was given, outermost first.
    pub(crate) fn callers(&self) -> &[Process] {
        &self.origin.callers
    }

    /// Notes that the script now runs under the lock. Returns false if the lock has already ended, in which case the
    /// script must not continue.
    pub(crate) fn admit(&self) -> bool {
        self.memory.admit()
    }

    pub(crate) fn is_admitted(&self) -> bool {
        matches!(self.memory.stage(), ScriptStage::Running | ScriptStage::Stopping)
    }

    /// Blocks until the last copy of the descriptor given to `hold` is closed. May return early.
    pub(crate) fn await_closing(&self) {
        self.origin.mark.await_removal(&self.file);
    }

    fn has_descriptor(&self) -> bool {
        self.origin.mark.exists(&self.file)
    }

    /// Whether the script still needs the lock: it has neither ended nor unlocked.
    pub(crate) fn wants_lock(&self) -> bool {
        self.has_descriptor()
            || self.callers().iter().any(|caller| self.follows(*caller))
            || self.orphaned_closer().is_some_and(|closer| self.follows(closer))
    }

    /// Whether `process` is a program such as ssh that closes inherited descriptors. If so, shows other rlocks that
    /// this `hold` lasts as long as `process`. The calling shell can become such a program by an exec.
    fn follows(&self, process: Process) -> bool {
        let is_closer = process.stat().is_some_and(|stat| is_closer(&stat));
        if is_closer {
            mark::follow(&self.file, process.pid);
        }
        is_closer
    }

    /// Returns an ssh or doas process ([`CLOSERS`]) whose shell died while waiting for it.
    pub(crate) fn orphaned_closer(&self) -> Option<Process> {
        self.memory.watched().find(|process| process.stat().is_some_and(|it| is_closer(&it) && self.is_orphan(&it)))
    }

    /// Whether the process has lost its parent. An exiting parent counts too, because it closes its descriptors before
    /// its children are reparented.
    fn is_orphan(&self, stat: &Stat) -> bool {
        proc::is_exiting(stat.parent) || self.reaper() == Some(stat.parent)
    }

    /// Returns the process that inherits the script's orphans: the background rlock's parent, or the keeper's parent
    /// once rlock is dead.
    fn reaper(&self) -> Option<Pid> {
        self.rlock.stat().map(|stat| stat.parent).or_else(|| proc::parent_of(Pid::this()))
    }

    /// Updates which of the `hold` script's current commands are tracked by pid, because they close or hide their
    /// descriptors. Costs a few reads of /proc.
    pub(crate) fn watch_commands(&self) {
        let callers = self.callers().iter().filter(|caller| caller.stat().is_some());
        let commands = callers.filter_map(|caller| Process::of(newest_child(caller.pid)?));
        for member in commands.filter(|command| *command > self.rlock).chain(self.memory.watched()) {
            self.watch(member);
        }
    }

    /// Tracks `member` by pid if, once orphaned, its descriptors would not show that it belongs to the `hold` script.
    /// ssh and doas are tracked only while their shell waits for them, since a background tunnel may run for ever.
    fn watch(&self, member: Process) {
        let Some(stat) = member.stat() else { return self.memory.unwatch(member) };
        if !is_closer(&stat) {
            if proc::hides_descriptors(member.pid) {
                self.memory.watch(member);
            }
            return;
        }
        let is_newest = newest_child(stat.parent) == Some(member.pid);
        if self.is_orphan(&stat) {
            return;
        }
        if !is_newest {
            self.memory.unwatch(member);
        } else if Stat::of(stat.parent).is_some_and(|shell| !shell.is_running()) {
            self.memory.watch(member);
        }
    }

    /// Notifies `hold -u` that the lock is gone. A `hold -u` in a trap must not wait for us while we wait for the
    /// script.
    pub(crate) fn end_serving(&self) {
        self.origin.mark.end_serving(&self.file);
    }

    /// Tells `hold -u` not to wait: the shared lock is now kept only for the runs that have adopted it.
    pub(crate) fn leave_to_readers(&self) {
        self.origin.mark.leave_to_readers(&self.file);
    }

    /// Notes that the script is being stopped. Returns false if it never ran under the lock, so nothing needs stopping.
    fn begin_stop(&self) -> bool {
        self.end_serving();
        self.memory.begin_stop()
    }

    /// Whether `caller` is still under the lock: it has the descriptor given to `hold`, hides its descriptors, or is
    /// ssh or doas, which close theirs.
    fn is_inside(&self, caller: Process) -> bool {
        let ScriptOrigin { mark, number, .. } = self.origin;
        mark.is_at(Descriptor { pid: caller.pid, number })
            || mark.is_in(caller.pid, Depth::All)
            || proc::hides_descriptors(caller.pid)
            || self.follows(caller)
    }

    fn spared(&self) -> impl Iterator<Item = Process> {
        self.callers().iter().copied().filter(|caller| caller.is_spared())
    }

    /// Returns the script's processes that can be found without searching /proc.
    fn known(&self) -> impl Iterator<Item = Process> {
        let or_its_commands = |caller: Process| {
            let Some(session) = caller.stat().filter(|_| caller.is_spared()).map(|stat| stat.session) else {
                return vec![caller];
            };
            // Take only children in the same session for commands of the process that called `hold`: it may be PID 1,
            // which also inherits the orphans of other sessions.
            let is_command =
                |child: &Process| *child > self.rlock && child.stat().is_some_and(|it| it.session == session);
            proc::children_of(caller.pid).into_iter().filter_map(Process::of).filter(is_command).collect()
        };
        let callers = self.callers().iter().copied().filter(|caller| self.is_inside(*caller));
        callers.flat_map(or_its_commands).chain(self.memory.watched()).chain(self.memory.remembered())
    }

    fn new_family(&self, deadline: BootInstant) -> Family {
        Family::new(self.spared().chain([self.rlock]).map(|process| process.pid), deadline)
    }

    /// Calls `see(parent, pid)` for each known process of the script. Returns false if the `deadline` cut that short.
    pub(super) fn visit(&self, deadline: BootInstant, mut see: impl FnMut(Pid, Pid)) -> bool {
        let mut family = self.new_family(deadline);
        let is_whole = self.known().try_for_each(|process| family.add(process, &|_| ())).is_some();
        for (count, member) in family.members.into_iter().enumerate() {
            if !is_overdue(count, BootInstant::now()) {
                self.watch(member);
            }
            if let Some(parent) = proc::parent_of(member.pid) {
                see(parent, member.pid);
            }
        }
        is_whole
    }

    /// Sends `signal`, then CONT. Returns the processes that we may not signal, or `None` at the `deadline`.
    pub(super) fn signal(&self, mut signal: impl FnMut(Pid) -> i32, deadline: BootInstant) -> Option<Vec<Survivor>> {
        let mut survivors = Vec::new();
        let mut send = |process: Process| {
            let sent = process.send(signal(process.pid));
            process.send(libc::SIGCONT);
            if sent == Some(SurvivalReason::NotPermitted) {
                survivors.push(Survivor::of(process.pid, SurvivalReason::NotPermitted));
            }
        };
        let is_admitted = self.begin_stop();
        if is_admitted {
            ProcessSearch::new(self, deadline, &|_| (), &mut send).for_all()?;
        }
        Some(survivors)
    }

    /// Sends KILL to the `hold` script's processes except the pids in `spared`, and returns those that were alive.
    pub(super) fn kill(&self, spared: &[Pid]) -> Vec<(Pid, SurvivalReason)> {
        let mut alive = Vec::new();
        let is_admitted = self.begin_stop();
        if !is_admitted {
            return alive;
        }
        let send = |process: Process, signal| process.send(if spared.contains(&process.pid) { 0 } else { signal });
        let stop = |process| {
            send(process, libc::SIGSTOP);
        };
        let mut kill = |process: Process| alive.extend(send(process, libc::SIGKILL).map(|why| (process.pid, why)));
        ProcessSearch::new(self, BootInstant::NEVER, &stop, &mut kill).for_all();
        if alive.is_empty() && self.is_unexplained() {
            alive.push((HIDDEN, SurvivalReason::NotDead));
        }
        alive
    }

    /// Whether the descriptor given to `hold` is still open, and not in an ancestor that rlock never kills, such as an
    /// interactive shell. If no process of the script was found, an unknown process must then have it.
    fn is_unexplained(&self) -> bool {
        !self.spared().any(|caller| self.origin.mark.is_in(caller.pid, Depth::All)) && self.has_descriptor()
    }

    /// Whether the script that called `hold` has any process left that needs the lock.
    pub(crate) fn is_alive(&self) -> bool {
        match self.memory.stage() {
            ScriptStage::Waiting | ScriptStage::Running => self.wants_lock(),
            ScriptStage::Refused => false,
            ScriptStage::Stopping => {
                ProcessSearch::new(self, BootInstant::NEVER, &|_| (), &mut |_| ()).for_any() || self.is_unexplained()
            }
        }
    }
}

/// Whether the process is ssh or doas ([`CLOSERS`]). A fork does not count: it is a daemon, as with `ssh -f` or
/// `ControlPersist`.
fn is_closer(stat: &Stat) -> bool {
    CLOSERS.contains(&stat.comm.as_str()) && !stat.is_fork()
}

fn newest_child(parent: Pid) -> Option<Pid> {
    proc::children_of_first_thread(parent).ok()?.pop()
}
