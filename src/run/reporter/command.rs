//! Messages about the command and its processes.

use std::slice;
use std::time::Duration;

use super::Reporter;
use crate::child::{BackgroundProcess, HIDDEN, Survivor};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, ExitKind};
use crate::lock::lease::{Lease, OnLost};
use crate::report::{Notice, PauseNotice, RunNotice};
use crate::run::context::RunContext;
use crate::settings::RunSettings;

/// How long a blocked stderr may delay the command's start, or a stop by job control.
const BRIEF_FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

impl Reporter {
    /// Clears the progress line before the command prints, and saves the terminal's settings.
    pub(in crate::run) fn before_spawn(&mut self, context: &RunContext<'_>) {
        self.check_order(context);
        if self.logger.has_terminal() {
            self.flush_briefly();
        }
        self.terminal = context.work.save_terminal();
    }

    pub(in crate::run) fn flush_briefly(&self) {
        self.logger.finish(BRIEF_FLUSH_TIMEOUT);
    }

    pub(in crate::run) fn tree_stopped(&mut self, context: &RunContext<'_>, signal: i32) {
        if signal == libc::SIGKILL {
            return self.announce(&Notice::Run(self.key(context), RunNotice::TreeStopped(signal)));
        }
        self.explain(context, context.work.stop_notice(signal));
    }

    pub(in crate::run) fn not_started(&mut self, error: &Error) {
        self.explain_with(&Notice::Error(error));
    }

    /// Prints that job control is about to stop rlock. A run that is still waiting has no `lease`.
    pub(in crate::run) fn suspended(&self, context: &RunContext<'_>, lease: Option<&Lease>) {
        if lease.is_none() {
            self.wait_suspended(context);
        }
        if let Some(left) = lease.and_then(Lease::resume_by).map(BootInstant::left) {
            let notice = match context.run.on_lost {
                _ if lease.is_some_and(Lease::is_lasting) => RunNotice::SuspendedHolding,
                OnLost::Terminate | OnLost::Kill => RunNotice::Suspended(left),
                OnLost::Pause(_) => RunNotice::Pause(PauseNotice::Suspended(left)),
                OnLost::Warn => RunNotice::SuspendedUnguarded(left),
            };
            self.log(context, notice);
        }
        self.logger.finish(BRIEF_FLUSH_TIMEOUT);
    }

    pub(in crate::run) fn overran(&mut self, context: &RunContext<'_>) {
        self.before_kill();
        if self.paused_since.is_some() {
            self.explain(context, RunNotice::Pause(PauseNotice::Overran));
        } else {
            let in_force = RunSettings { kill_delay: context.kill_delay(), ..context.run.clone() };
            self.explain(context, RunNotice::Overran(&in_force));
        }
    }

    pub(in crate::run) fn keeper_gone(&mut self, context: &RunContext<'_>) {
        self.before_kill();
        let notice = RunNotice::KeeperGone { is_spawned: context.state.is_spawned() };
        if context.state.outcome() == ExitKind::Lost {
            self.log(context, notice);
        } else {
            self.explain(context, notice);
        }
    }

    /// Holds rlock's messages back until a full-screen command has been killed, since it would wipe them.
    pub(in crate::run) fn before_kill(&mut self) {
        let Some(terminal) = self.terminal.take() else { return };
        if terminal.is_changed() {
            self.logger.hold();
        }
        self.to_restore = Some(terminal);
    }

    pub(in crate::run) fn not_forwarded(&mut self, signal: i32, first: &Survivor) {
        self.log_once(slice::from_ref(first), &Notice::NotForwarded(signal, first));
    }

    /// Reports processes that rlock could not stop.
    pub(in crate::run) fn cannot_stop(&mut self, survivors: &[Survivor]) {
        if !survivors.is_empty() {
            self.report.unkilled =
                survivors.iter().map(|survivor| survivor.pid).filter(|pid| *pid != HIDDEN.as_raw()).collect();
        }
        self.log_once(survivors, &Notice::CannotStop(survivors));
    }

    /// Logs `notice` unless all of `survivors` were reported before.
    fn log_once(&mut self, survivors: &[Survivor], notice: &Notice<'_>) {
        if !survivors.iter().all(|survivor| self.has_reported(survivor)) {
            self.logger.log(notice);
            self.reported.extend_from_slice(survivors);
        }
    }

    pub(in crate::run) fn has_reported(&self, survivor: &Survivor) -> bool {
        self.reported.iter().any(|known| known.pid == survivor.pid && known.why == survivor.why)
    }

    pub(in crate::run) fn has_reported_hidden(&self) -> bool {
        self.reported.iter().any(|known| known.pid == HIDDEN.as_raw())
    }

    pub(in crate::run) fn killed_late(&mut self, context: &RunContext<'_>, by: Duration) {
        self.report.killed_late_ms = Some(ms(by).max(1));
        // `hold` cannot pause its script, and an enclosing run would kill a nested run instead of pausing it.
        let could_pause = context.work.script().is_none()
            && context.run.on_lost.pause_at_most().is_none()
            && !self.report.claims.iter().any(|claim| claim.adopted);
        self.log(context, if could_pause { RunNotice::KilledLateUnpaused(by) } else { RunNotice::KilledLate(by) });
    }

    pub(in crate::run) fn note_stopped_work(&mut self, worker: Option<&BackgroundProcess>) {
        self.stopped_work = Some(RunNotice::stopped_work(worker));
    }

    pub(in crate::run) fn record_left_running(&mut self, count: usize) {
        self.report.left_running = count;
    }

    pub(in crate::run) fn outlived(&self, context: &RunContext<'_>) {
        // Print held-back lines now, without restoring the terminal: the survivors may live for hours.
        self.logger.resume(None);
        self.log(context, RunNotice::Outlived(&self.report.unkilled));
    }

    /// Notes how long the command was paused and the lock was held. Restores the terminal if rlock killed the command.
    pub(in crate::run) fn command_over(&mut self, context: &RunContext<'_>) {
        self.end_pause(BootInstant::now());
        if let Some(terminal) = self.to_restore.take() {
            self.logger.resume(Some(terminal));
        }
        self.end_hold(context);
    }

    /// Stores how long the lock was held, on the first call only. A run that is skipped under the lock gets no such
    /// time.
    pub(super) fn end_hold(&mut self, context: &RunContext<'_>) {
        let is_declined = context.state.done_at_ms().is_some() || context.state.outcome() == ExitKind::Busy;
        if self.report.held_ms.is_none() && !is_declined {
            self.report.held_ms = context.state.granted().map(|granted| ms(BootInstant::now().since(granted)));
        }
    }
}
