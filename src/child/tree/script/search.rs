//! Finds the processes of a script that is being stopped, in a time that depends on the script and not on its host.
//!
//! Reading every descriptor of a busy host takes seconds, so the search has three steps. It acts on each process that
//! it finds before it goes on, and ends as soon as the descriptor is closed.
//!
//! 1. The callers of `hold`, the processes seen before, and their descendants.
//! 2. The orphans, the descendants of orphans that are younger than the script, and the children of the script's
//!    ancestors. Only the descriptor with the script's number is read. For a young orphan all are read, or the lowest
//!    20 if there are more than 64.
//! 3. All processes, but only if the descriptor is still open once the others are dead. These may miss the first
//!    signal.

use std::collections::{BTreeSet, VecDeque};
use std::iter;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use nix::unistd::Pid;

use super::{Script, ScriptOrigin};
use crate::child::tree::family::{Family, Process};
use crate::child::tree::{SurvivalReason, is_overdue};
use crate::clock::BootInstant;
use crate::sys::descriptors::{Depth, Descriptor};
use crate::sys::proc;

/// How a process that may belong to a `hold` script is related to that script.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ScriptRelation {
    Orphan,
    BelowOrphan,
    /// A child of an ancestor of `hold`. That ancestor has closed the descriptor given to `hold`, or is never killed.
    Sibling,
}

/// One search for a script's processes, which saves each process found in the script's shared memory. Methods return
/// `None` if the deadline passed while they were handling many processes.
pub(super) struct ProcessSearch<'a> {
    script: &'a Script,
    deadline: BootInstant,
    /// The path that copies of the descriptor given to `hold` link to in /proc. It is compared first, because a link is
    /// quicker to read than the file lock that identifies a copy.
    path: Option<PathBuf>,
    family: Family,
    remembered: BTreeSet<Process>,
    on_found: &'a dyn Fn(Process),
    act: &'a mut dyn FnMut(Process),
}

impl<'a> ProcessSearch<'a> {
    /// Creates a search that calls `on_found` for each process before listing its children, and `act` once all
    /// processes found with it are listed. `act` goes oldest first: a shell must be signalled before its command, or it
    /// would start the next command.
    pub(super) fn new(
        script: &'a Script,
        deadline: BootInstant,
        on_found: &'a dyn Fn(Process),
        act: &'a mut dyn FnMut(Process),
    ) -> Self {
        Self {
            script,
            deadline,
            path: Descriptor::own(script.file.as_raw_fd()).target(),
            family: script.new_family(deadline),
            remembered: script.memory.remembered(),
            on_found,
            act,
        }
    }

    pub(super) fn for_all(mut self) -> Option<()> {
        // List the processes that may belong to the `hold` script before signalling any, or the signal would also hit
        // the commands of a shell trap that it triggers.
        let candidates = self.candidates();
        self.add(self.script.known())?;
        self.add_orphans(candidates)?;
        // Put off searching the whole host while processes that we have found and can kill are alive. Once they are
        // dead, the descriptor given to `hold` stays open only if there are others.
        let may_die = |member: &Process| member.send(0) == Some(SurvivalReason::NotDead);
        if self.family.members.iter().any(may_die) { Some(()) } else { self.add_others() }
    }

    /// Whether the script has any live process.
    pub(super) fn for_any(mut self) -> bool {
        self.add(self.script.known());
        if self.family.members.is_empty() {
            self.add_orphans(self.candidates());
        }
        if self.family.members.is_empty() {
            self.add_others();
        }
        !self.family.members.is_empty()
    }

    /// Adds the `processes` and their descendants.
    fn add(&mut self, processes: impl IntoIterator<Item = Process>) -> Option<()> {
        let before = self.family.members.len();
        let on_found = |process| {
            if !self.remembered.contains(&process) {
                self.script.memory.remember(process);
            }
            (self.on_found)(process);
        };
        processes.into_iter().try_for_each(|process| self.family.add(process, &on_found))?;
        let added = &mut self.family.members[before..];
        added.sort_unstable();
        for (done, process) in added.iter().enumerate() {
            if is_overdue(done, self.deadline) {
                return None;
            }
            (self.act)(*process);
        }
        Some(())
    }

    fn is_over(&self) -> bool {
        BootInstant::now() >= self.deadline || !self.script.has_descriptor()
    }

    /// Whether `pid` has the descriptor given to `hold`, at its original number or among those that `depth` selects.
    fn has_descriptor(&self, pid: Pid, depth: Option<Depth>) -> bool {
        let ScriptOrigin { mark, number, .. } = self.script.origin;
        let others = depth.into_iter().flat_map(|depth| depth.descriptors_of(pid));
        let mut descriptors = iter::once(Descriptor { pid, number }).chain(others);
        descriptors.any(|descriptor| descriptor.target() == self.path && mark.is_at(descriptor))
    }

    /// Returns the processes that may belong to the `hold` script: the children of its ancestors, and of the process
    /// that inherits its orphans.
    fn candidates(&self) -> VecDeque<(Pid, ScriptRelation)> {
        let reaper = self.script.reaper();
        let ancestors = self.script.origin.ancestors.iter().filter(|it| it.stat().is_some()).map(|it| it.pid);
        let mut candidates = VecDeque::new();
        for parent in reaper.into_iter().chain(ancestors.filter(|pid| Some(*pid) != reaper)) {
            let relation = if Some(parent) == reaper { ScriptRelation::Orphan } else { ScriptRelation::Sibling };
            // Try the newest children first; the kernel lists them last.
            candidates.extend(self.family.children_of(parent).into_iter().rev().map(|pid| (pid, relation)));
        }
        candidates
    }

    /// Adds the `pending` processes that have the descriptor given to `hold`. For an orphan that is younger than the
    /// calling script, also tries other descriptor numbers and its descendants.
    fn add_orphans(&mut self, mut pending: VecDeque<(Pid, ScriptRelation)>) -> Option<()> {
        let began = self.script.callers().first().unwrap_or(&self.script.rlock).started;
        while let Some((pid, relation)) = pending.pop_front()
            && !self.is_over()
        {
            if self.family.has_seen(pid) {
                continue;
            }
            let is_young =
                relation != ScriptRelation::Sibling && Process::of(pid).is_some_and(|process| process.started >= began);
            if self.has_descriptor(pid, (is_young && relation == ScriptRelation::Orphan).then_some(Depth::Shallow)) {
                self.add(Process::of(pid))?;
            } else if is_young {
                pending
                    .extend(self.family.children_of(pid).into_iter().map(|child| (child, ScriptRelation::BelowOrphan)));
            }
        }
        Some(())
    }

    /// Searches the whole host for further processes that have the descriptor given to `hold`, and adds them.
    fn add_others(&mut self) -> Option<()> {
        if !self.script.is_unexplained() {
            return Some(());
        }
        let memory = self.script.memory;
        let before = self.family.members.len();
        for depth in Depth::IN_TURN.into_iter().filter(|depth| *depth != Depth::All || !memory.has_searched_all()) {
            for pid in proc::all_pids() {
                if self.is_over() {
                    return Some(());
                }
                if !self.family.has_seen(pid) && self.has_descriptor(pid, Some(depth)) {
                    self.add(Process::of(pid))?;
                }
            }
            if self.family.members.len() > before {
                return Some(());
            }
        }
        memory.set_searched_all();
        Some(())
    }
}
