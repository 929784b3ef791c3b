//! The periods of `--once-per`, as people write them.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use super::duration::has_capital_m;
use super::given::Given;
use crate::child::Program;
use crate::cli::RunArgs;
use crate::exit::Error;
use crate::job::once::{KEPT_FOR, LONGEST_ID};
use crate::job::schedule::cron::Schedule;
use crate::job::schedule::period::Period;
use crate::text::{shown, unseen};

/// The valid lengths of a fixed period. A `--once` record must be kept for two periods, which sets the maximum.
const FIXED_PERIOD: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(KEPT_FOR.as_secs() / 2);

/// Returns the period that a `--once` ID looks like, such as `day` or `10m`. An ID with over three digits, such as
/// `1234d`, does not count: it could be an abbreviated commit.
pub(super) fn mistaken_period(id: &str) -> Option<String> {
    let name =
        shorthand(id).filter(|_| !id.eq_ignore_ascii_case("@weekly")).map_or_else(|| id.to_lowercase(), Into::into);
    let is_short_number = |text: &str| (1..=3).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_duration = id.strip_suffix(['s', 'm', 'h', 'd', 'w']).is_some_and(is_short_number);
    (is_duration || name == "@weekly" || named_period(&name).is_some()).then_some(name)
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

/// Maps a cron or systemd shorthand, such as `@daily`, to the name of its period.
fn shorthand(text: &str) -> Option<&'static str> {
    match text.trim_start_matches('@').to_lowercase().as_str() {
        "hourly" => Some("hour"),
        "daily" => Some("day"),
        "weekly" => Some("week"),
        "monthly" => Some("month"),
        _ => None,
    }
}

pub(super) fn period(given: &Given<'_>) -> Result<Period, Error> {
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
    // `@weekly` is not `week`: cron's week begins on Sunday, a day before the ISO week.
    let is_crons_week = text.eq_ignore_ascii_case("@weekly");
    if let Some(period) = named_period(shorthand(text).unwrap_or(&text.to_lowercase()))
        && !is_crons_week
    {
        return Ok(period);
    }
    if text.eq_ignore_ascii_case("@midnight") {
        return Ok(Period::Day);
    }
    if let Ok(schedule) = Schedule::parse(text) {
        return Ok(Period::Cron(Box::new(schedule)));
    }
    if !text.starts_with(|c: char| c.is_ascii_digit() || c == '.') || text.contains(':') {
        return refuse(
            "is not a period; give hour, day, week, month, a duration such as 10m, or a cron expression in quotes",
        );
    }
    // Reject durations in months, which humantime would count as 30.44 days.
    if has_capital_m(text) || text.to_lowercase().contains("month") {
        return refuse("counts months, which differ in length; give month, or m for minutes");
    }
    let length = length(given, &FIXED_PERIOD)?;
    if length.subsec_nanos() > 0 {
        return refuse("has a fraction of a second; give whole seconds");
    }
    Ok(Period::Fixed(length.as_secs()))
}

/// Parses a duration. If the value may be the start of an unquoted cron expression, the error suggests quotes.
pub(super) fn length(given: &Given<'_>, range: &RangeInclusive<Duration>) -> Result<Duration, Error> {
    let may_be_unquoted = given.is_from_cli() && is_minute_field(given.utf8()?);
    given.duration(range).map_err(|error| {
        if may_be_unquoted { error.code.error(format!("{error}; {}", quoting_advice(&given.name))) } else { error }
    })
}

/// Fails if the command is really the rest of an unquoted cron expression. Check this before logging the run, or the
/// log would show a job whose period is the minute field, read as seconds.
pub(super) fn check_quoted(args: &RunArgs) -> Result<(), Error> {
    let options = [("--once-per", &args.once_per), ("--expect", &args.expect)];
    let option = options.into_iter().find(|(_, value)| value.as_deref().is_some_and(is_minute_field));
    let (Some((option, _)), [hour, _day, _month, _weekday, _program, ..]) = (option, &args.command[..]) else {
        return Ok(());
    };
    let text = hour.to_string_lossy();
    // A file name may be the hour field too, because the shell expands an unquoted `*`.
    let may_be_hour = is_minute_field(&text) || !text.contains('/') && Path::new(hour).exists();
    match Program::find(args.command.clone()) {
        Err(error) if may_be_hour => {
            let advice = quoting_advice(option);
            Err(error
                .code
                .error(format!("`{}` is taken for the command, but is not a program; {advice}", shown(&text, 40))))
        }
        _ => Ok(()),
    }
}

fn is_minute_field(text: &str) -> bool {
    Schedule::parse(&format!("{text} * * * *")).is_ok()
}

fn quoting_advice(option: &str) -> String {
    format!("put a cron expression in quotes, as in {option} '30 2 * * *'")
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use jiff::tz::TimeZone;
    use proptest::prelude::*;

    use super::*;
    use crate::exit::ExitKind;

    fn parsed(text: &str) -> Result<Period, Error> {
        period(&Given::from_cli("--once-per", &text))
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
    }
}
