//! The event loop: gathers what happened, asks the [`Supervisor`], and carries out its answer.

use std::collections::VecDeque;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
use std::mem::take;
use std::os::fd::{AsFd, BorrowedFd};
use std::slice;
use std::time::Duration;

use anyhow::Context as _;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::timer::TimerSetTimeFlags;
use nix::sys::timerfd::{Expiration, TimerFd};
use nix::unistd::Pid;

use super::events::{Action, Input, Policy};
use super::parent::Parent;
use super::reporter::Account;
use super::supervisor::Supervisor;
use crate::child::{self, Program, SurvivalReason, Survivor};
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::keeper::{self, Keeper, KeeperEvent};
use crate::lock::handle::LockHandle;
use crate::lock::lease::{Lease, LeaseConfig};
use crate::lock::message::ClaimCommand;
use crate::report::{Notice, PauseNotice, RunNotice};
use crate::settings::RunSettings;
use crate::signal::{self, Signals};
use crate::timing;

/// How long the keeper may take to exit.
const KEEPER_EXIT_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the release may take once the loop itself has failed.
const ABORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long pending lines may delay the command's start, or a stop by job control.
const BRIEF_FLUSH_TIMEOUT: Duration = Duration::from_millis(200);
/// The extra time that a killed process gets before it is reported as a survivor.
const SURVIVOR_TIMEOUT: Duration = Duration::from_millis(200);

/// The resources that the loop acts on.
pub(super) struct Resources {
    pub(super) program: Program,
    pub(super) signals: Signals,
    pub(super) timer: TimerFd,
    /// `None` once dismissed.
    pub(super) keeper: Option<Keeper>,
    pub(super) lock: LockHandle,
    /// With `--die-with-parent`, until it dies.
    pub(super) parent: Option<Parent>,
}

/// The loop's state.
pub(super) struct EventLoop<'a, 'b> {
    account: &'a mut Account<'b>,
    resources: Resources,
    supervisor: Supervisor,
    exiting_keeper: Option<Pid>,
    /// The command's first process.
    first: Option<Pid>,
    exit: Option<Exit>,
    /// rlock was stopped with the command and has yet to read the SIGCONT that resumed it.
    has_resumed: bool,
    /// A stop signal has arrived, so its sender is waiting for rlock to end.
    has_stop_signal: bool,
    is_releasing: bool,
    /// When the running command's tree is counted next.
    count_at: Option<BootInstant>,
}

impl<'a, 'b> EventLoop<'a, 'b> {
    pub(super) fn new(account: &'a mut Account<'b>, resources: Resources) -> Self {
        let RunSettings { ttl, grace, on_lost, signal, forward, max_runtime, hold_at_least, hold_tree, .. } =
            *account.run;
        let plan = LeaseConfig { ttl, grace, on_lost };
        let supervisor = Supervisor::new(Policy { plan, signal, forward, max_runtime, hold_at_least, hold_tree });
        Self {
            account,
            resources,
            supervisor,
            exiting_keeper: None,
            first: None,
            exit: None,
            has_resumed: false,
            has_stop_signal: false,
            is_releasing: false,
            count_at: None,
        }
    }

    /// Loops until the run is over.
    pub(super) fn run(mut self) -> anyhow::Result<Exit> {
        loop {
            // The keeper first, because its events are ordered; then the deadline; then signals before the store, so
            // that nothing is spawned after a stop signal.
            self.read_keeper_events();
            if self.count_at.is_some_and(|at| BootInstant::now() >= at) {
                self.count_tree();
                self.read_keeper_events();
            }
            self.feed(Input::Tick);
            self.account.progress.show(&self.account.voice);
            self.read_signals();
            if self.resources.parent.take_if(|parent| parent.is_dead()).is_some() {
                // A signal to the whole group may have killed it just now.
                self.read_signals();
                self.hurry();
                self.feed(Input::ParentDied(Parent::death_signal()));
            }
            self.read_claim_events();
            if let Some(exit) = self.exit {
                self.reap_keeper();
                self.account.exit(exit);
                return Ok(exit);
            }
            self.await_events().inspect_err(|_| self.abort())?;
        }
    }

    fn await_events(&self) -> anyhow::Result<()> {
        let due = [self.supervisor.wake_at(), self.count_at, self.account.progress.next_at(&self.account.voice)];
        let keeper = self.resources.keeper.as_ref().filter(|keeper| !keeper.is_gone()).map(Keeper::as_fd);
        let fds = [Some(self.resources.signals.as_fd()), self.resources.lock.fd(), keeper];
        sleep(&self.resources.timer, due.into_iter().flatten().min(), &fds)
            .context(ExitKind::Os.error("cannot wait for events"))
    }

