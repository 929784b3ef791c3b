//! Compares schedules with a model of Debian's cron 3.0pl1, which looks at its clock every minute.

use std::collections::BTreeSet;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use proptest::prelude::*;
use proptest::sample::select;

use super::Schedule;

const MINUTE: SignedDuration = SignedDuration::from_mins(1);
const MONTHS: [&str; 12] = ["jan", "Feb", "MAR", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "Mon", "TUE", "wed", "thu", "fri", "sat"];
/// The lowest and the highest number of each field, and its names.
const FIELDS: [(i8, i8, &[&str]); 5] = [(0, 59, &[]), (0, 23, &[]), (1, 31, &[]), (1, 12, &MONTHS), (0, 7, &WEEKDAYS)];
/// The time zone rules of Berlin, New York, Santiago (changes at midnight), Lord Howe (by half an hour) and Troll (by
/// two hours).
const ZONES: [&str; 5] = [
    "CET-1CEST,M3.5.0,M10.5.0/3",
    "EST5EDT,M3.2.0,M11.1.0",
    "<-04>4<-03>,M9.1.6/24,M4.1.6/24",
    "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0",
    "<+00>0<+02>-2,M3.5.0/1,M10.5.0/3",
];

struct Field {
    values: BTreeSet<i8>,
    has_star: bool,
}

fn field(text: &str, (low, high, names): (i8, i8, &[&str])) -> Field {
    let of_name = |word: &str| (low..).zip(names).find(|(_, name)| name.eq_ignore_ascii_case(word)).unwrap().0;
    let number = |word: &str| word.parse().unwrap_or_else(|_| of_name(word));
    let range = |part: &str| {
        let (range, step) = part.split_once('/').unwrap_or((part, "1"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        if range == "*" { low..=high } else { number(first)..=number(last) }.step_by(step.parse().unwrap())
    };
    Field { values: text.split(',').flat_map(range).collect(), has_star: text.starts_with('*') }
}

/// The minutes after `first` at which cron starts the line `text`.
fn fired(text: &str, zone: &TimeZone, first: Timestamp, minutes: i32) -> Vec<Timestamp> {
    let fields: Vec<_> = text.split(' ').zip(FIELDS).map(|(text, kind)| field(text, kind)).collect();
    let [minute, hour, day, month, weekday] = &fields[..] else { unreachable!("five fields") };
    let matches = |at: DateTime| {
        let is_day = day.values.contains(&at.day());
        let is_weekday = weekday.values.iter().any(|value| value % 7 == at.weekday().to_sunday_zero_offset());
        let is_date = if day.has_star || weekday.has_star { is_day && is_weekday } else { is_day || is_weekday };
        let is_time = minute.values.contains(&at.minute()) && hour.values.contains(&at.hour());
        is_time && is_date && month.values.contains(&at.month())
    };
    // Cron's own time never goes back, and passes through each minute that the clock skips.
    let mut reached = zone.to_datetime(first);
    let fires = |now: &Timestamp| {
        let shown = zone.to_datetime(*now);
        let mut has_passed = false;
        while reached < shown {
            reached += MINUTE;
            has_passed |= matches(reached);
        }
        if minute.has_star || hour.has_star { matches(shown) } else { has_passed }
    };
    (1..=minutes).map(|count| first + MINUTE * count).filter(fires).collect()
}

/// Asserts that a period with a new ID begins exactly when cron fires `text`.
fn compare(text: &str, zone: &TimeZone, first: Timestamp, minutes: i32) {
    let schedule = Schedule::parse(text).unwrap();
    let (id, _, mut next) = schedule.around(first, zone).unwrap();
    let mut ids = BTreeSet::from([id]);
    for now in fired(text, zone, first, minutes) {
        let (id, start, end) = schedule.around(now, zone).unwrap();
        assert_eq!((next, start), (now, now), "{text}");
        assert_eq!(schedule.around(end - MINUTE, zone).unwrap().0, id, "{text}");
        assert!(ids.insert(id), "{text} at {now}");
        next = end;
    }
    assert!(next > first + MINUTE * minutes, "{text} at {next}");
}

fn compare_when_clocks_change(text: &str, rule: &str) {
    let zone = TimeZone::posix(rule).unwrap();
    for change in zone.following("2027-01-01T00:00:00Z".parse().unwrap()).take(2) {
        compare(text, &zone, change.timestamp() - MINUTE * 300, 600);
    }
}

/// Generates any field that Debian's cron accepts, except a backwards range, which matches nothing.
fn any_field((low, high, names): (i8, i8, &'static [&'static str])) -> impl Strategy<Value = String> {
    let part = (0..5_usize, low..=high, low..=high, select(&[1, 2, 3, 4, 7, 15, 90][..]), any::<bool>());
    let part = part.prop_map(move |(form, one, other, step, is_named)| {
        let name = |number: i8| names.get(usize::try_from(number - low).unwrap()).filter(|_| is_named);
        let word = |number: i8| name(number).map_or(number.to_string(), |name| (*name).into());
        let range = format!("{}-{}", word(one.min(other)), word(one.max(other)));
        [word(one), format!("{range}/{step}"), range, "*".into(), format!("*/{step}")][form].clone()
    });
    prop::collection::vec(part, 1..3).prop_map(|parts| parts.join(","))
}

#[test]
fn a_range_with_a_step_is_a_fixed_time() {
    for text in ["30 2-22/4 * * *", "0-40/20 2 * * *", "5,*/20 2 * * *", "30 1,*/2 * * *", "30 */2 * * *"] {
        for rule in ZONES {
            compare_when_clocks_change(text, rule);
        }
    }
}

#[test]
fn a_day_and_a_weekday_must_both_match_if_one_begins_with_a_star() {
    for days in ["*/2 * 1", "1-7 * */2", "1-31/2 * 1", "*,5 * 7", "5,* * 7", "1-31 * sun-0"] {
        compare(&format!("0 0 {days}"), &TimeZone::UTC, "2027-01-01T12:00:00Z".parse().unwrap(), 20 * 1440);
    }
}

proptest! {
    #![proptest_config(crate::testing::scaled_cases(64))]

    #[test]
    fn any_times_are_those_of_cron(minute in any_field(FIELDS[0]), hour in any_field(FIELDS[1]), rule in select(&ZONES[..])) {
        compare_when_clocks_change(&format!("{minute} {hour} * * *"), rule);
    }

    #[test]
    fn any_dates_are_those_of_cron(
        day in any_field(FIELDS[2]),
        month in any_field(FIELDS[3]),
        weekday in any_field(FIELDS[4]),
        first_day in 21_000..22_000_i64,
    ) {
        let text = format!("0 0 {day} {month} {weekday}");
        match Schedule::parse(&text) {
            Ok(_) => compare(&text, &TimeZone::UTC, Timestamp::from_second(first_day * 86_400).unwrap(), 10 * 1440),
            Err(why) => prop_assert!(why.starts_with("never fires") || why.contains("400 days"), "{text} {why}"),
        }
    }
}
