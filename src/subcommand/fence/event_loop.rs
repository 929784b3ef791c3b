//! The event loop of `rlock fence`. It supervises the command with the same state machine as `rlock run`, but has no
//! store, no lease and no report.

use std::os::fd::AsFd as _;
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::unistd::Pid;

use super::state::FenceStateFile;
use crate::child::Program;
use crate::clock::{BootInstant, poll_timeout};
use crate::exit::{Error, Exit, ExitKind};
use crate::keeper::{Environment, Keeper, KeeperEvent, Spec, StartFailure};
use crate::report::{self, Logger, Notice};
use crate::run::command::SupervisedCommand;
use crate::run::events::{Action, Input};
use crate::run::supervisor::Supervisor;
use crate::signal::Signals;

/// The interval between tries to lock the state file.
const RETRY_EVERY: Duration = Duration::from_millis(20);
/// How often to check whether a `fence --evict` with a higher token wants the running command to stop.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The time before KILL for a stopped command's remaining processes, or for a start that hangs. It equals the default
/// of `run --kill-after`.
pub(super) const KILL_DELAY: Duration = Duration::from_secs(5);

/// The loop's state, from the wait for the state file to the command's end.
pub(super) struct FenceLoop<'a> {
    program: Program,
    signals: Signals,
    command: SupervisedCommand,
    supervisor: Supervisor,
    logger: &'a Logger,
    /// Whether the loop is still waiting for the keeper to report how the command's first process ended.
    awaits_keeper: bool,
    has_named_survivors: bool,
    /// Why the command was not run, or was killed. Returned instead of the exit status.
    error: Option<Error>,
    exit: Option<Exit>,
}

impl<'a> FenceLoop<'a> {
    /// Forks a keeper that holds `state` open. Call it before `logger` has printed anything.
    pub(super) fn new(program: Program, state: &FenceStateFile<'_>, logger: &'a Logger) -> Result<Self, Error> {
        let signals = Signals::block_all()?;
        let at_entry = signals.at_entry();
        let keep = vec![state.descriptor()];
        let spec = Spec {
            program: program.clone(),
            at_entry,
            signal: libc::SIGTERM,
            keep,
            pause: None,
            script: None,
            cancels_on_term: false,
            witness_exits_on_term: crate::ci::signals_in_turn(),
            max_runtime: None,
        };
        let keeper = Keeper::fork(spec, &())?.with_subject(state.name());
        keeper.wait_ready()?;
        report::show_trace();
        // Give the keeper a lease that never ends. If rlock dies, it then holds the lock until even the processes that
        // it may not kill have ended.
        keeper.set_deadlines(None, Some(BootInstant::NEVER));
        Ok(Self {
            command: SupervisedCommand::new(keeper, &program, libc::SIGTERM),
            program,
            signals,
            supervisor: Supervisor::without_lease(KILL_DELAY),
            logger,
            awaits_keeper: false,
            has_named_survivors: false,
            error: None,
            exit: None,
        })
    }

    pub(super) fn program(&self) -> &Program {
        &self.program
    }

    /// Sleeps until the next try to lock the state file. Returns the exit if a signal ends the wait.
    pub(super) fn sleep_before_retry(&mut self) -> Option<Exit> {
        await_signal(&self.signals, RETRY_EVERY);
        self.read_signals();
        self.exit
    }

    /// Runs the command and returns its status. Unless the command exits by itself, all its processes are killed.
    /// `evicting` returns the token of a waiter that is evicting the command.
    pub(super) fn run(&mut self, evicting: impl Fn() -> Option<i64>) -> Result<Exit, Error> {
        self.read_signals();
        let actions = self.supervisor.start_without_lease(BootInstant::now());
        self.perform_all(actions);
        loop {
            self.read_keeper_events();
            self.read_signals();
            if let Some(token) = evicting()
                && self.error.is_none()
            {
                self.evict(token);
            }
            self.feed(Input::Tick);
            if let Some(exit) = self.exit {
                return self.error.take().map_or(Ok(exit), Err);
            }
            self.await_events();
        }
    }

    /// Ends the keeper, so that its copy of the lock does not outlive rlock.
    pub(super) fn dismiss(mut self) {
        self.command.dismiss_keeper();
        self.command.reap_keeper(&self.signals, |deadline| await_signal(&self.signals, deadline.left()));
    }

