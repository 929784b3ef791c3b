//! A simulated run's keeper and command, and the faults that hit its processes.

use super::bug::Bug;
use super::plan::{LATE, Spec};
use super::world::{SimEvent, World};
use crate::child::ChildStatus;
use crate::clock::BootInstant;
use crate::keeper::{Deadlines, PauseRule};
use crate::lock::lease::Loss;
use crate::run::events::Input;
use crate::testing::clock::{MS, Time};
use crate::timing;

pub(crate) const TERM: i32 = 15;
pub(crate) const KILL: i32 = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    NotYet,
    Runs,
    /// The first process has ended, but its descendants still run.
    Orphans,
    Dead,
}

/// The state of a simulated keeper.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Keeper {
    pub(crate) is_gone: bool,
    pub(crate) deadlines: Option<Deadlines>,
    pub(crate) has_signalled: bool,
    pub(crate) has_killed: bool,
    pub(crate) rule: Option<PauseRule>,
    /// When the SIGSTOP that `--on-lost pause` sent to the command takes effect.
    pub(crate) freezes_at: Option<Time>,
    pub(crate) is_paused: bool,
    /// When the keeper's timer fires next during `--on-lost pause`.
    pub(crate) armed: Option<BootInstant>,
    /// What the command would have done had it not been paused.
    pub(crate) postponed: Vec<SimEvent>,
}

impl World {
    pub(crate) fn arm(&mut self, owner: usize) {
        let keeper = &self.owners[owner].keeper;
        let Some(deadlines) = keeper.deadlines else { return };
        let signal_at = if keeper.has_signalled { None } else { deadlines.signal_at };
        let next = signal_at.unwrap_or(deadlines.kill_at) + timing::KEEPER_LATER;
        let next = keeper.rule.map_or(next, |rule| rule.next_at(deadlines));
        let late = self.random.below(LATE);
        self.at(self.when(owner, next) + late, SimEvent::Keeper(owner));
    }

    pub(crate) fn keeper(&mut self, owner: usize) {
        let now = self.boot(owner);
        let one = &mut self.owners[owner];
        if one.keeper.is_gone || !one.runs() || self.bug == Some(Bug::NoKeeper) {
            return;
        }
        let Some(deadlines) = one.keeper.deadlines else { return };
        if let Some(rule) = one.keeper.rule {
            return self.steer(owner, rule, deadlines);
        }
        let is_due = |at: BootInstant| now >= at + timing::KEEPER_LATER;
        if is_due(deadlines.kill_at) && !one.keeper.has_killed {
            one.keeper.has_killed = true;
            self.kill(owner);
        } else if !one.keeper.has_signalled && deadlines.signal_at.is_some_and(is_due) {
            one.keeper.has_signalled = true;
            self.signal(owner, TERM);
            self.arm(owner);
        } else {
            return;
        }
        self.after(0, SimEvent::Receives(owner, Input::KeeperActed(Loss::Late)));
    }

    pub(crate) fn spawn(&mut self, owner: usize) {
        let now = self.boot(owner);
        let one = &mut self.owners[owner];
        if one.keeper.is_gone {
            return;
        }
        if one.keeper.deadlines.is_some_and(|deadlines| now >= deadlines.signal_at.unwrap_or(deadlines.kill_at)) {
            self.after(0, SimEvent::Receives(owner, Input::KeeperActed(Loss::Late)));
            return;
        }
        one.command = Command::Runs;
        self.checker.on_command_start(owner, one.token);
        let Spec { work, code, .. } = self.plan.owners[owner];
        let soon = self.random.below(LATE);
        self.after(work, SimEvent::Dead(owner, ChildStatus::Code(code)));
        self.after(soon, SimEvent::Receives(owner, Input::Started));
        self.arm(owner);
        if !self.owners[owner].rlock_lives {
            self.kill(owner);
        }
    }

