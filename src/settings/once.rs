//! Resolves `--once`, `--once-per` and `--expect`, and the options that go with them.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::RunSettings;
use super::duration::{YEAR, has_capital_m};
use super::sources::{Setting, Sources};
use super::zone::Zone;
use crate::cli::RunArgs;
use crate::exit::{Error, ExitKind};
use crate::once::job::LONGEST_NAME;
use crate::once::period::{Interval, Period};
use crate::once::schedule::Schedule;
use crate::once::{KEPT_FOR, LONGEST_ID, Once};
use crate::text::{short, shown, unseen};

/// A record is kept for two periods.
const FIXED_PERIOD: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(KEPT_FOR.as_secs() / 2);
const EXPECTED: RangeInclusive<Duration> = Duration::from_secs(1)..=YEAR;

/// The longest time between two successes that the config file allows at `now`. With `once-per` that is two periods.
pub(super) fn longest_gap(sources: Sources<'_>, now: Duration) -> Result<Option<Duration>, Error> {
    let period = sources.in_file("once-per").as_ref().map(period).transpose()?;
    let two_periods = || {
        let period = period?;
        let now = Timestamp::UNIX_EPOCH.checked_add(now).ok()?;
        // The job's runs warn of an unknown zone.
        let zone = Zone::local().or_guess(now, &mut Vec::new());
        let at = |instant| period.at(instant, &zone);
        let present = at(now)?;
        let previous = at(present.start.checked_sub(Duration::from_secs(1)).ok()?)?;
        Some(present.end.duration_since(previous.start).unsigned_abs())
    };
    Ok(sources.duration("expect", None, &EXPECTED)?.or_else(two_periods))
}

/// Adds the options to `run`. `started` is the wall clock at rlock's start.
pub(super) fn resolve(
    args: &RunArgs,
    sources: Sources<'_>,
    run: &mut RunSettings,
    started: Duration,
    warnings: &mut Vec<String>,
) -> Result<(), Error> {
    run.expect = sources.duration("expect", args.expect.as_ref(), &EXPECTED)?;
    let (id, keep) = match (&args.once, sources.get("once-per", args.once_per.as_ref())) {
        (Some(text), _) => (id(&Setting::from_cli("--once", text))?, Duration::ZERO),
        (_, Some(given)) => {
            let period = period(&given)?;
            let now = Timestamp::UNIX_EPOCH.checked_add(started).unwrap_or(Timestamp::MAX);
            let zone =
                if matches!(period, Period::Fixed(_)) { TimeZone::UTC } else { Zone::local().or_guess(now, warnings) };
            let beyond = || ExitKind::Config.error(format!("--once-per has no period at {now}; set this host's clock"));
            let interval = period.at(now, &zone).ok_or_else(beyond)?;
            run.period_begins_ms = interval.start.as_millisecond().try_into().ok();
            run.period_doubt = doubt(&period, &interval, &zone, now);
            if let Some(next) = period.at(interval.end, &zone).filter(|_| run.expect.is_none()) {
                run.expect = Some(next.end.duration_since(next.start).unsigned_abs());
                run.next_period_ends_ms = next.end.as_millisecond().try_into().ok();
            }
            (interval.id.clone(), period.kept_for(&interval))
        }
        _ if args.again && !matches!(args.lock.supersede, Some(Some(_))) => {
            return Err(
                ExitKind::Usage.error("--again would have no effect; add --once or --once-per, or --supersede=N")
            );
        }
        _ if args.attempts.is_some() || args.once_name.is_some() => {
            let option = if args.attempts.is_some() { "--attempts" } else { "--once-name" };
            return Err(ExitKind::Usage.error(format!("{option} would have no effect; add --once or --once-per")));
        }
        _ => return Ok(()),
    };
    if args.lock.shared || run.has_permits {
        let option = if args.once.is_some() { "--once" } else { "--once-per" };
        let kind = if args.lock.shared { "--shared" } else { "--permits" };
        return Err(ExitKind::Usage
            .error(format!("{option} needs an exclusive lock, or several could start together; omit {kind}")));
    }
    let parse = |text: &str| text.parse().ok().filter(|attempts| *attempts > 0);
    let why = "is not a number of starts; give 1 or more, or omit the option for no limit";
    let attempts = sources.get("attempts", args.attempts.as_ref()).map(|given| given.parse(parse, why));
    let name = |given| name_or_id(&given, LONGEST_NAME, "a name, such as backup");
    run.once_name = sources.get("once-name", args.once_name.as_ref()).map(name).transpose()?;
    if Schedule::parse(&id).is_ok() {
        warnings.push(
            "the ID of --once is a cron expression, so the job runs once and never again; write --once-per".into(),
        );
    }
    run.once = Some(Once { id, keep, attempts: attempts.transpose()?, again: args.again });
    Ok(())
}

