//! The command under its keeper: which signals concern it, and how rlock stops and resumes along with it.
//!
//! The event loops of `run` and `fence` share this, so that both treat signals and job control alike.

mod background;
mod direct;
mod incoming;
mod signal_queue;
mod trace;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem::take;
use std::thread;
use std::time::Duration;

use nix::unistd::Pid;

use self::background::BackgroundWork;
use self::direct::DirectSignal;
use self::signal_queue::SignalQueue;
use self::trace::{CommandTrace, TREE};
use super::events::Input;
use super::supervisor::Supervisor;
use crate::child::{self, BackgroundProcess, Census, CommandStart, Program, StoppedServices, Survivor, Tree};
use crate::clock::BootInstant;
use crate::keeper::{self, Keeper, KeeperEvent};
use crate::key::Key;
use crate::run::register::Register;
use crate::signal::{self, Received, Signals};
use crate::sys::proc;

/// How long the keeper may take to exit.
const KEEPER_EXIT_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a reader may take to end once its input has ended.
const READER_TIMEOUT: Duration = Duration::from_millis(200);
/// The extra time that a killed process gets before it is reported as a survivor.
pub(super) const SURVIVOR_TIMEOUT: Duration = Duration::from_millis(200);

/// The keeper and the command, from before the start until the keeper has exited.
pub(crate) struct SupervisedCommand {
    /// The handle to the keeper process; `None` once it is dismissed.
    pub(crate) keeper: Option<Keeper>,
    /// The command's first process, while it runs.
    pub(crate) first: Option<Pid>,
    exiting_keeper: Option<Pid>,
    /// rlock was stopped with the command and has yet to read the SIGCONT that resumed it.
    has_resumed: bool,
    /// When rlock itself sent its last KILL.
    killed_at: Cell<Option<BootInstant>>,
    services: Option<StoppedServices>,
    /// The command's background work, while its daemons are neither counted nor signalled.
    background: Option<RefCell<BackgroundWork>>,
    /// Each signal whose last sending also went to processes of the command.
    direct: BTreeMap<i32, DirectSignal>,
    queue: SignalQueue,
    trace: CommandTrace,
}

impl SupervisedCommand {
    /// `keepers_signal` is what the keeper sends to `program` if rlock does not stop it in time.
    pub(crate) fn new(keeper: Keeper, program: &Program, keepers_signal: i32) -> Self {
        Self {
            keeper: Some(keeper),
            first: None,
            exiting_keeper: None,
            has_resumed: false,
            killed_at: Cell::new(None),
            services: None,
            background: None,
            direct: BTreeMap::new(),
            queue: SignalQueue::default(),
            trace: CommandTrace::new(program, keepers_signal),
        }
    }

    /// The keeper's next event, if any. Never blocks.
    pub(crate) fn next_event(&mut self) -> Option<KeeperEvent> {
        self.keeper.as_mut()?.try_recv().inspect(|event| self.trace.on_event(event))
    }

    pub(crate) fn on_started(&mut self, first: Pid) {
        self.first = Some(first);
        self.services = self.keeper.as_ref().map(|keeper| keeper.services().of_command(first));
    }

    /// The names of the programs that were stopped outside the command's session.
    pub(crate) fn stopped_services(&self) -> Vec<String> {
        self.services.map(StoppedServices::names).unwrap_or_default()
    }

    fn tree(&self) -> Option<Tree> {
        let tree = self.keeper.as_ref()?.tree().noting(self.services);
        Some(match &self.background {
            Some(background) => background.borrow_mut().work_in(tree),
            None => tree,
        })
    }

    /// Says whether the methods on the command's processes leave out the daemons that `program` has started under
    /// `keys`.
    pub(super) fn spare_daemons(&mut self, are_spared: bool, program: &Program, keys: &[Key]) {
        let first = self.keeper.as_ref().filter(|keeper| are_spared && !keeper.is_empty()).and_then(Keeper::first);
        let new = |first| RefCell::new(BackgroundWork::new(CommandStart::of(program, first)));
        self.background = first.map(|first| self.background.take().unwrap_or_else(|| new(first)));
        if let Some(background) = &mut self.background {
            background.get_mut().start.rivals = Register::Rivals.of(keys);
        }
    }

    /// A background process that is no daemon, while daemons are spared.
    pub(super) fn worker(&self) -> Option<BackgroundProcess> {
        self.background.as_ref()?.borrow_mut().worker(&self.keeper.as_ref()?.tree())
    }

    /// The same as of the last check, unless that process has ended.
    pub(super) fn known_worker(&self) -> Option<BackgroundProcess> {
        let known = self.background.as_ref()?.borrow().worker.clone();
        known.filter(BackgroundProcess::is_alive).or_else(|| self.worker())
    }

