//! Divides time into periods by a cron expression.
//!
//! Clock changes are handled as in cronie and Debian's cron. A fixed time fires once, just after the gap if it was
//! skipped. If the minute or the hour begins with `*`, a time fires whenever the clock shows it.

use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use super::LONGEST_PERIOD;
use crate::job::once::job::checksum;
use crate::text::escape;

/// A run that starts within this time of its scheduled time is on time.
pub(crate) const ON_TIME: Duration = Duration::from_secs(30 * 60);
const FORMAT: &str = "%FT%R";
const NICKNAMES: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Schedule(Cron);

impl Schedule {
    /// Parses a cron expression. The error text is meant to follow the expression in a message, and suggests a fix.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let form = "give the minute, hour, day, month and weekday, as in '30 2 * * 1-5'";
        let text =
            NICKNAMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map_or(text, |(_, fields)| fields);
        let fields: Vec<_> = text.split_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields[..] else {
            return Err(format!("has {} fields; {form}", fields.len()));
        };
        // Cron treats a field as a wildcard if its first character is `*`.
        let has_star = |fields: [&str; 2]| fields.iter().any(|field| field.starts_with('*'));
        let rule = if has_star([minute, hour]) { FixedTimeRule::NoWildcard } else { FixedTimeRule::All };
        let parser = CronParser::builder().fixed_time_rule(rule).dom_and_dow(has_star([day, weekday])).build();
        let weekday = weekday.split(',').map(with_sunday_last).collect::<Vec<_>>().join(",");
        let schedule = parser.parse(&[minute, hour, day, month, &weekday].join(" ")).map(Self).map_err(|error| {
            let why = escape(&error.to_string().replace("CronPattern", "it"));
            format!("is not a cron expression ({}); {form}", why.trim_end_matches('.'))
        })?;
        schedule.check_gaps().map(|()| schedule).map_err(Into::into)
    }

    /// The expression's five fields, separated by single spaces.
    pub(in crate::job) fn text(&self) -> String {
        self.0.as_str().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// A checksum of the expression's text, which is the same in every time zone.
    pub(in crate::job) fn checksum(&self) -> u16 {
        checksum(self.0.as_str().split_whitespace().map(str::as_bytes))
    }

    /// Rejects an expression that never fires, or has a period longer than records are kept. It checks 28 years, after
    /// which dates and weekdays repeat.
    fn check_gaps(&self) -> Result<(), &'static str> {
        let mut last = self.next(date(2001, 1, 1).into()).ok_or("never fires; give a day that its month has")?;
        while last.year() <= 2029 {
            let furthest = self.latest(last.saturating_add(LONGEST_PERIOD)).filter(|time| *time > last);
            last = furthest.ok_or("has periods of over 400 days, which no record outlasts; use --once")?;
        }
        Ok(())
    }

    fn latest(&self, time: DateTime) -> Option<DateTime> {
        self.0.find_previous_occurrence(&time, true).ok()
    }

    fn next(&self, time: DateTime) -> Option<DateTime> {
        self.0.find_next_occurrence(&time, false).ok()
    }

    /// The ID, the start and the end of the period that contains `now`.
    pub(in crate::job) fn around(&self, now: Timestamp, zone: &TimeZone) -> Option<(String, Timestamp, Timestamp)> {
        let now = ZonedDateTime::new(Timestamp::from_second(now.as_second()).ok()?, zone.clone());
        let start = self.0.find_previous_occurrence(&now, true).ok()?;
        let end = self.0.find_next_occurrence(&now, false).ok()?;
        // The ID has the times as the expression names them, so hosts in different zones share it.
        let named = self.latest(start.datetime())?;
        let is_second_pass = zone.to_timestamp(start.datetime()).ok()? < start.timestamp();
        let offset = if is_second_pass { start.strftime("%:z").to_string() } else { String::new() };
        let id = format!("{}{offset}/{}", named.strftime(FORMAT), self.next(named)?.strftime(FORMAT));
        Some((id, start.timestamp(), end.timestamp()))
    }
}

/// Writes cronie's range of weekdays `6-0` as `6-7`.
fn with_sunday_last(range: &str) -> String {
    let (days, step) = range.split_at(range.find('/').unwrap_or(range.len()));
    let first = days.strip_suffix("-0").filter(|first| *first != "0" && !first.eq_ignore_ascii_case("sun"));
    first.map_or(range.into(), |first| format!("{first}-7{step}"))
}

#[cfg(test)]
mod debian_tests;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_expression_has_a_period_or_is_refused_in_one_line(
            text in prop_oneof![r"((\*|[1-7]|[1-3]-[4-7])(/[0-9])? ){5}", r"([-*/,#+?LWü0-9]{1,4} ){4,6}"],
            now in 1_700_000_000..4_000_000_000_i64,
        ) {
            let now = Timestamp::from_second(now).unwrap();
            match Schedule::parse(&text) {
                Ok(schedule) => {
                    let (_, start, end) = schedule.around(now, &TimeZone::UTC).unwrap();
                    prop_assert!((start..end).contains(&now) && end <= start + LONGEST_PERIOD);
                }
                Err(why) => prop_assert!(why.contains("; ") && !why.contains('\n')),
            }
        }
    }
}
