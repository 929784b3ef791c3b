//! Runs the command of `fence` under a keeper. Signals and job control work as in `run`, but there is no lease.

use std::mem::take;
use std::os::fd::{AsFd as _, RawFd};
use std::thread::sleep;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::Pid;

use crate::child::{self, ChildStatus, Program};
use crate::clock::{BootInstant, poll_timeout};
use crate::exit::{Error, Exit, ExitKind};
use crate::keeper::{self, Environment, Keeper, KeeperEvent, Spec};
use crate::proc::is_stopped;
use crate::report::{Logger, Notice};
use crate::signal::{self, Signals};

/// The interval between checks of the lock, or of a dying tree.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a stopped command's leftovers, or a start that hangs, have before KILL: the default of `run --kill-after`.
const GRACE: Duration = Duration::from_secs(5);
/// How long the keeper may take to exit.
const KEEPER_EXIT_TIMEOUT: Duration = Duration::from_millis(200);

/// The command, from before its start until its end.
pub(super) struct Guard<'a> {
    program: Program,
    signals: Signals,
    keeper: Keeper,
    logger: &'a Logger,
    /// The first stop signal that rlock received.
    stop_signal: Option<i32>,
    /// Signals to forward once the command has started.
    early_signals: Vec<i32>,
    /// Job control has just resumed rlock.
    has_resumed: bool,
}

impl<'a> Guard<'a> {
    /// Forks a keeper that holds `lock` open. Call it before `logger` has said anything.
    pub(super) fn new(program: Program, lock: RawFd, logger: &'a Logger) -> Result<Self, Error> {
        let signals = Signals::block_all()?;
        let at_entry = signals.at_entry();
        let keeper = Keeper::fork(Spec {
            program: program.clone(),
            at_entry,
            signal: libc::SIGTERM,
            keep: vec![lock],
            pause: None,
        })?;
        keeper.wait_ready()?;
        // With a lease that never ends, an orphaned keeper outlasts even processes that it may not kill.
        keeper.set_instants(None, Some(BootInstant::at(Duration::MAX)));
        Ok(Self { program, signals, keeper, logger, stop_signal: None, early_signals: Vec::new(), has_resumed: false })
    }

    /// Sleeps briefly, or until a signal arrives.
    pub(super) fn pause(&self) {
        pause(&self.signals);
    }

    /// Before the command starts: the exit that a pending signal calls for, if any.
    pub(super) fn interruption(&self) -> Option<Exit> {
        loop {
            match self.signals.read()?.signal {
                libc::SIGTSTP => signal::stop_self(libc::SIGTSTP),
                number if signal::is_deadly(number) => return Some(Exit::Signal(number)),
                _ => {}
            }
        }
    }

    /// Runs the command and returns its status. Unless it exits of its own accord, none of its processes survives.
    pub(super) fn run(&mut self) -> Result<Exit, Error> {
        let ending = self.supervise().inspect_err(|_| self.end_tree(libc::SIGKILL, Duration::ZERO))?;
        let (exit, signal) = match ending {
            ChildStatus::Code(code) => (Exit::Code(u8::try_from(code).unwrap_or(u8::MAX)), None),
            ChildStatus::Signal(number) => (Exit::Signal(number), Some(libc::SIGTERM)),
        };
        if let Some(signal) = self.stop_signal.or(signal) {
            self.end_tree(signal, GRACE);
        }
        Ok(exit)
    }

    /// Ends the keeper, so that its copy of the lock does not outlive rlock.
    pub(super) fn dismiss(self) {
        let pid = self.keeper.done();
        let by = BootInstant::now() + KEEPER_EXIT_TIMEOUT;
        while !keeper::reap_exited(pid) && BootInstant::now() < by {
            pause(&self.signals);
            while self.signals.read().is_some() {}
        }
    }

