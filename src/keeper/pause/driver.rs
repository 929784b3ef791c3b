//! Carries out what the [`PauseRule`] decides, and publishes whether the command's process tree is paused.

use std::os::fd::RawFd;

use super::{PAUSED_MODE, PauseEvent, PauseRule, PauseSpec, PauseStep};
use crate::child::{FreezeStatus, Freezer, Tree};
use crate::clock::BootInstant;
use crate::keeper::Deadlines;
use crate::keeper::shared::SharedState;
use crate::sys;

/// The permission bits of a claim's lock file while its run is not paused.
const RUNNING_MODE: u32 = 0o600;

/// The keeper's state under `--on-lost pause`.
pub(in crate::keeper) struct PauseDriver {
    rule: PauseRule,
    freezer: Freezer,
    shared: SharedState,
    claim_files: Vec<RawFd>,
    /// Whether the command's whole process tree has stopped, and that was reported to rlock.
    is_paused: bool,
}

impl PauseDriver {
    pub(in crate::keeper) fn new(spec: &PauseSpec, shared: SharedState) -> Self {
        Self {
            rule: PauseRule::new(spec.at_most),
            freezer: Freezer::default(),
            shared,
            claim_files: spec.claim_files.clone(),
            is_paused: false,
        }
    }

    /// Decides whether the command's process tree must now run, stop or be killed.
    pub(in crate::keeper) fn next_step(&mut self, deadlines: Deadlines) -> PauseStep {
        self.rule.next(deadlines, BootInstant::now())
    }

    /// When to call [`Self::next_step`] again, unless the deadlines change first.
    pub(in crate::keeper) fn next_at(&self, deadlines: Deadlines) -> BootInstant {
        self.rule.next_at(deadlines)
    }

    /// Stops the command's process tree, for a pause that was due at `since`. Returns the event to send to rlock, if
    /// any.
    pub(in crate::keeper) fn stop(
        &mut self,
        tree: &Tree,
        since: BootInstant,
        kill_at: BootInstant,
    ) -> Option<PauseEvent> {
        let began = BootInstant::now();
        let was_paused = self.is_paused;
        let deadline = if began < kill_at && !was_paused { Some(kill_at) } else { None };
        let status = self.freeze(tree, deadline);
        let has_failed = !self.rule.saw(&status, began, BootInstant::now());
        if !has_failed {
            let is_newly_paused = self.is_paused && !was_paused;
            return is_newly_paused.then_some(PauseEvent::Paused(since.since_boot()));
        }

        // The pause has failed. Leave the kill to the next step, which rereads the deadlines: after a renewal the
        // command's process tree may run.
        self.shared.set_paused(false);
        // Report no failure if the lease was renewed during the scan: rlock forwards a SIGCONT right after a renewal.
        if self.shared.deadlines().is_some_and(|renewed| renewed.signal_at > Some(BootInstant::now())) {
            return None;
        }
        match status {
            FreezeStatus::Moving(Some(blocker)) | FreezeStatus::Unfit(blocker) => Some(PauseEvent::Failed(blocker)),
            FreezeStatus::Moving(None) | FreezeStatus::Halted => None,
        }
    }

    fn freeze(&mut self, tree: &Tree, deadline: Option<BootInstant>) -> FreezeStatus {
        let status = self.freezer.stop(tree, deadline);
        if status != FreezeStatus::Halted || self.is_paused {
            return status;
        }
        // Publish the pause before attaching with ptrace. Attaching must schedule each thread, which rlock need not
        // await.
        self.shared.set_paused(true);
        if let Some(blocker) = self.freezer.pin() {
            return FreezeStatus::Unfit(blocker);
        }
        self.is_paused = true;
        self.set_claim_file_mode(PAUSED_MODE);
        status
    }

    /// Continues the processes that the pause has stopped. Returns the event to send to rlock, if any.
    pub(in crate::keeper) fn resume(&mut self, tree: &Tree) -> Option<PauseEvent> {
        self.shared.set_paused(false);
        self.freezer.resume(tree);
        if !self.is_paused {
            return None;
        }
        self.is_paused = false;
        self.set_claim_file_mode(RUNNING_MODE);
        Some(PauseEvent::Resumed(BootInstant::now().since_boot()))
    }

    /// Reaps the threads that were killed during a pause. See [`Freezer::reap`].
    pub(in crate::keeper) fn reap(&mut self, tree: &Tree) {
        self.freezer.reap(tree);
    }

    fn set_claim_file_mode(&self, mode: u32) {
        for fd in &self.claim_files {
            // Ignore errors: only `inspect` and `force-release` read the mode.
            let _ = sys::fs::chmod_raw(*fd, mode);
        }
    }
}
