//! The keeper process: a single-threaded event loop that runs from the fork until it exits.

mod pausing;
mod spawn;

use std::collections::VecDeque;
use std::os::fd::{AsFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::WaitPidFlag;
use nix::unistd::{Pid, getpid, getppid};

use super::{
    Deadlines, Environment, Incoming, Instruction, KeeperEvent, PauseRule, SharedState, Spec, receive, transmit,
};
use crate::child::{ChildStatus, Freezer, SurvivalReason, Survivor, Tree};
use crate::clock::{BootInstant, poll_timeout};
use crate::exit::ExitKind;
use crate::sys::events::{ResumeTimer, SignalReader};
use crate::sys::{self, Change, proc};
use crate::timing;

/// How long one round of killing lasts before messages are read again, and the pause between rounds.
const ROUND: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_millis(100);

/// [`KeeperProcess::reap_orphans`] does nothing this close to an instant: against 20 busy processes it can return 75 ms late.
const NEAR: Duration = Duration::from_millis(200);

/// The timer's repeat interval after its instant.
const REPEAT: Duration = Duration::from_millis(50);

/// How many survivors are reported.
const MOST_SURVIVORS: usize = 16;

/// Runs the keeper in the forked child. Never returns, so nothing inherited from rlock is dropped.
pub(super) fn serve(spec: Spec, socket: OwnedFd, lifeline: OwnedFd, slot: SharedState) -> ! {
    let served = catch_unwind(AssertUnwindSafe(|| match KeeperProcess::new(spec, socket, lifeline, slot) {
        Some(serve) => serve.run(),
        None => sys::exit_now(ExitKind::Os.number().into()),
    }));
    if served.is_err() {
        // A panic must not leave the command unguarded.
        Tree::below(getpid()).kill(BootInstant::now() + Duration::from_secs(1));
    }
    sys::exit_now(ExitKind::Software.number().into())
}

struct First {
    pid: Pid,
    life: Life,
}

enum Life {
    /// Between fork and exec. The pipe closes on success, or delivers the errno.
    Starting(OwnedFd),
    Running,
    Ended,
}

#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct KeeperProcess {
    spec: Spec,
    rlock: Pid,
    socket: OwnedFd,
    /// Stays open until we exit.
    lifeline: OwnedFd,
    slot: SharedState,
    signals: SignalReader,
    /// Wakes us even when we are stopped.
    timer: ResumeTimer,
    armed: Option<BootInstant>,
    /// A pending request to start the command.
    to_spawn: Option<Environment>,
    first: Option<First>,
    is_first_stopped: bool,
    tree: Tree,
    /// rlock is dead.
    is_orphaned: bool,
    has_signalled: bool,
    /// How long the tree needs to die, as counted at our first signal.
    dying: Duration,
    kill: Kill,
    /// Set with `--on-lost pause`.
    rule: Option<PauseRule>,
    halt: Freezer,
    is_paused: bool,
    /// The survivors last reported to rlock.
    reported: Vec<Survivor>,
    unsent: VecDeque<KeeperEvent>,
}

#[derive(PartialEq, Eq)]
enum Kill {
    NotDue,
    /// With the survivors of the previous round, if there was one.
    InProgress(Option<Vec<Survivor>>),
    Done,
}

impl KeeperProcess {
    fn new(spec: Spec, socket: OwnedFd, lifeline: OwnedFd, slot: SharedState) -> Option<Self> {
        let prepared = prepare();
        let ready = prepared.as_ref().map(|_| ()).map_err(|errno| *errno as i32);
        // rlock proceeds on this message, so every source of wake-ups must be set up by now.
        transmit(&socket, &ready).ok()?;
        let (signals, timer) = prepared.ok()?;
        Some(Self {
            rule: spec.pause.as_ref().map(|pause| PauseRule::new(pause.at_most)),
            halt: Freezer::default(),
            is_paused: false,
            spec,
            rlock: getppid(),
            socket,
            lifeline,
            slot,
            signals,
            timer,
            armed: None,
            to_spawn: None,
            first: None,
            is_first_stopped: false,
            tree: Tree::below(getpid()),
            is_orphaned: false,
            has_signalled: false,
            dying: Duration::ZERO,
            kill: Kill::NotDue,
            reported: Vec::new(),
            unsent: VecDeque::new(),
        })
    }

    fn run(mut self) -> ! {
        loop {
            // Read messages first: rlock may be done, or may have moved the instants.
            self.listen();
            // The first process comes before the orphans: rlock is waiting for its status.
            self.halt.reap(&self.tree);
            self.check_exec();
            self.check_first();
            if self.must_resume_rlock() {
                // Fails only if rlock is dead.
                let _ = sys::kill(self.rlock, libc::SIGCONT);
            }
            self.reap_orphans();
            self.act();
            self.send_unsent();
            self.arm();
            self.wait();
        }
    }

