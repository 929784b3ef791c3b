//! The processes that `rlock hold` guards: those that have the marked descriptor, and their descendants.
//!
//! From the first signal on, whatever has been one of them remains so, even if it closes the descriptor or is orphaned.
//! rlock and its keeper share that list, because either may have to finish what the other has begun.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use nix::unistd::Pid;

use super::family::{Family, Process};
use super::{HIDDEN, SurvivalReason, Survivor, is_overdue};
use crate::child::mark::{self, Mark};
use crate::clock::BootInstant;
use crate::sys::{self, proc};

/// How many processes are remembered. Memory is used only for those that are.
const MOST_REMEMBERED: usize = 1 << 17;
/// The kernel's limit for a pid. The rest of a word is the time of the process's start.
const PID_BITS: u32 = 22;
/// Programs that close what they inherit. A shell may exec its last command, which then must not end the lock.
const CLOSERS: [&str; 2] = ["ssh", "doas"];

// The bits of the state.
/// The script has been told that it has the lock. Until then it is left alone.
const ADMITTED: u64 = 1;
const STOPPING: u64 = 2;

/// A script that locks itself. Create it in rlock, before the keeper is forked.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    pub(crate) mark: Mark,
    /// Our own description of the marked file.
    pub(crate) file: Arc<File>,
    /// The callers of `hold` that had the descriptor, outermost first. They are known without a scan of the host.
    pub(crate) callers: Vec<Process>,
    rlock: Process,
    state: &'static AtomicU64,
    remembered_count: &'static AtomicU64,
    remembered: &'static [AtomicU64],
}

