//! Enforces `force-release` and `--max-runtime` while rlock is stopped and its lease is lasting.
//!
//! A lasting lease does not run out, so no deadline would end the command. The keeper asks the store instead, stops the
//! command as rlock would, and releases the claims.

use std::time::Duration;

use super::{FirstProcess, FirstState, KeeperProcess};
use crate::clock::BootInstant;
use crate::keeper::{ClaimLoss, Deadlines, GuardedClaims, StopReason};
use crate::sys::descriptors::Descriptor;
use crate::sys::proc;
use crate::timing;

/// The time between two checks. A revoked lease lasts a ttl. Noticing that rlock is absent takes up to two fifths of
/// it, and the kill delay a third, so this must be at most a quarter of the least ttl.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The same while rlock is at work, and no renewal is due. A check then only looks whether rlock has been stopped.
const CHECK_PRESENCE_EVERY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct StandIn {
    check_at: Option<BootInstant>,
    /// Whether rlock has said that it waits for the processes that outlive the first.
    pub(super) awaits_work: bool,
    /// The renewal without which the lease runs out after all, because the store has lost the claim or its FIFO.
    needed_renewal: Option<BootInstant>,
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
        let runs_out = self.stand_in.needed_renewal.is_some_and(|due| Some(due) == self.shared.renewal_due());
        let real = |at: BootInstant| at.before(if runs_out { timing::LASTING } else { Duration::ZERO });
        let published = self
            .shared
            .deadlines()
            .map(|it| Deadlines { signal_at: it.signal_at.map(real), kill_at: real(it.kill_at) });
        published.into_iter().chain(self.stand_in.deadlines).min_by_key(|it| it.kill_at)
    }

    pub(super) fn stand_in(&mut self, claims: &dyn GuardedClaims) {
        if self.stand_in_at().is_none_or(|at| !at.left().is_zero()) {
            return;
        }
        self.stand_in.plan_check();
        let renewal_due = self.shared.renewal_due();
        if let Some(due) = renewal_due.filter(|due| !due.left().is_zero())
            && !proc::is_stopped(self.rlock)
        {
            self.stand_in.check_at = Some(BootInstant::now() + due.left().clamp(CHECK_EVERY, CHECK_PRESENCE_EVERY));
            return;
        }

        let reason = self.shared.stop_reason();
        if reason.is_some() && self.tree.count() == 0 {
            self.stand_in.check_at.take_if(|_| claims.release(self.spawned_at, reason));
            return;
        }

        // With `--on-lost warn`, there are no deadlines.
        match (claims.loss(), self.shared.deadlines()) {
            (Some(ClaimLoss::Revoked { key, left }), Some(Deadlines { signal_at, kill_at })) => {
                let kill_delay = kill_at.since(signal_at.unwrap_or(kill_at));
                return self.stop(StopReason::Revoked(key), kill_delay.min(left / 2));
            }
            (loss, _) if loss.is_some() || self.has_deleted_fifo() => self.stand_in.needed_renewal = renewal_due,
            _ => {}
        }
        if let Some(((limit, kill_delay), spawned_at)) = self.spec.max_runtime.zip(self.spawned_at)
            && BootInstant::now() >= spawned_at + limit
            && reason.is_none()
            && self.has_work()
        {
            self.stop(StopReason::Overrun, kill_delay);
        }
    }

    /// Whether the command is still at work. Only rlock can tell whether the first process has left more than daemons.
    fn has_work(&self) -> bool {
        let has_ended = matches!(self.first, Some(FirstProcess { state: FirstState::Ended, .. }));
        (!has_ended || self.stand_in.awaits_work || self.spec.script.is_some()) && self.tree.count() > 0
    }

    fn has_deleted_fifo(&self) -> bool {
        self.spec.keep.iter().any(|fd| Descriptor::own(*fd).is_deleted_fifo())
    }

    /// Has the command signalled now, and killed after `kill_delay` or as was planned before, whichever is sooner.
    fn stop(&mut self, reason: StopReason, kill_delay: Duration) {
        let now = BootInstant::now();
        let new = Deadlines { signal_at: (!kill_delay.is_zero()).then_some(now), kill_at: now + kill_delay };
        self.stand_in.deadlines = self.stand_in.deadlines.into_iter().chain([new]).min_by_key(|it| it.kill_at);
        self.shared.set_stop_reason(reason);
        // Even `--on-lost pause` ends the command for these reasons.
        self.pause = None;
    }
}
