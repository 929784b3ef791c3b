//! The event loop: gathers what happened, asks the [`Supervisor`], and performs its actions.

pub(super) mod admission;
mod background;
mod caller;
mod extension;
mod hold;
mod lasting;
mod leftovers;

use std::collections::VecDeque;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use anyhow::Context as _;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::Pid;

use self::extension::Extension;
use super::admission::Admission;
use super::command::{SURVIVOR_TIMEOUT, SupervisedCommand};
use super::context::RunContext;
use super::enclosing::OuterClaim;
use super::ending::Ending;
use super::events::{Action, Input, Policy};
use super::parent::Parent;
use super::reporter::Reporter;
use super::supervisor::Supervisor;
use super::{after_kill, claim_events};
use crate::child::BackgroundProcess;
use crate::child::{Process, Program};
use crate::ci::{JobProcesses, StoppedList};
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::job::Cause;
use crate::keeper::{Keeper, KeeperEvent, StartFailure};
use crate::lock::handle::LockHandle;
use crate::lock::lease::{Lease, LeaseConfig, Loss, OnLost};
use crate::lock::message::ClaimCommand;
use crate::report::{PauseNotice, RunNotice};
use crate::settings::RunSettings;
use crate::signal::{self, Signals};
use crate::sys::events::Timer;
use crate::timing;

/// How long the release may take once the loop itself has failed.
const ABORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The resources that the loop acts on.
pub(super) struct Resources {
    pub(super) program: Program,
    pub(super) signals: Signals,
    pub(super) timer: Timer,
    pub(super) command: SupervisedCommand,
    pub(super) lock: LockHandle,
    /// The parent to watch with `--die-with-parent`; `None` once it has died.
    pub(super) parent: Option<Parent>,
    /// The CI job to watch with `--follow-job`; `None` once it has ended.
    pub(super) ci_job: Option<JobProcesses>,
    /// Whether a TERM to one of rlock's helpers cancels a command that has not started.
    pub(super) cancels_on_term: bool,
}

/// A release that is decided on, but not sent yet.
#[derive(Clone, Copy)]
struct PlannedRelease {
    retry_until: BootInstant,
    keep_until: Option<BootInstant>,
}

/// The next step in naming the background process that keeps the run open.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Naming {
    Idle,
    /// Name it on stderr.
    Due,
    /// Make sure at this time that the key's log names it.
    LogAt(BootInstant),
}

pub(super) struct EventLoop<'a, 'b> {
    context: &'a mut RunContext<'b>,
    reporter: &'a mut Reporter,
    resources: Resources,
    supervisor: Supervisor,
    exit: Option<Exit>,
    /// The checks of `--once` and `--supersede=N`, if the run has either option.
    admission: Option<Admission>,
    extension: Option<Extension>,
    /// Whether to cut retries short, because a stop signal has arrived or the store has already timed out.
    is_hurried: bool,
    planned_release: Option<PlannedRelease>,
    is_releasing: bool,
    /// When to count the command's processes next. The more there are, the earlier KILL must be sent.
    count_at: Option<BootInstant>,
    /// When the lost lease expired, for detecting a late KILL. A later renewal does not change it.
    lost_lease_end: Option<BootInstant>,
    /// The name of a remote client, such as ssh, that was running when the command was told to stop.
    client: Option<&'static str>,
    has_awaited_adopter: bool,
    naming: Naming,
    /// The processes of the command's session that the run does not wait for.
    left_running: Vec<BackgroundProcess>,
}

impl<'a, 'b> EventLoop<'a, 'b> {
    pub(super) fn new(context: &'a mut RunContext<'b>, reporter: &'a mut Reporter, resources: Resources) -> Self {
        let RunSettings { ttl, kill_delay, on_lost, signal, forward, max_runtime, hold_at_least, leftovers, .. } =
            *context.run;
        let config = LeaseConfig { ttl, kill_delay, on_lost };
        let policy = Policy { lease: config, signal, forward, max_runtime, hold_at_least, leftovers };
        Self {
            context,
            reporter,
            resources,
            supervisor: Supervisor::new(policy),
            exit: None,
            admission: None,
            extension: None,
            is_hurried: false,
            planned_release: None,
            is_releasing: false,
            count_at: None,
            lost_lease_end: None,
            client: None,
            has_awaited_adopter: false,
            naming: Naming::Idle,
            left_running: Vec::new(),
        }
    }

