//! Ties a run to processes other than the command's first: `--hold-tree` and `--die-with-parent`.

use std::time::Duration;

use super::stage::{Stage, StopCause};
use super::{COUNT_EVERY, Supervisor};
use crate::clock::BootInstant;
use crate::lock::lease::Loss;
use crate::run::events::Action;
use crate::signal;

/// How often `--hold-tree` checks the command's processes, which may live for days. A check reads about three files in
/// /proc.
const CHECK_EVERY: Duration = Duration::from_millis(50);

impl Supervisor {
    /// Whether the first process has exited, and `--hold-tree` is waiting for the other processes.
    pub(in crate::run) fn is_holding_tree(&self) -> bool {
        matches!(self.stage, Stage::Draining { .. }) && self.stopping.is_none()
    }

    pub(super) fn hold_tree(&mut self, count: usize, now: BootInstant) {
        self.stage = Stage::Draining { count_at: now + COUNT_EVERY };
        self.actions.push(Action::SayHoldingTree(count));
    }

    pub(super) fn recount(&mut self, now: BootInstant) {
        if self.is_holding_tree() {
            self.stage = Stage::Draining { count_at: now + CHECK_EVERY };
            self.actions.push(Action::CheckTree);
        } else {
            self.stage = Stage::Draining { count_at: now + COUNT_EVERY };
            self.actions.push(Action::CountSurvivors);
        }
    }

    /// Handles a signal during `--hold-tree`. There is no first process to forward to, so only stop signals and Ctrl-Z
    /// have an effect.
    pub(super) fn signalled_holding_tree(&mut self, number: i32, now: BootInstant) {
        if signal::is_stop(number) {
            self.actions.push(Action::SayTreeStopped(number));
            self.signal_tree(StopCause::Signal(number), number, now);
        } else if number == libc::SIGTSTP {
            self.actions.push(Action::StopSelf(number));
        }
    }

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
