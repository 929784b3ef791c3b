//! Describes a time zone by a POSIX rule, which other hosts can read without the zone's file. No I/O.
//!
//! Such a rule has at most two changes of the clock, and repeats them every year. A zone's file ends with one, but that
//! applies only after the changes that the file lists, which may be decades ahead.

use std::iter;

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

const YEAR: SignedDuration = SignedDuration::from_hours(365 * 24);

/// Returns `last`, the rule that ends the file of `zone`, if it is right for a year from `now`.
/// Otherwise returns a rule that is right before and after the zone's next change.
pub(super) fn around(zone: &TimeZone, last: Option<&str>, now: Timestamp) -> String {
    let is_in_force = |rule: TimeZone| {
        let mut times = iter::once(now).chain(changes(zone, now)).chain(changes(&rule, now));
        times.all(|at| zone.to_offset(at) == rule.to_offset(at))
    };
    let last = last.filter(|text| TimeZone::posix(text).is_ok_and(is_in_force));
    last.map(Into::into).or_else(|| with_next_change(zone, now)).unwrap_or(format!("LOC{}", west(zone.to_offset(now))))
}

/// The times at which `zone` changes in the year after `now`.
fn changes(zone: &TimeZone, now: Timestamp) -> impl Iterator<Item = Timestamp> {
    zone.following(now).map(|change| change.timestamp()).take_while(move |at| at.duration_since(now) < YEAR)
}

/// A rule that has the present offset until the zone's next change, and the new offset for the rest of a year.
fn with_next_change(zone: &TimeZone, now: Timestamp) -> Option<String> {
    let present = zone.to_offset(now);
    let until = changes(zone, now).find(|at| zone.to_offset(*at) != present)?;
    let next = zone.to_offset(until);
    let previous = zone.preceding(until).next().map(|change| change.timestamp());
    // If the present offset is too old for a yearly rule, let it begin as far as possible from both `now` and `until`.
    let halfway = now.checked_sub((YEAR - until.duration_since(now)) / 2).ok()?;
    let since = previous.filter(|at| *at <= now && until.duration_since(*at) < YEAR).unwrap_or(halfway);

    let named = |at| format!("<{}>{}", zone.to_offset_info(at).abbreviation(), west(zone.to_offset(at)));
    // A change has a day of the year, counted from 0, and a time by the clock that it ends.
    let change = |at, before: Offset| {
        let local = before.to_datetime(at);
        format!("{}/{}", local.day_of_year() - 1, local.strftime("%R"))
    };
    let rule = format!("{}{},{},{}", named(now), named(until), change(until, present), change(since, next));
    TimeZone::posix(&rule).is_ok().then_some(rule)
}

/// Writes an offset as POSIX does, which counts westwards.
fn west(offset: Offset) -> String {
    let minutes = offset.seconds().abs() / 60;
    format!("{}{}:{:02}", if offset.is_positive() { "-" } else { "" }, minutes / 60, minutes % 60)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const DAY: SignedDuration = SignedDuration::from_hours(24);

    fn read(name: &str) -> (TimeZone, String) {
        super::super::read(&Path::new("/usr/share/zoneinfo").join(name)).unwrap()
    }

    /// Every third day from 2020 to 2035.
    fn days() -> impl Iterator<Item = Timestamp> {
        let first: Timestamp = "2020-01-01T12:00Z".parse().unwrap();
        (0..16 * 365).step_by(3).map(move |day| first + DAY * day)
    }

    #[test]
    #[ignore = "needs tzdata"]
    fn a_rule_that_is_in_force_stays_as_it_is() {
        for (zone, last) in ["Europe/Berlin", "Europe/Dublin", "Asia/Dubai", "Australia/Lord_Howe"].map(read) {
            assert!(days().all(|now| around(&zone, Some(&last), now) == last), "{last}");
        }
    }

    #[test]
    #[ignore = "needs tzdata"]
    fn the_rule_is_right_now_and_around_the_next_change() {
        let names = ["Africa/Casablanca", "Asia/Almaty", "America/Asuncion", "Africa/Cairo", "America/Nuuk"];
        for (zone, last) in names.map(read) {
            for now in days() {
                let text = around(&zone, Some(&last), now);
                let rule = TimeZone::posix(&text).unwrap();
                let next = changes(&zone, now).next().filter(|at| at.duration_since(now) < DAY * 60).unwrap_or(now);
                for at in [now, now.max(next - SignedDuration::from_secs(1)), next] {
                    assert_eq!(rule.to_offset(at), zone.to_offset(at), "{text} of {now}, at {at}");
                }
            }
        }
    }
}
