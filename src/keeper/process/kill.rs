//! Signals and kills the command's process tree when rlock has not.
//!
//! After rlock's death, the keeper lets the lease expire instead of releasing it if the tree had a remote client such
//! as ssh, or was too large to check. If the whole process group was killed, the keeper has only its periodic survey,
//! which finds a client that has run for a second among at most 32 processes.

use std::time::Duration;

use super::{KeeperProcess, KillState};
use crate::child::{HIDDEN, Script, SurvivalReason, Survivor};
use crate::clock::BootInstant;
use crate::keeper::KeeperEvent;
use crate::sys::{self, proc};
use crate::timing;

/// How long one round of killing lasts before messages are read again.
const KILL_ROUND: Duration = Duration::from_millis(200);
/// After rlock's death, how long the command's processes may be scanned for the likes of ssh and sudo before the kill.
const LONGEST_SURVEY: Duration = Duration::from_millis(500);
pub(super) const SURVEY_EVERY: Duration = Duration::from_secs(1);
/// The minimum time for a wrapper such as sudo to forward TERM, out of the 75 ms left when we kill at the deadline.
const LEAST_RELAY_TIME: Duration = Duration::from_millis(50);
/// The most processes that are reported to rlock as having survived KILL.
const MAX_SURVIVORS: usize = 16;

impl KeeperProcess {
    fn has_live_process(&self) -> bool {
        self.spec.script.as_ref().map_or_else(sys::has_live_children, Script::is_alive)
    }

    /// If a process is alive, publishes that the keeper is ending the command. Call it before signalling: rlock may
    /// find the process tree empty before it reads our event.
    fn note_cut_short(&mut self) {
        if self.has_live_process() {
            self.announce_cut();
        }
    }

    pub(super) fn announce_cut(&mut self) {
        self.shared.set_cut_short();
        // Print why the command is ended only if rlock cannot. rlock prints it if it is running, or was stopped by
        // Ctrl-Z.
        if self.is_orphaned && !self.shared.is_left() {
            self.announcer.print_killed(self.rlock);
        } else if !self.is_orphaned && !self.shared.is_suspended() && proc::is_stopped(self.rlock) {
            self.announcer.print_stopped(self.rlock, self.shared.stop_reason());
        }
    }

    pub(super) fn signal_tree(&mut self, kill_at: BootInstant) {
        self.has_signalled = true;
        self.note_cut_short();
        self.time_to_die = timing::time_to_die(self.tree.workload(BootInstant::now()));
        if !self.shared.take_first_signal() {
            return;
        }
        match self.tree.signal_before(self.spec.signal, kill_at, |_| true) {
            Some(survivors) => self.emit(KeeperEvent::Signalled { left: capped(survivors) }),
            None => self.kill_tree(None),
        }
    }

    /// Checks the command's process tree periodically for a remote client such as ssh. After a KILL to the whole
    /// process group, rlock included, the client could no longer be found.
    pub(super) fn watch_for_client(&mut self) {
        if self.survey_at.is_some_and(|at| BootInstant::now() >= at) {
            self.survey_at = Some(BootInstant::now() + SURVEY_EVERY);
            if self.kill == KillState::NotDue && !self.is_near_deadline() {
                self.had_client = self.tree.survey(BootInstant::now()).client.is_some();
                self.announcer.check();
            }
        }
    }

    /// How long the command's processes may be scanned for the likes of ssh before the kill. Zero while rlock lives:
    /// there is then no time to spare, and the keeper need not decide whether to release the lock.
    fn survey_time(&self) -> Duration {
        let left = self.deadlines().map_or(self.shared.lease_left(), |deadlines| deadlines.kill_at.left());
        if self.is_orphaned { LONGEST_SURVEY.min(left / 4) } else { Duration::ZERO }
    }

    /// One round of killing. `previous` has the survivors of the round before, if there was one.
    pub(super) fn kill_tree(&mut self, previous: Option<&[Survivor]>) {
        self.note_cut_short();
        let survey = self.tree.survey(BootInstant::now() + self.survey_time());
        self.may_work_elsewhere |= survey.client.is_some() || self.had_client || !survey.is_complete;

        let shared = self.shared;
        let is_first_kill = shared.killed_at().is_none() && shared.is_cut_short();
        let on_sent = |at| {
            if is_first_kill {
                shared.set_killed_at(at);
            }
        };
        // Publish a placeholder for the time of the kill now: rlock may find all processes dead before the first pass
        // of KILL is over.
        on_sent(BootInstant::NEVER);
        let spare = self.survey_time().max(LEAST_RELAY_TIME);
        let survivors = self.tree.kill_surveyed(&survey, spare, BootInstant::now() + KILL_ROUND, &on_sent);
        if survivors.is_empty() {
            shared.end_first_kill();
        }

        // A child that is alive but no survivor may be one that needs no lock.
        if self.is_orphaned && (!self.has_live_process() || survivors.is_empty() && self.tree.count() == 0) {
            return shared.set_empty();
        }
        let is_over =
            survivors.iter().all(|left| left.why == SurvivalReason::NotPermitted || left.pid == HIDDEN.as_raw());
        // With unkillable survivors, exit only once the lease has expired, so that the key cannot pass on earlier.
        if self.is_orphaned && is_over && !survivors.is_empty() && shared.lease_left().is_zero() {
            self.exit();
        }

        if survivors.is_empty() && !self.is_orphaned {
            // Unlock the claim files. A frozen rlock shares these locks, and would block its claim's owner for ever.
            for fd in &self.spec.keep {
                sys::set_file_lock(*fd, libc::F_UNLCK);
            }
        }

        // Report a slow process only if it survives two rounds: most are gone by then.
        let is_stuck = |survivor: &&Survivor| {
            survivor.why == SurvivalReason::NotPermitted || previous.unwrap_or_default().contains(survivor)
        };
        let stuck = capped(survivors.iter().filter(is_stuck).cloned().collect());
        if previous.is_none() || (!stuck.is_empty() && self.reported != stuck) {
            self.reported.clone_from(&stuck);
            self.emit(KeeperEvent::Killed { left: stuck });
        }

        self.kill =
            if is_over && !self.is_orphaned { KillState::Done } else { KillState::InProgress(Some(capped(survivors))) };
    }
}

fn capped(mut survivors: Vec<Survivor>) -> Vec<Survivor> {
    survivors.truncate(MAX_SURVIVORS);
    survivors
}