    /// The loop cannot go on: kills the command, then releases the key.
    fn abort(&mut self) {
        self.account.before_kill();
        let now = BootInstant::now();
        let survivors = self.kill(self.deadline().unwrap_or(now + SURVIVOR_TIMEOUT).min(now + SURVIVOR_TIMEOUT));
        self.account.cannot_stop(&survivors);
        if let Some(keeper) =
            self.resources.keeper.take().filter(|_| survivors.is_empty() && self.account.claims.close())
        {
            self.exiting_keeper = Some(keeper.done());
            self.resources.lock.give_up(now + ABORT_RELEASE_TIMEOUT);
        }
        self.account.close();
    }

    fn reap_keeper(&self) {
        let Some(pid) = self.exiting_keeper else { return };
        let deadline = BootInstant::now() + KEEPER_EXIT_TIMEOUT;
        while !keeper::reap_exited(pid) && BootInstant::now() < deadline {
            // On error, just loop again.
            let _ = sleep(&self.resources.timer, Some(deadline), &[Some(self.resources.signals.as_fd())]);
            while self.resources.signals.read().is_some() {}
        }
    }

    fn read_signals(&mut self) {
        while let Some(received) = self.resources.signals.read() {
            if received.signal == libc::SIGCHLD {
                self.resources.parent.iter_mut().for_each(|parent| parent.on_sigchld(received));
                if let Some(keeper) = &mut self.resources.keeper {
                    keeper.resume_if_stopped();
                    keeper.reap();
                }
                continue;
            }
            // The keeper's socket closed, which `read_keeper_events` handles; or `ulimit -f` refused to let rlock write
            // a claim file.
            if received.is_from_descriptor() || received.signal == libc::SIGXFSZ && received.sender == Some(Pid::this())
            {
                continue;
            }
            if received.signal == libc::SIGCONT {
                let has_resumed = take(&mut self.has_resumed);
                let is_from_keeper = self.resources.keeper.as_ref().is_some_and(|it| received.sender == Some(it.pid()));
                // The command was resumed first, or by the same signal.
                if is_from_keeper || has_resumed && !self.is_first_stopped() {
                    continue;
                }
            }
            if signal::is_stop(received.signal) {
                self.hurry();
            }
            let keeper = self.resources.keeper.as_ref();
            let from_terminal = received.is_from_terminal();
            let from_command = keeper.zip(received.sender).is_some_and(|(keeper, sender)| keeper.is_first(sender));
            self.feed(Input::Signal { number: received.signal, from_terminal, from_command });
        }
    }

    fn read_keeper_events(&mut self) {
        while let Some(event) = self.resources.keeper.as_mut().and_then(Keeper::try_recv) {
            let input = match event {
                KeeperEvent::Started { pid } => {
                    self.first = Some(Pid::from_raw(pid));
                    self.account.is_started = true;
                    self.plan_count();
                    Input::Started
                }
                KeeperEvent::NotStarted { errno } => self.not_started(errno),
                KeeperEvent::Stopped { signal } => Input::Stopped(signal),
                KeeperEvent::Continued => continue,
                KeeperEvent::Pause(event) => {
                    self.account.pause_event(&event);
                    continue;
                }
                KeeperEvent::Ended(status) => {
                    // A signal to the whole group may have ended the command while rlock's copy is still unread.
                    self.read_signals();
                    self.account.ran();
                    self.first = None;
                    Input::Ended(status)
                }
                KeeperEvent::Signalled { left } | KeeperEvent::Killed { left } => {
                    self.account.cannot_stop(&left);
                    Input::KeeperActed
                }
                KeeperEvent::Gone => self.account.keeper_gone(),
            };
            self.feed(input);
        }
    }

    fn read_claim_events(&mut self) {
        self.resources.lock.clear();
        while let Some(input) = self.account.next_input(&mut self.resources.lock) {
            if matches!(input, Input::Granted { .. }) {
                self.feed(Input::Ttl(self.account.ttl));
                self.supervisor.set_grace(self.account.grace());
            }
            self.feed(input);
            if matches!(input, Input::Renewed { .. }) && self.count_at.is_none() {
                self.plan_count();
            }
        }
    }

    /// A larger tree must be killed earlier, and it may grow while no renewal succeeds.
    fn count_tree(&mut self) {
        if let Some(keeper) = &self.resources.keeper {
            self.feed(Input::TreeSize(keeper.tree().tasks(timing::MOST_TASKS, BootInstant::now() + timing::COUNTING)));
        }
        self.plan_count();
    }

