//! A process tree: listing, signalling and killing all its members.
//!
//! A process cannot escape by leaving its parent, group or session, because the root is a subreaper and inherits all
//! orphans. The tree is therefore exactly the root's descendants in /proc. For `rlock hold`, a [`Script`] takes their
//! place.

pub(super) mod daemons;
pub(super) mod family;
pub(super) mod freeze;
mod kill;
mod listing;
pub(super) mod script;
pub(super) mod services;
pub(super) mod survey;

use std::collections::{HashSet, VecDeque};
use std::{io, iter};

use nix::sys::wait::WaitPidFlag;
use nix::unistd::{Pid, getpid};
use serde::{Deserialize, Serialize};

use self::listing::{Children, ListChildren, TreeListing};
use self::script::Script;
use self::services::StoppedServices;
use crate::clock::BootInstant;
use crate::sys::proc::{Stat, children_of, children_of_first_thread, is_exiting, listed_children};
use crate::sys::reaper::ProcessHandle;
use crate::{sys, timing};

/// A tree of up to this many processes is small enough to check one by one.
const SMALL_TREE: usize = 32;
/// How many times a scan of a process tree may start from the root, to catch processes that were orphaned meanwhile.
const MAX_PASSES: u32 = 4;
/// How many zombies are found with `waitid` before switching to a list of all children.
const MAX_BY_WAITID: usize = 4;
/// How many scans may be spent on confirming that a tree is empty.
const MAX_SCANS: u32 = 50;

/// The placeholder pid of a [`Survivor`] that has the descriptor of a `hold` open, but cannot be found in /proc.
pub(crate) const HIDDEN: Pid = Pid::from_raw(0);

/// A process that could not be stopped, for messages and the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivor {
    /// The process ID.
    pub pid: i32,
    /// The kernel's name for the process, or `?`.
    pub comm: String,
    /// Why the process is still alive.
    pub why: SurvivalReason,
}

/// Why a process survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SurvivalReason {
    /// The process belongs to another user, so we may not signal it.
    NotPermitted,
    /// The process was signalled but has not died yet, for example in uninterruptible sleep.
    NotDead,
}

impl SurvivalReason {
    /// Interprets the result of sending a signal: why the process may still be alive, or `None` if it is gone.
    fn after(sent: &io::Result<()>) -> Option<Self> {
        match sent {
            Ok(()) => Some(Self::NotDead),
            Err(error) => (error.raw_os_error() == Some(libc::EPERM)).then_some(Self::NotPermitted),
        }
    }
}

/// The result of the latest scan of a process tree, compared with the scan before.
#[derive(Default)]
struct ScanHistory {
    /// The zombies that the latest scan of the process tree found; `None` before the first scan.
    dead: Option<HashSet<Pid>>,
    alive: HashSet<Pid>,
    /// Whether the latest scan of the process tree cannot have missed a process.
    is_complete: bool,
    /// Whether the latest scan of the process tree found no new live process.
    is_settled: bool,
}

/// The descendants of a process, excluding the process itself.
#[derive(Clone, Debug)]
pub struct Tree {
    root: Pid,
    /// A child of the root process. While it lives, only its descendants belong to the tree.
    through: Option<Pid>,
    /// Processes that are excluded from the tree, along with their descendants.
    except: Vec<Pid>,
    /// Children that are never reaped, so that their pids cannot be reused.
    kept: Vec<Pid>,
    /// The script that called `rlock hold`. If set, the tree consists of its processes, not of `root`'s descendants.
    script: Option<Script>,
    services: Option<StoppedServices>,
}

impl Tree {
    /// The tree below `root`.
    pub fn below(root: Pid) -> Self {
        Self { root, through: None, except: Vec::new(), kept: Vec::new(), script: None, services: None }
    }

    /// If a `hold` script is given, makes the tree consist of its processes instead. Such a tree cannot be paused.
    #[must_use]
    pub(crate) fn or_script(self, script: Option<&Script>) -> Self {
        Self { script: script.cloned(), ..self }
    }

    /// Makes every signal to the tree note the `services` that it reaches.
    #[must_use]
    pub(crate) fn noting(self, services: Option<StoppedServices>) -> Self {
        Self { services, ..self }
    }

