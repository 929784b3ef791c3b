//! Finds the processes of a script that is being stopped, in a time that depends on the script and not on its host.
//!
//! Reading every descriptor of a busy host takes seconds. So a search begins with the known processes, goes on to the
//! places where their orphans end up, and reads the host only if the descriptor is open without any of those. It acts on
//! what it has found before it goes on, and ends as soon as the descriptor is closed.

use std::collections::{BTreeSet, VecDeque};
use std::iter;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use nix::unistd::Pid;

use super::{Origin, Script};
use crate::child::tree::family::{Family, Process};
use crate::child::tree::{SurvivalReason, is_overdue};
use crate::clock::BootInstant;
use crate::sys::descriptors::{Depth, Descriptor};
use crate::sys::proc;

/// How a process that is not known might belong to the script.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kin {
    Orphan,
    BelowOrphan,
    /// Its parent is an ancestor that has closed the descriptor, or is spared.
    Sibling,
}

/// The script remembers whatever it finds. Its methods return `None` if the deadline has cut a large family short.
pub(super) struct Search<'a> {
    script: &'a Script,
    deadline: BootInstant,
    /// What every copy of the descriptor links to. A link is quicker to read than the locks.
    path: Option<PathBuf>,
    family: Family,
    remembered: BTreeSet<Process>,
    meet: &'a dyn Fn(Process),
    act: &'a mut dyn FnMut(Process),
}

impl<'a> Search<'a> {
    /// `meet` gets each process before its children are listed. `act` gets it once all its relatives are, oldest first:
    /// a shell must have a signal before its command, or it would go on to the next.
    pub(super) fn new(
        script: &'a Script,
        deadline: BootInstant,
        meet: &'a dyn Fn(Process),
        act: &'a mut dyn FnMut(Process),
    ) -> Self {
        Self {
            script,
            deadline,
            path: Descriptor::own(script.file.as_raw_fd()).target(),
            family: script.new_family(deadline),
            remembered: script.memory.remembered(),
            meet,
            act,
        }
    }

    pub(super) fn for_all(mut self) -> Option<()> {
        // They are listed first, or the signal would also reach the commands of a trap that it has started.
        let candidates = self.candidates();
        self.add(self.script.known())?;
        self.add_orphans(candidates)?;
        // Once these are dead, the descriptor shows whether there are others.
        let may_die = |member: &Process| member.send(0) == Some(SurvivalReason::NotDead);
        if self.family.members.iter().any(may_die) { Some(()) } else { self.add_others() }
    }

    /// Whether there is any process.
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
        let meet = |process| {
            if !self.remembered.contains(&process) {
                self.script.memory.remember(process);
            }
            (self.meet)(process);
        };
        processes.into_iter().try_for_each(|process| self.family.add(process, &meet))?;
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

    /// Whether `pid` has the descriptor at its usual number, or at this `depth`.
    fn has_descriptor(&self, pid: Pid, depth: Option<Depth>) -> bool {
        let Origin { mark, number, .. } = self.script.origin;
        let others = depth.into_iter().flat_map(|depth| depth.descriptors_of(pid));
        let mut descriptors = iter::once(Descriptor { pid, number }).chain(others);
        descriptors.any(|descriptor| descriptor.target() == self.path && mark.is_at(descriptor))
    }

    /// The orphans of this part of the host, and the other children of our ancestors.
    fn candidates(&self) -> VecDeque<(Pid, Kin)> {
        let reaper = self.script.reaper();
        let ancestors = self.script.origin.ancestors.iter().filter(|it| it.stat().is_some()).map(|it| it.pid);
        let mut candidates = VecDeque::new();
        for parent in reaper.into_iter().chain(ancestors.filter(|pid| Some(*pid) != reaper)) {
            let kin = if Some(parent) == reaper { Kin::Orphan } else { Kin::Sibling };
            // The kernel lists the latest children last.
            candidates.extend(self.family.children_of(parent).into_iter().rev().map(|pid| (pid, kin)));
        }
        candidates
    }

    /// Adds the candidates that have the descriptor. An orphan that is younger than the script may have moved it, or have
    /// left it to a descendant.
    fn add_orphans(&mut self, mut pending: VecDeque<(Pid, Kin)>) -> Option<()> {
        let began = self.script.callers().first().unwrap_or(&self.script.rlock).started;
        while let Some((pid, kin)) = pending.pop_front().filter(|_| !self.is_over()) {
            if self.family.has_seen(pid) {
                continue;
            }
            let is_young = kin != Kin::Sibling && Process::of(pid).is_some_and(|process| process.started >= began);
            if self.has_descriptor(pid, (is_young && kin == Kin::Orphan).then_some(Depth::Shallow)) {
                self.add(Process::of(pid))?;
            } else if is_young {
                pending.extend(self.family.children_of(pid).into_iter().map(|child| (child, Kin::BelowOrphan)));
            }
        }
        Some(())
    }

    /// Adds the processes of the whole host that have the descriptor.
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
