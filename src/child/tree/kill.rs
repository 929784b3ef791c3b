//! Kills a tree, from the top down.
//!
//! Without real-time priority we share the processors with the tree, and get a hundredth of one if 200 processes are
//! busy. So each process is killed as soon as its parent names it, and the tree is scanned only afterwards.

use std::collections::HashSet;
use std::thread;
use std::time::Duration;

use nix::unistd::Pid;

use super::listing::Children;
use super::script::Script;
use super::survey::Survey;
use super::{HIDDEN, MAX_PASSES, SMALL_TREE, ScanHistory, SurvivalReason, Survivor, Tree, send};
use crate::clock::BootInstant;
use crate::sys;
use crate::sys::pids::PidCounter;
use crate::sys::proc::{Stat, children_of_first_thread, is_exiting};
use crate::sys::reaper::ProcessHandle;

/// The gap between two scans of a dying tree.
const SCAN_GAP: Duration = Duration::from_millis(1);
/// How long a large tree is left to die, per process and thread: twice what the kernel needs (9,000 threads in 1,000
/// processes took 100 ms).
const EXIT_TIME_PER_TASK: Duration = Duration::from_micros(25);
/// How many processes of a large tree are checked to estimate whether it has died.
const SAMPLE_SIZE: usize = 16;
/// How many bulk kills in a row may fail to shrink the tree.
const MAX_FUTILE_ROUNDS: u32 = 4;
/// The longest that a relay gets to pass TERM on.
const RELAY_TIME: Duration = Duration::from_millis(500);
/// How long a process that has the descriptor of a `hold` is looked for, before it counts as hidden.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// One attempt to kill a tree.
struct Killing<'a> {
    tree: &'a Tree,
    /// The processes that have had KILL, and when the last of them did.
    killed: HashSet<Pid>,
    last_at: Option<BootInstant>,
    on_sent: &'a dyn Fn(BootInstant),
}

impl Tree {
    /// Sends KILL repeatedly until only processes that we may not signal remain, or until the `deadline`. Scans at
    /// least once. Returns the survivors.
    pub fn kill(&self, deadline: BootInstant) -> Vec<Survivor> {
        self.kill_surveyed(&Survey::default(), Duration::ZERO, deadline, &|_| ())
    }

    /// [`Tree::kill`], where the relays of the `survey` get TERM first, and the `spare` time. After each pass that has
    /// found new processes, `on_sent` is told when the last of them got KILL.
    pub(crate) fn kill_surveyed(
        &self,
        survey: &Survey,
        spare: Duration,
        deadline: BootInstant,
        on_sent: &dyn Fn(BootInstant),
    ) -> Vec<Survivor> {
        let mut killing = Killing { tree: self, killed: HashSet::new(), last_at: None, on_sent };
        killing.through_relays(&survey.relays, BootInstant::now() + RELAY_TIME.min(spare));
        if let Some(script) = &self.script {
            return killing.finish_script(script, deadline);
        }
        killing.in_bulk(deadline);
        killing.finish(deadline)
    }
}

