//! Decides what happens next to the command.
//!
//! An [`Input`] and the current instant go in, [`Action`]s come out. Nothing here reads a clock, a socket or a process.

mod deferred_start;
mod leftovers;
mod no_lease;
mod parent;
mod pause;
#[cfg(test)]
mod simulator;
mod stage;

use std::mem;
use std::time::Duration;

use self::leftovers::{Aftermath, TreeWait};
use self::stage::{Stage, StopCause, Stopping};
use super::events::{Action, Input, Policy};
use crate::child::ChildStatus;
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::lock::lease::{Lease, LeaseAction, Loss};
use crate::settings::Leftovers;
use crate::{signal, timing};

/// How often rlock counts the command's remaining processes after signalling them.
const COUNT_EVERY: Duration = Duration::from_millis(10);
/// How often survivors of KILL are killed again; they may live for hours.
const KILL_EVERY: Duration = Duration::from_millis(100);

/// The state machine that takes a run from the wait for its lock, through its command, to the release.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Supervisor {
    policy: Policy,
    /// The time between the first signal and KILL while the lease is held. A lost lease may allow less.
    kill_delay: Duration,
    stage: Stage,
    lease: Option<Lease>,
    stopping: Option<Stopping>,
    background: Option<Aftermath>,
    tree_wait: Option<TreeWait>,
    /// When the keeper was told to start the command.
    spawned_at: Option<BootInstant>,
    is_started: bool,
    /// Signals to forward once the command has started, or resumed.
    early_signals: Vec<i32>,
    /// Whether the thread that talks to the store has died, so that no release can be sent.
    skip_release: bool,
    /// Some process survived KILL, and rlock logged it.
    has_outlived: bool,
    /// Somebody other than the command has asked it to stop, so exit code 0 does not mean that its work is done.
    was_told_to_stop: bool,
    /// Whether the command has sent a stop signal to its own process group. Its leftovers are then stopped silently.
    is_ending_itself: bool,
    exit: Exit,
    /// The actions for the current input.
    actions: Vec<Action>,
}

impl Supervisor {
    /// A run that has just requested the key.
    pub(crate) fn new(policy: Policy) -> Self {
        Self {
            policy,
            kill_delay: policy.lease.kill_delay,
            stage: Stage::Acquiring,
            lease: None,
            stopping: None,
            background: None,
            tree_wait: None,
            spawned_at: None,
            is_started: false,
            early_signals: Vec::new(),
            skip_release: false,
            has_outlived: false,
            was_told_to_stop: false,
            is_ending_itself: false,
            exit: ExitKind::Software.exit(),
            actions: Vec::new(),
        }
    }

    /// Sets the time between the first signal and KILL. Call it after [`Input::Ttl`], before the grant or renewal.
    pub(super) fn set_kill_delay(&mut self, kill_delay: Duration) {
        self.kill_delay = kill_delay;
        self.policy.lease.kill_delay = timing::kill_delay_within(self.policy.lease.ttl, Some(kill_delay));
    }

    /// The lease, once granted.
    pub(crate) fn lease(&self) -> Option<&Lease> {
        self.lease.as_ref()
    }

