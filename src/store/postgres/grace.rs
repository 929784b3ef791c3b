//! The time after a loss of data in which holders reclaim their locks, and nothing new is granted.

use std::time::Duration;

use super::layout::Snapshot;
use super::{Postgres, recovery};
use crate::clock::BootInstant;
use crate::store::StoreErrorKind::Unavailable;
use crate::store::{Outcome, Pace, Recovery, StoreResult, policy};
use crate::text::short;

impl Postgres {
    /// Returns the length of the grace, counted from the epoch of `snapshot`. It is `--recovery-grace`, or longer
    /// behind a pooler and after a restore. A grace of zero stays zero.
    pub(super) fn grace_for(&mut self, snapshot: &Snapshot, deadline: BootInstant) -> StoreResult<Duration> {
        let left = self.restore_grace_left(snapshot);
        let usual = self.grace_with_pooler(snapshot, deadline)?;
        Ok(if left.is_zero() { usual } else { usual.max(snapshot.epoch_age() + left) })
    }

    fn restore_grace_left(&self, snapshot: &Snapshot) -> Duration {
        let left = self.client.tables.first_seen(snapshot).grace_left(snapshot.epoch, snapshot.now_ms());
        if self.grace.is_zero() { Duration::ZERO } else { left }
    }

    /// The outcome of an operation that has to wait for the end of the `grace`.
    pub(super) fn defer(
        &mut self,
        snapshot: &Snapshot,
        grace: Duration,
        deadline: BootInstant,
    ) -> StoreResult<Outcome> {
        let left = recovery::grace_left(snapshot, grace);
        let is_restored = !self.restore_grace_left(snapshot).is_zero();
        if is_restored {
            self.client.check_rights_again(snapshot, deadline)?;
        }
        let name = &self.client.url;
        let first = format!("so holders get to reclaim their locks first, for another {}", short(left));
        let error = if is_restored {
            let hint = "if no job can be running, give --recovery-grace 0";
            Unavailable.error(format!("{name}: rlock's tables have been restored or replaced, {first} ({hint})"))
        } else if grace > self.grace {
            let why = "has new tables, or has just started, been promoted or lost data";
            Unavailable.error(format!("{name} {why}, {first} (the grace behind a pooler)"))
        } else {
            policy::in_grace(&format!("{name} has new tables, or"), left)
        };
        // Free the pooler's connection, since holders need connections to reclaim their locks.
        self.client.make_room();
        let pace = (grace > self.grace).then_some(Pace::LongGrace);
        Ok(Outcome { recovery: Some(Recovery::Grace), pace, ..Outcome::of(Err(error), self) })
    }
}
