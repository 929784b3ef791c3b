//! The event loop's part in `rlock hold`.

use std::time::Duration;

use super::EventLoop;
use crate::claim::Limit;
use crate::clock::BootInstant;
use crate::job::Cause;
use crate::report::RunNotice;
use crate::run::claim_output;
use crate::run::events::{Action, Input};
use crate::run::work::RunWork;
use crate::trace;

/// How often a `hold` looks at its script's commands. No event shows that the script has started ssh.
const CHECK_SCRIPT_EVERY: Duration = Duration::from_millis(50);

const SHELL_IS_SPARED: &str = "this shell is interactive, so a lost lease stops only its running commands, and later \
                               ones run without the lock; lock in a script or a subshell instead";
const PID_1_IS_SPARED: &str = "the script is PID 1, which rlock cannot kill, so a lost lease stops only its running \
                               commands, and later ones run without the lock; lock in a subshell, or use `rlock run`";
const NO_CALLER: &str = "no calling script of this user has the descriptor, so the lock may end with this command; \
                         open the descriptor before it, as in: exec 9>/run/lock/NAME";

impl EventLoop<'_, '_> {
    /// For `rlock hold`, lets the calling shell script continue, now that the keeper guards its lock. For a
    /// command, only reports that `count` of its processes still keep the lock.
    pub(super) fn begin_holding_tree(&mut self, count: usize) {
        let RunWork::Script(link) = &self.context.work else {
            // A zombie would look alive to a process that waits for it, such as the watchdog of busybox's timeout.
            if let Some(keeper) = &mut self.resources.command.keeper {
                keeper.forget_first();
            }
            self.reporter.trace(self.context, || format!("held for the processes that are left: {count}"));
            return self.log(RunNotice::HoldingTree(count));
        };
        match link.script.callers().last() {
            Some(caller) if caller.pid.as_raw() == 1 => self.reporter.warning(PID_1_IS_SPARED),
            Some(caller) if caller.is_spared() => self.reporter.warning(SHELL_IS_SPARED),
            None if self.context.settings.output.quiet == 0 => self.reporter.warning(NO_CALLER),
            _ => {}
        }
        let text = link.format.map(|format| claim_output::text(self.context, self.reporter.report(), format));
        self.reporter.trace(self.context, || "held in the background, until the script closes its descriptor".into());
        self.reporter.flush_briefly();
        trace::stop();
        if let RunWork::Script(link) = &mut self.context.work {
            link.admit(&text.unwrap_or_default());
        }
    }

    /// Checks whether the script of a `hold` has cancelled its wait or has ended. Call it before reading signals: a
    /// service manager sends TERM to whatever a finished script has left.
    pub(super) fn check_script(&mut self) {
        let RunWork::Script(link) = &mut self.context.work else { return };
        let is_cancelled = link.take_cancel();
        if is_cancelled {
            self.hurry();
            self.feed(Input::Signal { number: libc::SIGTERM, from_terminal: false, from_command: false });
        } else if self.supervisor.is_holding_tree() {
            link.script.watch_commands();
            if let Some((name, pid)) = link.take_orphaned_closer() {
                self.reporter.warning(&format!(
                    "{name} (pid {pid}) has outlived the shell that started it; the lock is held until it ends"
                ));
            }
            link.check_stderr();
            self.perform_all(vec![Action::CheckTree]);
        } else if self.is_releasing && self.context.state.is_started() {
            link.check_stderr();
        }
    }

    /// When to check next on the shell script that called `rlock hold`.
    pub(super) fn check_script_at(&self) -> Option<BootInstant> {
        let RunWork::Script(link) = &self.context.work else { return None };
        if self.supervisor.is_holding_tree() {
            return Some(BootInstant::now() + CHECK_SCRIPT_EVERY);
        }
        (self.is_releasing && self.context.state.is_started()).then_some(link.check_stderr_at)
    }

    /// Shows other processes that this `hold` no longer keeps a lock for its script.
    pub(super) fn end_serving_script(&self) {
        if let Some(script) = self.context.work.script() {
            script.end_serving();
        }
    }

    /// Lets `hold --unlock` of a shared lock return without waiting for the runs that have adopted it. They count as
    /// ordinary shared holders.
    pub(super) fn leave_to_readers(&self) {
        if let Some(script) = self.context.work.script()
            && self.context.run.limit == Limit::SHARED
        {
            script.leave_to_readers();
        }
    }

    /// Whether a `hold` leaves this stop signal to its script, which has got it too, or should have with
    /// `--no-forward`. The script then has all the time that its sender allows.
    pub(super) fn leaves_to_script(&mut self, number: i32) -> bool {
        if self.context.work.script().is_none() || !self.supervisor.is_holding_tree() {
            return false;
        }
        let is_direct = self.resources.command.is_direct(number);
        if is_direct && self.context.run.forward {
            self.context.state.note_cause(Cause::Stopped);
        }
        is_direct || !self.context.run.forward
    }
}
