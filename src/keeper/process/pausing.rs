//! Carries out what the [`PauseRule`] decides.

use std::mem;

use super::KeeperProcess;
use crate::child::FreezeStatus;
use crate::clock::BootInstant;
use crate::keeper::{Deadlines, KeeperEvent, NAME, PAUSED_MODE, PauseEvent, PauseRule, PauseStep};
use crate::sys;

impl KeeperProcess {
    /// Stops or continues the tree as the instants demand. Returns whether it must be killed.
    pub(super) fn steer(&mut self, mut rule: PauseRule, instants: Deadlines) -> bool {
        let step = rule.next(instants, BootInstant::now());
        self.rule = Some(rule);
        match step {
            PauseStep::Run => {
                // If we are stopped from here on, the timer must wake us in time to pause again.
                self.arm();
                self.resume_tree();
            }
            PauseStep::Stop(since) => {
                let began = BootInstant::now();
                let until = Some(instants.kill_at).filter(|at| began < *at && !self.is_paused);
                let sighting = self.stop_tree(since, until);
                // The kill waits for the next turn, which reads the instants again: after a renewal, running is no fault.
                if !rule.saw(&sighting, began, BootInstant::now()) {
                    self.slot.set_paused(false);
                    if let FreezeStatus::Moving(Some(holdout)) | FreezeStatus::Unfit(holdout) = sighting {
                        self.emit(KeeperEvent::Pause(PauseEvent::Failed(holdout)));
                    }
                }
                self.rule = Some(rule);
            }
            PauseStep::Wait | PauseStep::Kill => {}
        }
        step == PauseStep::Kill
    }

    fn stop_tree(&mut self, since: BootInstant, until: Option<BootInstant>) -> FreezeStatus {
        let sighting = self.halt.stop(&self.tree, NAME, until);
        if sighting != FreezeStatus::Halted || self.is_paused {
            return sighting;
        }
        // Each thread must be scheduled once to be pinned, which rlock need not wait for.
        self.slot.set_paused(true);
        if let Some(holdout) = self.halt.pin() {
            return FreezeStatus::Unfit(holdout);
        }
        self.is_paused = true;
        self.mark_gates(PAUSED_MODE);
        self.emit(KeeperEvent::Pause(PauseEvent::Paused(since.since_boot())));
        sighting
    }

    pub(super) fn resume_tree(&mut self) {
        self.slot.set_paused(false);
        self.halt.resume(&self.tree);
        if mem::take(&mut self.is_paused) {
            self.mark_gates(0o600);
            self.emit(KeeperEvent::Pause(PauseEvent::Resumed(BootInstant::now().since_boot())));
        }
    }

    fn mark_gates(&self, mode: u32) {
        for fd in self.spec.pause.iter().flat_map(|pause| &pause.gates) {
            // Only `inspect` and `force-release` depend on the mark.
            let _ = sys::fs::chmod_raw(*fd, mode);
        }
    }
}