    /// Whether some of the background work may still turn out to be a daemon's wrapper.
    pub(super) fn is_unsettled(&self) -> bool {
        self.background.as_ref().is_some_and(|background| background.borrow().is_unsettled)
    }

    /// Notes that the background work is about to be stopped while daemons are spared, and returns the process to name.
    pub(super) fn begin_stopping_work(&self) -> Option<BackgroundProcess> {
        self.background.as_ref()?.borrow_mut().begin_stop(&self.keeper.as_ref()?.tree())
    }

    /// The processes that `program` has left, also while daemons are not spared.
    pub(super) fn census(&self, program: &Program) -> Option<Census> {
        let keeper = self.keeper.as_ref()?;
        Some(keeper.tree().census(&CommandStart::of(program, keeper.first()?)))
    }

    /// The work that `program` has left on its exit after a stop signal. A reader such as `tee` first gets a moment to
    /// end by itself.
    pub(super) fn work_after_stop(&self, program: &Program, supervisor: &Supervisor) -> Option<BackgroundProcess> {
        let deadline = (BootInstant::now() + READER_TIMEOUT).min(supervisor.deadline().unwrap_or(BootInstant::NEVER));
        loop {
            let census = self.census(program)?;
            let worker = census.worker()?;
            if !census.has_only_readers() || deadline.left().is_zero() {
                return Some(worker);
            }
            thread::sleep(READER_TIMEOUT / 20);
        }
    }

    /// The processes of the command's session that are spared.
    pub(super) fn spared_in_session(&self) -> Vec<BackgroundProcess> {
        let (Some(background), Some(keeper)) = (&self.background, &self.keeper) else { return Vec::new() };
        let start = &background.borrow().start;
        keeper.tree().census(start).spared_in_session(start)
    }

    /// Whether a quick check finds a process that the run waits for. The check can miss one.
    pub(super) fn sees_live_process(&self) -> bool {
        let Some(keeper) = &self.keeper else { return false };
        match &self.background {
            Some(background) => background.borrow_mut().sees_work(&keeper.rough_tree()),
            None => keeper.sees_live_process(),
        }
    }

    /// Whether the last signal `number` has reached processes of the command directly.
    pub(super) fn is_direct(&self, number: i32) -> bool {
        self.direct.contains_key(&number)
    }

    /// Handles a signal, and returns what the supervisor must learn of it.
    pub(crate) fn on_signal(&mut self, received: Received, supervisor: &Supervisor) -> Option<Input> {
        if received.signal == libc::SIGCHLD {
            if let Some(keeper) = &mut self.keeper {
                keeper.resume_if_stopped();
                keeper.reap();
            }
            return Some(Input::Reaped);
        }

        // Ignore the signal raised by the keeper's socket closing: the loop sees that as a keeper event.
        if received.is_from_descriptor() {
            return None;
        }
        if received.is_own_size_limit() {
            return None;
        }

        let keeper = self.keeper.as_ref();
        if received.signal == libc::SIGCONT {
            let has_resumed = take(&mut self.has_resumed);
            let is_from_keeper = keeper.is_some_and(|keeper| received.sender == Some(keeper.pid()));
            // Do not forward SIGCONT if the command is already running: it resumed before rlock, or got the same
            // signal.
            if is_from_keeper || has_resumed && !self.is_first_stopped(supervisor) {
                return None;
            }
        }

        let from_terminal = received.is_from_terminal();
        let from_command = keeper.zip(received.sender).is_some_and(|(keeper, sender)| keeper.is_first(sender));
        Some(Input::Signal { number: received.signal, from_terminal, from_command })
    }

    /// Sends the signal to the first process, unless that has got it. Returns that process if rlock may not signal it.
    pub(crate) fn forward(&self, number: i32) -> Option<Survivor> {
        // The process may have ended, but it is not reaped yet, so its pid cannot have been reused.
        let first = self.first?;
        if self.direct.get(&number).is_some_and(|direct| direct.has_reached_first(first)) {
            crate::trace::step(|| format!("not forwarding {}, which pid {first} has got too", signal::name(number)));
            return None;
        }
        let not_permitted = child::signal(first, number);
        if not_permitted.is_none() {
            self.trace.on_sent(number, format_args!("pid {first}"));
        }
        not_permitted
    }