    /// Narrows the tree to the descendants of this child of the root, a subreaper. The root's other children count only
    /// once that child is dead, since the root then inherits the tree.
    #[must_use]
    pub fn through(self, child: Pid) -> Self {
        Self { through: Some(child), ..self }
    }

    /// Excludes these processes and their descendants.
    #[must_use]
    pub fn without(mut self, except: &[Pid]) -> Self {
        self.except.extend(except);
        self
    }

    /// Undoes [`Self::without`] for a pid that may be reused.
    pub(crate) fn include(&mut self, pid: Pid) {
        self.except.retain(|excluded| *excluded != pid);
    }

    /// Never reaps these children, so that their pids cannot be reused.
    #[must_use]
    pub fn keeping(mut self, kept: impl IntoIterator<Item = Pid>) -> Self {
        self.kept.extend(kept);
        self
    }

    /// Lets [`Self::reap`] collect the children given to [`Self::keeping`] after all.
    pub(crate) fn stop_keeping(&mut self) {
        self.kept.clear();
    }

    /// The live processes, parents before their children.
    fn members(&self) -> Vec<Pid> {
        let (found, _) = self.scan(0);
        found.into_iter().filter(|(pid, sent)| sent.is_some() && !is_dead(*pid)).map(|(pid, _)| pid).collect()
    }

    /// Sends `signal` once to every process for which `is_due` holds, and SIGCONT to all, so that stopped ones can
    /// handle it. Returns the processes that we may not signal.
    ///
    /// Gives up on a large tree once half of the time until `kill_at` has passed. It then returns `None`: sending KILL
    /// will be just as slow, so the caller should start now.
    pub(crate) fn signal_before(
        &self,
        signal: i32,
        kill_at: BootInstant,
        mut is_due: impl FnMut(Pid) -> bool,
    ) -> Option<Vec<Survivor>> {
        let deadline = BootInstant::now() + kill_at.left() / 2;
        let mut signal = |pid| if is_due(pid) { signal } else { 0 };
        if let Some(script) = &self.script {
            return script.signal(signal, deadline);
        }
        // List all processes before signalling any: a parent that dies of the signal would hide its children.
        let mut members = Vec::new();
        self.visit(listed_children, deadline, |_, pid| members.push(pid)).then_some(())?;
        let listed = self.listed(members.iter().copied());
        // Look for terminals first, since the signal to sudo takes its command's terminal away.
        if let Some(services) = self.services {
            for stat in members.iter().take(SMALL_TREE).copied().filter_map(Stat::of) {
                services.note_terminal(&stat);
            }
        }

        let mut survivors = Vec::new();
        for (done, pid) in members.into_iter().enumerate() {
            if is_overdue(done, deadline) {
                return None;
            }
            match listed.send(pid, signal(pid)) {
                Some(SurvivalReason::NotPermitted) if !is_dead(pid) => {
                    survivors.push(Survivor::of(pid, SurvivalReason::NotPermitted));
                }
                Some(SurvivalReason::NotDead) => {
                    // Ignore the result: the process may have exited meanwhile.
                    listed.send(pid, libc::SIGCONT);
                }
                _ => {}
            }
        }
        Some(survivors)
    }

    /// The number of live processes; 0 only if the tree is certainly empty.
    pub fn count(&self) -> usize {
        if let Some(script) = &self.script {
            return script.is_alive().into();
        }
        let mut history = ScanHistory { dead: Some(HashSet::new()), ..ScanHistory::default() };
        for _ in 0..MAX_SCANS {
            let survivors = self.send_all(0, &mut history);
            if history.is_complete || !survivors.is_empty() {
                return survivors.len();
            }
        }
        // Processes fork and exit faster than we can scan, so assume that one is alive.
        1
    }

