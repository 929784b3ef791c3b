//! How long runs wait after the tables have been replaced. No clock, no I/O.
//!
//! A restore grants privileges last, so a holder may be locked out of tables that other roles can already use. Such a
//! holder cannot renew, and its lease ends at most one ttl after the tables became complete. So the time at which a run
//! first saw the complete tables is stored.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::timing;

/// The name of the row in `rlock_records`. Its version is the time, and its value is an [`Incarnation`] as JSON.
pub(super) const RECORD: &str = "first-seen";
/// The shortest grace after a restore, since no run can recognise every holder that is locked out.
const RESTORE_GRACE: Duration = timing::DEFAULT_TTL;
/// How long runs wait at most for the privileges of a session that they recognise as rlock's.
const LONGEST_WAIT_FOR_RIGHTS: Duration = Duration::from_secs(10 * 60);

/// One set of rlock's tables, and how it came to be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Incarnation {
    /// The sum of the oids of the tables' primary key constraints.
    constraints: u64,
    /// Whether the tables have taken the place of earlier tables.
    is_restored: bool,
}

/// When a run first saw the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FirstSeen {
    at_ms: u64,
    tables: Incarnation,
}

impl FirstSeen {
    /// Reads the stored row. A damaged value matches no tables, so it counts as a restore.
    pub(super) fn parse(version: u64, value: &[u8]) -> Self {
        Self { at_ms: version, tables: serde_json::from_slice(value).unwrap_or_default() }
    }

    /// Returns what is to be stored for the tables whose oids add up to `constraints`. Without a `stored` row,
    /// `is_restored` says whether anything else shows a restore.
    pub(super) fn updated(stored: Option<Self>, constraints: u64, is_restored: bool, now_ms: u64) -> Self {
        match stored {
            // A time in the future means that the clock was set back.
            Some(stored) if stored.tables.constraints == constraints => {
                Self { at_ms: stored.at_ms.min(now_ms), ..stored }
            }
            _ => Self {
                at_ms: now_ms,
                tables: Incarnation { constraints, is_restored: is_restored || stored.is_some() },
            },
        }
    }

    pub(super) fn version(self) -> u64 {
        self.at_ms
    }

    pub(super) fn value(self) -> Vec<u8> {
        serde_json::to_vec(&self.tables).unwrap_or_default()
    }

    /// Whether this stored row shows that the tables whose oids add up to `constraints` were restored.
    pub(super) fn shows_restore(self, constraints: u64) -> bool {
        self.tables.is_restored || self.tables.constraints != constraints
    }

    /// How much of the `grace` after a restore is left at `now_ms`. It begins anew with each `epoch`, and so with each
    /// sight of a session that is locked out, but ends with the wait for rights.
    pub(super) fn grace_left(self, grace: Duration, epoch: Option<u64>, now_ms: u64) -> Duration {
        let began_ms = epoch.unwrap_or(now_ms).max(self.at_ms);
        let left = left_of(grace.max(RESTORE_GRACE), began_ms, now_ms).min(self.wait_for_rights_left(now_ms));
        if self.tables.is_restored { left } else { Duration::ZERO }
    }

    /// How much longer than `now_ms` runs wait for a session's privileges.
    pub(super) fn wait_for_rights_left(self, now_ms: u64) -> Duration {
        left_of(LONGEST_WAIT_FOR_RIGHTS, self.at_ms, now_ms)
    }
}

fn left_of(whole: Duration, began_ms: u64, now_ms: u64) -> Duration {
    whole.saturating_sub(Duration::from_millis(now_ms.saturating_sub(began_ms)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::stored::assert_stored_as;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn only_tables_that_replace_others_have_the_long_grace() {
        let first = FirstSeen::updated(None, 7, false, HOUR_MS);
        assert_eq!(first.grace_left(Duration::MAX, None, HOUR_MS), Duration::ZERO);
        // On Aurora, every start of the server looks like a restore to the older records.
        assert_eq!(FirstSeen::updated(Some(first), 7, true, 2 * HOUR_MS), first);
        for restored in [FirstSeen::updated(Some(first), 8, false, HOUR_MS), FirstSeen::updated(None, 8, true, HOUR_MS)]
        {
            let left =
                |epoch, after_s: u64| restored.grace_left(Duration::ZERO, epoch, HOUR_MS + after_s * 1000).as_secs();
            assert_eq!([left(Some(0), 1), left(Some(HOUR_MS + 60_000), 61), left(None, 590)], [29, 29, 10]);
            assert_eq!(FirstSeen::updated(Some(restored), 8, false, 2 * HOUR_MS), restored);
        }
    }

    proptest! {
        #[test]
        fn whatever_is_stored_both_waits_end(version: u64, value in "[{}\":,0-9a-z_]{0,40}", now_ms in 0..1_u64 << 50) {
            for value in [&value, r#"{"constraints":7,"is_restored":true}"#] {
                let seen = FirstSeen::updated(Some(FirstSeen::parse(version, value.as_bytes())), 7, false, now_ms);
                prop_assert_eq!(FirstSeen::parse(seen.version(), &seen.value()), seen);
                prop_assert!(seen.grace_left(Duration::ZERO, Some(now_ms), now_ms + 30_000).is_zero());
                prop_assert!(seen.wait_for_rights_left(now_ms + 600_000).is_zero());
            }
        }
    }

    #[test]
    fn an_incarnation_keeps_its_stored_form() {
        assert_stored_as::<Incarnation>(r#"{"constraints":1,"is_restored":true}"#);
    }
}