/// Why the scheduler may have meant the next period. It follows "not run, but".
fn doubt(period: &Period, interval: &Interval, zone: &TimeZone, now: Timestamp) -> Option<String> {
    if interval.is_about_to_end(now) {
        let left = short(interval.end.duration_since(now).unsigned_abs());
        return Some(format!(
            "the next period was only {left} away (if the scheduler meant that, set this host's clock)"
        ));
    }
    if let Some(Zone { source, rules: Some(rules) }) = Zone::of_variable("CRON_TZ")
        && period.at(now, &rules).is_some_and(|other| other.id != interval.id)
    {
        return Some(format!("it is another period in {source} (set TZ to the scheduler's zone)"));
    }
    let has_changed = |it: &Zone| it.rules.as_ref().is_some_and(|rules| interval.is_over_for(rules, zone, now));
    let source = Zone::of_schedulers().find(has_changed)?.source;
    let advice = match period {
        Period::Fixed(secs) => format!("{} follows the local clock", local_form(*secs)),
        _ => "set TZ to the scheduler's zone".into(),
    };
    Some(format!("the offset of the zone {source} has changed, so this may be the next scheduled run ({advice})"))
}

fn local_form(secs: u64) -> String {
    match (secs / 3600, secs % 3600) {
        (24, 0) => "--once-per day".into(),
        (168, 0) => "--once-per week".into(),
        (hours @ 1.., 0) if 24 % hours == 0 => format!("--once-per '0 */{hours} * * *'"),
        _ => "--once-per with a cron expression".into(),
    }
}

fn name_or_id(given: &Setting<'_>, longest: usize, wanted: &str) -> Result<String, Error> {
    let text = given.utf8()?;
    if text.is_empty() {
        return Err(given.error(&format!("is empty, perhaps because a variable is unset; give {wanted}")));
    }
    if text.len() > longest {
        return Err(given.error(&format!("has {} bytes; give at most {longest}, or a hash", text.len())));
    }
    if let Some(what) = unseen(text) {
        return Err(given.error(&format!("{what}; remove it")));
    }
    Ok(text.into())
}

fn id(given: &Setting<'_>) -> Result<String, Error> {
    let text = name_or_id(given, LONGEST_ID, "an ID, such as a commit")?;
    // As an ID it would make the job run once and never again.
    if let Some(period) = mistaken_period(&text) {
        return Err(given.error(&format!("`{text}` names a period; write --once-per {period}, or give another ID")));
    }
    Ok(text)
}

/// The period that an ID looks like. A longer number before the unit could be an abbreviated commit.
fn mistaken_period(id: &str) -> Option<String> {
    let name = adverb(id).map_or_else(|| id.to_lowercase(), Into::into);
    let is_short_number = |text: &str| (1..=3).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_duration = id.strip_suffix(['s', 'm', 'h', 'd', 'w']).is_some_and(is_short_number);
    (is_duration || named_period(&name).is_some()).then_some(name)
}

