//! Handles the death of rlock's parent or of its CI job.

use super::Supervisor;
use super::stage::{Stage, StopCause};
use crate::clock::BootInstant;
use crate::lock::lease::Loss;
use crate::run::events::Action;

impl Supervisor {
    /// Handles the parent's death like TERM. `--no-forward` does not apply, since no sender could have signalled the
    /// command directly.
    pub(super) fn parent_died(&mut self, number: i32, now: BootInstant) {
        self.was_told_to_stop |= self.stage.has_command();
        // Never send a second TERM, which would cut a clean-up short. The TERM that killed the parent may have reached
        // rlock too.
        if self.is_cut_short() || self.cause() == Some(StopCause::Signal(libc::SIGTERM)) {
            return;
        }

        match self.stage {
            _ if self.is_paused(now) => {
                self.actions.push(Action::SayParentDied(Some(libc::SIGKILL)));
                return self.lost(Loss::Late, now);
            }
            Stage::Acquiring | Stage::Deferred | Stage::Late { .. } => self.signalled(libc::SIGTERM, false, false, now),
            Stage::Starting => {
                self.stop_later(number, Some(now + self.policy.lease.kill_delay));
                self.early_signals.push(number);
            }
            Stage::Running => {
                self.stop_later(number, None);
                self.actions.push(Action::Forward(number));
            }
            Stage::Lingering { .. } => self.stop_later(number, None),
            _ if self.is_holding_tree() => self.signal_tree(StopCause::Signal(number), number, now),
            _ => return,
        }

        self.actions.push(Action::SayParentDied(self.spawned_at.and(Some(number))));
    }
}
