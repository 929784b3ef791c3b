//! Kills a tree, from the top down.
//!
//! Without real-time priority we share the CPUs with the tree, and get a hundredth of one if 200 processes are busy. So
//! each process is killed as soon as it appears in its parent's list, and the tree is scanned only afterwards.
//!
//! A *relay* is the parent, such as sudo, of a process that we may not signal. It gets TERM shortly before KILL, so
//! that it can forward a signal.

use std::collections::HashSet;
use std::thread;
use std::time::Duration;

use nix::unistd::Pid;

use super::listing::Children;
use super::script::Script;
use super::survey::TreeSurvey;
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
/// How many quick rounds of KILL in a row may fail to shrink a large process tree before thorough scans take over.
const MAX_FUTILE_ROUNDS: u32 = 4;
/// The longest that a relay such as sudo gets to forward TERM to its child.
const RELAY_TIME: Duration = Duration::from_millis(500);
/// How long a process that has the descriptor of a `hold` is looked for, before it counts as hidden.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// One attempt to kill a tree.
struct KillAttempt<'a> {
    tree: &'a Tree,
    /// The processes that have been sent KILL. `last_at` is the time of the latest KILL in this pass over the tree.
    killed: HashSet<Pid>,
    last_at: Option<BootInstant>,
    on_sent: &'a dyn Fn(BootInstant),
}

impl Tree {
    /// Sends KILL repeatedly until only processes that we may not signal remain, or until the `deadline`. Scans at
    /// least once. Returns the survivors.
    pub fn kill(&self, deadline: BootInstant) -> Vec<Survivor> {
        self.kill_surveyed(&TreeSurvey::default(), Duration::ZERO, deadline, &|_| ())
    }

    /// Like [`Tree::kill`], but first sends TERM to each parent, such as sudo, of a process that we may not signal, and
    /// allows up to `spare` to forward it. After each pass that kills new processes, calls `on_sent` with the time of
    /// the last KILL.
    pub(crate) fn kill_surveyed(
        &self,
        survey: &TreeSurvey,
        spare: Duration,
        deadline: BootInstant,
        on_sent: &dyn Fn(BootInstant),
    ) -> Vec<Survivor> {
        let mut killing = KillAttempt { tree: self, killed: HashSet::new(), last_at: None, on_sent };
        killing.through_relays(&survey.relays, BootInstant::now() + RELAY_TIME.min(spare));
        if let Some(script) = &self.script {
            return killing.finish_script(script, deadline);
        }
        killing.in_bulk(deadline);
        killing.finish(deadline)
    }
}

impl KillAttempt<'_> {
    /// Sends TERM to each relay such as sudo, kills the rest of the tree, and waits until `deadline` for the relays'
    /// children to exit. KILL would end the only process that can signal such a child.
    fn through_relays(&mut self, relays: &[(Pid, Pid)], deadline: BootInstant) {
        if relays.is_empty() {
            return;
        }
        let mut spared = Vec::new();
        for (relay, behind) in relays {
            let handle = ProcessHandle::open(*relay);
            if !spared.contains(relay) && sys::proc::parent_of(*behind) == Some(*relay) {
                spared.push(*relay);
                // Ignore errors: they only mean that the process that should forward TERM, such as sudo, is gone.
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
    /// at raised priority, because processes that wake up to die would preempt the sender (for 70 to 150 ms with 1,000
    /// processes of 9 threads).
    fn sweep(&mut self, spared: &[Pid]) -> Vec<Pid> {
        // Best effort: without the privilege for real-time priority, our latency depends on the load.
        let _ = sys::raise_priority();
        let mut counter = PidCounter::start(BootInstant::now().since_boot());
        let mut may_be_new = |pid| counter.may_be_new(pid, BootInstant::now().since_boot());
        let lists = Children::new(children_of_first_thread);
        let mut listed = self.tree.listed([]);
        let mut found = Vec::new();
        // Walk the tree repeatedly: a process whose parent died during one pass is a child of the root in the next.
        for _ in 0..MAX_PASSES {
            let before = found.len();
            let roots: Vec<_> = self.tree.roots().collect();
            let mut parents = roots.clone();
            while let Some(parent) = parents.pop() {
                let mut children = lists.of(parent).unwrap_or_default();
                children
                    .retain(|pid| !listed.contains(*pid) && !self.tree.except.contains(pid) && !spared.contains(pid));
                // Skip the children if the parent's pid was reused after we killed the parent.
                if children.is_empty() || !roots.contains(&parent) && may_be_new(parent) && !listed.is_member(parent) {
                    continue;
                }
                let is_large = found.len() + children.len() > SMALL_TREE;
                for pid in children {
                    listed.add(pid);
                    // In a large tree, skip the check in /proc for a pid that cannot have been reused. The check costs
                    // several times as much as the kill.
                    let is_known = is_large && !may_be_new(pid);
                    let sent = if is_known { send(pid, libc::SIGKILL) } else { listed.send(pid, libc::SIGKILL) };
                    // Ignore a failed kill here: the full scan that follows handles it.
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
        // Return to normal priority now that KILL is sent, so as not to starve the dying processes of CPU time.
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

    /// Kills a `hold` script's processes repeatedly, and returns the survivors. While the script's descriptor is still
    /// open, a process remains to be found.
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

    /// Kills and rescans until no process can have been missed, or until the `deadline`. Returns the survivors.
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
