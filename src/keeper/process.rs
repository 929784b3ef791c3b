//! The keeper process: a single-threaded event loop that runs from the fork until it exits.

mod announcer;
mod kill;
mod spawn;
mod stand_in;
mod witness;

use std::collections::VecDeque;
use std::os::fd::{AsFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::WaitPidFlag;
use nix::unistd::{Pid, getpid, getppid};

use self::announcer::Announcer;
use self::stand_in::StandIn;
use super::pause::PauseDriver;
use super::{
    Deadlines, Environment, GuardedClaims, Incoming, Instruction, KeeperEvent, PauseStep, SharedState, Spec, receive,
    send,
};
use crate::child::{ChildStatus, Survivor, Tree};
use crate::clock::{BootInstant, poll_timeout};
use crate::exit::ExitKind;
use crate::sys::events::{ResumeTimer, SignalReader};
use crate::sys::witness::SignalWitness;
use crate::sys::{self, Change, proc};
use crate::{signal, timing};

/// The gap between two rounds of killing.
const KILL_ROUND_GAP: Duration = Duration::from_millis(100);

/// [`KeeperProcess::reap_orphans`] does nothing this close to a deadline: against 20 busy processes it can return 75 ms
/// late.
const NEAR_DEADLINE: Duration = Duration::from_millis(200);

/// How often the timer that wakes the keeper fires again once its deadline has passed.
const REPEAT_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the keeper in the forked child. Never returns, so nothing inherited from rlock is dropped.
pub(super) fn run(
    spec: Spec,
    socket: OwnedFd,
    liveness_pipe: OwnedFd,
    shared: SharedState,
    claims: &dyn GuardedClaims,
) -> ! {
    let tree = Tree::below(getpid()).or_script(spec.script.as_ref());
    let outcome = catch_unwind(AssertUnwindSafe(|| match KeeperProcess::new(spec, socket, liveness_pipe, shared) {
        Some(keeper) => keeper.event_loop(claims),
        None => sys::exit_now(ExitKind::Os.number().into()),
    }));
    if outcome.is_err() {
        // A panic must not leave the command unguarded.
        tree.kill(BootInstant::now() + Duration::from_secs(1));
    }
    sys::exit_now(ExitKind::Software.number().into())
}

/// The process that the keeper starts for the command.
struct FirstProcess {
    pid: Pid,
    state: FirstState,
}

enum FirstState {
    /// Between fork and exec. The pipe closes on success, or delivers the errno.
    Starting(OwnedFd),
    Running,
    Ended,
}

#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct KeeperProcess {
    spec: Spec,
    announcer: Announcer,
    rlock: Pid,
    socket: OwnedFd,
    /// The pipe whose closing notifies rlock of the keeper's death. It stays open until we exit.
    liveness_pipe: OwnedFd,
    shared: SharedState,
    signals: SignalReader,
    /// The deadline timer. It sends SIGCONT, and so wakes the keeper even if it is stopped.
    timer: ResumeTimer,
    armed_for: Option<BootInstant>,
    /// A pending request to start the command.
    to_spawn: Option<Environment>,
    /// A TERM has cancelled the start of the command.
    is_cancelled: bool,
    first: Option<FirstProcess>,
    witness: Option<SignalWitness>,
    stand_in: StandIn,
    spawned_at: Option<BootInstant>,
    is_first_stopped: bool,
    /// Whether remote work may survive the kill: the command's process tree had a client such as ssh, or was too large
    /// to check.
    may_work_elsewhere: bool,
    /// Whether the last periodic scan of the command's processes found a remote client such as ssh. `survey_at` is when
    /// the next scan is due.
    had_client: bool,
    survey_at: Option<BootInstant>,
    tree: Tree,
    /// rlock is dead.
    is_orphaned: bool,
    has_signalled: bool,
    /// How long killing the command's processes will take, as estimated when the keeper sent them `--signal`.
    time_to_die: Duration,
    kill: KillState,
    /// The driver that pauses and resumes the command's process tree; `None` without `--on-lost pause`.
    pause: Option<PauseDriver>,
    /// The processes that have survived KILL, as last reported to rlock.
    reported: Vec<Survivor>,
    unsent: VecDeque<KeeperEvent>,
}

#[derive(PartialEq, Eq)]
enum KillState {
    NotDue,
    /// The command's processes are being killed. Contains those that survived the previous round, if there was one.
    InProgress(Option<Vec<Survivor>>),
    Done,
}

