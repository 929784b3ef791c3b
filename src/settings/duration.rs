//! Durations as people type them: units (`30s`, `1m30s`) or bare seconds with a fraction (`30`, `0.5`).

use std::ops::RangeInclusive;
use std::time::Duration;

use humantime::DurationError::{self, NumberOverflow};

use crate::text::{abridged, stray};

/// The maximum number of characters of a value that an error quotes.
pub(super) const MOST_SHOWN: usize = 60;
/// A leap year, the longest wait. It covers `1y` and `12months`, which are both read as over 365 days.
pub(super) const YEAR: Duration = Duration::from_secs(366 * 24 * 60 * 60);

/// Parses a duration within `range`. The error follows the option's name in a message, and states the range.
pub(super) fn parse(text: &str, range: &RangeInclusive<Duration>) -> Result<Duration, String> {
    let accepted = || format!("from {} to {}", exact(*range.start()), exact(*range.end()));
    let shown = abridged(text, MOST_SHOWN);
    if !text.trim().is_empty()
        && let Some(what) = stray(text)
    {
        return Err(format!("`{shown}` {what}; remove it, and give a duration {}", accepted()));
    }
    match read(&text.to_lowercase()) {
        Ok(_) if has_capital_m(text) => {
            let may_be_months = read(&as_months(text)).is_ok_and(|value| range.contains(&value));
            let or = if may_be_months { format!(", or {} for months", as_months(&shown)) } else { String::new() };
            Err(format!("`{shown}` could mean minutes or months; write {} for minutes{or}", shown.to_lowercase()))
        }
        Ok(value) if range.contains(&value) => Ok(value),
        Ok(_) | Err(NumberOverflow) => Err(format!("`{shown}` is out of range; give a duration {}", accepted())),
        Err(_) => Err(format!("`{shown}` is not a duration; give one {}, as in 90, 0.5, 30s or 1m30s", accepted())),
    }
}

/// Like [`parse`], but reads `M` as months, which are plausible for the age of log entries.
pub(super) fn parse_age(text: &str, range: &RangeInclusive<Duration>) -> Result<Duration, String> {
    match read(text) {
        Ok(value) if range.contains(&value) && stray(text).is_none() => Ok(value),
        _ => parse(text, range),
    }
}

/// The warning about an age that [`parse_age`] has read as months.
pub(super) fn months_warning(text: &str) -> Option<String> {
    let shown = abridged(text, MOST_SHOWN);
    let advice = format!("write {} to silence this, or {} for minutes", as_months(&shown), shown.to_lowercase());
    has_capital_m(text).then(|| format!("`{shown}` is read as months; {advice}"))
}

/// Whether `text` uses the unit `M`. humantime and systemd read it as months, but most people mean minutes.
pub(super) fn has_capital_m(text: &str) -> bool {
    text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M")
}

fn as_months(text: &str) -> String {
    text.replace('M', "months").to_lowercase()
}

