//! The time after a loss of data in which holders reclaim their locks, and nothing new is granted.

use std::time::Duration;

use super::layout::Snapshot;
use super::{Postgres, recovery};
use crate::clock::BootInstant;
use crate::store::StoreErrorKind::Unavailable;
use crate::store::{Outcome, Pace, Recovery, StoreResult, policy};
use crate::text::short;

/// Whether the server was ever promoted, which begins a new timeline. Aurora has none, and loses no commit.
const WAS_PROMOTED: &str = "SELECT CASE WHEN to_regproc('aurora_version') IS NULL \
    THEN left(pg_walfile_name(pg_current_wal_lsn()), 8) <> '00000001' ELSE false END";

impl Postgres {
    /// Returns the length of the grace, counted from the epoch of `snapshot`. It is `--recovery-grace`, or longer
    /// behind a pooler, after a promotion and after a restore. A grace of zero stays zero.
    pub(super) fn grace_for(&mut self, snapshot: &Snapshot, deadline: BootInstant) -> StoreResult<Duration> {
        let left = self.restore_grace_left(snapshot);
        let usual = if self.is_recently_promoted(snapshot, deadline)? {
            self.grace_with_past
        } else {
            self.grace_with_pooler(snapshot, deadline)?
        };
        Ok(if left.is_zero() { usual } else { usual.max(snapshot.epoch_age() + left) })
    }

    /// Whether the epoch is young, and may have begun with a promotion. A mere crash loses no grant, but looks the same
    /// on a server that was promoted earlier, or that does not tell.
    fn is_recently_promoted(&mut self, snapshot: &Snapshot, deadline: BootInstant) -> StoreResult<bool> {
        if recovery::grace_left(snapshot, self.grace_with_past).is_zero() {
            return Ok(false);
        }
        if let Some((_, was_promoted)) = self.promotion.filter(|(epoch, _)| *epoch == snapshot.epoch) {
            return Ok(was_promoted);
        }
        let was_promoted = self.client.ask(WAS_PROMOTED, deadline)?.unwrap_or(true);
        self.promotion = Some((snapshot.epoch, was_promoted));
        Ok(was_promoted)
    }

    fn restore_grace_left(&self, snapshot: &Snapshot) -> Duration {
        let first_seen = self.client.tables.first_seen(snapshot);
        let left = first_seen.grace_left(self.grace_with_past, snapshot.epoch, snapshot.now_ms());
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
            let hint = "if no job can be running, pass --recovery-grace 0";
            Unavailable.error(format!("{name}: rlock's tables have been restored or replaced, {first} ({hint})"))
        } else if grace == self.grace_with_past {
            policy::in_grace_with_hint(name, left, "see --recovery-grace")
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
