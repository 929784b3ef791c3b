//! The value of `--since`: an age or a date, in the forms that journalctl takes.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;

use super::given::Given;
use super::table::AGE;
use super::zone::Zone;
use crate::clock::ms;
use crate::exit::Error;

/// How far in the future `--since` may be. The store's clock may be ahead of this host's.
const MOST_AHEAD: Duration = Duration::from_secs(60 * 60);
const WORDS: [&str; 4] = ["now", "today", "yesterday", "tomorrow"];

/// The oldest time that a report covers.
#[derive(Clone, Copy, Debug)]
pub enum Since {
    /// The whole log.
    Ever,
    /// This long before the store's present time.
    Age(Duration),
    /// This time, in milliseconds since 1970.
    Date(u64),
}

impl Since {
    /// Reads the value of `--since`. `now` is the wall clock.
    pub(super) fn parse(text: Option<&String>, now: Duration, warnings: &mut Vec<String>) -> Result<Self, Error> {
        match text {
            None => Ok(Self::Ever),
            Some(text) if is_meant_as_date(text) => {
                date_ms(&Given::from_cli("--since", text), &Zone::local().or_utc("dates", warnings), now)
                    .map(Self::Date)
            }
            Some(text) => age(text).map(Self::Age),
        }
    }

    /// The time in milliseconds since 1970, on a store whose clock shows `now_ms`.
    pub(crate) fn at_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Ever => 0,
            Self::Age(age) => now_ms.saturating_sub(ms(age)),
            Self::Date(date_ms) => date_ms,
        }
    }
}

/// Whether a `--since` value looks like a date or a time, rather than an age such as `1h`.
pub(super) fn is_meant_as_date(text: &str) -> bool {
    let is_numeric = text.starts_with(|first: char| first.is_ascii_digit()) && text.contains(['-', '/', ':']);
    is_numeric || text.starts_with('@') || WORDS.iter().any(|word| text.to_lowercase().starts_with(word))
}

/// Reads `1h`, `-1h` or `1h ago`.
fn age(text: &str) -> Result<Duration, Error> {
    let unsigned = text.strip_prefix('-').filter(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    let length = unsigned.or(text.strip_suffix(" ago")).unwrap_or(text);
    let age = Given::from_cli("--since", &length).age(&AGE);
    age.map_err(|error| error.code.error(format!("{error}, or a date such as 2026-12-29")))
}

/// Parses a `--since` date into milliseconds since 1970. `now` is the wall clock.
fn date_ms(given: &Given<'_>, zone: &TimeZone, now: Duration) -> Result<u64, Error> {
    let why = "is not a date; write 2026-12-29, '2026-12-29 14:05:09', 2026-12-29T13:05:09Z, 14:05 or yesterday";
    let date = given.parse(|text| parse_date(text, zone, Timestamp::UNIX_EPOCH.checked_add(now).ok()?), why)?;
    let date_ms = u64::try_from(date.as_millisecond()).unwrap_or(0);
    if date_ms > ms(now + MOST_AHEAD) {
        return Err(given.error(&format!("`{}` is in the future; give an earlier date", given.shown())));
    }
    Ok(date_ms)
}

/// Parses a date or time in `zone`. A date alone means midnight, and a time alone means today. If a clock change
/// repeats the time, the earlier instant is used.
fn parse_date(text: &str, zone: &TimeZone, now: Timestamp) -> Option<Timestamp> {
    if let Some(seconds) = text.strip_prefix('@') {
        return Timestamp::from_second(seconds.parse().ok()?).ok();
    }
    if let Ok(with_offset) = text.parse() {
        return Some(with_offset);
    }
    let (text, zone) = text.strip_suffix(" UTC").map_or((text, zone.clone()), |rest| (rest, TimeZone::UTC));
    let today = zone.to_datetime(now).date();
    let time = || ["%H:%M", "%H:%M:%S"].iter().find_map(|form| Time::strptime(form, text).ok());
    let local: DateTime = match text.to_lowercase().as_str() {
        "now" => return Some(now),
        "today" => today.into(),
        "yesterday" => today.yesterday().ok()?.into(),
        "tomorrow" => today.tomorrow().ok()?.into(),
        _ => text.parse().ok().or_else(|| Some(today.to_datetime(time()?)))?,
    };
    zone.to_timestamp(local).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::text::instant;

    /// The current time in these tests: 2033-05-18T03:33:20Z.
    const NOW: Duration = Duration::from_secs(2_000_000_000);

    fn in_berlin(text: &str) -> Result<String, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        date_ms(&Given::from_cli("--since", &text), &zone, NOW).map(instant).map_err(|error| error.to_string())
    }

    #[test]
    fn a_date_is_local_unless_it_has_an_offset() {
        for (text, utc) in [
            ("2026-12-29", "2026-12-28T23:00:00"),
            ("2026-07-01 14:05", "2026-07-01T12:05:00"),
            ("2026-12-29 14:05:09", "2026-12-29T13:05:09"),
            ("2026-12-29T14:05:09-03:00", "2026-12-29T17:05:09"),
            ("2026-10-25 02:30", "2026-10-25T00:30:00"),
            ("now", "2033-05-18T03:33:20"),
            ("Today", "2033-05-17T22:00:00"),
            ("yesterday", "2033-05-16T22:00:00"),
            ("yesterday UTC", "2033-05-17T00:00:00"),
            ("03:00", "2033-05-18T01:00:00"),
            ("3:00:09", "2033-05-18T01:00:09"),
            ("@60", "1970-01-01T00:01:00"),
            ("1900-01-01", "1970-01-01T00:00:00"),
        ] {
            assert_eq!(in_berlin(text), Ok(format!("{utc}.000Z")), "{text}");
        }
        for text in ["2026-02-30", "29/12/2026", "25:05", "2026-12", "@", "todays"] {
            assert!(is_meant_as_date(text) && in_berlin(text).unwrap_err().contains("write 2026-12-29"), "{text}");
        }
        assert!(in_berlin("2062-12-29").unwrap_err().contains("in the future"));
    }

    proptest! {
        #[test]
        fn an_instant_reads_back_as_it_is_printed(at_ms in 0..ms(NOW)) {
            let text = instant(at_ms);
            prop_assert!(is_meant_as_date(&text));
            prop_assert_eq!(in_berlin(&text), Ok(text.clone()));
        }

        #[test]
        fn any_text_is_read_or_explained(text in "[0-9]{4}-[01][0-9]-[0-3][0-9]([ T][0-9:.Z+-]{0,14})?|@?[0-9:-]{1,22}( UTC)?|.{0,20}") {
            prop_assert!(in_berlin(&text).err().is_none_or(|why| why.starts_with("--since `")));
        }
    }
}