    /// Loops until the run is over.
    pub(super) fn run(mut self) -> anyhow::Result<Exit> {
        self.check_before_lock();
        loop {
            // Read the keeper's events first, since the command may have ended in time. Then check the deadline. Read
            // signals before the store's events, so that nothing is spawned after a stop signal.
            self.read_keeper_events();
            if let Some(due) = self.count_at.filter(|at| BootInstant::now() >= *at) {
                self.count_tree(due);
                self.read_keeper_events();
            }
            self.check_script();

            self.feed(Input::Tick);
            self.reporter.show_progress();
            self.read_signals();
            self.check_caller();

            self.read_claim_events();
            self.drive_admission();
            self.drive_extension();
            self.name_worker();

            if let Some(exit) = self.exit {
                self.report_unreleased();
                self.report_left_running();
                self.reap_keeper();
                return Ok(exit);
            }
            if let Err(error) = self.await_events() {
                self.abort();
                return Err(error);
            }
        }
    }

    fn keeper(&self) -> Option<&Keeper> {
        self.resources.command.keeper.as_ref()
    }

    fn await_events(&self) -> anyhow::Result<()> {
        let admission_at = self.admission.as_ref().and_then(Admission::wake_at);
        let due = [
            self.supervisor.wake_at(),
            self.resources.command.next_signal_at(),
            admission_at,
            self.extension_ends_at(),
            self.count_at,
            self.name_worker_at(),
            self.check_script_at(),
            self.check_caller_at(),
            self.reporter.next_progress_at(),
        ];
        let keeper = self.keeper().filter(|keeper| !keeper.is_gone()).map(Keeper::as_fd);
        let caller = self.context.work.caller();
        let fds = [Some(self.resources.signals.as_fd()), self.resources.lock.fd(), keeper, caller];
        sleep(&self.resources.timer, due.into_iter().flatten().min(), &fds)
            .context(ExitKind::Os.error("cannot wait for events"))
    }

    /// Kills the command and releases the key, after the event loop itself has failed.
    fn abort(&mut self) {
        self.reporter.before_kill();
        let now = BootInstant::now();
        let latest = now + SURVIVOR_TIMEOUT;
        let survivors =
            self.resources.command.kill_tree(self.deadline().map_or(latest, |deadline| deadline.min(latest)));
        self.reporter.cannot_stop(&survivors);
        if self.keeper().is_some() && survivors.is_empty() {
            let is_closed = self.context.members.close_files();
            if is_closed {
                self.resources.command.dismiss_keeper();
                self.resources.lock.give_up(now + ABORT_RELEASE_TIMEOUT);
            }
        }
        self.resources.command.leave_to_keeper();
        self.command_over();
    }

    fn reap_keeper(&self) {
        let Resources { command, signals, timer, .. } = &self.resources;
        command.reap_keeper(signals, |deadline| {
            // An error only shortens the sleep.
            let _ = sleep(timer, Some(deadline), &[Some(signals.as_fd())]);
        });
    }

    fn read_signals(&mut self) {
        for _ in 0..self.resources.command.queue_signals(&self.resources.signals) {
            let Some(received) = self.resources.command.next_signal(&self.resources.signals, &self.supervisor) else {
                continue;
            };
            if received.signal == libc::SIGCHLD
                && let Some(parent) = &mut self.resources.parent
            {
                parent.on_sigchld(received);
            }
            if signal::is_stop(received.signal) {
                self.hurry();
                if self.leaves_to_script(received.signal) {
                    continue;
                }
            }
            let input = self.resources.command.on_signal(received, &self.supervisor);
            if let Some(input) = input {
                self.feed(input);
            }
        }
    }