    fn listen(&mut self) {
        while !self.is_orphaned {
            match receive(&self.socket) {
                Incoming::Message(Instruction::Spawn(environment)) => self.to_spawn = Some(environment),
                Incoming::Message(Instruction::Reload) => {}
                Incoming::Message(Instruction::Done) => {
                    // What a finished command leaves behind needs no lease.
                    if matches!(self.first, Some(First { life: Life::Ended, .. })) {
                        self.resume_tree();
                    }
                    sys::exit_now(ExitKind::Ok.number().into())
                }
                Incoming::Nothing => break,
                Incoming::End => self.is_orphaned = true,
            }
        }
        // Spawn only now: if we were stopped, rlock may since have finished or died, or an instant may have passed.
        let Some(environment) = self.to_spawn.take().filter(|_| !self.is_orphaned) else { return };
        if let Err(errno) = self.spawn(&environment) {
            self.emit(KeeperEvent::NotStarted { errno: errno as i32 });
        }
    }

    /// Reaps at normal priority: the kernel spins until the process's last thread has finished, and at real-time
    /// priority we would starve that thread. 1,000 processes of 9 threads took 900 ms to die then, and 150 ms now.
    fn reap_orphans(&self) {
        let is_near = self.armed.is_some_and(|at| at.left() < NEAR);
        if is_near || self.slot.is_empty() || !self.tree.has_dead() {
            return;
        }
        sys::restore_priority();
        self.tree.reap();
        // Best effort, as in `spawn`.
        let _ = sys::raise_priority();
    }