impl Killing<'_> {
    /// KILL would end the only process that can pass a signal on. The rest of the tree does not wait for that.
    fn through_relays(&mut self, relays: &[(Pid, Pid)], deadline: BootInstant) {
        if relays.is_empty() {
            return;
        }
        let mut spared = Vec::new();
        for (relay, behind) in relays {
            let handle = ProcessHandle::open(*relay);
            if !spared.contains(relay) && sys::proc::parent_of(*behind) == Some(*relay) {
                spared.push(*relay);
                // It fails only if the relay is gone.
                let _ = handle.kill(libc::SIGTERM).and_then(|()| handle.kill(libc::SIGCONT));
            }
        }
        match &self.tree.script {
            Some(script) => self.note_pass(&script.kill(&spared)),
            None => drop(self.sweep(&spared)),
        }
        while BootInstant::now() < deadline && !relays.iter().all(|(_, behind)| is_exiting(*behind)) {
            thread::sleep(SCAN_GAP);
        }
    }

    /// Kills a large tree and lets it die undisturbed: reading /proc for thousands of dying processes takes the locks
    /// and CPU time that they need (1,000 processes of 9 threads died in 850 ms, or 150 ms undisturbed). Returns once
    /// the tree is small or stops shrinking.
    fn in_bulk(&mut self, deadline: BootInstant) {
        let mut smallest = usize::MAX;
        let mut futile_rounds = 0;
        while futile_rounds < MAX_FUTILE_ROUNDS {
            let signalled = self.sweep(&[]);
            self.tree.reap();
            if signalled.len() <= SMALL_TREE || BootInstant::now() >= deadline {
                return;
            }
            futile_rounds = if signalled.len() < smallest { 0 } else { futile_rounds + 1 };
            smallest = smallest.min(signalled.len());
            wait_for_exits(&signalled, deadline);
        }
    }

    /// Kills and returns the processes that are cheap to find: the children of main threads, which is nearly all. Runs
    /// at raised priority: 1,000 processes of 9 threads, waking up to die, preempted the sender so often that the last
    /// signal went out after 70 to 150 ms.
    fn sweep(&mut self, spared: &[Pid]) -> Vec<Pid> {
        // Without the privilege, our latency depends on the load.
        let _ = sys::raise_priority();
        let mut counter = PidCounter::start(BootInstant::now().since_boot());
        let mut may_be_new = |pid| counter.may_be_new(pid, BootInstant::now().since_boot());
        let lists = Children::new(children_of_first_thread);
        let mut listed = self.tree.listed([]);
        let mut found = Vec::new();
        // A process whose parent died during one pass is a child of the root in the next.
        for _ in 0..MAX_PASSES {
            let before = found.len();
            let roots: Vec<_> = self.tree.roots().collect();
            let mut parents = roots.clone();
            while let Some(parent) = parents.pop() {
                let mut children = lists.of(parent).unwrap_or_default();
                children
                    .retain(|pid| !listed.contains(*pid) && !self.tree.except.contains(pid) && !spared.contains(pid));
                // The parent's own pid may have been reused since it was killed.
                if children.is_empty() || !roots.contains(&parent) && may_be_new(parent) && !listed.is_member(parent) {
                    continue;
                }
                let is_large = found.len() + children.len() > SMALL_TREE;
                for pid in children {
                    listed.add(pid);
                    // Checking a process in /proc costs several times as much as killing it.
                    let is_known = is_large && !may_be_new(pid);
                    let sent = if is_known { send(pid, libc::SIGKILL) } else { listed.send(pid, libc::SIGKILL) };
                    // The full scan that follows deals with failures.
                    if sent == Some(SurvivalReason::NotDead) {
                        self.note_killed(pid);
                        found.push(pid);
                        parents.push(pid);
                    }
                }
            }
            if found.len() == before {
                break;
            }
        }
        // From here on we only watch, and must not starve the dying processes.
        sys::restore_priority();
        self.end_pass();
        found
    }

    fn note_killed(&mut self, pid: Pid) {
        if self.killed.insert(pid) {
            self.last_at = Some(BootInstant::now());
        }
    }

    fn end_pass(&mut self) {
        if let Some(at) = self.last_at.take() {
            (self.on_sent)(at);
        }
    }

    fn note_pass(&mut self, survivors: &[(Pid, SurvivalReason)]) {
        for (pid, _) in survivors.iter().filter(|(pid, why)| *why == SurvivalReason::NotDead && *pid != HIDDEN) {
            self.note_killed(*pid);
        }
        self.end_pass();
    }

    /// [`Self::finish`] for a script. Its descriptor shows whether a pass has missed a process.
    fn finish_script(mut self, script: &Script, deadline: BootInstant) -> Vec<Survivor> {
        let search_until = deadline.min(BootInstant::now() + SEARCH_TIME);
        loop {
            let began = BootInstant::now();
            let survivors = script.kill(&[]);
            self.note_pass(&survivors);
            let is_done = match survivors[..] {
                [] => !script.is_alive(),
                [(HIDDEN, _)] => search_until.left().is_zero(),
                _ => survivors.iter().all(|(_, why)| *why == SurvivalReason::NotPermitted) || deadline.left().is_zero(),
            };
            if is_done {
                return survivors.into_iter().map(|(pid, why)| Survivor::of(pid, why)).collect();
            }
            thread::sleep(SCAN_GAP.max(BootInstant::now().since(began)));
        }
    }

    /// Scans until nothing can have been missed, and returns the survivors.
    fn finish(mut self, deadline: BootInstant) -> Vec<Survivor> {
        let mut history = ScanHistory::default();
        loop {
            let began = BootInstant::now();
            let survivors = self.tree.send_all(libc::SIGKILL, &mut history);
            self.note_pass(&survivors);
            self.tree.reap();
            let is_done = history.is_complete && survivors.iter().all(|(_, why)| *why == SurvivalReason::NotPermitted);
            if is_done || BootInstant::now() >= deadline {
                return survivors.into_iter().map(|(pid, why)| Survivor::of(pid, why)).collect();
            }
            // Dying takes CPU time: yield for at least as long as the scan took.
            if history.is_settled {
                thread::sleep(SCAN_GAP.max(BootInstant::now().since(began)));
            }
        }
    }
}

/// Waits until a sample of the killed processes is dead, at most as long as all of them should need, and at most until
/// the `deadline`.
fn wait_for_exits(signalled: &[Pid], deadline: BootInstant) {
    let sample: Vec<Pid> = signalled.iter().step_by(signalled.len().div_ceil(SAMPLE_SIZE)).copied().collect();
    let alive = || sample.iter().filter_map(|pid| Stat::of(*pid)).filter(|stat| !stat.is_dead());
    let threads: u32 = alive().map(|stat| stat.threads).sum();
    let weight = u32::try_from(signalled.len() / sample.len()).unwrap_or(u32::MAX);
    let wait_until =
        deadline.min(BootInstant::now() + EXIT_TIME_PER_TASK.saturating_mul(threads.saturating_mul(weight)));
    while BootInstant::now() < wait_until && alive().next().is_some() {
        thread::sleep(SCAN_GAP);
    }
}