impl KeeperProcess {
    fn new(spec: Spec, socket: OwnedFd, liveness_pipe: OwnedFd, shared: SharedState) -> Option<Self> {
        let prepared = prepare();
        let ready = prepared.as_ref().map(|_| ()).map_err(|errno| *errno as i32);
        // Tell rlock that the keeper is ready. rlock then proceeds, so every source of wake-ups must be set up by now.
        send(&socket, &ready).ok()?;
        let (signals, timer) = prepared.ok()?;

        Some(Self {
            pause: spec.pause.as_ref().map(|pause| PauseDriver::new(pause, shared)),
            announcer: Announcer::new(spec.script.clone()),
            rlock: getppid(),
            socket,
            liveness_pipe,
            shared,
            signals,
            timer,
            armed_for: None,
            to_spawn: None,
            is_cancelled: false,
            first: None,
            witness: None,
            stand_in: StandIn::default(),
            spawned_at: None,
            is_first_stopped: false,
            may_work_elsewhere: false,
            had_client: false,
            survey_at: None,
            tree: Tree::below(getpid()).or_script(spec.script.as_ref()),
            spec,
            is_orphaned: false,
            has_signalled: false,
            time_to_die: Duration::ZERO,
            kill: KillState::NotDue,
            reported: Vec::new(),
            unsent: VecDeque::new(),
        })
    }

    fn event_loop(mut self, claims: &dyn GuardedClaims) -> ! {
        loop {
            // Read messages first: rlock may be done, or may have moved the deadlines.
            self.read_instructions();

            // Reap paused threads and check the command's first process before reaping orphans: rlock is waiting for
            // its status.
            if let Some(pause) = &mut self.pause {
                pause.reap(&self.tree);
            }
            self.reap_witness();
            self.check_exec();
            self.check_first();
            if self.must_resume_rlock() {
                // Resume rlock. This fails only if rlock is dead.
                let _ = sys::kill(self.rlock, libc::SIGCONT);
            }
            self.reap_orphans();

            self.stand_in(claims);
            self.enforce_deadlines();
            if self.is_orphaned && (self.first.is_none() || self.shared.is_empty()) {
                self.exit_after(claims);
            }

            self.send_unsent();
            self.arm_timer();
            self.watch_for_client();
            self.wait();
        }
    }

    /// Releases the claims of a dead rlock and exits, once the command's process tree is empty. If remote work may
    /// still be running, the lease is left to expire instead.
    fn exit_after(&mut self, claims: &dyn GuardedClaims) -> ! {
        self.announcer.close();
        let is_held = self.shared.renewal_due().is_some() || !self.shared.lease_left().is_zero();
        if !self.may_work_elsewhere && is_held {
            sys::restore_priority();
            claims.release(self.spawned_at, None);
        }
        self.exit()
    }

    fn read_instructions(&mut self) {
        while !self.is_orphaned {
            match receive(&self.socket) {
                Incoming::Message(Instruction::Spawn(environment, subject)) => {
                    self.to_spawn = Some(environment);
                    self.announcer.set_subject(subject);
                }
                Incoming::Message(Instruction::Reload) => {}
                Incoming::Message(Instruction::ReapFirst) => {
                    self.tree.stop_keeping();
                    self.stand_in.awaits_work = true;
                }
                Incoming::Message(Instruction::Done) => {
                    // Resume any paused processes that a finished command has left behind: they need no lease.
                    if matches!(self.first, Some(FirstProcess { state: FirstState::Ended, .. })) {
                        self.resume_tree();
                    }
                    self.exit()
                }
                Incoming::Nothing => break,
                Incoming::End => self.is_orphaned = true,
            }
        }

        // Spawn only now: if we were stopped, rlock may since have finished or died, or a deadline may have passed.
        let Some(environment) = self.to_spawn.take() else { return };
        self.read_signals();
        if self.is_orphaned || self.is_cancelled {
            return;
        }
        if let Err(failure) = self.spawn(&environment) {
            self.emit(KeeperEvent::NotStarted(failure));
        }
    }

    fn is_near_deadline(&self) -> bool {
        self.next_deadline().is_some_and(|at| at.left() < NEAR_DEADLINE)
    }

    /// Reaps dead orphans, at normal priority. The kernel spins until a process's last thread has finished, and at
    /// real-time priority we would starve that thread (900 ms instead of 150 ms for 1,000 processes of 9 threads).
    fn reap_orphans(&self) {
        if self.is_near_deadline() || self.is_orphaned || self.shared.is_empty() || !self.tree.has_dead() {
            return;
        }
        sys::restore_priority();
        let reaped = self.tree.reap();
        // Best effort: real-time priority needs a privilege.
        let _ = sys::raise_priority();
        if self.stand_in.awaits_work && !reaped.is_empty() {
            // That may have been the last of the work that rlock waits for. This fails only if rlock is dead.
            let _ = sys::kill(self.rlock, libc::SIGCHLD);
        }
    }