/// Reads bare seconds, truncated to nanoseconds, and leaves everything else to humantime.
fn read(text: &str) -> Result<Duration, DurationError> {
    // Reject a space between digits: humantime would read `1 30s` as `130s`.
    let is_digit = |c: char| c.is_ascii_digit();
    let words: Vec<_> = text.split_whitespace().collect();
    if words.windows(2).any(|pair| pair[0].ends_with(is_digit) && pair[1].starts_with(is_digit)) {
        return Err(DurationError::InvalidCharacter(0));
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if matches!(text, "" | ".") || !whole.bytes().chain(fraction.bytes()).all(|b| b.is_ascii_digit()) {
        return humantime::parse_duration(text);
    }
    let nanos = format!("{fraction:0<9}")[..9].parse().unwrap_or_default();
    Ok(Duration::new(format!("0{whole}").parse().map_err(|_| NumberOverflow)?, nanos))
}

/// Formats a bound as a user would type it: `24h`, not `1day`, and `366d`.
fn exact(duration: Duration) -> String {
    let hours = duration.as_secs() / 3600;
    if hours > 0 && duration == Duration::from_secs(hours * 3600) {
        return if hours > 24 && hours.is_multiple_of(24) { format!("{}d", hours / 24) } else { format!("{hours}h") };
    }
    humantime::format_duration(duration).to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::timing;

    proptest! {
        #[test]
        fn durations_round_trip(secs in 0..YEAR.as_secs(), nanos in 0..1_000_000_000_u32) {
            let time = Duration::new(secs, nanos);
            for text in [humantime::format_duration(time).to_string(), format!("{secs}.{nanos:09}")] {
                prop_assert_eq!(parse(&text, &ANY), Ok(time), "{}", text);
            }
        }

        #[test]
        fn any_text_parses_or_is_explained(text in prop_oneof![".{0,20}", "[0-9.]{0,25}", "[0-9]{1,22}[a-zµHMS]{0,6} ?[0-9]{0,3}[a-zM]?"]) {
            match parse(&text, &TTL) {
                Ok(time) => prop_assert!(TTL.contains(&time)),
                Err(why) => {
                    let is_named = why.starts_with(&format!("`{text}` "));
                    let advice = if has_capital_m(&text) && why.contains("months") { "for minutes" } else { "from 2s to 24h" };
                    prop_assert!(is_named && why.contains(advice), "{}", why);
                }
            }
        }
    }

    const TTL: RangeInclusive<Duration> = timing::LEAST_TTL..=timing::GREATEST_TTL;
    const ANY: RangeInclusive<Duration> = Duration::ZERO..=YEAR;

    #[test]
    fn units_and_bare_seconds_are_read() {
        for (text, ms) in [
            ("30s", 30_000),
            ("1m30s", 90_000),
            ("1m 30s", 90_000),
            ("2h", 7_200_000),
            ("2H", 7_200_000),
            ("30S", 30_000),
            ("5 MIN", 300_000),
            ("500MS", 500),
            ("500ms", 500),
            ("30", 30_000),
            ("0.5", 500),
            (".5", 500),
            ("7.", 7000),
            ("0", 0),
            ("0s", 0),
            ("1.0000000000000000001", 1000),
        ] {
            assert_eq!(parse(text, &ANY), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn a_limit_of_a_year_takes_a_year_however_it_is_written() {
        for text in ["1y", "1year", "12months", "52w", "365d", "366d"] {
            assert!(parse(text, &ANY).is_ok(), "{text}");
        }
        assert!(parse_age("2y", &crate::settings::table::AGE).is_ok() && parse("367d", &ANY).is_err());
    }

    #[test]
    fn a_ttl_out_of_range_is_refused_with_the_range() {
        for text in ["0", "500us", "1month", "99999999999999999999s", "99999999999999999999", "1.999", "86401", "25h"] {
            let why = parse(text, &TTL).unwrap_err();
            assert!(why.contains("out of range; give a duration from 2s to 24h"), "{text}: {why}");
        }
        assert_eq!(parse("2", &TTL), Ok(timing::LEAST_TTL));
        assert_eq!(parse("24h", &TTL), Ok(timing::GREATEST_TTL));
    }

    #[test]
    fn a_capital_m_is_refused_with_the_readings_that_are_in_range() {
        let advice = |text, range| parse(text, range).unwrap_err().split_once("; ").unwrap().1.to_owned();
        assert_eq!(advice("5M", &ANY), "write 5m for minutes, or 5months for months");
        assert_eq!(advice("5M", &TTL), "write 5m for minutes");
        assert_eq!(advice("1H30M", &ANY), "write 1h30m for minutes");
    }

    #[test]
    fn an_age_keeps_only_the_months_that_were_accepted_before() {
        assert_eq!(parse_age("5M", &ANY), parse("5months", &ANY));
        assert!(months_warning("5M").is_some() && months_warning("5MIN").is_none());
        assert_eq!(parse_age("1H5M", &ANY), parse("1H5M", &ANY));
        assert!(parse_age("1H5M", &ANY).is_err());
    }

    #[test]
    fn surrounding_whitespace_is_named() {
        for (text, what) in [
            ("1m ", "ends in a space"),
            (" 1m", "begins with a space"),
            ("30\n", "ends in a newline"),
            ("5\r", "ends in a carriage return"),
        ] {
            let why = parse(text, &TTL).unwrap_err();
            assert!(why.starts_with(&format!("`{text}` {what}")) && why.contains("from 2s to 24h"), "{text}: {why}");
        }
    }

    #[test]
    fn nonsense_is_refused_with_the_range() {
        for text in [
            "",
            " ",
            "x",
            "-1",
            "-1s",
            "1e3",
            "1.2.3",
            ".",
            "..",
            "inf",
            "NaN",
            "30 seconds ago",
            "0x10",
            "+5",
            "1 30s",
        ] {
            let why = parse(text, &TTL).unwrap_err();
            assert!(why.contains("not a duration") && why.contains("from 2s to 24h"), "{text}: {why}");
        }
    }
}