    /// The exit status that the run will end with, as far as is known.
    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }

    /// Whether a stop signal, or the death of rlock's parent, came while the command or its descendants were running.
    pub(super) fn was_told_to_stop(&self) -> bool {
        self.was_told_to_stop
    }

    /// Whether the command is being stopped because rlock or the command has got a signal.
    pub(super) fn is_stopped_by_signal(&self) -> bool {
        matches!(self.cause(), Some(StopCause::Signal(_)))
    }

    /// When KILL must be sent if the lease is not renewed.
    pub(super) fn lease_kill_at(&self) -> Option<BootInstant> {
        Some(self.lease.as_ref()?.deadlines()?.kill_at)
    }

    /// When the next [`Input::Tick`] is due.
    pub(crate) fn wake_at(&self) -> Option<BootInstant> {
        let stage = match self.stage {
            Stage::Draining { count_at: at } | Stage::Late { until: at } | Stage::Lingering { retry_at: at } => {
                Some(at)
            }
            _ => None,
        };
        stage.into_iter().chain(self.deadline()).min()
    }

    /// When the next step is due that must not be late.
    pub(super) fn deadline(&self) -> Option<BootInstant> {
        let lease = if self.stage.has_command() { self.lease.as_ref().and_then(Lease::next_at) } else { None };
        [lease, self.overrun_at(), self.kill_at()].into_iter().flatten().min()
    }

    /// When `--max-runtime` expires. It stops applying once the command's first process has ended, unless rlock waits
    /// for other processes.
    fn overrun_at(&self) -> Option<BootInstant> {
        let applies =
            matches!(self.stage, Stage::Starting | Stage::Running | Stage::Lingering { .. }) && !self.is_cut_short();
        if !applies && !self.is_holding_tree() {
            return None;
        }
        Some(self.spawned_at? + self.policy.max_runtime?)
    }

    fn kill_at(&self) -> Option<BootInstant> {
        match self.stage {
            Stage::Starting | Stage::Running | Stage::Draining { .. } => self.stopping?.kill_at,
            Stage::Outlived { kill_at } => Some(kill_at),
            _ => None,
        }
    }

    fn cause(&self) -> Option<StopCause> {
        self.stopping.map(|stopping| stopping.cause)
    }

    fn is_lost(&self) -> bool {
        self.cause() == Some(StopCause::Lost)
    }

    /// Whether rlock itself decided to end the command; the exit code is then rlock's.
    fn is_cut_short(&self) -> bool {
        matches!(self.cause(), Some(StopCause::Overrun | StopCause::Lost))
    }

    /// Handles `input` at `now`, and returns the actions to perform.
    pub(crate) fn next(&mut self, input: Input, now: BootInstant) -> Vec<Action> {
        // Check the lease's deadline before handling the input, which may be stale after a stall. Skip the check for
        // the keeper's events and anything read along with them: a command whose end is reported before the keeper's
        // own signals has ended in time. An `Input::Tick` follows these events.
        match input {
            Input::Started
            | Input::NotStarted(_)
            | Input::Stopped(_)
            | Input::Ended(_)
            | Input::Survivors(_)
            | Input::Reaped
            | Input::WorkStopped
            | Input::TreeSize(_)
            | Input::Signal { .. } => {}
            _ => self.tick(now),
        }
        self.handle(input, now);
        // A stop ends the long pauses of the wait for background work.
        if let (Stage::Draining { count_at }, Some(_)) = (&mut self.stage, self.stopping) {
            *count_at = (*count_at).min(now + COUNT_EVERY);
        }
        mem::take(&mut self.actions)
    }

    fn handle(&mut self, input: Input, now: BootInstant) {
        match input {
            Input::Stopped(number) if signal::is_job_control(number) => self.actions.push(Action::StopSelf(number)),
            Input::Signal { number, from_terminal, from_command } => {
                self.signalled(number, from_terminal, from_command, now);
            }
            Input::ParentDied(number) => self.parent_died(number, now),
            Input::Ttl(ttl) => {
                self.policy.lease = self.policy.lease.with_ttl(ttl);
                self.kill_delay = self.policy.lease.kill_delay;
            }
            // Retry a postponed release only on a timer event. Retrying before another input would enter `Releasing`,
            // which ignores that input.
            Input::Tick if matches!(self.stage, Stage::Lingering { retry_at } if now >= retry_at) => {
                match self.stopping {
                    Some(_) => self.count(),
                    // Do not release until `--on-lost pause` is known to have worked: the keeper may have killed the
                    // nested runs instead of pausing them.
                    None if self.is_pause_unconfirmed() => self.linger(now),
                    None => self.release(),
                }
            }
            Input::Adopted => self.linger(now),
            Input::Granted { sent, left } => self.granted(sent, left, now),
            Input::SelfDeadlock if self.stage == Stage::Acquiring => self.give_up(ExitKind::Usage.exit()),
            Input::NotObtained(exit) => {
                if self.stage == Stage::Acquiring {
                    self.exit = exit;
                }
                self.finish(Some(Action::Abandon));
            }
            Input::Renewed { sent, left } => self.renewed(sent, left, now),
            Input::NotRenewed => self.renewal_failed(now),
            Input::TreeSize(tasks) => self.tree_counted(tasks, now),
            Input::Lost(loss) => self.lost(loss, now),
            Input::Released => self.finish(None),
            Input::ThreadGone => self.thread_gone(now),
            Input::Started if self.stage == Stage::Starting => self.started(),
            Input::NotStarted(code) if self.stage == Stage::Starting => {
                self.exit = Exit::Code(code);
                self.release();
            }
            Input::Ended(status) if matches!(self.stage, Stage::Starting | Stage::Running) => self.ended(status, now),
            // The keeper has signalled the command because rlock was late. Send no second signal, but KILL must follow
            // even if a renewal was in flight.
            Input::KeeperActed(loss) => {
                self.mark_lost(loss).signalled = true;
                self.lost(loss, now);
            }
            Input::NotPaused => self.lost(Loss::Late, now),
            Input::KeeperGone => self.keeper_gone(now),
            Input::Survivors(count) => self.counted(count, now),
            Input::Reaped => self.reaped(now),
            Input::WorkStopped => self.work_stopped(),
            Input::Killed { all } if self.stage == Stage::Killing => self.killed(all, now),
            // Ignore a plain timer event, and any input that no longer applies at this stage.
            _ => {}
        }
    }

    fn tick(&mut self, now: BootInstant) {
        match self.stage {
            stage if stage.has_command() && stage != Stage::Counting => {}
            Stage::Late { until } if now >= until => {
                self.mark_lost(Loss::Late);
                return self.release();
            }
            _ => return,
        }

        let due = self.lease.as_mut().and_then(|lease| lease.due(now));
        if let Some(action) = due {
            self.apply(action, now);
        }

        if self.overrun_at().is_some_and(|at| now >= at) {
            self.overrun(now);
        } else if self.kill_at().is_some_and(|at| now >= at) {
            if !self.is_cut_short() && !self.has_outlived && self.stopping.is_some() {
                self.actions.push(Action::SayTreeStopped(libc::SIGKILL));
            }
            if let (Some(StopCause::Signal(number)), Stage::Starting) = (self.cause(), self.stage) {
                self.exit = Exit::Signal(number);
            }
            self.kill(now);
        } else if matches!(self.stage, Stage::Draining { count_at } if now >= count_at) {
            self.recount(now);
        }
    }

    fn granted(&mut self, sent: BootInstant, left: Duration, now: BootInstant) {
        self.lease = Some(Lease::granted(self.policy.lease, sent, left));
        if self.stage == Stage::Acquiring {
            self.start_if_held(now);
        }
    }

    /// Starts the command only if the lease is still good: this process may have been stopped since the reply.
    fn start_if_held(&mut self, now: BootInstant) {
        let Some(lease) = &self.lease else { return };
        if lease.is_held(now) {
            self.actions.push(Action::ArmKeeper(lease.deadlines()));
            self.spawn(now);
        } else {
            self.stage = Stage::Late { until: (now + timing::LONGEST_TRY).max(lease.deadline()) };
        }
    }

    fn renewed(&mut self, sent: BootInstant, left: Duration, now: BootInstant) {
        let Some(lease) = &mut self.lease else { return };
        lease.set_config(self.policy.lease);
        lease.renewed(sent, left);
        if self.stage == Stage::Deferred {
            return;
        }
        self.actions.push(Action::ArmKeeper(lease.deadlines()));
        let has_resumed = lease.resume(now);
        if has_resumed && self.stage == Stage::Running {
            self.actions.extend(self.early_signals.drain(..).map(Action::Forward));
        }
        if matches!(self.stage, Stage::Late { .. }) && lease.is_held(now) {
            self.spawn(now);
        }
    }

    fn renewal_failed(&mut self, now: BootInstant) {
        if let Some(lease) = self.lease.as_mut().filter(|lease| lease.is_lasting()) {
            lease.renewal_failed(now);
            self.actions.push(Action::ArmKeeper(lease.deadlines()));
        }
    }

    fn tree_counted(&mut self, tasks: usize, now: BootInstant) {
        // Leave the lease's deadlines alone during `--on-lost pause`: later deadlines would make the keeper resume the
        // command.
        let Some(lease) = self.lease.as_mut().filter(|lease| !lease.is_paused(now)) else { return };
        let before = lease.deadlines();
        lease.counted(tasks);
        if lease.deadlines() != before {
            self.actions.push(Action::ArmKeeper(lease.deadlines()));
        }
    }

    fn spawn(&mut self, now: BootInstant) {
        self.stage = Stage::Starting;
        self.spawned_at = Some(now);
        self.actions.push(Action::Spawn);
    }

    fn started(&mut self) {
        self.stage = Stage::Running;
        self.is_started = true;
        // Cancel the KILL that guards against a hung start. A running command may handle a stop signal for as long as
        // it needs.
        if let Some(stopping) = &mut self.stopping {
            stopping.kill_at = None;
        }
        self.actions.extend(self.early_signals.drain(..).map(Action::Forward));
    }

    fn lost(&mut self, loss: Loss, now: BootInstant) {
        if matches!(self.stage, Stage::Deferred | Stage::Late { .. }) {
            self.mark_lost(loss);
            self.release();
        }
        let due = self.lease.as_mut().and_then(|lease| lease.lost(loss, now));
        if let Some(action) = due {
            self.apply(action, now);
        }
    }

    fn mark_lost(&mut self, loss: Loss) -> &mut Stopping {
        self.exit = ExitKind::Lost.exit();
        let stopping = match self.stopping {
            Some(stopping) if self.is_lost() => stopping,
            earlier => {
                self.actions.push(Action::SayLost(loss));
                Stopping {
                    cause: StopCause::Lost,
                    signalled: false,
                    kill_at: earlier.and_then(|stopping| stopping.kill_at),
                }
            }
        };
        self.stopping.insert(stopping)
    }

    /// Carries out what the lease's timer asks for: a warning, a check that the command has paused, a signal or KILL.
    fn apply(&mut self, action: LeaseAction, now: BootInstant) {
        match action {
            LeaseAction::Warn(loss) => {
                self.actions.push(Action::SayLost(loss));
                if matches!(self.stage, Stage::Outlived { .. }) {
                    self.finish(Some(Action::LeaveToKeeper));
                }
            }
            _ if !self.stage.has_command() => {}
            LeaseAction::CheckPause => self.actions.push(Action::CheckPause),
            LeaseAction::AtRisk { since, ends } => self.actions.push(Action::SayAtRisk { since, ends }),
            // Skip the first signal and kill at once if the command is still starting and could miss it, or has already
            // survived KILL.
            LeaseAction::Signal(loss) if !matches!(self.stage, Stage::Starting | Stage::Outlived { .. }) => {
                let stopping = self.mark_lost(loss);
                if !stopping.signalled {
                    stopping.signalled = true;
                    self.actions.push(Action::SignalTree(self.policy.signal));
                }
                self.actions.push(Action::ArmKeeper(self.lease.as_ref().and_then(Lease::deadlines)));
            }
            LeaseAction::Signal(loss) | LeaseAction::Kill(loss) => {
                self.mark_lost(loss);
                self.kill(now);
            }
        }
    }

    fn overrun(&mut self, now: BootInstant) {
        self.exit = ExitKind::MaxRuntime.exit();
        self.actions.push(Action::SayOverrun);
        match self.stage {
            Stage::Starting => self.kill(now),
            _ => self.signal_tree(StopCause::Overrun, self.policy.signal, now),
        }
    }

    /// Signals all of the command's processes now, and schedules KILL after the kill delay.
    fn signal_tree(&mut self, cause: StopCause, number: i32, now: BootInstant) {
        self.stopping = Some(Stopping { cause, signalled: true, kill_at: Some(now + self.kill_delay) });
        // Kill a paused command at once: it would have to run without its lease to handle the signal.
        if self.is_paused(now) { self.kill(now) } else { self.actions.push(Action::SignalTree(number)) }
    }

    /// Notes that the command's other processes get signal `number` once its first process has ended. Does nothing if a
    /// stop is already planned.
    fn stop_later(&mut self, number: i32, kill_at: Option<BootInstant>) {
        self.stopping.get_or_insert(Stopping { cause: StopCause::Signal(number), signalled: false, kill_at });
    }

    fn signalled(&mut self, number: i32, from_terminal: bool, from_command: bool, now: BootInstant) {
        // A signal from the command itself is no request to stop: a script may signal its own group to end its helpers.
        self.was_told_to_stop |= signal::is_stop(number) && !from_command && self.stage.has_command();
        self.is_ending_itself |= signal::is_stop(number) && from_command;
        if self.is_paused(now) && pause::intercepts(number) {
            self.signalled_in_pause(number, now);
            return;
        }

        match self.stage {
            Stage::Acquiring | Stage::Deferred | Stage::Lingering { .. } if number == libc::SIGTSTP => {
                self.actions.push(Action::StopSelf(number));
            }
            Stage::Acquiring if signal::is_deadly(number) => self.give_up(Exit::Signal(number)),
            Stage::Deferred | Stage::Late { .. } if signal::is_deadly(number) => {
                self.exit = Exit::Signal(number);
                self.release();
            }
            Stage::Lingering { .. } if signal::is_stop(number) && self.stopping.is_none() => {
                self.actions.push(Action::SayAdoptersStopped(number));
                self.stop_later(number, None);
            }
            _ if self.is_holding_tree() => self.signalled_holding_tree(number, now),
            Stage::Starting | Stage::Running => {
                let is_starting = self.stage == Stage::Starting;
                if signal::is_stop(number) {
                    // Schedule KILL during the start, which can hang on a dead file server or a stopped child.
                    self.stop_later(number, is_starting.then(|| now + self.policy.lease.kill_delay));
                }
                let forward = self.policy.forward && !from_command && signal::is_forwardable(number);
                if forward && is_starting {
                    // Queue even a signal from the terminal, since it may have come before the command existed.
                    self.early_signals.push(number);
                } else if forward && !from_terminal {
                    self.actions.push(Action::Forward(number));
                }
            }
            _ => {}
        }
    }

    fn ended(&mut self, status: ChildStatus, now: BootInstant) {
        match status {
            _ if self.is_cut_short() => {}
            ChildStatus::Code(code) => self.exited(u8::try_from(code).unwrap_or(u8::MAX), now),
            ChildStatus::Signal(number) => {
                self.exit = Exit::Signal(number);
                // Stop the command's other processes too: a process killed by a signal had no chance to end its
                // children.
                self.stop_later(libc::SIGTERM, None);
            }
        }
        self.count();
    }

    fn count(&mut self) {
        self.stage = Stage::Counting;
        self.actions.push(Action::CountSurvivors);
    }

    fn recount(&mut self, now: BootInstant) {
        if self.is_holding_tree() {
            self.plan_check(now);
            self.actions.push(Action::CheckTree);
        } else {
            self.stage = Stage::Draining { count_at: now + COUNT_EVERY };
            self.actions.push(Action::CountSurvivors);
        }
    }

    /// Handles the `count` of remaining processes, which must end before the release unless they may run on.
    fn counted(&mut self, count: usize, now: BootInstant) {
        match (self.stage, self.cause()) {
            (Stage::Counting | Stage::Draining { .. } | Stage::Killing, _) if count == 0 => self.release(),
            (Stage::Killing, _) => self.outlived(now),
            (Stage::Counting, None) if self.policy.leftovers == Leftovers::Leave => self.release(),
            (Stage::Counting, None) => self.hold_tree(count, now),
            (Stage::Draining { .. }, None) => self.found_work(now),
            (Stage::Counting, Some(cause)) => {
                self.stage = Stage::Draining { count_at: now + COUNT_EVERY };
                if let StopCause::Signal(number) = cause {
                    if !self.is_ending_itself {
                        let sent = if self.is_paused(now) { libc::SIGKILL } else { number };
                        self.actions.push(Action::SayTreeStopped(sent));
                    }
                    self.signal_tree(cause, number, now);
                }
            }
            _ => {}
        }
    }

    fn kill(&mut self, now: BootInstant) {
        self.stage = Stage::Killing;
        // If the lease is lost, keep killing until its deadline. If it is held, kill for only ttl/10 of the ttl/3 or
        // more that remains, because rlock notices no renewals meanwhile. Survivors are killed again later.
        let ttl = self.policy.lease.ttl;
        let deadline = self.lease.as_ref().map_or(now, Lease::deadline);
        let kill_until = if self.is_lost() { deadline } else { now + ttl / 10 };
        let kill_until = kill_until.max(now + timing::slack(ttl, 0));
        self.actions.push(Action::KillTree { by: if self.has_outlived { now } else { kill_until } });
    }

    /// Handles the result of a kill. The key stays held while any process survives. If the lease is lost, the keeper
    /// takes over the survivors.
    fn killed(&mut self, all: bool, now: BootInstant) {
        match all {
            true if self.has_outlived => self.actions.push(Action::CountSurvivors),
            true => self.release(),
            false if self.is_lost() => self.finish(Some(Action::LeaveToKeeper)),
            false => self.outlived(now),
        }
    }

    fn outlived(&mut self, now: BootInstant) {
        self.stage = Stage::Outlived { kill_at: now + KILL_EVERY };
        if !self.has_outlived {
            self.has_outlived = true;
            self.actions.push(Action::SayOutlived);
        }
    }

    fn keeper_gone(&mut self, now: BootInstant) {
        match self.stage {
            Stage::Starting | Stage::Running | Stage::Counting | Stage::Draining { .. } | Stage::Lingering { .. } => {
                if !self.is_lost() {
                    self.exit = ExitKind::Software.exit();
                }
                // Spare no daemon: it may belong to a nested run, which dies before it can stop it.
                self.background = None;
                self.kill(now);
            }
            Stage::Acquiring | Stage::Deferred | Stage::Late { .. } => self.give_up(ExitKind::Software.exit()),
            Stage::Killing | Stage::Outlived { .. } | Stage::Releasing | Stage::Over => {}
        }
    }

    /// Handles the death of the thread that talks to the store. Nothing renews the lease any more, so the command is
    /// stopped and the lease expires.
    fn thread_gone(&mut self, now: BootInstant) {
        self.renewal_failed(now);
        self.skip_release = true;
        if matches!(self.stage, Stage::Acquiring | Stage::Deferred | Stage::Late { .. } | Stage::Releasing) {
            self.finish(self.spawned_at.is_none().then_some(Action::Abandon));
        }
    }

    fn give_up(&mut self, exit: Exit) {
        self.stage = Stage::Releasing;
        self.exit = exit;
        self.actions.push(Action::GiveUp);
    }

    fn release(&mut self) {
        if self.skip_release {
            return self.finish(Some(Action::Abandon));
        }
        self.stage = Stage::Releasing;
        // `--hold-at-least` applies only to a command that ran, under a lease that is still held.
        let started = if self.is_started && !self.is_lost() { self.spawned_at } else { None };
        let keep_until = started.zip(self.policy.hold_at_least).map(|(started, least)| started + least);
        self.actions.push(Action::Release { keep_until });
    }

    /// Postpones the release while other runs have adopted the claim. If the command was stopped, exits instead: those
    /// runs were out of the stop's reach, and renew the lease themselves.
    fn linger(&mut self, now: BootInstant) {
        self.stopping.take_if(|stopping| stopping.cause == StopCause::Leftovers);
        if self.stopping.is_none() {
            // Those runs are daemons or no part of the command, so a stop must now reach the daemons.
            self.background = None;
            self.stage = Stage::Lingering { retry_at: now + timing::LINGER };
        } else {
            self.actions.push(Action::SayLeftToAdopter);
            self.finish(Some(Action::Abandon));
        }
    }

    fn finish(&mut self, last: Option<Action>) {
        self.stage = Stage::Over;
        self.actions.extend(last.into_iter().chain([Action::Finish(self.exit)]));
    }
}

#[cfg(test)]
mod tests;
