//! Watches a command's background work, while its daemons are neither counted nor signalled.

use crate::child::{BackgroundProcess, Census, CommandStart, Tree};
use crate::clock::BootInstant;
use crate::sys::clock::thread_time;

/// The pause after a census, as a multiple of its processor time. The table of a busy host's sockets is slow to read.
const PAUSE_FACTOR: u32 = 20;

pub(super) struct BackgroundWork {
    pub(super) start: CommandStart,
    /// The work of the last census, parents first.
    work: Vec<BackgroundProcess>,
    /// The work to name that was found last.
    pub(super) worker: Option<BackgroundProcess>,
    /// What the last census has said.
    pub(super) is_unsettled: bool,
    next_census_at: BootInstant,
}

impl BackgroundWork {
    pub(super) fn new(start: CommandStart) -> Self {
        Self { start, work: Vec::new(), worker: None, is_unsettled: false, next_census_at: BootInstant::now() }
    }

    /// Returns `tree` without the processes that need no lock.
    pub(super) fn work_in(&mut self, tree: Tree) -> Tree {
        let spared = self.census(&tree).spared();
        tree.without(&spared)
    }

    /// Whether a quick check finds a process of `tree` that needs the lock. It can miss one.
    pub(super) fn sees_work(&mut self, tree: &Tree) -> bool {
        let is_recent = BootInstant::now() < self.next_census_at;
        is_recent && self.work.iter().any(BackgroundProcess::is_alive) || self.worker(tree).is_some()
    }

    /// Returns the process of `tree` that a message names. It can miss one.
    pub(super) fn worker(&mut self, tree: &Tree) -> Option<BackgroundProcess> {
        self.census(tree).worker()
    }

    /// Notes that the work in `tree` is about to be stopped, and returns the process to name. That may be dead already,
    /// if it has got the same signal as rlock.
    pub(super) fn begin_stop(&mut self, tree: &Tree) -> Option<BackgroundProcess> {
        let census = self.census(tree);
        self.start.note_stopped(census.work());
        self.worker.clone()
    }

    fn census(&mut self, tree: &Tree) -> Census {
        let began = thread_time();
        let census = tree.census(&self.start);
        self.next_census_at = BootInstant::now() + thread_time().saturating_sub(began) * PAUSE_FACTOR;
        self.work = census.work().collect();
        self.worker = census.worker().or(self.worker.take());
        self.is_unsettled = census.is_unsettled();
        census
    }
}