    fn supervise(&mut self) -> Result<ChildStatus, Error> {
        let died = |result| ExitKind::Software.error(format!("the process that guards the command has died; {result}"));
        self.keeper.spawn(Environment::default()).map_err(|_| died("not run"))?;
        self.keeper.resume();
        let mut first = None;
        let mut kill_at = None;
        loop {
            let event = self.keeper.try_recv();
            // Read signals before acting on the event: a signal to the whole group may be what ended the command.
            self.forward_signals(first);
            match event {
                Some(KeeperEvent::Started { pid }) => {
                    let pid = Pid::from_raw(pid);
                    first = Some(pid);
                    for number in take(&mut self.early_signals) {
                        self.forward(pid, number);
                    }
                }
                Some(KeeperEvent::NotStarted { errno }) => return Err(self.program.not_started(errno)),
                Some(KeeperEvent::Ended(ending)) => return Ok(ending),
                Some(KeeperEvent::Gone) => return Err(died("the command was killed")),
                Some(KeeperEvent::Stopped { signal }) if signal::is_job_control(signal) => self.suspend(first, signal),
                Some(_) => {}
                None => match self.stop_signal.filter(|_| first.is_none()) {
                    // A start can hang: the program may be on a dead file server, or the child may be stopped.
                    Some(number) => {
                        let left = kill_at.get_or_insert(BootInstant::now() + GRACE).left();
                        if left.is_zero() {
                            self.end_tree(libc::SIGKILL, Duration::ZERO);
                            return Ok(ChildStatus::Signal(number));
                        }
                        self.wait(poll_timeout(left))?;
                    }
                    None => self.wait(PollTimeout::NONE)?,
                },
            }
        }
    }

    /// Stops along with the command, unless that was resumed in the meantime.
    fn suspend(&mut self, first: Option<Pid>, signal: i32) {
        self.keeper.set_suspended(true);
        if first.is_some_and(is_stopped) {
            signal::stop_self(signal);
            self.has_resumed = true;
        }
        self.keeper.set_suspended(false);
    }

    /// Waits for an event from the keeper, or for a signal.
    fn wait(&self, timeout: PollTimeout) -> Result<(), Error> {
        let mut fds = [self.keeper.as_fd(), self.signals.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut fds, timeout) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(errno) => Err(ExitKind::Os.error(format!("cannot wait for events: {errno}; the command was killed"))),
        }
    }

    /// Forwards the pending signals that the command lacks, or keeps them until it has a `first` process.
    fn forward_signals(&mut self, first: Option<Pid>) {
        while let Some(received) = self.signals.read() {
            let number = received.signal;
            if number == libc::SIGCHLD {
                self.keeper.resume_if_stopped();
                self.keeper.reap();
            } else if signal::is_stop(number) {
                self.stop_signal.get_or_insert(number);
            }
            let has_resumed = number == libc::SIGCONT && take(&mut self.has_resumed);
            let is_ours = !signal::is_forwardable(number)
                || received.is_from_descriptor()
                || received.sender.is_some_and(|sender| sender == self.keeper.pid() || self.keeper.is_first(sender));
            match first {
                _ if is_ours => {}
                // Even a signal from the terminal may have come before the command existed.
                None => self.early_signals.push(number),
                Some(first) if received.is_from_terminal() || has_resumed && !is_stopped(first) => {}
                Some(first) => self.forward(first, number),
            }
        }
    }

    fn forward(&self, first: Pid, number: i32) {
        if let Some(survivor) = child::signal(first, number) {
            self.logger.say(&Notice::NotForwarded(number, &survivor));
        }
    }

    /// Sends `signal` to the whole tree, then KILL after `grace`, and returns once the tree is empty.
    fn end_tree(&self, signal: i32, grace: Duration) {
        let tree = self.keeper.tree();
        let kill_at = BootInstant::now() + grace;
        let forbidden = tree.signal(signal);
        if !forbidden.is_empty() {
            self.logger.say(&Notice::CannotStop(&forbidden));
        }
        while tree.count(None) > 0 {
            if BootInstant::now() >= kill_at {
                tree.kill(BootInstant::now() + PAUSE);
            }
            sleep(PAUSE);
        }
    }
}

fn pause(signals: &Signals) {
    // An error only shortens the pause.
    let _ = poll(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], poll_timeout(PAUSE));
}