fn named_period(text: &str) -> Option<Period> {
    match text {
        "hour" => Some(Period::Fixed(3600)),
        "day" => Some(Period::Day),
        "week" => Some(Period::Week),
        "month" => Some(Period::Month),
        _ => None,
    }
}

/// The period that a word of cron or systemd stands for.
fn adverb(text: &str) -> Option<&'static str> {
    match text.trim_start_matches('@').to_lowercase().as_str() {
        "hourly" => Some("hour"),
        "daily" => Some("day"),
        "weekly" => Some("week"),
        "monthly" => Some("month"),
        _ => None,
    }
}

fn period(given: &Setting<'_>) -> Result<Period, Error> {
    let text = given.utf8()?;
    let refuse = |why: &str| Err(given.error(&format!("`{}` {why}", shown(text, 40))));
    // A crontab may have tabs between its fields.
    let words: Vec<_> = text.split([' ', '\t']).filter(|word| !word.is_empty()).collect();
    if words.len() > 2 && humantime::parse_duration(&text.to_lowercase()).is_err() {
        given.check_length(LONGEST_ID)?;
        let schedule =
            unseen(&words.join(" ")).map_or_else(|| Schedule::parse(text), |what| Err(format!("{what}; remove it")));
        return schedule.map_or_else(|why| refuse(&why), |schedule| Ok(Period::Cron(Box::new(schedule))));
    }
    given.checked(LONGEST_ID)?;
    if let Some(period) = named_period(adverb(text).unwrap_or(&text.to_lowercase())) {
        return Ok(period);
    }
    if !text.starts_with(|c: char| c.is_ascii_digit() || c == '.') || text.contains(':') {
        return refuse(
            "is not a period; give hour, day, week, month, a duration such as 10m, or a cron expression in quotes",
        );
    }
    // humantime would take it for 30.44 days.
    if has_capital_m(text) || text.to_lowercase().contains("month") {
        return refuse("counts months, which differ in length; give month, or m for minutes");
    }
    let length = given.duration(&FIXED_PERIOD)?;
    if length.subsec_nanos() > 0 {
        return refuse("has a fraction of a second; give whole seconds");
    }
    Ok(Period::Fixed(length.as_secs()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parsed(text: &str) -> Result<Period, Error> {
        period(&Setting::from_cli("--once-per", &text))
    }

    #[test]
    fn a_period_may_be_spelled_in_several_ways() {
        assert_eq!(
            ["hour", "1h", "60m", "3600", "@hourly"].map(|text| parsed(text).unwrap()),
            [const { Period::Fixed(3600) }; 5]
        );
        assert_eq!(["day", "Day", "daily"].map(|text| parsed(text).unwrap()), [const { Period::Day }; 3]);
        assert_eq!(parsed("1 Hour 30 Min"), Ok(Period::Fixed(5400)));
        assert_eq!(parsed("1d"), Ok(Period::Fixed(86_400)));
    }

    proptest! {
        #[test]
        fn any_text_is_a_period_or_a_usage_error(text in prop_oneof![".{0,20}", "[0-9.]{1,22}[a-zA-Z]{0,6}"]) {
            match parsed(&text) {
                Ok(Period::Fixed(secs)) => prop_assert!(FIXED_PERIOD.contains(&Duration::from_secs(secs))),
                Ok(period) => prop_assert!(period.at(Timestamp::UNIX_EPOCH, &TimeZone::UTC).is_some()),
                Err(error) => prop_assert!(error.code == ExitKind::Usage && error.to_string().contains(';')),
            }
        }

        #[test]
        fn an_id_is_taken_verbatim_or_refused(text in "(?s).{0,80}") {
            if let Ok(id) = id(&Setting::from_cli("--once", &text)) {
                prop_assert!(id == text && (1..=LONGEST_ID).contains(&id.len()) && !id.contains(char::is_control));
            }
        }
    }
}
