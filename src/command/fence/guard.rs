//! Runs the command of `fence` under a keeper. Signals and job control work as in `run`, but there is no lease.

use std::mem::take;
use std::os::fd::{AsFd as _, RawFd};
use std::thread::sleep;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::Pid;

use crate::child::{self, Ending, Program};
use crate::clock::{Boot, poll_timeout};
use crate::exit::{Code, Error, Exit};
use crate::keeper::{self, Environment, Keeper, KeeperEvent, Spec};
use crate::proc::is_stopped;
use crate::report::{Notice, Voice};
use crate::signal::{self, Signals};

/// The interval between checks of the lock, or of a dying tree.
const PAUSE: Duration = Duration::from_millis(20);
/// How long the leftovers of a stopped command have before KILL: the default of `run --kill-after`.
const GRACE: Duration = Duration::from_secs(5);
/// How long the keeper may take to exit.
const KEEPER_EXIT_TIMEOUT: Duration = Duration::from_millis(200);

/// The command, from before its start until its end.
pub(super) struct Guard<'a> {
    program: Program,
    signals: Signals,
    keeper: Keeper,
    voice: &'a Voice,
    /// The first stop signal that rlock received.
    stop_signal: Option<i32>,
    /// Job control has just resumed rlock.
    has_resumed: bool,
}

impl<'a> Guard<'a> {
    /// Forks a keeper that holds `lock` open. Call it before `voice` has said anything.
    pub(super) fn new(program: Program, lock: RawFd, voice: &'a Voice) -> Result<Self, Error> {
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
        keeper.set_instants(None, Some(Boot::at(Duration::MAX)));
        Ok(Self { program, signals, keeper, voice, stop_signal: None, has_resumed: false })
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
            Ending::Code(code) => (Exit::Code(u8::try_from(code).unwrap_or(u8::MAX)), None),
            Ending::Signal(number) => (Exit::Signal(number), Some(libc::SIGTERM)),
        };
        if let Some(signal) = self.stop_signal.or(signal) {
            self.end_tree(signal, GRACE);
        }
        Ok(exit)
    }

    /// Ends the keeper, so that its copy of the lock does not outlive rlock.
    pub(super) fn dismiss(self) {
        let (pid, by) = (self.keeper.done(), Boot::now() + KEEPER_EXIT_TIMEOUT);
        while !keeper::reap_exited(pid) && Boot::now() < by {
            pause(&self.signals);
            while self.signals.read().is_some() {}
        }
    }

    fn supervise(&mut self) -> Result<Ending, Error> {
        let died = |result| Code::Software.error(format!("the process that guards the command has died; {result}"));
        self.keeper.spawn(Environment::default()).map_err(|_| died("not run"))?;
        self.keeper.resume();
        let mut first = None;
        loop {
            let event = self.keeper.try_recv();
            // Signals stay pending until there is a process to forward them to. Read them before acting on the event: a
            // signal to the whole group may be what ended the command.
            if let Some(first) = first {
                self.forward_signals(first, true);
            }
            match event {
                Some(KeeperEvent::Started { pid }) => self.forward_signals(*first.insert(Pid::from_raw(pid)), false),
                Some(KeeperEvent::NotStarted { errno }) => return Err(self.program.not_started(errno)),
                Some(KeeperEvent::Ended(ending)) => return Ok(ending),
                Some(KeeperEvent::Gone) => return Err(died("the command was killed")),
                Some(KeeperEvent::Stopped { signal })
                    if signal::is_job_control(signal) && first.is_some_and(is_stopped) =>
                {
                    signal::stop_self(signal);
                    self.has_resumed = true;
                }
                Some(_) => {}
                None => self.wait(first.is_some())?,
            }
        }
    }

    /// Waits for an event from the keeper or, optionally, for a signal.
    fn wait(&self, for_signals: bool) -> Result<(), Error> {
        let fds = [self.keeper.as_fd()].into_iter().chain(for_signals.then(|| self.signals.as_fd()));
        match poll(&mut fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect::<Vec<_>>(), PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(errno) => Err(Code::Os.error(format!("cannot wait for events: {errno}; the command was killed"))),
        }
    }

    /// Forwards the pending signals that the command lacks. It has the terminal's only if it `was_running` by then.
    fn forward_signals(&mut self, first: Pid, was_running: bool) {
        while let Some(received) = self.signals.read() {
            let number = received.signal;
            if number == libc::SIGCHLD {
                self.keeper.resume_if_stopped();
                self.keeper.reap();
            } else if signal::is_stop(number) {
                self.stop_signal.get_or_insert(number);
            }
            let has_it = was_running && received.is_from_terminal()
                || number == libc::SIGCONT && take(&mut self.has_resumed) && !is_stopped(first);
            let is_ours =
                !signal::is_forwardable(number) || received.is_from_descriptor() || received.sender == Some(first);
            if !has_it
                && !is_ours
                && let Some(survivor) = child::signal(first, number)
            {
                self.voice.say(&Notice::NotForwarded(number, &survivor));
            }
        }
    }

    /// Sends `signal` to the whole tree, then KILL after `grace`, and returns once the tree is empty.
    fn end_tree(&self, signal: i32, grace: Duration) {
        let (tree, kill_at) = (self.keeper.tree(), Boot::now() + grace);
        let forbidden = tree.signal(signal);
        if !forbidden.is_empty() {
            self.voice.say(&Notice::CannotStop(&forbidden));
        }
        while tree.count(None) > 0 {
            if Boot::now() >= kill_at {
                tree.kill(Boot::now() + PAUSE);
            }
            sleep(PAUSE);
        }
    }
}

fn pause(signals: &Signals) {
    // An error only shortens the pause.
    let _ = poll(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], poll_timeout(PAUSE));
}
