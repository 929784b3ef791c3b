//! The time by which records expire. It is the server's, so that a host with a wrong clock deletes nothing.
//!
//! etcd's clock is the `Date` header of its replies; behind a proxy that removes it, nothing expires. ZooKeeper's is
//! the leader's, as a write shows it, so read-only subcommands measure ages by their host's clock. Consul's is the
//! agent's `Date` header. An agent may share a host's wrong clock, so a leap of more than a day is accepted only after
//! a week in which no other agent has contradicted it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::envelope::{self, Content};
use super::{RecordChange, RecordName, RecordStore};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::store::StoreResult;

const HOUR_MS: u64 = 3_600_000;
/// How far a Consul agent's clock may be ahead of the last trusted time in the store, and still be accepted at once.
const LONGEST_LEAP_MS: u64 = 24 * HOUR_MS;
/// How long a leap of a Consul agent's clock by over a day must go uncontradicted by other agents, before it is
/// accepted as a sign that the store was idle.
const LEAP_ACCEPTED_AFTER_MS: u64 = 7 * 24 * HOUR_MS;

/// The store's time in milliseconds since 1970, for a log entry or a record of `--once`.
pub(super) fn now_ms(store: &dyn RecordStore) -> u64 {
    store.clock().now_ms().unwrap_or_else(wall_ms)
}

/// The range that the true time lies in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Now {
    /// The lower bound of the current time. Records that have expired by then may be deleted.
    pub(super) earliest_ms: u64,
    latest_ms: u64,
}

impl Now {
    /// Estimates the current time from the store's clock. Call it after the store has replied to a request.
    pub(super) fn of(store: &mut dyn RecordStore, deadline: BootInstant) -> StoreResult<Self> {
        let Some(server_ms) = store.clock().now_ms() else { return Ok(Self { earliest_ms: 0, latest_ms: wall_ms() }) };
        if !store.may_share_clock() {
            return Ok(Self { earliest_ms: server_ms, latest_ms: server_ms });
        }
        let name = RecordName::state("clock");
        let record = store.read_record(&name, deadline)?;
        let old = envelope::decode::<Confirmed>(&record.value).ok();
        let new = old.map_or(Confirmed { at_ms: server_ms, doubted_ms: None }, |old| old.after(server_ms));
        if old != Some(new) {
            store.commit(&[RecordChange::put(name, record.version, envelope::encode(&new, None))], deadline)?;
        }
        Ok(new.range(server_ms))
    }

    /// Returns the expiry time for a record that replaces the value `old` now. It is never earlier than the old expiry.
    pub(super) fn expiry(self, kept_for: Duration, old: &[u8]) -> Option<u64> {
        envelope::expires_ms(old).max(Some(self.latest_ms.saturating_add(ms(kept_for))))
    }
}

/// The latest trusted time, stored as a record. It comes from Consul's agents, since its servers reveal no clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Confirmed {
    at_ms: u64,
    /// The earliest clock reading after a suspicious leap. Any plausible reading clears it.
    doubted_ms: Option<u64>,
}

impl Content for Confirmed {
    const VERSION: u32 = 2;
}

impl Confirmed {
    fn after(self, reading_ms: u64) -> Self {
        let ahead_ms = reading_ms.saturating_sub(self.at_ms);
        let doubted_ms = self.doubted_ms.unwrap_or(reading_ms).min(reading_ms);
        let stood_ms = (reading_ms - doubted_ms).checked_sub(LEAP_ACCEPTED_AFTER_MS);
        if ahead_ms < HOUR_MS {
            Self { doubted_ms: None, ..self }
        } else if ahead_ms <= LONGEST_LEAP_MS || stood_ms.is_some_and(|beyond_ms| beyond_ms <= LONGEST_LEAP_MS) {
            Self { at_ms: reading_ms, doubted_ms: None }
        } else if stood_ms.is_some() {
            // Accept only the reading that went uncontradicted for a week: the clock may have leapt again since.
            Self { at_ms: doubted_ms, doubted_ms: Some(reading_ms) }
        } else {
            Self { doubted_ms: Some(doubted_ms), ..self }
        }
    }

    fn range(self, reading_ms: u64) -> Now {
        let most_ms = self.at_ms.saturating_add(HOUR_MS);
        Now { earliest_ms: reading_ms.min(most_ms), latest_ms: reading_ms.max(self.at_ms) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::testing::stored::assert_stored_as;

    const DAY_MS: u64 = 24 * HOUR_MS;
    const START_MS: u64 = 1000 * DAY_MS;

    #[test]
    fn a_store_that_is_used_once_a_month_keeps_up() {
        let mut confirmed = Confirmed { at_ms: START_MS, doubted_ms: None };
        for month in 1..=3 {
            confirmed = confirmed.after(START_MS + month * 30 * DAY_MS);
        }
        assert_eq!(confirmed.at_ms, START_MS + 60 * DAY_MS);
    }

    #[test]
    fn a_store_that_was_idle_for_a_weekend_catches_up() {
        let days = (3..=10).map(|day| START_MS + day * DAY_MS);
        let confirmed = days.fold(Confirmed { at_ms: START_MS, doubted_ms: None }, Confirmed::after);
        assert_eq!(confirmed, Confirmed { at_ms: START_MS + 10 * DAY_MS, doubted_ms: None });
    }

    proptest! {
        /// Each hour a correct clock is read, and then a clock that is off by some days.
        #[test]
        fn a_wrong_clock_beside_a_right_one_expires_nothing_early(offsets in vec(select(&[-730_i64, -2, 2, 401][..]), 1..400)) {
            let mut confirmed = Confirmed { at_ms: START_MS, doubted_ms: None };
            for (hour, days) in (1..).zip(offsets) {
                let true_ms = START_MS + hour * HOUR_MS;
                for reading_ms in [true_ms, true_ms.saturating_add_signed(days * DAY_MS.cast_signed())] {
                    confirmed = confirmed.after(reading_ms);
                    let now = confirmed.range(reading_ms);
                    prop_assert!(now.earliest_ms <= true_ms + HOUR_MS && now.latest_ms >= true_ms);
                }
            }
        }
    }

    #[test]
    fn the_confirmed_time_keeps_its_stored_form() {
        assert_stored_as::<Confirmed>(r#"{"at_ms":1,"doubted_ms":2}"#);
    }
}