    /// Sends `signal` to the whole tree and returns the live processes.
    fn send_all(&self, signal: i32, history: &mut ScanHistory) -> Vec<(Pid, SurvivalReason)> {
        let mut survivors = Vec::new();
        let mut dead = HashSet::new();
        let mut is_steady = true;
        // Signal all processes before reading any state: reading takes CPU time that they need to die, and a
        // short-lived process would be gone by then.
        let (found, is_listed) = self.scan(signal);
        for (pid, sent) in found {
            if is_dead(pid) {
                dead.insert(pid);
            } else if let Some(why) = sent {
                survivors.push((pid, why));
            } else {
                is_steady = false;
            }
        }
        // A process that forks and exits during a scan can hide its child, but not if it was already dead in the
        // previous scan. A list of children is also unreliable if one of them was reaped while we read it.
        history.is_complete =
            is_steady && is_listed && history.dead.as_ref().is_some_and(|before| dead.is_subset(before));
        history.dead = Some(dead);
        let alive = survivors.iter().map(|(pid, _)| *pid).collect();
        history.is_settled = is_steady && history.alive.is_superset(&alive);
        history.alive = alive;
        survivors
    }

    /// Whether this process has a dead child for [`Tree::reap`] to collect.
    pub fn has_dead(&self) -> bool {
        matches!(sys::wait_child(None, WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT), Ok(Some(_)))
    }

    /// If we are the root, reaps our dead children, including the tree's orphans, and returns their pids.
    pub fn reap(&self) -> Vec<Pid> {
        if self.root != getpid() {
            return Vec::new();
        }
        let mut reaped = Vec::new();
        while let Ok(Some((pid, _))) = sys::wait_child(None, WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
            // Switch to a list of all children. waitid would keep returning a child that we never reap, and hide the
            // rest. Each call also walks all children (0.8 ms for 1,000), under locks that they need to die.
            if self.kept.contains(&pid) || reaped.len() == MAX_BY_WAITID {
                let others = children_of(self.root).into_iter().filter(|child| !self.kept.contains(child));
                for child in others {
                    reaped.extend(reap_one(child));
                }
                break;
            }
            reaped.extend(reap_one(pid));
        }
        reaped
    }

    /// Sends `signal` to every descendant, zombies included, without reading its state. Also returns whether every list
    /// of children could be read; if not, processes may be missing.
    fn scan(&self, signal: i32) -> (Vec<Signalled>, bool) {
        // Signal 0 only probes, so one pass is enough: the caller scans again if it may have missed a process.
        let passes = if signal == 0 { 1 } else { MAX_PASSES };
        let mut signalled = Vec::new();
        let mut is_listed = true;
        let lists = Children::new(listed_children);
        let mut listed = self.listed([]);
        // Walk the tree repeatedly: a process whose parent died during one pass is a child of the root in the next.
        for _ in 0..passes {
            let before = signalled.len();
            for root in self.roots() {
                let mut parents = VecDeque::from([root]);
                while let Some(parent) = parents.pop_front() {
                    let children = lists.of(parent);
                    is_listed &= children.is_ok();
                    for pid in children.unwrap_or_default() {
                        if !self.except.contains(&pid) && !listed.contains(pid) {
                            listed.add(pid);
                            signalled.push((pid, listed.send(pid, signal)));
                            parents.push_back(pid);
                        }
                    }
                }
            }
            if signalled.len() == before {
                break;
            }
        }
        (signalled, is_listed)
    }

    /// Returns where a walk of the tree starts: at the root's child `through` if set, then at the root unless that
    /// child is alive. That check is lazy, so that orphans which the root inherits during the walk are not missed.
    fn roots(&self) -> impl Iterator<Item = Pid> {
        let root = iter::once_with(|| self.through.is_none_or(is_exiting).then_some(self.root));
        self.through.into_iter().chain(root.flatten())
    }

    /// Returns the set of `members` and of the processes at which a walk of the tree starts.
    fn listed(&self, members: impl IntoIterator<Item = Pid>) -> TreeListing {
        TreeListing::of(members.into_iter().chain(self.through).chain([self.root])).noting(self.services)
    }

    /// Estimates the cost of killing the tree, in processes and threads. A busy process adds as many as could be killed
    /// during its time slice.
    ///
    /// Counting has a time limit, which runs from its planned start `due`: if we were scheduled late, KILL will be too.
    pub(crate) fn workload(&self, due: BootInstant) -> usize {
        let weight = |stat: Stat| stat.threads as usize + if stat.is_running() { timing::BUSY_WEIGHT } else { 0 };
        self.sum(timing::MOST_TASKS, due + timing::COUNTING, weight)
    }