    fn check_first(&mut self) {
        let Some(First { pid, life: Life::Running }) = self.first else { return };
        while let Ok(Some((_, change))) = sys::wait_child(Some(pid), WaitPidFlag::WSTOPPED | WaitPidFlag::WCONTINUED) {
            self.is_first_stopped = matches!(change, Change::Stopped(_));
            self.emit(match change {
                Change::Stopped(signal) => KeeperEvent::Stopped { signal },
                _ => KeeperEvent::Continued,
            });
        }
        // Keep the zombie, so that rlock never signals another process that has reused the pid.
        let ending = match sys::wait_child(Some(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
            Ok(Some((_, Change::Exited(code)))) => ChildStatus::Code(code),
            Ok(Some((_, Change::Killed(signal)))) => ChildStatus::Signal(signal),
            Ok(_) => return,
            // We would never see the exit, and the key would be held for ever. rlock kills the tree once we are gone.
            Err(_) => sys::exit_now(ExitKind::Software.number().into()),
        };
        // The usual end, for which rlock then needs no scan of /proc.
        if matches!(ending, ChildStatus::Code(_)) && !sys::has_live_children() {
            self.slot.set_empty();
        }
        self.first = Some(First { pid, life: Life::Ended });
        self.is_first_stopped = false;
        self.emit(KeeperEvent::Ended(ending));
    }

    /// Whether rlock has stopped along with a command that somebody has since resumed or killed. If that was we, the
    /// lease is lost, and the job stays stopped until its shell resumes it.
    fn must_resume_rlock(&self) -> bool {
        let has_acted = self.has_signalled || self.kill != Kill::NotDue;
        self.slot.is_suspended() && !self.is_first_stopped && !has_acted && !self.is_orphaned
    }

    /// An rlock that has not sent the first signal is not counting the tree either, which may have grown.
    fn instants(&self) -> Option<Deadlines> {
        let instants = self.slot.get()?;
        let earlier = if instants.signal_at.is_some() { self.dying } else { Duration::ZERO };
        Some(Deadlines { kill_at: instants.kill_at.before(earlier), ..instants })
    }

    fn act(&mut self) {
        let instants = self.instants();
        if self.first.is_none() {
            if self.is_orphaned {
                sys::exit_now(ExitKind::Ok.number().into());
            }
            return;
        }
        if let Some((rule, instants)) =
            self.rule.zip(instants).filter(|_| self.kill == Kill::NotDue && !self.is_orphaned)
            && self.steer(rule, instants)
        {
            self.kill = Kill::InProgress(None);
        }
        let now = BootInstant::now();
        let instants = instants.filter(|_| self.rule.is_none());
        let is_due = |at: BootInstant| now >= at + timing::KEEPER_LATER;
        let is_due_to_kill = self.kill == Kill::NotDue && instants.is_some_and(|instants| is_due(instants.kill_at));
        // Once rlock is dead, do another round even if the tree was already killed, then exit.
        if is_due_to_kill || (self.is_orphaned && !matches!(self.kill, Kill::InProgress(_))) {
            self.kill = Kill::InProgress(None);
        }
        if let Kill::InProgress(previous) = &mut self.kill {
            let previous = previous.take();
            self.kill_tree(previous.as_deref());
        } else if !self.has_signalled && instants.and_then(|instants| instants.signal_at).is_some_and(is_due) {
            self.has_signalled = true;
            let tasks = self.tree.tasks(timing::MOST_TASKS, BootInstant::now() + timing::COUNTING);
            self.dying = timing::time_to_die(tasks);
            let left = capped(self.tree.signal(self.spec.signal));
            self.emit(KeeperEvent::Signalled { left });
        }
    }

    fn kill_tree(&mut self, previous: Option<&[Survivor]>) {
        let left = self.tree.kill(BootInstant::now() + ROUND);
        let is_over = left.iter().all(|left| left.why == SurvivalReason::NotPermitted);
        // While any process survives, the key must not pass before the lease expires.
        if self.is_orphaned && is_over && (left.is_empty() || self.slot.has_ended()) {
            sys::exit_now(ExitKind::Ok.number().into());
        }
        if left.is_empty() {
            // A frozen rlock shares our locks on gates, and would make the owner of its claim wait for ever.
            for fd in &self.spec.keep {
                sys::set_file_lock(*fd, libc::F_UNLCK);
            }
        }
        // Report a slow process only if it survives two rounds: most are gone by then.
        let is_stuck =
            |left: &&Survivor| left.why == SurvivalReason::NotPermitted || previous.unwrap_or_default().contains(left);
        let stuck = capped(left.iter().filter(is_stuck).cloned().collect());
        if previous.is_none() || !stuck.is_empty() && self.reported != stuck {
            self.reported.clone_from(&stuck);
            self.emit(KeeperEvent::Killed { left: stuck });
        }
        self.kill = if is_over && !self.is_orphaned { Kill::Done } else { Kill::InProgress(Some(capped(left))) };
    }

    fn emit(&mut self, event: KeeperEvent) {
        let is_toggle = |event: &KeeperEvent| matches!(event, KeeperEvent::Stopped { .. } | KeeperEvent::Continued);
        // While rlock is not reading, keep only the latest of a series of stops and resumes.
        if is_toggle(&event) && self.unsent.back().is_some_and(is_toggle) {
            self.unsent.pop_back();
        }
        self.unsent.push_back(event);
        self.send_unsent();
    }

    fn send_unsent(&mut self) {
        while self.unsent.front().is_some_and(|event| transmit(&self.socket, event).is_ok()) {
            self.unsent.pop_front();
        }
    }

    fn next_instant(&self) -> Option<BootInstant> {
        let instants = self.instants()?;
        if let Some(rule) = self.rule {
            return Some(rule.next_at(instants));
        }
        let signal_at = instants.signal_at.filter(|_| !self.has_signalled);
        Some(signal_at.unwrap_or(instants.kill_at) + timing::KEEPER_LATER)
    }

    /// The timer repeats after its instant, so a SIGSTOP that arrives before we have acted only delays us.
    fn arm(&mut self) {
        let next = if self.kill == Kill::NotDue { self.next_instant() } else { None };
        if next == self.armed || matches!(self.kill, Kill::InProgress(_)) {
            return;
        }
        self.armed = next;
        // Cannot fail: the timer exists and the times are valid.
        let _ = self.timer.set(next.map(BootInstant::since_boot), REPEAT);
    }

    fn wait(&self) {
        let until_next = self.armed.filter(|_| self.first.is_some()).map(BootInstant::left);
        let timeout = if matches!(self.kill, Kill::InProgress(_)) { Some(PAUSE) } else { until_next };
        // A SIGCONT that reached rlock just before it stopped must be repeated.
        let timeout = timeout.into_iter().chain(self.must_resume_rlock().then_some(REPEAT)).min();
        let timeout = timeout.map_or(PollTimeout::NONE, poll_timeout);
        let out = if self.unsent.is_empty() { PollFlags::empty() } else { PollFlags::POLLOUT };
        let mut fds = vec![PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)];
        if let Some(First { life: Life::Starting(reader), .. }) = &self.first {
            fds.push(PollFd::new(reader.as_fd(), PollFlags::POLLIN));
        }
        if !self.is_orphaned {
            fds.push(PollFd::new(self.socket.as_fd(), PollFlags::POLLIN | out));
        }
        // On error, just loop again.
        let _ = poll(&mut fds, timeout);
        // The signals are only wake-ups: every iteration checks everything.
        while self.signals.read().is_some() {}
    }
}

/// Becomes a subreaper, blocks all signals and reads the two that wake us. rlock's death and the timer both send
/// SIGCONT: otherwise nothing would kill the tree if the keeper were stopped together with rlock.
fn prepare() -> Result<(SignalReader, ResumeTimer), Errno> {
    // Whoever kills rlock by name must miss us. If either call fails, we still guard against everything else.
    let _ = sys::process::set_name(super::NAME);
    let _ = proc::set_command_line(super::NAME);
    sys::reaper::become_subreaper()?;
    sys::reaper::signal_on_parent_death(Signal::SIGCONT)?;
    // Blocked signals stay pending for us to read even if they were ignored at entry.
    SigSet::all().thread_block()?;
    let wakers = sys::signal_set(sys::bit(libc::SIGCHLD) | sys::bit(libc::SIGCONT));
    let signals = SignalReader::new(&wakers)?;
    let timer = ResumeTimer::new()?;
    Ok((signals, timer))
}

fn capped(mut left: Vec<Survivor>) -> Vec<Survivor> {
    left.truncate(MOST_SURVIVORS);
    left
}
