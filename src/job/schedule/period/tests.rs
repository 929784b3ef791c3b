use std::collections::BTreeSet;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use proptest::prelude::*;

use super::*;

fn id(period: &Period, time: &str, utc_offset: i32) -> String {
    period.at(time.parse().unwrap(), &fixed(utc_offset)).unwrap().id
}

fn fixed(utc_offset: i32) -> TimeZone {
    TimeZone::fixed(Offset::from_seconds(utc_offset).unwrap())
}

#[test]
fn calendar_periods_are_local_and_fixed_ones_are_not() {
    let ids = |offset| {
        [Period::Day, Period::Week, Period::Month, Period::Fixed(3600), Period::Fixed(90)]
            .map(|period| id(&period, "2026-05-31T23:31:00Z", offset))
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
        assert_eq!(id(&Period::Week, &format!("{day}T12:00:00Z"), 0), week);
    }
}

/// The time zone rules of London, Berlin, New York, Santiago and Havana (changes at midnight), Lord Howe (by half an
/// hour), Chatham (at 02:45), Troll (by two hours) and Kathmandu.
const ZONES: [&str; 9] = [
    "GMT0BST,M3.5.0/1,M10.5.0",
    "CET-1CEST,M3.5.0,M10.5.0/3",
    "EST5EDT,M3.2.0,M11.1.0",
    "<-04>4<-03>,M9.1.6/24,M4.1.6/24",
    "CST5CDT,M3.2.0/0,M11.1.0/1",
    "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0",
    "<+1245>-12:45<+1345>,M9.5.0/2:45,M4.1.0/3:45",
    "<+00>0<+02>-2,M3.5.0/1,M10.5.0/3",
    "<+0545>-5:45",
];
const TICK: SignedDuration = SignedDuration::from_mins(15);

/// A line of a crontab: whether its minute or hour is a wildcard, and its times.
type Line = (bool, fn(DateTime) -> bool);

/// Each quarter of an hour in 2027 and 2028, and whether cronie and Debian's cron fire `line` then. They fire a fixed
/// time when the clock first reaches or passes it, and a wildcard whenever the clock shows it.
fn ticks(zone: &TimeZone, (is_wild, matches): Line) -> impl Iterator<Item = (Timestamp, bool)> {
    let first: Timestamp = "2027-01-01T00:00:00Z".parse().unwrap();
    let mut reached = zone.to_datetime(first);
    (1..731 * 96).map(move |count| {
        let now = first + TICK * count;
        let shown = zone.to_datetime(now);
        let mut has_passed = false;
        while reached < shown {
            reached += TICK;
            has_passed |= matches(reached);
        }
        (now, if is_wild { matches(shown) } else { has_passed })
    })
}

fn cron(text: &str) -> Period {
    Period::Cron(Box::new(Schedule::parse(text).unwrap()))
}

fn time(at: DateTime) -> (i8, i8) {
    (at.hour(), at.minute())
}

#[test]
#[ignore = "slow: takes 30 s"]
fn for_two_years_a_new_id_begins_exactly_when_cron_fires() {
    let cases: [(Period, Line); 10] = [
        (Period::Day, (false, |at| time(at) == (0, 0))),
        (Period::Week, (false, |at| time(at) == (0, 0) && at.weekday().to_monday_one_offset() == 1)),
        (Period::Month, (false, |at| time(at) == (0, 0) && at.day() == 1)),
        (cron("30 2 * * 1-5"), (false, |at| time(at) == (2, 30) && at.weekday().to_monday_one_offset() <= 5)),
        (cron("30 2 * * *"), (false, |at| time(at) == (2, 30))),
        (cron("0,30 0-3,23 * * *"), (false, |at| at.minute() % 30 == 0 && matches!(at.hour(), 0..=3 | 23))),
        (
            cron("15 1 13 * sun"),
            (false, |at| time(at) == (1, 15) && (at.day() == 13 || at.weekday().to_monday_one_offset() == 7)),
        ),
        (cron("0 */6 * * *"), (true, |at| at.minute() == 0 && at.hour() % 6 == 0)),
        (cron("45 * * * *"), (true, |at| at.minute() == 45)),
        (cron("*/30 2 * * *"), (true, |at| at.minute() % 30 == 0 && at.hour() == 2)),
    ];
    for rule in ZONES {
        let zone = TimeZone::posix(rule).unwrap();
        for (period, line) in &cases {
            let mut seen = BTreeSet::new();
            let mut last: Option<Interval> = None;
            let is_near_change = |now| zone.to_offset(now - TICK * 200) != zone.to_offset(now + TICK * 200);
            for (now, fires) in ticks(&zone, *line).filter(|(now, fires)| *fires || is_near_change(*now)) {
                // Simulate cron starting the job a second or two late.
                let interval = period.at(now + SignedDuration::from_millis(1500), &zone).unwrap();
                let is_right = if fires {
                    let is_new = seen.insert(interval.id.clone());
                    is_new && interval.start == now && last.as_ref().is_none_or(|last| last.end == now)
                } else {
                    last.as_ref() == Some(&interval)
                };
                assert!(is_right, "{rule} at {now}: {interval:?} after {last:?}");
                last = Some(interval);
            }
        }
    }
}