    fn check_first(&mut self) {
        let Some(FirstProcess { pid, state: FirstState::Running }) = self.first else { return };
        while let Ok(Some((_, change))) = sys::wait_child(Some(pid), WaitPidFlag::WSTOPPED | WaitPidFlag::WCONTINUED) {
            self.is_first_stopped = matches!(change, Change::Stopped(_));
            self.emit(match change {
                Change::Stopped(signal) => KeeperEvent::Stopped { signal },
                _ => KeeperEvent::Continued,
            });
        }

        // Keep the zombie, so that rlock never signals another process that has reused the pid.
        let status = match sys::wait_child(Some(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
            Ok(Some((_, Change::Exited(code)))) => ChildStatus::Code(code),
            Ok(Some((_, Change::Killed(signal)))) => ChildStatus::Signal(signal),
            Ok(_) => return,
            // Exit if waitid fails, so that rlock kills the process tree. Otherwise we would never see the command's
            // exit, and the key would be held for ever.
            Err(_) => sys::exit_now(ExitKind::Software.number().into()),
        };

        // Usually the command exits and leaves no process. Publish that, so that rlock need not scan /proc.
        if matches!(status, ChildStatus::Code(_)) && !sys::has_live_children() {
            self.shared.set_empty();
            self.announcer.close();
        }

        self.survey_at = None;
        self.first = Some(FirstProcess { pid, state: FirstState::Ended });
        self.is_first_stopped = false;
        self.emit(KeeperEvent::Ended(status));
        if self.shared.is_empty() {
            // Nothing is left to guard. The release and the next holder's start go before the keeper's exit.
            sys::restore_priority();
            // Let the witness die during the release instead of after it.
            self.witness.iter().for_each(SignalWitness::kill);
        }
    }

    /// Whether rlock needs SIGCONT: it stopped along with the command, which has since been resumed or killed. False if
    /// the keeper itself did that: the lease is then lost, and the job stays stopped until its shell resumes it.
    fn must_resume_rlock(&self) -> bool {
        let has_acted = self.has_signalled || self.kill != KillState::NotDue;
        self.shared.is_suspended() && !self.is_first_stopped && !has_acted && !self.is_orphaned
    }

    /// Returns the planned deadlines. If the keeper had to send `--signal`, KILL moves earlier by the
    /// time that the command's process tree needs to die: rlock is then no longer measuring the tree, which may have
    /// grown.
    fn deadlines(&self) -> Option<Deadlines> {
        let deadlines = self.planned_deadlines()?;
        let earlier = if deadlines.signal_at.is_some() { self.time_to_die } else { Duration::ZERO };
        Some(Deadlines { kill_at: deadlines.kill_at.before(earlier), ..deadlines })
    }

    fn enforce_deadlines(&mut self) {
        let deadlines = self.deadlines();
        if self.first.is_none() {
            return;
        }

        if let Some(deadlines) = deadlines
            && self.kill == KillState::NotDue
            && !self.is_orphaned
        {
            self.drive_pause(deadlines);
        }

        let now = BootInstant::now();
        // With `--on-lost pause`, only the pause driver acts on the deadlines.
        let deadlines = if self.pause.is_some() { None } else { deadlines };
        let is_due = |at: BootInstant| now >= at + timing::KEEPER_LATER;
        let is_signal_due = !self.has_signalled && deadlines.and_then(|due| due.signal_at).is_some_and(is_due);
        let is_kill_due = self.kill == KillState::NotDue && deadlines.is_some_and(|due| is_due(due.kill_at));
        // Once rlock is dead, do another round of KILL even if the command's process tree was already killed, then
        // exit.
        if is_kill_due || (self.is_orphaned && !matches!(self.kill, KillState::InProgress(_))) {
            self.kill = KillState::InProgress(None);
        }

        if let KillState::InProgress(previous) = &mut self.kill {
            let previous = previous.take();
            self.kill_tree(previous.as_deref());
        } else if let Some(planned) = self.planned_deadlines()
            && is_signal_due
        {
            self.signal_tree(planned.kill_at);
        }
    }

    /// With `--on-lost pause`, stops or continues the command's process tree as the deadlines demand, or decides to
    /// kill it.
    fn drive_pause(&mut self, deadlines: Deadlines) {
        let Some(pause) = &mut self.pause else { return };
        match pause.next_step(deadlines) {
            PauseStep::Run => {
                // If we are stopped from here on, the timer must wake us in time to pause again.
                self.arm_timer();
                self.resume_tree();
            }
            PauseStep::Stop(since) => {
                if let Some(event) = pause.stop(&self.tree, since, deadlines.kill_at) {
                    self.emit(KeeperEvent::Pause(event));
                }
            }
            PauseStep::Wait => {}
            PauseStep::Kill => self.kill = KillState::InProgress(None),
        }
    }

    fn resume_tree(&mut self) {
        let Some(pause) = &mut self.pause else { return };
        if let Some(event) = pause.resume(&self.tree) {
            self.emit(KeeperEvent::Pause(event));
        }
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
        while let Some(event) = self.unsent.front() {
            if send(&self.socket, event).is_err() {
                return;
            }
            self.unsent.pop_front();
        }
    }

    /// When the keeper must next act on the command's processes.
    fn next_deadline(&self) -> Option<BootInstant> {
        match self.kill {
            KillState::NotDue => {}
            KillState::InProgress(_) => return Some(BootInstant::now()),
            KillState::Done => return None,
        }
        let deadlines = self.deadlines()?;
        if let Some(pause) = &self.pause {
            return Some(pause.next_at(deadlines));
        }
        let signal_at = if self.has_signalled { None } else { deadlines.signal_at };
        Some(signal_at.unwrap_or(deadlines.kill_at) + timing::KEEPER_LATER)
    }

    /// Sets the timer that wakes the keeper at the next deadline. It repeats while there is work to do, so a SIGSTOP
    /// only delays us. Past the deadline every call resets it, because a SIGSTOP may have discarded its signals.
    fn arm_timer(&mut self) {
        let next = self.next_deadline().into_iter().chain(self.stand_in_at()).min();
        let is_overdue = next.is_some_and(|at| at.left().is_zero());
        if next == self.armed_for && !is_overdue {
            return;
        }
        self.armed_for = next;
        let next = if is_overdue { Some(BootInstant::now() + REPEAT_INTERVAL) } else { next };
        // Cannot fail: the timer exists and the times are valid.
        let _ = self.timer.set(next.map(BootInstant::since_boot), REPEAT_INTERVAL);
    }

    /// How long [`Self::wait`] may sleep; `None` for no limit.
    fn timeout(&self) -> Option<Duration> {
        let timeout = if matches!(self.kill, KillState::InProgress(_)) {
            Some(KILL_ROUND_GAP)
        } else if self.first.is_some() {
            self.armed_for.into_iter().chain(self.survey_at).min().map(BootInstant::left)
        } else {
            None
        };
        // Wake up soon to resend SIGCONT, which has no effect if it reaches rlock just before rlock stops.
        if self.must_resume_rlock() {
            return Some(timeout.unwrap_or(REPEAT_INTERVAL).min(REPEAT_INTERVAL));
        }
        timeout
    }

    fn wait(&mut self) {
        let timeout = self.timeout().map_or(PollTimeout::NONE, poll_timeout);
        let writable = if self.unsent.is_empty() { PollFlags::empty() } else { PollFlags::POLLOUT };
        let mut fds = vec![PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)];
        if let Some(FirstProcess { state: FirstState::Starting(reader), .. }) = &self.first {
            fds.push(PollFd::new(reader.as_fd(), PollFlags::POLLIN));
        }
        if !self.is_orphaned {
            fds.push(PollFd::new(self.socket.as_fd(), PollFlags::POLLIN | writable));
        }
        // On error, just loop again.
        let _ = poll(&mut fds, timeout);
        self.read_signals();
    }
}

/// Becomes a subreaper, blocks all signals and reads those that wake us. rlock's death and the timer both send
/// SIGCONT: otherwise nothing would kill the command's process tree if the keeper were stopped together with rlock.
fn prepare() -> Result<(SignalReader, ResumeTimer), Errno> {
    sys::process::rename(proc::KEEPER_NAME);
    sys::reaper::become_subreaper()?;
    sys::reaper::signal_on_parent_death(Signal::SIGCONT)?;
    // Blocked signals stay pending for us to read even if they were ignored at entry.
    SigSet::all().thread_block()?;
    let wake_ups = sys::signal_set(sys::bit(libc::SIGCHLD) | sys::bit(libc::SIGCONT) | signal::witnessed());
    let signals = SignalReader::new(&wake_ups)?;
    let timer = ResumeTimer::new()?;
    Ok((signals, timer))
}