    /// Waits for a signal, an event from the keeper, or the next timed step in supervising the command.
    fn await_events(&mut self) {
        let due = [self.supervisor.wake_at(), self.command.next_signal_at()];
        let left = due.into_iter().flatten().min().map(BootInstant::left);
        let keeper = match &self.command.keeper {
            Some(keeper) if self.awaits_keeper => keeper,
            // The process tree is being stopped. Sleep without watching signals, which must not interrupt that.
            _ => return thread::sleep(left.unwrap_or(RETRY_EVERY)),
        };
        let mut fds = [keeper.as_fd(), self.signals.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut fds, poll_timeout(left.unwrap_or(CHECK_EVERY).min(CHECK_EVERY))) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => {
                self.abort(ExitKind::Os.error(format!("cannot wait for events: {errno}; the command was killed")));
            }
        }
    }

    fn read_signals(&mut self) {
        for _ in 0..self.command.queue_signals(&self.signals) {
            let Some(received) = self.command.next_signal(&self.signals, &self.supervisor) else { continue };
            let input = self.command.on_signal(received, &self.supervisor);
            if let Some(input) = input {
                self.feed(input);
            }
        }
    }

    fn read_keeper_events(&mut self) {
        while self.awaits_keeper {
            let Some(event) = self.command.next_event() else { return };
            // Read signals before the event: a signal to the process group may precede the command's start, or may have
            // ended it.
            self.read_signals();
            match event {
                KeeperEvent::Started { pid } => {
                    self.command.first = Some(Pid::from_raw(pid));
                    self.feed(Input::Started);
                }
                KeeperEvent::Stopped { signal } => self.feed(Input::Stopped(signal)),
                KeeperEvent::Ended(status) => {
                    self.awaits_keeper = false;
                    self.command.first = None;
                    self.feed(Input::Ended(status));
                }
                // Kill the child that failed to exec: it may not have exited yet, and it shares the lock.
                KeeperEvent::NotStarted(StartFailure::Os(errno)) => self.abort(self.program.not_started(errno)),
                // `fence` has no lease, and its keeper takes no cancel.
                KeeperEvent::NotStarted(failure) => {
                    self.abort(ExitKind::Software.error(format!("the command was not started: {failure:?}")));
                }
                KeeperEvent::Gone => self.abort(keeper_died("the command was killed")),
                // Ignore these events: under `fence` the keeper has no lease deadline to enforce.
                KeeperEvent::Continued
                | KeeperEvent::Signalled { .. }
                | KeeperEvent::Killed { .. }
                | KeeperEvent::Pause(_) => {}
            }
        }
    }

    fn evict(&mut self, token: i64) {
        let actions = self.supervisor.evict(BootInstant::now());
        if !actions.is_empty() {
            let text = format!("the lock has passed to the holder of token {token}; the command was stopped (--evict)");
            self.error = Some(ExitKind::Lost.error(text));
        }
        self.perform_all(actions);
    }

    /// Kills all the command's processes, and ends the loop with `error` once they are dead.
    fn abort(&mut self, error: Error) {
        self.error = Some(error);
        let actions = self.supervisor.abort(BootInstant::now());
        self.perform_all(actions);
    }

    fn feed(&mut self, input: Input) {
        let actions = self.supervisor.next(input, BootInstant::now());
        self.perform_all(actions);
    }

    fn perform_all(&mut self, actions: Vec<Action>) {
        for action in actions {
            self.perform(action);
        }
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Spawn => self.spawn(),
            Action::Forward(number) => {
                let not_permitted = self.command.forward(number);
                if let Some(first) = not_permitted {
                    self.logger.log(&Notice::NotForwarded(number, &first));
                }
            }
            Action::StopSelf(number) => {
                self.command.suspend(number, &self.supervisor, || ());
            }
            Action::SignalTree(number) => {
                self.command.signal_tree(number, &self.supervisor, |_| true);
            }
            Action::SayTreeStopped(number) => self.logger.log(&Notice::Warning(&report::tree_stopped(number))),
            Action::KillTree { by: deadline } => self.kill_tree(deadline),
            Action::CountSurvivors | Action::CheckTree => self.feed(Input::Survivors(self.command.count())),
            // Report the release as done: the kernel unlocks the state file when its last descriptor closes.
            Action::GiveUp | Action::Release { .. } => self.feed(Input::Released),
            Action::Finish(exit) => self.exit = Some(exit),
            // Ignore the other actions: they concern a lease or an option of `run`, or repeat what `kill_tree` prints.
            _ => {}
        }
    }

    fn spawn(&mut self) {
        let Some(keeper) = &mut self.command.keeper else { return };
        self.awaits_keeper = true;
        match keeper.spawn(Environment::default()) {
            Ok(()) => keeper.resume(),
            Err(_) => self.abort(keeper_died("not run")),
        }
    }

    fn kill_tree(&mut self, deadline: BootInstant) {
        self.awaits_keeper = false;
        let survivors = self.command.kill_tree(deadline);
        if !survivors.is_empty() && !self.has_named_survivors {
            let survivors = self.command.lasting_survivors();
            self.has_named_survivors = !survivors.is_empty();
            if self.has_named_survivors {
                self.logger.log(&Notice::CannotStop(&survivors));
            }
        }
        // Count the processes again, because a kill that timed out may have missed one.
        self.feed(Input::Killed { all: self.command.count() == 0 });
    }
}

fn keeper_died(consequence: &str) -> Error {
    ExitKind::Software.error(format!("{consequence}: the process that guards the command has died"))
}

/// Sleeps for `timeout`, or until a signal arrives.
fn await_signal(signals: &Signals, timeout: Duration) {
    // An error only shortens the sleep.
    let _ = poll(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], poll_timeout(timeout));
}