    /// Sums `weight` over all processes, capped at `limit`. Returns `limit` if a large tree is not fully visited by the
    /// `deadline`.
    pub(crate) fn sum(&self, limit: usize, deadline: BootInstant, weight: impl Fn(Stat) -> usize) -> usize {
        let mut sum = 0;
        let is_whole = self.visit(children_of_first_thread, deadline, |_, pid| sum += Stat::of(pid).map_or(0, &weight));
        if is_whole { sum.min(limit) } else { limit }
    }

    /// Calls `see(parent, pid)` for each descendant, zombies included, parents first. Returns false if a large tree is
    /// not fully visited by the `deadline`.
    fn visit(&self, list: ListChildren, deadline: BootInstant, mut see: impl FnMut(Pid, Pid)) -> bool {
        if let Some(script) = &self.script {
            return script.visit(deadline, see);
        }
        let children = Children::new(list);
        let mut listed = self.listed([]);
        let mut seen = 0;
        for root in self.roots() {
            let below = |parent| children.of(parent).unwrap_or_default().into_iter().map(move |pid| (parent, pid));
            let mut pending: VecDeque<_> = below(root).collect();
            while let Some((parent, pid)) = pending.pop_front() {
                if is_overdue(seen + pending.len(), deadline) {
                    return false;
                }
                if !self.except.contains(&pid) && !listed.contains(pid) {
                    listed.add(pid);
                    seen += 1;
                    see(parent, pid);
                    pending.extend(below(pid));
                }
            }
        }
        true
    }
}

/// Whether to give up on a tree of `count` processes because the `deadline` has passed. Small trees are exempt.
fn is_overdue(count: usize, deadline: BootInstant) -> bool {
    count > SMALL_TREE && BootInstant::now() >= deadline
}

/// A process and the result of signalling it with [`send`].
type Signalled = (Pid, Option<SurvivalReason>);

impl Survivor {
    fn of(pid: Pid, why: SurvivalReason) -> Self {
        let comm = Stat::of(pid).map_or_else(|| "?".to_owned(), |stat| stat.comm);
        Self { pid: pid.as_raw(), comm, why }
    }
}

/// Sends `signal` to `pid`. Returns why the process may still be there, or `None` if it is gone.
fn send(pid: Pid, signal: i32) -> Option<SurvivalReason> {
    SurvivalReason::after(&sys::kill(pid, signal))
}

/// Whether `pid` counts as dead, although it is still listed. With `hidepid`, /proc may not show it.
fn is_dead(pid: Pid) -> bool {
    Stat::of(pid).map_or_else(|| ProcessHandle::open(pid).has_exited(), |stat| !stat.needs_lock())
}

fn reap_one(pid: Pid) -> Option<Pid> {
    sys::wait_child(Some(pid), WaitPidFlag::WEXITED).ok()?.map(|(pid, _)| pid)
}

/// Sends `signal` to `pid` only. Returns the process if we may not signal it.
pub(crate) fn signal(pid: Pid, signal: i32) -> Option<Survivor> {
    (send(pid, signal) == Some(SurvivalReason::NotPermitted)).then(|| Survivor::of(pid, SurvivalReason::NotPermitted))
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use super::*;
    use crate::sys::proc::{all_by_parent, has_children_files};

    #[test]
    fn both_ways_of_listing_children_agree() {
        let script = "sleep 100 & sleep 100 & echo ready; wait";
        let mut shell = Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
        let pid = Pid::from_raw(i32::try_from(shell.id()).unwrap());
        io::Read::read_exact(shell.stdout.as_mut().unwrap(), &mut [0; 6]).unwrap();
        let mut listed = children_of(pid);
        let mut scanned = all_by_parent().unwrap().remove(&pid).unwrap();
        listed.sort();
        scanned.sort();
        assert!(has_children_files(), "this kernel lists children; the test compares both ways");
        assert_eq!(listed.len(), 2);
        assert_eq!(listed, scanned);
        assert!(children_of(getpid()).contains(&pid));

        let tree = Tree::below(pid);
        assert_eq!(tree.members().len(), 2);
        assert_eq!(tree.clone().without(&listed[..1]).members(), &listed[1..]);
        assert_eq!(tree.kill(BootInstant::now() + Duration::from_secs(5)), []);
        assert_eq!(tree.members(), []);
        shell.wait().unwrap();
    }
}