    pub(crate) fn signal(&mut self, owner: usize, signal: i32) {
        if self.owners[owner].keeper.is_paused {
            self.checker.require_lease(owner, &self.server, "was signalled in a pause");
        }
        if let Some(exits_in) = self.plan.owners[owner].exits_in {
            self.after(exits_in, SimEvent::Dead(owner, ChildStatus::Signal(signal)));
        }
    }

    pub(crate) fn kill(&mut self, owner: usize) {
        let dies_in = self.plan.owners[owner].dies_in;
        self.after(dies_in, SimEvent::Dead(owner, ChildStatus::Signal(KILL)));
    }

    pub(crate) fn dead(&mut self, owner: usize, status: ChildStatus) {
        let one = &mut self.owners[owner];
        let killed = status == ChildStatus::Signal(KILL);
        let one_pid = self.bug == Some(Bug::SignalToOnePid);
        if one.command == Command::Orphans && killed && !one_pid {
            self.orphans_dead(owner);
            return;
        }
        if one.command != Command::Runs {
            return;
        }
        one.command = Command::Orphans;
        let tells = !one.keeper.is_gone;
        let Spec { background, rest, .. } = self.plan.owners[owner];
        match status {
            ChildStatus::Code(_) if background > 0 => self.after(background, SimEvent::OrphansDead(owner)),
            ChildStatus::Signal(_) if !killed || one_pid => self.after(rest, SimEvent::OrphansDead(owner)),
            _ => self.orphans_dead(owner),
        }
        if tells {
            let soon = self.random.below(MS);
            self.after(soon, SimEvent::Receives(owner, Input::Ended(status)));
        }
    }

    pub(crate) fn orphans_dead(&mut self, owner: usize) {
        if self.owners[owner].command == Command::Orphans {
            self.owners[owner].command = Command::Dead;
            self.checker.on_command_end(owner, &self.server);
        }
    }

    pub(crate) fn stop(&mut self, owner: usize, time: Time, machine: bool) {
        let until = self.now + time;
        let one = &mut self.owners[owner];
        if one.keeper.is_gone && !machine {
            // Never stop rlock once its keeper is gone: the guarantees assume that one of the two runs.
            return;
        }
        let stopped = if machine { &mut one.machine_stopped_until } else { &mut one.stopped_until };
        *stopped = until.max(*stopped);
        one.was_stopped |= time > 0;
        self.checker.claims[owner].disturbed |= time > 0;
        // On resuming, rlock checks the time first.
        self.at(until, SimEvent::Main(owner));
    }

    pub(crate) fn kill_rlock(&mut self, owner: usize) {
        let one = &mut self.owners[owner];
        if one.is_over || !one.rlock_lives {
            return;
        }
        one.rlock_lives = false;
        let turn = one.turn;
        self.checker.on_kill(owner);
        self.after(MS, SimEvent::Unlisten(owner, turn, false));
        // Kill the command: the keeper notices rlock's death at once, and without a keeper the command dies with its
        // parent.
        let soon = self.random.below(LATE);
        let dies_in = self.plan.owners[owner].dies_in;
        self.after(soon + dies_in, SimEvent::Dead(owner, ChildStatus::Signal(KILL)));
    }

    pub(crate) fn kill_keeper(&mut self, owner: usize) {
        let one = &mut self.owners[owner];
        // Never kill the keeper while rlock is stopped: the guarantees assume that one of the two runs.
        if one.keeper.is_gone || one.is_over || one.stopped_until > self.now {
            return;
        }
        one.keeper.is_gone = true;
        self.checker.claims[owner].disturbed = true;
        self.after(MS, SimEvent::Receives(owner, Input::KeeperGone));
    }

    pub(crate) fn term(&mut self, owner: usize) {
        self.checker.claims[owner].disturbed = true;
        let input = Input::Signal { number: TERM, from_terminal: false, from_command: false };
        self.after(0, SimEvent::Receives(owner, input));
    }
}