    fn read_keeper_events(&mut self) {
        while let Some(event) = self.resources.command.next_event() {
            let input = match event {
                KeeperEvent::Started { pid } => {
                    self.resources.command.on_started(Pid::from_raw(pid));
                    self.context.state.on_started();
                    self.plan_count();
                    Input::Started
                }
                KeeperEvent::NotStarted(StartFailure::Cancelled) => {
                    self.cancel_start();
                    continue;
                }
                KeeperEvent::NotStarted(StartFailure::Os(errno)) => self.not_started(errno),
                KeeperEvent::Stopped { signal } => Input::Stopped(signal),
                KeeperEvent::Continued => continue,
                KeeperEvent::Pause(event) => {
                    self.reporter.pause_event(self.context, &event);
                    continue;
                }
                KeeperEvent::Ended(status) => {
                    // Read signals first: one sent to the whole process group may be what ended the command.
                    self.read_signals();
                    self.resources.command.first = None;
                    Input::Ended(self.context.state.on_command_ended(status, &self.context.run.success_codes))
                }
                // The lease is lost, even if a renewal is in flight. Ignore the details: rlock sends its own KILL next,
                // and finds any survivors itself.
                KeeperEvent::NotStarted(StartFailure::TooLate)
                | KeeperEvent::Signalled { .. }
                | KeeperEvent::Killed { .. } => self.keeper_acted(),
                KeeperEvent::Gone => self.keeper_gone(),
            };
            self.feed(input);
        }
    }

    fn read_claim_events(&mut self) {
        self.resources.lock.clear();
        while let Some(input) = claim_events::next_input(self.context, self.reporter, &mut self.resources.lock) {
            if matches!(input, Input::Granted { .. }) {
                self.prepare_start();
            } else if matches!(input, Input::Renewed { .. }) {
                self.follow_ttl();
            } else if input == Input::Lost(Loss::Revoked) {
                self.follow_revoked_lease();
            }
            if let Input::Granted { sent, .. } | Input::Renewed { sent, .. } = input
                && let Some(admission) = &mut self.admission
            {
                admission.on_lease(sent, self.context.ttl, BootInstant::now());
            }
            self.feed(input);
            if matches!(input, Input::Renewed { .. }) && self.count_at.is_none() {
                self.plan_count();
            }
        }
    }

    /// Prepares the command's start, unless the run is cancelled. Call it before passing the grant to the supervisor.
    fn prepare_start(&mut self) {
        // Look for a cancel again: if this thread has stalled, one may have come between its last look and the grant.
        self.check_script();
        self.read_signals();
        self.check_caller();
        if self.is_relay_cancelled() {
            self.cancel_start();
        }

        if self.supervisor.is_waiting() {
            self.apply_ttl();
            self.check_under_lock();
        }
    }

    /// Measures the process tree for the supervisor, unless KILL is imminent. A larger tree must be killed earlier, and
    /// it may grow while no renewal succeeds.
    fn count_tree(&mut self, due: BootInstant) {
        let has_time = self.supervisor.lease_kill_at().is_none_or(|at| at.left() > timing::COUNTING);
        if let Some(keeper) = self.keeper()
            && has_time
        {
            let tasks = keeper.tree().workload(due);
            self.feed(Input::TreeSize(tasks));
        }
        self.plan_count();
    }

    /// Schedules the next count of the command's processes. Counting stops once the lease has run out, since the
    /// command is then dead, paused or under `--on-lost warn`. The next renewal restarts it.
    fn plan_count(&mut self) {
        let left = self.deadline().map(BootInstant::left).unwrap_or_default();
        let is_needed = !left.is_zero() && self.keeper().is_some();
        self.count_at = is_needed.then(|| BootInstant::now() + timing::count_every(left));
    }

