//! The value of `--expect`: a duration, or a cron expression.

use std::time::Duration;

use super::duration::YEAR;
use super::given::Given;
use super::period::{length, period};
use crate::exit::Error;
use crate::job::once::LONGEST_ID;
use crate::job::schedule::cron::Schedule;
use crate::job::schedule::period::Period;

pub(super) enum Expected {
    Every(Duration),
    At(Period),
}

pub(super) fn parse(given: &Given<'_>) -> Result<Expected, Error> {
    let text = given.utf8()?.trim_start();
    let is_cron = text.split_whitespace().count() > 2 && humantime::parse_duration(&text.to_lowercase()).is_err();
    // Try cron first: `period` would read a nickname such as `@daily` as a calendar period.
    if let Ok(schedule) = Schedule::parse(text) {
        given.check_length(LONGEST_ID)?;
        return Ok(Expected::At(Period::Cron(Box::new(schedule))));
    }
    if is_cron || text.starts_with(|first: char| first == '@' || first.is_ascii_alphabetic()) {
        return period(given).map(Expected::At);
    }
    length(given, &(Duration::from_secs(1)..=YEAR)).map(Expected::Every)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::exit::ExitKind;

    proptest! {
        #[test]
        fn any_text_is_expected_or_a_usage_error(text in prop_oneof![".{0,20}", r"([-*/,0-9hm@]{1,3} ?){1,6}"]) {
            if let Err(error) = parse(&Given::from_cli("--expect", &text)) {
                prop_assert!(error.code == ExitKind::Usage && !error.to_string().contains('\n'));
            }
        }
    }
}
