//! The periods of `--once-per`, and their IDs.

use std::time::{Duration, UNIX_EPOCH};

use crate::text::instant;

const DAY_SECS: u64 = 24 * 3600;

/// A way to divide time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Period {
    /// A day of the local calendar.
    Day,
    /// An ISO week of the local calendar, from Monday to Sunday.
    Week,
    /// A month of the local calendar.
    Month,
    /// This many seconds, at least one, counted from the epoch.
    Fixed(u64),
}

impl Period {
    /// The ID of the period that contains `now_secs` since the epoch, in a zone `utc_offset` seconds east of UTC.
    pub(crate) fn id(self, now_secs: u64, utc_offset: i32) -> String {
        let day = now_secs.saturating_add_signed(utc_offset.into()) / DAY_SECS;
        match self {
            Self::Day => date(day),
            Self::Week => iso_week(day),
            Self::Month => date(day)[.."2026-03".len()].into(),
            Self::Fixed(secs) => format!("{}Z/{}", timestamp(now_secs - now_secs % secs), length(secs)),
        }
    }

    /// The longest that it lasts, allowing for a change of the clocks.
    pub(crate) fn longest(self) -> Duration {
        Duration::from_secs(match self {
            Self::Day => 2 * DAY_SECS,
            Self::Week => 8 * DAY_SECS,
            Self::Month => 32 * DAY_SECS,
            Self::Fixed(secs) => secs,
        })
    }
}

/// `2026-03-01T14:05:09`.
fn timestamp(secs: u64) -> String {
    instant(secs.saturating_mul(1000))[.."2026-03-01T14:05:09".len()].into()
}

/// The date of the `day` since the epoch.
fn date(day: u64) -> String {
    timestamp(day * DAY_SECS)[.."2026-03-01".len()].into()
}

/// `2026-W09`. A week belongs to the year of its Thursday, and the epoch was a Thursday.
fn iso_week(day: u64) -> String {
    let thursday = (day + 3) / 7 * 7;
    let year = &date(thursday)[.."2026".len()];
    let new_year = humantime::parse_rfc3339(&format!("{year}-01-01T00:00:00Z")).unwrap_or(UNIX_EPOCH);
    let first_day = new_year.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / DAY_SECS;
    format!("{year}-W{:02}", (thursday - first_day) / 7 + 1)
}

/// The length in its largest whole unit, so that `60m` and `1h` give the same ID.
fn length(secs: u64) -> String {
    let units = [(DAY_SECS, 'd'), (3600, 'h'), (60, 'm')];
    let (size, unit) = units.into_iter().find(|(size, _)| secs.is_multiple_of(*size)).unwrap_or((1, 's'));
    format!("{}{unit}", secs / size)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id(period: Period, time: &str, utc_offset: i32) -> String {
        period.id(humantime::parse_rfc3339(time).unwrap().duration_since(UNIX_EPOCH).unwrap().as_secs(), utc_offset)
    }

    #[test]
    fn calendar_periods_are_local_and_fixed_ones_are_not() {
        let ids = |offset| {
            [Period::Day, Period::Week, Period::Month, Period::Fixed(3600), Period::Fixed(90)]
                .map(|period| id(period, "2026-05-31T23:31:00Z", offset))
        };
        let fixed = ["2026-05-31T23:00:00Z/1h", "2026-05-31T23:30:00Z/90s"];
        assert_eq!(ids(0), ["2026-05-31", "2026-W22", "2026-05", fixed[0], fixed[1]]);
        assert_eq!(ids(19_800), ["2026-06-01", "2026-W23", "2026-06", fixed[0], fixed[1]]);
    }

    #[test]
    fn a_week_at_the_turn_of_the_year_belongs_to_its_thursday() {
        for (day, week) in [
            ("1970-01-01", "1970-W01"),
            ("2024-12-29", "2024-W52"),
            ("2024-12-30", "2025-W01"),
            ("2027-01-03", "2026-W53"),
            ("2027-01-04", "2027-W01"),
        ] {
            assert_eq!(id(Period::Week, &format!("{day}T12:00:00Z"), 0), week);
        }
    }

    proptest! {
        #[test]
        fn ids_never_go_back_and_change_within_a_period(
            now in 0..5_000_000_000_u64,
            offset in -50_400..50_400,
            period in prop_oneof![
                Just(Period::Day), Just(Period::Week), Just(Period::Month), (1..10_000_000_u64).prop_map(Period::Fixed)
            ],
        ) {
            prop_assert!(period.id(now, offset) <= period.id(now + 1, offset));
            prop_assert!(period.id(now, offset) < period.id(now + period.longest().as_secs(), offset));
        }
    }
}