impl Script {
    pub(crate) fn new(mark: Mark, file: File, callers: Vec<Process>) -> io::Result<Self> {
        let [state, remembered_count, remembered @ ..] = sys::shared_words::<MOST_REMEMBERED>()?;
        let rlock = Process::of(Pid::this()).ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { mark, file: file.into(), callers, rlock, state, remembered_count, remembered })
    }

    /// Returns false if the lock has ended already, so that the script must not go on.
    pub(crate) fn admit(&self) -> bool {
        self.state.compare_exchange(0, ADMITTED, SeqCst, SeqCst).is_ok()
    }

    fn has_descriptor(&self) -> bool {
        self.mark.exists(&self.file)
    }

    /// Whether the script has neither ended nor let go of the lock.
    pub(crate) fn wants_lock(&self) -> bool {
        self.has_descriptor() || self.callers.iter().any(|caller| self.follows(*caller))
    }

    /// Whether `caller` has become one of [`CLOSERS`].
    fn follows(&self, caller: Process) -> bool {
        let is_closer = caller.stat().is_some_and(|stat| CLOSERS.contains(&stat.comm.as_str()));
        if is_closer {
            mark::follow(&self.file, caller.pid);
        }
        is_closer
    }

    /// Tells `hold -u` that the lock is gone. In a trap, that must not wait for us while we wait for the script.
    pub(crate) fn end_serving(&self) {
        self.mark.end_serving(&self.file);
    }

    /// Returns whether there can be anything to stop.
    fn begin_stop(&self) -> bool {
        self.end_serving();
        self.state.fetch_or(STOPPING, SeqCst) & ADMITTED != 0
    }

    fn remember(&self, process: Process) {
        let index = usize::try_from(self.remembered_count.fetch_add(1, SeqCst)).unwrap_or(usize::MAX);
        if let Some(word) = self.remembered.get(index) {
            word.store(process.started << PID_BITS | u64::from(process.pid.as_raw().unsigned_abs()), SeqCst);
        }
    }

    fn remembered(&self) -> BTreeSet<Process> {
        let count = usize::try_from(self.remembered_count.load(SeqCst)).unwrap_or(usize::MAX);
        let pid = |word: u64| Pid::from_raw((word % (1 << PID_BITS)).try_into().unwrap_or_default());
        let words = self.remembered.iter().take(count).map(|word| word.load(SeqCst));
        words.map(|word| Process { started: word >> PID_BITS, pid: pid(word) }).collect()
    }

    /// Adds the processes that can be found without a scan of the host.
    fn add_known(&self, family: &mut Family, meet: &impl Fn(Process)) -> Option<()> {
        let callers =
            self.callers.iter().copied().filter(|caller| self.mark.is_in(caller.pid) || self.follows(*caller));
        let or_its_commands = |caller: Process| {
            let commands = proc::children_of(caller.pid).into_iter().filter_map(Process::of);
            if caller.is_interactive_shell() {
                commands.filter(|command| *command > self.rlock).collect()
            } else {
                vec![caller]
            }
        };
        callers.flat_map(or_its_commands).chain(self.remembered()).try_for_each(|process| family.add(process, meet))
    }

    /// Finds and remembers the processes, oldest first. If `is_any_enough`, the host is scanned only for want of others.
    fn find(&self, deadline: BootInstant, is_any_enough: bool, meet: impl Fn(Process)) -> Option<Vec<Process>> {
        let remembered = self.remembered();
        let meet = |process| {
            if !remembered.contains(&process) {
                self.remember(process);
            }
            meet(process);
        };
        let mut family = Family::new(&[self.rlock.pid], deadline);
        self.add_known(&mut family, &meet)?;
        if (family.members.is_empty() || !is_any_enough) && self.has_descriptor() {
            for (scanned, pid) in proc::all_pids().enumerate() {
                if is_overdue(scanned, deadline) {
                    return None;
                }
                if !family.has_seen(pid)
                    && self.mark.is_in(pid)
                    && let Some(process) = Process::of(pid)
                {
                    family.add(process, &meet)?;
                }
            }
        }
        family.members.sort_unstable();
        Some(family.members)
    }

    /// Shows `see` the parent and the pid of the known processes. Returns false if the `deadline` cut that short.
    pub(super) fn visit(&self, deadline: BootInstant, mut see: impl FnMut(Pid, Pid)) -> bool {
        let mut family = Family::new(&[self.rlock.pid], deadline);
        let is_whole = self.add_known(&mut family, &|_| ()).is_some();
        for Process { pid, .. } in family.members {
            if let Some(parent) = proc::parent_of(pid) {
                see(parent, pid);
            }
        }
        is_whole
    }

    /// Sends `signal`, then CONT. A shell gets it before its command, or it would go on to the next. Returns the
    /// processes that we may not signal, or `None` at the `deadline`.
    pub(super) fn signal(&self, signal: i32, deadline: BootInstant) -> Option<Vec<Survivor>> {
        let is_admitted = self.begin_stop();
        let members = if is_admitted { self.find(deadline, false, |_| ())? } else { Vec::new() };
        let mut survivors = Vec::new();
        for (done, process) in members.into_iter().enumerate() {
            if is_overdue(done, deadline) {
                return None;
            }
            let sent = process.send(signal);
            process.send(libc::SIGCONT);
            if sent == Some(SurvivalReason::NotPermitted) {
                survivors.push(Survivor::of(process.pid, SurvivalReason::NotPermitted));
            }
        }
        Some(survivors)
    }

    /// Sends KILL to all but the `spared`, and returns the processes that were alive.
    pub(super) fn kill(&self, spared: &[Pid]) -> Vec<(Pid, SurvivalReason)> {
        let is_admitted = self.begin_stop();
        if !is_admitted {
            return Vec::new();
        }
        let send = |process: Process, signal| process.send(if spared.contains(&process.pid) { 0 } else { signal });
        let stop = |process| {
            send(process, libc::SIGSTOP);
        };
        let members = self.find(BootInstant::NEVER, false, stop).unwrap_or_default();
        if members.is_empty() && self.is_hidden() {
            return vec![(HIDDEN, SurvivalReason::NotDead)];
        }
        members.into_iter().filter_map(|process| Some((process.pid, send(process, libc::SIGKILL)?))).collect()
    }

    /// With no process left to stop: whether the descriptor is still open, and no interactive shell accounts for that.
    fn is_hidden(&self) -> bool {
        let is_spared = |process: Process| process.is_interactive_shell() && self.mark.is_in(process.pid);
        self.has_descriptor() && !proc::all_pids().filter_map(Process::of).any(is_spared) && self.has_descriptor()
    }

    /// Whether anything is left for which the lock must be held.
    pub(crate) fn is_alive(&self) -> bool {
        match self.state.load(SeqCst) {
            0 | ADMITTED => self.wants_lock(),
            STOPPING => false,
            _ => self.find(BootInstant::NEVER, true, |_| ()).is_none_or(|found| !found.is_empty()) || self.is_hidden(),
        }
    }
}
