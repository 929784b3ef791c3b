//! The event loop's part in `rlock hold`.

use super::EventLoop;
use crate::clock::BootInstant;
use crate::run::claim_output;
use crate::run::events::{Action, Input};

const SHELL_IS_SPARED: &str = "this shell is interactive, so a lost lease stops only its running commands, and later \
                               ones run without the lock; lock in a script or a subshell instead";

impl EventLoop<'_, '_> {
    /// The lock is held, and the keeper guards it.
    pub(super) fn admit_script(&mut self) {
        let Some(holding) = &self.context.holding else { return };
        if holding.script.callers.last().is_some_and(|caller| caller.is_interactive_shell()) {
            self.reporter.warning(SHELL_IS_SPARED);
        }
        let text = holding.format.map(|format| claim_output::text(self.context, self.reporter.report(), format));
        self.reporter.flush_briefly();
        if let Some(holding) = &mut self.context.holding {
            holding.admit(&text.unwrap_or_default());
        }
    }

    /// Call it before signals are read: a service manager sends TERM to whatever a finished script has left.
    pub(super) fn check_script(&mut self) {
        let Some(holding) = &mut self.context.holding else { return };
        let is_cancelled = holding.take_cancel();
        if is_cancelled {
            self.hurry();
            self.feed(Input::Signal { number: libc::SIGTERM, from_terminal: false, from_command: false });
        } else if self.supervisor.is_holding_tree() {
            holding.check_stderr();
            self.perform_all(vec![Action::CheckTree]);
        } else if self.is_releasing && self.context.is_started {
            holding.check_stderr();
        }
    }

    /// When [`Self::check_script`] is due, where the supervisor has no tick for it.
    pub(super) fn check_script_at(&self) -> Option<BootInstant> {
        Some(self.context.holding.as_ref().filter(|_| self.is_releasing && self.context.is_started)?.check_stderr_at)
    }

    /// With `--no-forward`, the sender is trusted to signal the script itself.
    pub(super) fn leaves_signals_to_script(&self) -> bool {
        self.context.holding.is_some() && !self.context.run.forward && self.supervisor.is_holding_tree()
    }
}
