//! Simulates rlock's main thread and the command, which ignores the first signal and stops only on KILL.

use std::time::Duration;

use super::super::world::{Event, World, boot, time_of};
use crate::clock::{BootInstant, ms};
use crate::lock::message::{ClaimCommand, ClaimEvent};
use crate::store::StoreError;
use crate::timing;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Acquiring,
    /// rlock is suspended between its grant and the start of the command.
    Stalled,
    /// The run has a token, and starts the command once enough of its lease is left.
    Granted,
    Runs,
    /// The command has had its first signal.
    Stopping,
    Dead,
}

#[derive(Default)]
pub(super) struct Command {
    stage: Stage,
    token: u64,
    deadline: u64,
}

impl Command {
    pub(super) fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Runs | Stage::Stopping)
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.stage == Stage::Stalled
    }

    pub(super) fn has_token(&self) -> bool {
        self.stage != Stage::Acquiring
    }
}

impl World {
    pub(super) fn on_claim_event(&mut self, run: usize, event: &ClaimEvent) {
        match *event {
            ClaimEvent::Granted { token, sent, left, .. } => {
                let stall = self.servers.plan.runs[run].stall;
                let stage = if stall > 0 { Stage::Stalled } else { Stage::Granted };
                self.clients[run].command = Command { stage, token, deadline: 0 };
                self.at(self.servers.now + stall, run, Event::StallEnds);
                self.extend(run, sent, left);
            }
            ClaimEvent::Renewed { sent, left, .. } => self.extend(run, sent, left),
            ClaimEvent::Lost(..) if self.clients[run].is_running() => self.stop(run),
            ClaimEvent::Lost(..) => self.at(self.servers.now, run, Event::Dies),
            _ => {}
        }
    }

    fn ttl(&self, run: usize) -> Duration {
        Duration::from_millis(self.servers.plan.runs[run].ttl)
    }

    /// Returns when the command must get its first stop signal unless the lease is renewed.
    fn late_at(&self, run: usize) -> u64 {
        let ttl = self.ttl(run);
        self.clients[run].command.deadline.saturating_sub(ms(timing::default_kill_delay(ttl) + timing::slack(ttl, 0)))
    }

    fn extend(&mut self, run: usize, sent: BootInstant, left: Duration) {
        let ttl = self.ttl(run);
        let deadline = time_of((sent + left.min(ttl)).before(timing::margin(ttl)));
        if deadline > self.clients[run].command.deadline.max(self.servers.now) {
            self.check_deadline(run, deadline);
            self.clients[run].command.deadline = deadline;
            self.at(self.late_at(run), run, Event::Late);
        }
        self.start_if_held(run);
    }

    pub(super) fn end_stall(&mut self, run: usize) {
        if self.clients[run].command.is_stalled() {
            self.clients[run].command.stage = Stage::Granted;
            self.start_if_held(run);
            self.proceed(run);
        }
    }

    fn start_if_held(&mut self, run: usize) {
        if self.clients[run].command.stage == Stage::Granted && self.servers.now < self.late_at(run) {
            self.check_start(run, self.clients[run].command.token);
            self.clients[run].command.stage = Stage::Runs;
            self.at(self.servers.now + self.servers.plan.runs[run].work, run, Event::WorkDone);
        }
    }

    pub(super) fn stop_if_late(&mut self, run: usize) {
        if self.clients[run].command.stage == Stage::Runs && self.servers.now >= self.late_at(run) {
            self.laws.seen.insert("a deadline");
            self.stop(run);
        }
    }

    fn stop(&mut self, run: usize) {
        if self.clients[run].command.stage == Stage::Runs {
            self.check_stop(run);
            self.clients[run].command.stage = Stage::Stopping;
            let killed_at = self.servers.now + ms(timing::default_kill_delay(self.ttl(run)));
            self.at(killed_at.min(self.clients[run].command.deadline), run, Event::Dies);
        }
    }

    pub(super) fn end_work(&mut self, run: usize) {
        let began = self.servers.now - self.servers.plan.runs[run].work;
        if self.clients[run].command.stage == Stage::Runs {
            let has_outlived = began < self.servers.plan.outage.start && self.servers.master() != 0;
            self.laws.seen.extend(has_outlived.then_some("a holder outlived a promotion"));
            self.release(run);
        }
    }

    /// Releases the claim once the command is dead or will never start. Interrupts any request in flight.
    pub(super) fn release(&mut self, run: usize) {
        if self.clients[run].confirming.is_some() {
            let _ = self.settled(run, Err(StoreError::cancelled()));
        }
        let now = boot(self.servers.now);
        let client = &mut self.clients[run];
        client.command.stage = Stage::Dead;
        if let Some(claimant) = &mut client.claimant {
            claimant.interrupted(Some(ClaimCommand::release(boot(client.command.deadline), now, None)), now);
        }
        self.proceed(run);
    }
}
