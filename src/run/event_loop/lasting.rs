//! The event loop's part in the end of a lasting lease.

use std::time::Duration;

use super::EventLoop;
use crate::claim::Entry;
use crate::clock::{BootInstant, wall_ms};
use crate::keeper::{Keeper, StopReason};
use crate::lock::lease::{Lease, Loss};
use crate::run::events::Input;

impl EventLoop<'_, '_> {
    /// Learns the end of a lasting lease that was revoked. It may be long after the last renewal's deadline.
    pub(super) fn follow_revoked_lease(&mut self) {
        let is_lasting = self.context.state.is_spawned() && self.supervisor.lease().is_some_and(Lease::is_lasting);
        let is_own = |held: &&Entry| self.context.members.configured().any(|it| it.claim_in_force() == held.id);
        let own = self.context.state.status_at_loss().and_then(|status| status.holders.iter().find(is_own));
        if let Some(held) = own.filter(|_| is_lasting) {
            let left = Duration::from_millis(held.until_ms.saturating_sub(wall_ms()));
            self.feed(Input::Renewed { sent: BootInstant::now(), left });
        }
    }

    /// The input that says why the keeper has stopped the command.
    pub(super) fn keeper_acted(&mut self) -> Input {
        let Some(reason) = self.keeper().and_then(Keeper::stop_reason) else { return Input::KeeperActed(Loss::Late) };
        self.context.state.on_ended_by_keeper();
        // After an overrun, the supervisor's own timer has expired too.
        let StopReason::Revoked(index) = reason else { return Input::Tick };
        let member = self.context.members.of_key(index as usize);
        self.reporter.begin_event(self.context, member, self.resources.lock.unproven_reclaims());
        // Leave the command what the keeper allows it of its kill delay, however old the last renewal is.
        self.feed(Input::NotRenewed);
        Input::KeeperActed(Loss::Revoked)
    }
}
