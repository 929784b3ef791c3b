//! What narrows a report beyond the one pattern and the age that the released forms of `Monitor` have room for.

use std::iter;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::given::Given;
use super::monitoring::{self, is_meant_as_date};
use super::zone::Zone;
use crate::cli::{MonitorArgs, TaskArgs, TransferArgs};
use crate::clock::ms;
use crate::exit::Error;
use crate::store::glob;

/// How far in the future `--since` may be. The store's clock may be ahead of this host's.
const MOST_AHEAD: Duration = Duration::from_secs(60 * 60);

/// The further patterns, and a date in place of an age.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    more_patterns: Vec<String>,
    date_ms: Option<u64>,
}

impl Filter {
    /// `now` is the wall clock.
    pub(super) fn of(task: &TaskArgs, now: Duration) -> Result<Self, Error> {
        use MonitorArgs::{History, Metrics, Stats, Status};
        let (more, since) = match task {
            TaskArgs::Monitor(Status { more_patterns, .. } | Metrics { more_patterns, .. }) => {
                (&more_patterns[..], None)
            }
            TaskArgs::Monitor(Stats { more_patterns, since, .. }) => (&more_patterns[..], since.as_ref()),
            TaskArgs::Monitor(History { since, .. }) => (&[][..], since.as_ref()),
            TaskArgs::Transfer(TransferArgs::Export { patterns }) => (patterns.get(1..).unwrap_or_default(), None),
            _ => return Ok(Self::default()),
        };
        let more_patterns = more.iter().filter_map(|pattern| monitoring::glob(Some(pattern)).transpose());
        let date = since.filter(|text| is_meant_as_date(text)).map(|text| Given::from_cli("--since", text));
        Ok(Self {
            more_patterns: more_patterns.collect::<Result<_, _>>()?,
            date_ms: date.map(|date| date_ms(&date, &Zone::local().or_fixed_at(now), now)).transpose()?,
        })
    }

    pub(crate) fn has_several_patterns(&self) -> bool {
        !self.more_patterns.is_empty()
    }

    /// The `first` pattern, and those after it.
    pub(crate) fn patterns<'a>(&'a self, first: Option<&'a str>) -> impl Iterator<Item = Option<&'a str>> {
        iter::once(first).chain(self.more_patterns.iter().map(|pattern| Some(pattern.as_str())))
    }

    /// Whether one of [`Self::patterns`] matches `key`.
    pub(crate) fn selects(&self, first: Option<&str>, key: &str) -> bool {
        self.patterns(first).any(|pattern| glob::selects(pattern, key))
    }

    /// Where `--since` begins, if it is a date or this `age`, and the store's clock shows `now_ms`.
    pub(crate) fn since_ms(&self, age: Option<Duration>, now_ms: u64) -> u64 {
        self.date_ms.or(age.map(|age| now_ms.saturating_sub(ms(age)))).unwrap_or(0)
    }
}

/// A time that occurs twice is the earlier one.
fn date_ms(given: &Given<'_>, zone: &TimeZone, now: Duration) -> Result<u64, Error> {
    let local = |text: &str| zone.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    let why = "is not a date; write 2026-12-29, '2026-12-29 14:05:09' or 2026-12-29T13:05:09Z";
    let instant = given.parse(|text| text.parse::<Timestamp>().ok().or_else(|| local(text)), why)?;
    let date_ms = u64::try_from(instant.as_millisecond()).unwrap_or(0);
    if date_ms > ms(now + MOST_AHEAD) {
        return Err(given.error(&format!("`{}` is in the future; give an earlier date", given.shown())));
    }
    Ok(date_ms)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::text::instant;

    /// In 2033.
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
            ("1900-01-01", "1970-01-01T00:00:00"),
        ] {
            assert_eq!(in_berlin(text), Ok(format!("{utc}.000Z")), "{text}");
        }
        for text in ["2026-02-30", "29/12/2026", "14:05", "2026-12"] {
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
        fn any_text_is_read_or_explained(text in "[0-9]{4}-[01][0-9]-[0-3][0-9]([ T][0-9:.Z+-]{0,14})?|.{0,20}") {
            prop_assert!(in_berlin(&text).err().is_none_or(|why| why.starts_with("--since `")));
        }
    }
}
