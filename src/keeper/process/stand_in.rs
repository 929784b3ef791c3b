//! Enforces `force-release` and `--max-runtime` while rlock is stopped and its lease is lasting.
//!
//! A lasting lease does not run out, so no deadline would end the command. The keeper asks the store instead, stops the
//! command as rlock would, and releases the claims.

use std::time::Duration;

use super::{FirstProcess, FirstState, KeeperProcess};
use crate::clock::BootInstant;
use crate::keeper::{Claims, Deadlines, StopReason};
use crate::sys::proc;

/// The time between two checks. A revoked lease lasts a ttl. Noticing that rlock is absent and the kill delay take at
/// most a third of it each, so this must be less than a third of the least ttl.
const CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct StandIn {
    check_at: Option<BootInstant>,
    /// Whether rlock has said that it waits for the processes that outlive the first.
    pub(super) awaits_work: bool,
    /// When the command gets `--signal` and KILL, once the keeper has decided to stop it.
    deadlines: Option<Deadlines>,
}

impl StandIn {
    pub(super) fn plan_check(&mut self) {
        self.check_at = Some(BootInstant::now() + CHECK_EVERY);
    }
}

impl KeeperProcess {
    /// When [`Self::stand_in`] is due.
    pub(super) fn stand_in_at(&self) -> Option<BootInstant> {
        self.stand_in.check_at.filter(|_| !self.is_orphaned && self.shared.renewal_due().is_some())
    }

    /// The deadlines that rlock has published, or the keeper's own if those come first.
    pub(super) fn planned_deadlines(&self) -> Option<Deadlines> {
        self.shared.deadlines().into_iter().chain(self.stand_in.deadlines).min_by_key(|it| it.kill_at)
    }

    pub(super) fn stand_in(&mut self, claims: &dyn Claims) {
        if self.stand_in_at().is_none_or(|at| !at.left().is_zero()) {
            return;
        }
        self.stand_in.plan_check();
        let is_overdue = self.shared.renewal_due().is_some_and(|due| due.left().is_zero());
        if !is_overdue && !proc::is_stopped(self.rlock) {
            return;
        }

        if let Some(reason) = self.shared.stop_reason() {
            if self.tree.count() == 0 && claims.release(self.spawned_at, Some(reason)) {
                self.stand_in.check_at = None;
            }
        } else if let Some((reason, kill_delay)) = self.overrun().or_else(|| self.loss(claims))
            && self.tree.count() > 0
        {
            let now = BootInstant::now();
            let signal_at = (!kill_delay.is_zero()).then_some(now);
            self.stand_in.deadlines = Some(Deadlines { signal_at, kill_at: now + kill_delay });
            self.shared.set_stop_reason(reason);
            // Even `--on-lost pause` ends the command for these reasons.
            self.pause = None;
        }
    }

    fn overrun(&self) -> Option<(StopReason, Duration)> {
        let (limit, kill_delay) = self.spec.max_runtime?;
        let has_ended = matches!(self.first, Some(FirstProcess { state: FirstState::Ended, .. }));
        let applies = !has_ended || self.stand_in.awaits_work || self.spec.script.is_some();
        (applies && BootInstant::now() >= self.spawned_at? + limit).then_some((StopReason::Overrun, kill_delay))
    }

    /// The loss of a claim, and the kill delay of `--on-lost`. With `--on-lost warn`, there are no deadlines.
    fn loss(&self, claims: &dyn Claims) -> Option<(StopReason, Duration)> {
        let Deadlines { signal_at, kill_at } = self.shared.deadlines()?;
        Some((claims.loss()?, kill_at.since(signal_at.unwrap_or(kill_at))))
    }
}
