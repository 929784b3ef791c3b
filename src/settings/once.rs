//! Resolves `--once` and `--once-per`, and the options that go with them.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::duration::has_capital_m;
use super::sources::Setting;
use crate::cli::RunArgs;
use crate::exit::{Error, ExitKind};
use crate::once::period::Period;
use crate::once::{KEPT_FOR, LONGEST_ID, Once};
use crate::sys;
use crate::text::{shown, unseen};

/// A record is kept for two periods.
const FIXED_PERIOD: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(KEPT_FOR.as_secs() / 2);

/// `started` is the wall clock at rlock's start.
pub(super) fn once(args: &RunArgs, started: Duration) -> Result<Option<Once>, Error> {
    let (id, keep) = match (&args.once, &args.once_per) {
        (Some(text), _) => (id(&Setting::from_cli("--once", text))?, Duration::ZERO),
        (_, Some(text)) => {
            let period = period(&Setting::from_cli("--once-per", text))?;
            let now_secs = started.as_secs();
            (period.id(now_secs, sys::utc_offset(now_secs)), period.longest() * 2)
        }
        _ if args.again && !matches!(args.lock.supersede, Some(Some(_))) => {
            return Err(
                ExitKind::Usage.error("--again would have no effect; add --once or --once-per, or --supersede=N")
            );
        }
        _ if args.attempts.is_some() => {
            return Err(ExitKind::Usage.error("--attempts would have no effect; add --once or --once-per"));
        }
        _ => return Ok(None),
    };
    if args.lock.shared || args.lock.permits.is_some() {
        let option = if args.once.is_some() { "--once" } else { "--once-per" };
        let kind = if args.lock.shared { "--shared" } else { "--permits" };
        return Err(ExitKind::Usage
            .error(format!("{option} needs an exclusive lock, or several could start together; omit {kind}")));
    }
    let parse = |text: &str| text.parse().ok().filter(|attempts| *attempts > 0);
    let why = "is not a number of starts; give 1 or more, or omit the option for no limit";
    let attempts = args.attempts.as_ref().map(|text| Setting::from_cli("--attempts", text).parse(parse, why));
    Ok(Some(Once { id, keep, attempts: attempts.transpose()?, again: args.again }))
}

fn id(given: &Setting<'_>) -> Result<String, Error> {
    let text = given.utf8()?;
    if text.is_empty() {
        return Err(given.error("is empty, perhaps because a variable is unset; give an ID, such as a commit"));
    }
    if text.len() > LONGEST_ID {
        return Err(given.error(&format!("has {} bytes; give at most {LONGEST_ID}, or a hash", text.len())));
    }
    if let Some(what) = unseen(text) {
        return Err(given.error(&format!("{what}; remove it")));
    }
    // As an ID it would make the job run once and never again.
    if let Some(period) = mistaken_period(text) {
        return Err(given.error(&format!("`{text}` names a period; write --once-per {period}, or give another ID")));
    }
    Ok(text.into())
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
    given.checked(LONGEST_ID)?;
    if let Some(period) = named_period(adverb(text).unwrap_or(&text.to_lowercase())) {
        return Ok(period);
    }
    let refuse = |why: &str| Err(given.error(&format!("`{}` {why}", shown(text, 40))));
    if !text.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return refuse("is not a period; give hour, day, week, month, or a duration such as 10m");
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
            [Period::Fixed(3600); 5]
        );
        assert_eq!(["day", "Day", "daily"].map(|text| parsed(text).unwrap()), [Period::Day; 3]);
        assert_eq!(parsed("1d"), Ok(Period::Fixed(86_400)));
    }

    proptest! {
        #[test]
        fn any_text_is_a_period_or_a_usage_error(text in prop_oneof![".{0,20}", "[0-9.]{1,22}[a-zA-Z]{0,6}"]) {
            match parsed(&text) {
                Ok(period) => prop_assert!(FIXED_PERIOD.contains(&period.longest())),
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