    /// Suspends rlock along with the command, unless the command was resumed meanwhile. Blocks until rlock is resumed,
    /// and returns whether it was suspended.
    pub(crate) fn suspend(&mut self, number: i32, supervisor: &Supervisor, before_stop: impl FnOnce()) -> bool {
        self.mark_suspended(self.first.is_some());
        let is_due = (self.first.is_none() || self.is_first_stopped(supervisor)) && !self.is_about_to_resume();
        if is_due {
            crate::trace::step(|| format!("suspending rlock with {}", signal::name(number)));
            before_stop();
            signal::stop_self(number);
            self.has_resumed = self.first.is_some();
        }
        self.mark_suspended(false);
        is_due
    }

    fn mark_suspended(&self, is_suspended: bool) {
        if let Some(keeper) = &self.keeper {
            keeper.set_suspended(is_suspended);
        }
    }

    fn is_first_stopped(&self, supervisor: &Supervisor) -> bool {
        // A command paused by `--on-lost pause` counts as suspended, since the pause hides whether it already was.
        self.first.is_some_and(|first| proc::is_stopped(first) || supervisor.is_paused(BootInstant::now()))
    }

    /// Signals those of the command's processes that have not got the signal, and for which `is_due` holds. Returns
    /// false if it gave up, to leave time for KILL before the lease ends.
    pub(crate) fn signal_tree(
        &self,
        number: i32,
        supervisor: &Supervisor,
        mut is_due: impl FnMut(Pid) -> bool,
    ) -> bool {
        let Some(tree) = self.tree() else { return true };
        // A stop for another reason needs its own signal, unless it repeats that of an outer rlock.
        let direct =
            self.direct.get(&number).filter(|direct| direct.is_from_rlock || supervisor.is_stopped_by_signal());
        let is_due = |pid| !direct.is_some_and(|direct| direct.has_reached(pid)) && is_due(pid);
        let is_sent =
            tree.signal_before(number, supervisor.lease_kill_at().unwrap_or(BootInstant::NEVER), is_due).is_some();
        if is_sent {
            self.trace.on_sent(number, TREE);
        }
        is_sent
    }

    /// Kills the command's processes until none is left or `deadline` has passed, and returns the survivors.
    pub(crate) fn kill_tree(&self, deadline: BootInstant) -> Vec<Survivor> {
        let Some(tree) = self.tree() else { return Vec::new() };
        let is_first_kill = self.killed_at.get().is_none();
        let survivors = tree.kill_surveyed(&tree.survey(BootInstant::now()), deadline.left() / 2, deadline, &|at| {
            if is_first_kill {
                self.killed_at.set(Some(at));
            }
        });

        if is_first_kill && self.killed_at.get().is_some() {
            self.trace.on_sent(libc::SIGKILL, TREE);
        }
        if let Some(first) = self.first {
            self.trace.check_end(first);
        }
        survivors
    }

    /// Keeps killing for [`SURVIVOR_TIMEOUT`] and returns the survivors, so that a dying process is not reported.
    pub(crate) fn lasting_survivors(&self) -> Vec<Survivor> {
        let deadline = BootInstant::now() + SURVIVOR_TIMEOUT;
        loop {
            let survivors = self.kill_tree(deadline);
            if survivors.is_empty() || deadline.left().is_zero() {
                return survivors;
            }
            thread::sleep(SURVIVOR_TIMEOUT / 20);
        }
    }

    /// When rlock or the keeper first finished sending KILL to all of the command's processes, if either did.
    pub(crate) fn killed_at(&self) -> Option<BootInstant> {
        self.keeper.as_ref()?.killed_at().into_iter().chain(self.killed_at.get()).min()
    }

    /// The number of the command's live processes, including descendants.
    pub(crate) fn count(&self) -> usize {
        match self.background {
            Some(_) => self.tree().map_or(0, |tree| tree.count()),
            None => self.keeper.as_ref().map_or(0, Keeper::count),
        }
    }

    /// Tells the keeper to exit: it has nothing left to guard.
    pub(crate) fn dismiss_keeper(&mut self) {
        if let Some(keeper) = self.keeper.take() {
            self.exiting_keeper = Some(keeper.done());
        }
    }

    /// Leaves the command's remaining processes to the keeper, unless the keeper was already told to exit.
    pub(crate) fn leave_to_keeper(&mut self) {
        if let Some(keeper) = self.keeper.take() {
            keeper.leave();
        }
    }

    /// Waits briefly for a dismissed keeper to exit. `sleep` returns on a signal, or at the instant that it is given.
    pub(crate) fn reap_keeper(&self, signals: &Signals, sleep: impl Fn(BootInstant)) {
        let Some(pid) = self.exiting_keeper else { return };
        let deadline = BootInstant::now() + KEEPER_EXIT_TIMEOUT;
        loop {
            let has_exited = keeper::reap_exited(pid);
            if has_exited || BootInstant::now() >= deadline {
                return;
            }
            sleep(deadline);
            while signals.read().is_some() {}
        }
    }
}