#[test]
#[ignore = "slow: takes 9 s"]
fn for_two_years_no_run_of_a_scheduler_in_another_zone_is_lost_without_doubt() {
    let cases: [(Period, Line); 6] = [
        (Period::Fixed(DAY_SECS), (false, |at| time(at) == (0, 15))),
        (Period::Fixed(DAY_SECS), (false, |at| time(at) == (1, 30))),
        (Period::Fixed(6 * 3600), (true, |at| at.minute() == 15 && at.hour() % 6 == 0)),
        (Period::Fixed(3600), (true, |at| at.minute() == 45)),
        (Period::Day, (false, |at| time(at) == (0, 15))),
        (cron("0 1 * * *"), (false, |at| time(at) == (1, 15))),
    ];
    for (period, line) in cases {
        let mut lost = 0;
        for rule in ZONES {
            let scheduler = TimeZone::posix(rule).unwrap();
            let mut seen = BTreeSet::new();
            let mut warned = 0;
            // Count a local time that occurs twice only on its first occurrence.
            let is_first_pass = |now| scheduler.to_timestamp(scheduler.to_datetime(now)).unwrap() == now;
            for (now, _) in ticks(&scheduler, line).filter(|(now, fires)| *fires && is_first_pass(*now)) {
                let interval = period.at(now, &TimeZone::UTC).unwrap();
                let is_warned = interval.is_over_for(&scheduler, &TimeZone::UTC, now);
                let is_new = seen.insert(interval.id);
                assert!(is_new || is_warned, "{rule} at {now}, {period:?}");
                lost += u32::from(!is_new);
                warned += u32::from(is_warned);
            }
            assert!(warned <= 2, "{rule}, {period:?}");
        }
        assert!(lost > 0, "{period:?} shows nothing");
    }
}

proptest! {
    #[test]
    fn any_id_names_a_period_or_none(id in "(2027|9999|-|W|01|53|T00:00|:00Z|/|1h|999999d|ü){1,9}") {
        prop_assert!(!Period::Month.has_id(&id) || id.len() == 7);
    }

    #[test]
    fn an_id_lasts_for_its_interval_and_ids_never_go_back(
        now in 0..5_000_000_000_i64,
        offset in -50_400..50_400,
        period in prop_oneof![
            Just(Period::Day), Just(Period::Week), Just(Period::Month), (1..10_000_000_u64).prop_map(Period::Fixed),
            Just(cron("30 2 * * 1-5")),
        ],
    ) {
        let now = Timestamp::from_second(now).unwrap();
        let at = |time| period.at(time, &fixed(offset)).unwrap();
        let interval = at(now);
        prop_assert!((interval.start..interval.end).contains(&now) && interval.id < at(interval.end).id);
        prop_assert!(period.has_id(&interval.id) && !cron("31 2 * * 1-5").has_id(&interval.id));
        prop_assert_eq!(Interval::named(&interval.id, &fixed(offset)), Some(interval.clone()));
        prop_assert_eq!([&at(interval.start), &at(interval.end - SignedDuration::from_millis(1))], [&interval; 2]);
    }
}

proptest! {
    #[test]
    fn a_stored_period_reads_back(
        text in prop_oneof![
            "day|week|month|@weekly|[0-9]{1,20}[smhd]|.{0,9}",
            r"((\*|[1-7]|[1-3]-[4-7])(/[0-9])?[ \t]){3}(\*|jan-mar) (\*|\*/2|7|mon-fri|sat,sun|fri-sun|5L|1#2)",
        ],
    ) {
        if let Some(period) = Period::from_text(&text) {
            prop_assert_eq!(Period::from_text(&period.text()), Some(period));
        }
    }
}