    /// Past the deadline a command lives on only paused or with `--on-lost warn`, and a renewal plans the next count.
    fn plan_count(&mut self) {
        let left =
            self.deadline().map(BootInstant::left).filter(|left| !left.is_zero() && self.resources.keeper.is_some());
        self.count_at = left.map(|left| BootInstant::now() + timing::count_every(left));
    }

    fn feed(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            for action in self.supervisor.next(input, BootInstant::now()) {
                inputs.extend(self.perform(action));
            }
        }
    }

    /// Performs `action` and returns its immediate result, if it has one.
    fn perform(&mut self, action: Action) -> Option<Input> {
        let keeper = self.resources.keeper.as_ref();
        let now = BootInstant::now();
        match action {
            Action::GiveUp => self.end_claims(ClaimCommand::give_up(now)),
            Action::Spawn => return self.spawn(),
            Action::ArmKeeper(deadlines) => {
                keeper?.set_instants(deadlines, self.supervisor.lease().map(Lease::ends_at));
                keeper.filter(|_| self.account.is_spawned)?.resume();
            }
            Action::CheckPause => return (!keeper?.has_paused()).then_some(Input::NotPaused),
            Action::SaySignalInPause(number) => self.account.say(RunNotice::Pause(PauseNotice::Signal(number))),
            Action::Forward(number) => {
                // The process may have ended, but it is not reaped yet, so its pid cannot have been reused.
                let first = child::signal(self.first?, number)?;
                self.account.report_once(slice::from_ref(&first), &Notice::NotForwarded(number, &first));
            }
            Action::SignalTree(number) => self.account.cannot_stop(&keeper?.tree().signal(number)),
            Action::KillTree { by: deadline } => return Some(self.kill_tree(deadline)),
            Action::CheckTree if keeper.is_some_and(|keeper| crate::proc::has_live_child(keeper.pid())) => {}
            Action::CountSurvivors | Action::CheckTree => {
                self.account.report.left_running = keeper.map_or(0, Keeper::count);
                return Some(Input::Survivors(self.account.report.left_running));
            }
            Action::SayLost(loss) => _ = self.account.lost(loss),
            Action::SayAdoptersStopped(number) => self.account.remark(RunNotice::AdoptersStopped(number)),
            Action::SayHoldingTree(count) => self.account.say(RunNotice::HoldingTree(count)),
            Action::SayTreeStopped(number) => self.account.remark(RunNotice::TreeStopped(number)),
            Action::SayParentDied(signal) => self.account.say(RunNotice::ParentDied(signal)),
            Action::SayLeftToAdopter => self.account.say(RunNotice::LeftToAdopter),
            Action::SayAtRisk { since, ends } => self.account.at_risk(since, ends),
            Action::SayOverrun => self.account.overran(),
            Action::SayOutlived => self.account.outlived(),
            Action::StopSelf(number) => return self.suspend(number),
            Action::Release { .. } if !self.account.claims.close() => return Some(Input::Adopted),
            Action::Release { keep_until } => self.release(keep_until, now),
            Action::Abandon => self.dismiss(ClaimCommand::Leave),
            Action::LeaveToKeeper => {
                // Closing the socket tells the keeper that it is on its own.
                self.resources.keeper = None;
                self.dismiss(ClaimCommand::Leave);
            }
            Action::Finish(exit) => self.exit = Some(exit),
        }
        None
    }

    fn deadline(&self) -> Option<BootInstant> {
        self.supervisor.lease().map(Lease::deadline)
    }

    fn spawn(&mut self) -> Option<Input> {
        if self.account.voice.has_terminal() {
            // Clear the live line before the command prints.
            self.account.voice.finish(BRIEF_FLUSH_TIMEOUT);
        }
        let environment = self.account.claims.environment(self.account.run.limit);
        self.account.before_spawn();
        let keeper = self.resources.keeper.as_mut()?;
        let sent = keeper.spawn(environment);
        keeper.resume();
        sent.err().map(|error| match error.kind() {
            BrokenPipe | ConnectionReset => self.account.keeper_gone(),
            _ => self.not_started(error.raw_os_error().unwrap_or(libc::E2BIG)),
        })
    }

    /// Stops rlock along with the command, unless that was resumed in the meantime.
    fn suspend(&mut self, number: i32) -> Option<Input> {
        self.mark_suspended(self.first.is_some());
        let is_due = self.first.is_none() || self.is_first_stopped();
        if is_due {
            self.stop(number);
        }
        self.mark_suspended(false);
        // The keeper before the deadline, as in `run`: the command may have ended in time.
        self.read_keeper_events();
        is_due.then_some(Input::Tick)
    }

    fn mark_suspended(&self, is_suspended: bool) {
        if let Some(keeper) = &self.resources.keeper {
            keeper.set_suspended(is_suspended);
        }
    }

    fn stop(&mut self, number: i32) {
        match self.deadline() {
            Some(deadline) if self.account.run.on_lost.pause_at_most().is_some() => {
                self.account.say(RunNotice::Pause(PauseNotice::Suspended(deadline.left())));
            }
            Some(deadline) => self.account.say(RunNotice::Suspended(deadline.left())),
            None => self.account.voice.say(&Notice::WaitSuspended(self.account.key())),
        }
        self.account.voice.finish(BRIEF_FLUSH_TIMEOUT);
        signal::stop_self(number);
        self.has_resumed = self.first.is_some();
    }

    /// Retries for as long as the lease lasts, within `--store-timeout`: until then a failure blocks the key.
    fn release(&mut self, keep_until: Option<BootInstant>, now: BootInstant) {
        let timeout = self.account.settings.store.timeout;
        let mut deadline = now + if self.has_stop_signal { timeout.min(timing::BRIEF_RELEASE) } else { timeout };
        if self.account.blocks_after_outage().is_none() || self.account.report.outcome == ExitKind::Lost {
            deadline = deadline.min(self.deadline().unwrap_or(now));
        }
        self.is_releasing = true;
        self.dismiss(ClaimCommand::release(deadline, now, keep_until));
    }

    /// Notes that rlock should end soon, and leaves a release that is under way only one more try.
    fn hurry(&mut self) {
        self.has_stop_signal = true;
        if self.is_releasing {
            let now = BootInstant::now();
            self.resources.lock.send_to_all(ClaimCommand::release(now, now, None));
        }
    }

    /// Gives the worker its final command first, because others wait for the key; the keeper has nothing left to guard.
    fn dismiss(&mut self, command: ClaimCommand) {
        self.end_claims(command);
        if let Some(keeper) = self.resources.keeper.take() {
            self.exiting_keeper = Some(keeper.done());
        }
        self.account.close();
    }

    /// The log entry goes first, so that it can travel with the final request.
    fn end_claims(&mut self, command: ClaimCommand) {
        self.resources.lock.set_log_entry(self.account.summarise(self.supervisor.exit()));
        self.resources.lock.send_to_all(command);
    }

    fn is_first_stopped(&self) -> bool {
        // A pause hides whether the process was stopped before it.
        self.first.is_some_and(|first| crate::proc::is_stopped(first) || self.supervisor.is_paused(BootInstant::now()))
    }

    fn kill(&self, deadline: BootInstant) -> Vec<Survivor> {
        self.resources.keeper.as_ref().map(|keeper| keeper.tree().kill(deadline)).unwrap_or_default()
    }

    fn kill_tree(&mut self, deadline: BootInstant) -> Input {
        let mut survivors = self.kill(deadline);
        // Do not send the operator after a process that is about to die.
        if survivors
            .iter()
            .any(|survivor| survivor.why == SurvivalReason::NotDead && !self.account.has_reported(survivor))
        {
            survivors = self.kill(BootInstant::now() + SURVIVOR_TIMEOUT);
        }
        self.account.cannot_stop(&survivors);
        Input::Killed { all: survivors.is_empty() }
    }

    fn not_started(&mut self, errno: i32) -> Input {
        // The keeper found the lease too old to start anything; a renewal in flight does not change that.
        if errno == libc::ETIME {
            return Input::KeeperActed;
        }
        let error = self.resources.program.not_started(errno);
        self.account.conclude(error.code, &Notice::Error(&error));
        Input::NotStarted(error.code.number())
    }
}

/// Waits until one of `fds` is readable, or for `until`. Unlike poll's timeout, the timer counts suspend.
pub(super) fn sleep(timer: &TimerFd, until: Option<BootInstant>, fds: &[Option<BorrowedFd<'_>>]) -> nix::Result<()> {
    match until {
        Some(at) => timer.set(Expiration::OneShot(at.since_boot().into()), TimerSetTimeFlags::TFD_TIMER_ABSTIME)?,
        None => timer.unset()?,
    }
    let fds = fds.iter().flatten().copied().chain([timer.as_fd()]);
    match poll(&mut fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect::<Vec<_>>(), PollTimeout::NONE) {
        Ok(_) | Err(Errno::EINTR) => Ok(()),
        Err(errno) => Err(errno),
    }
}