    fn feed(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            for action in self.supervisor.next(input, BootInstant::now()) {
                inputs.extend(self.perform(action));
            }
        }
    }

    fn perform_all(&mut self, actions: Vec<Action>) {
        let inputs: Vec<_> = actions.into_iter().filter_map(|action| self.perform(action)).collect();
        for input in inputs {
            self.feed(input);
        }
    }

    /// Performs `action` and returns its immediate result, if it has one.
    fn perform(&mut self, action: Action) -> Option<Input> {
        self.resources.command.spare_daemons(
            self.supervisor.spares_daemons(),
            &self.resources.program,
            &self.context.run.keys,
        );
        match action {
            Action::GiveUp => self.give_up(),
            Action::Spawn if self.is_relay_cancelled() => self.cancel_start(),
            Action::Spawn => return self.spawn(),
            Action::ArmKeeper(deadlines) => {
                let keeper = self.keeper()?;
                keeper.set_renewal_due(self.supervisor.lease().and_then(Lease::lasting_renewal_due));
                keeper.set_deadlines(deadlines, self.supervisor.lease().map(Lease::ends_at));
                if self.context.state.is_spawned() {
                    keeper.resume();
                }
            }
            Action::CheckPause => return (!self.keeper()?.has_paused()).then_some(Input::NotPaused),
            Action::Forward(number) => {
                let not_permitted = self.resources.command.forward(number);
                if let Some(first) = not_permitted {
                    self.reporter.not_forwarded(number, &first);
                }
            }
            Action::SignalTree(number) => {
                let stops_work = self.note_stopped_work();
                self.signal_tree(number);
                return stops_work.then_some(Input::WorkStopped);
            }
            Action::KillTree { by: deadline } => return Some(self.kill_tree(deadline)),
            Action::CheckTree if self.resources.command.sees_live_process() => return Some(Input::Survivors(1)),
            Action::CountSurvivors | Action::CheckTree => return Some(self.count_survivors()),
            Action::SayAwaited => self.naming = Naming::Due,
            Action::SayLeftoversStopped => self.say_leftovers_stopped(),
            Action::SayLost(loss) => self.lost(loss),
            Action::SayOverrun => self.overran(),
            Action::SayAdoptersStopped(number) => {
                self.reporter.explain(self.context, RunNotice::AdoptersStopped(number));
            }
            Action::SayTreeStopped(number) => self.reporter.tree_stopped(self.context, number),
            Action::SaySignalInPause(number) => self.log(RunNotice::Pause(PauseNotice::Signal(number))),
            Action::SayHoldingTree(count) => self.begin_holding_tree(count),
            Action::SayParentDied(signal) => self.say_caller_ended(signal),
            Action::SayLeftToAdopter => self.log(RunNotice::LeftToAdopter),
            Action::SayAtRisk { since, ends } => self.reporter.at_risk(self.context, since, ends),
            Action::SayOutlived => self.reporter.outlived(self.context),
            Action::StopSelf(number) => return self.suspend(number),
            Action::Release { keep_until } => return self.release(keep_until),
            Action::Abandon => self.abandon(),
            Action::LeaveToKeeper => {
                self.check_late_kill();
                self.resources.command.leave_to_keeper();
                self.abandon();
            }
            Action::Finish(exit) => self.exit = Some(exit),
        }
        None
    }

    fn log(&self, notice: RunNotice<'_>) {
        self.reporter.log(self.context, notice);
    }

    fn deadline(&self) -> Option<BootInstant> {
        self.supervisor.lease().map(Lease::deadline)
    }

    fn spawn(&mut self) -> Option<Input> {
        self.reporter.before_spawn(self.context);
        after_kill::prepare(self.context);
        self.context.state.on_spawned();
        if let Some(kept) = &mut self.context.kept_stderr {
            kept.begin();
        }
        self.resources.lock.mark_in_use();
        let keeper = self.resources.command.keeper.as_mut()?;
        let sent = keeper.spawn(self.context.command_environment());
        keeper.resume();
        let error = sent.err()?;
        Some(match error.kind() {
            BrokenPipe | ConnectionReset => self.keeper_gone(),
            _ => self.not_started(error.raw_os_error().unwrap_or(libc::E2BIG)),
        })
    }

    fn not_started(&mut self, errno: i32) -> Input {
        let error = self.resources.program.not_started(errno);
        self.context.state.on_error(&error);
        self.reporter.not_started(&error);
        Input::NotStarted(error.code.number())
    }

    fn keeper_gone(&mut self) -> Input {
        // Look three times for a client such as ssh among the command's processes: as they die, the keeper and the
        // command's first process can each hide their children from one scan.
        for _ in 0..3 {
            self.note_client();
        }
        self.context.state.on_keeper_gone();
        self.reporter.keeper_gone(self.context);
        Input::KeeperGone
    }

    fn lost(&mut self, loss: Loss) {
        // Ignore a loss while the success is being recorded: the command has already ended.
        if self.planned_release.is_some() {
            return;
        }
        self.note_client();
        self.end_serving_script();
        self.context.state.on_lost();
        self.lost_lease_end = self.supervisor.lease().map(Lease::ends_at);
        self.reporter.lost(self.context, loss);
    }

    fn overran(&mut self) {
        self.note_client();
        self.context.state.on_overrun();
        match self.resources.command.worker() {
            Some(worker) => self.reporter.explain(self.context, RunNotice::WorkerOverran(&worker, self.context.run)),
            None => self.reporter.overran(self.context),
        }
    }

    fn suspend(&mut self, number: i32) -> Option<Input> {
        let announce = || self.reporter.suspended(self.context, self.supervisor.lease());
        let was_stopped = self.resources.command.suspend(number, &self.supervisor, announce);
        // After resuming, read the keeper's events before checking the deadline: the command may have ended in time.
        self.read_keeper_events();
        was_stopped.then_some(Input::Tick)
    }

    fn signal_tree(&self, number: i32) {
        let command = &self.resources.command;
        let is_lost = self.context.state.outcome() == ExitKind::Lost;
        let is_cut_short = is_lost || self.context.state.outcome() == ExitKind::MaxRuntime;
        if is_cut_short && self.keeper().is_some_and(|keeper| !keeper.take_first_signal()) {
            return;
        }
        // The renewer of a CI job's lock stops the same processes.
        let mut outer = self.context.members.configured().filter_map(|member| member.outer.as_ref());
        let mut stopped = (is_lost && outer.any(OuterClaim::follows_job)).then(StoppedList::of_own_job).flatten();
        let is_due = |pid| stopped.as_mut().zip(Process::of(pid)).is_none_or(|(list, process)| list.add(process));
        let is_sent = command.signal_tree(number, &self.supervisor, is_due);
        if !is_sent && is_lost {
            // Signalling the tree took too long, so kill it now. The supervisor then sees the command end.
            command.kill_tree(BootInstant::now());
        }
    }

    /// Warns if KILL was sent only after the lease had expired. Skips a paused command, which did no work by then, and
    /// a process that rlock cannot see in `/proc`, which never got KILL.
    fn check_late_kill(&mut self) {
        let (Some(killed_at), Some(end)) = (self.resources.command.killed_at(), self.lost_lease_end) else { return };
        let is_exempt = self.context.run.on_lost == OnLost::Warn
            || self.keeper().is_some_and(Keeper::has_paused)
            || self.context.state.was_ended_by_keeper()
            || self.reporter.has_reported_hidden();
        if killed_at > end && self.context.state.is_started() && !is_exempt {
            self.reporter.killed_late(self.context, killed_at.since(end));
        }
    }

    fn count_survivors(&mut self) -> Input {
        let count = self.resources.command.count();
        let with_daemons = self.keeper().filter(|_| self.supervisor.spares_daemons()).map_or(count, Keeper::count);
        self.reporter.record_left_running(with_daemons);
        if count == 0 && self.supervisor.is_holding_tree() && self.context.work.script().is_none() {
            // A signal to the whole process group may be what has ended the work.
            self.read_signals();
        }
        if count == 0 && with_daemons > 0 {
            self.left_running = self.resources.command.spared_in_session();
        }
        self.notice_cut_short();
        Input::Survivors(count)
    }

    fn kill_tree(&mut self, deadline: BootInstant) -> Input {
        let command = &self.resources.command;
        let mut survivors = command.kill_tree(deadline);
        if !survivors.iter().all(|survivor| self.reporter.has_reported(survivor)) {
            survivors = command.lasting_survivors();
        }
        self.reporter.cannot_stop(&survivors);
        Input::Killed { all: survivors.is_empty() }
    }

    /// Checks whether the keeper has stopped the command, and if so treats the lease as lost. Call it after finding
    /// that processes have ended: the keeper's own message would arrive only after the release has begun.
    fn notice_cut_short(&mut self) {
        if self.context.state.outcome() != ExitKind::Lost && self.keeper().is_some_and(Keeper::has_cut_short) {
            let input = self.keeper_acted();
            self.feed(input);
        }
    }

    /// Bars nested runs from adopting the claims, and releases them. Returns `Adopted` instead if such a run is active.
    fn release(&mut self, keep_until: Option<BootInstant>) -> Option<Input> {
        let is_closed = self.context.members.close_files();
        if !is_closed {
            if !self.has_awaited_adopter {
                self.reporter.trace(self.context, || "waiting for the nested runs that use this lock".into());
            }
            self.has_awaited_adopter = true;
            self.leave_to_readers();
            return Some(Input::Adopted);
        }

        self.notice_cut_short();
        let timeout = self.context.settings.store.timeout;
        let retry_until =
            BootInstant::now() + if self.is_hurried { timeout.min(timing::BRIEF_RELEASE) } else { timeout };
        self.planned_release = Some(PlannedRelease { retry_until, keep_until });
        self.note_stop();

        let is_recording = self.begin_recording(retry_until);
        // Release before dismissing the keeper, because other runs are waiting for the key.
        if !is_recording {
            self.send_release();
        }
        self.resources.command.dismiss_keeper();

        self.command_over();
        self.drive_admission();
        None
    }

    /// Sends the planned release. It is retried within `--store-timeout`, for as long as the lease would block the key.
    /// A slow store gets the whole timeout, since a run whose end is not logged counts as lost.
    fn send_release(&mut self) {
        let Some(PlannedRelease { mut retry_until, keep_until }) = self.planned_release.take() else { return };
        let now = BootInstant::now();
        let outlasts_lease = self.context.blocks_after_outage().is_some() || self.resources.lock.is_store_slow();
        if !outlasts_lease || self.context.state.outcome() == ExitKind::Lost {
            retry_until = retry_until.min(self.deadline().unwrap_or(now));
        }
        self.is_releasing = true;
        self.end_claims(ClaimCommand::release(retry_until, now, keep_until));
    }

    /// Ends the wait for the lock. A run that is skipped before requesting it gets `--store-timeout` to log the skip.
    fn give_up(&mut self) {
        let now = BootInstant::now();
        if self.is_hurried || self.context.precheck.is_some() {
            return self.end_claims(ClaimCommand::give_up(now));
        }
        self.is_releasing = true;
        self.end_claims(ClaimCommand::release(now + self.context.settings.store.timeout, now, None));
    }

    /// Makes rlock exit soon: shortens the retries of the success record and of a release in progress.
    fn hurry(&mut self) {
        self.is_hurried = true;
        self.note_client();
        let now = BootInstant::now();
        if let Some(planned) = &mut self.planned_release
            && let Some(admission) = &mut self.admission
        {
            planned.retry_until = planned.retry_until.min(now + timing::BRIEF_RELEASE);
            admission.hurry(planned.retry_until);
        }
        if self.is_releasing {
            let retry_until = now + self.context.work.release_time_after_signal();
            self.resources.lock.send_to_all(ClaimCommand::release(retry_until, now, None));
        }
    }

    /// Ends the run without releasing its keys.
    fn abandon(&mut self) {
        self.note_stop();
        self.end_claims(ClaimCommand::Leave);
        self.resources.command.dismiss_keeper();
        self.command_over();
    }

    /// Sets the run's cause to "stopped" if a stop signal ended the command. Call it once the whole tree has ended.
    fn note_stop(&mut self) {
        if self.supervisor.was_told_to_stop() && self.context.state.outcome() == ExitKind::Ok {
            self.context.state.note_cause(Cause::Stopped);
        }
    }

    /// Sends the final `command` to all claims. The run's log entry is set first, so that the last request carries it.
    fn end_claims(&mut self, command: ClaimCommand) {
        self.end_admission();
        self.check_late_kill();
        let exit = self.supervisor.exit();
        let has_failed = self.context.state.is_started() && !self.context.state.has_succeeded(exit);
        let has_printed = self.reporter.report().why.is_some();
        if let Some(kept) = self.context.kept_stderr.as_mut()
            && has_failed
        {
            self.context.stderr = kept.tail(has_printed).or(self.context.stderr.take());
        }
        let entry = self.reporter.log_entry(self.context, &Ending::at_release(self.context, exit));
        self.resources.lock.set_log_entry(&entry);
        self.resources.lock.send_to_all(command);
    }

    fn command_over(&mut self) {
        if self.context.state.ended().is_none() {
            self.report_leftovers();
        }
        self.context.state.on_command_over();
        self.reporter.command_over(self.context);
    }
}

/// Waits until one of `fds` is readable, or for `until`. Unlike poll's timeout, the timer counts suspend.
pub(super) fn sleep(timer: &Timer, until: Option<BootInstant>, fds: &[Option<BorrowedFd<'_>>]) -> nix::Result<()> {
    timer.set(until.map(BootInstant::since_boot))?;
    let fds = fds.iter().flatten().copied().chain([timer.as_fd()]);
    match poll(&mut fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect::<Vec<_>>(), PollTimeout::NONE) {
        Ok(_) | Err(Errno::EINTR) => Ok(()),
        Err(errno) => Err(errno),
    }
}
