//! Parsers for option values that need more than a range check.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::ValueEnum as _;

use super::ReportTarget;
use super::given::Given;
use crate::claim::Limit;
use crate::cli::OnLostArg;
use crate::exit::Error;
use crate::file::STDOUT;
use crate::job::MOST_ENTRIES;
use crate::job::once::job::LONGEST_NAME;
use crate::key::Key;
use crate::signal;
use crate::store::doctor::CHECKS;
use crate::text::{LONGEST_PATH, shown, unseen};

/// Parses `--wait`; `None` means no limit. `never` is rejected, because it could also mean "do not wait".
pub(super) fn wait(given: &Given<'_>) -> Result<Option<Duration>, Error> {
    given.limit(&["forever", "infinity", "inf"])
}

/// Parses a time limit such as `--max-runtime`. Zero disables it, as in timeout(1).
pub(super) fn bound(given: &Given<'_>) -> Result<Option<Duration>, Error> {
    Ok(given.limit(&["never", "forever", "infinity", "inf"])?.filter(|bound| !bound.is_zero()))
}

pub(super) fn count(given: &Given<'_>) -> Result<usize, Error> {
    given.parse(|text| text.parse().ok(), "is not a count; give 0, 1, 2, …")
}

pub(super) fn replicas(given: &Given<'_>) -> Result<u32, Error> {
    given.parse(|text| text.parse().ok(), "is not a number of replicas; give 0, 1, 2, …")
}

pub(super) fn entries(given: &Given<'_>) -> Result<usize, Error> {
    let parse = |text: &str| text.parse().ok().filter(|entries| *entries <= MOST_ENTRIES);
    given.parse(parse, &format!("is not a number of entries; give 0 to {MOST_ENTRIES}"))
}

pub(super) fn attempts(given: &Given<'_>) -> Result<u32, Error> {
    let parse = |text: &str| text.parse().ok().filter(|attempts| *attempts > 0);
    given.parse(parse, "is not a number of starts; give 1 or more, or omit the option for no limit")
}

pub(super) fn permits(given: &Given<'_>) -> Result<Limit, Error> {
    let parse = |text: &str| text.parse().ok().filter(|permits| *permits > 0).map(Limit::of);
    given.parse(parse, "is not a number of holders; give 1 or more, or --shared for any number")
}

pub(super) fn exit_code(given: &Given<'_>) -> Result<u8, Error> {
    given.parse(|text| text.parse().ok(), "is not an exit code; give 0 to 255")
}

/// Parses exit codes and ranges, separated by commas or, as in systemd's `SuccessExitStatus`, by spaces.
pub(super) fn exit_codes(given: &Given<'_>) -> Result<Vec<u8>, Error> {
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        Some(first.parse::<u8>().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
    };
    let parse = |text: &str| {
        let ranges: Option<Vec<_>> = text.replace(',', " ").split_whitespace().map(range).collect();
        Some(ranges?.into_iter().flatten().collect())
    };
    given.parse(parse, "is not a list of exit codes; give numbers from 0 to 255, as in 24 or 1,3 or 100-127")
}

pub(super) fn signal(given: &Given<'_>) -> Result<i32, Error> {
    given.parse(signal::parse, "is not a signal; give a name or a number, as in TERM or 15")
}

pub(super) fn on_lost(given: &Given<'_>) -> Result<OnLostArg, Error> {
    given.parse(|text| OnLostArg::from_str(text, true).ok(), "is unknown; give terminate, pause, kill or warn")
}

pub(super) fn job_name(given: &Given<'_>) -> Result<String, Error> {
    name_or_id(given, LONGEST_NAME)
}

pub(super) fn name_or_id(given: &Given<'_>, longest: usize) -> Result<String, Error> {
    let text = given.utf8()?;
    // On the command line, a variable may be behind an empty value or a blank. The run refuses those, and logs that.
    let checked = if given.is_from_cli() { text.trim_matches(' ') } else { text };
    if text.is_empty() && !given.is_from_cli() {
        return Err(given.error("is empty; give a name, such as backup"));
    }
    if text.len() > longest {
        return Err(given.error(&format!("has {} bytes; give at most {longest}, or a hash", text.len())));
    }
    if let Some(what) = unseen(checked) {
        return Err(given.error(&format!("{what}; remove it")));
    }
    Ok(text.into())
}

pub(super) fn report(given: &Given<'_>) -> Result<ReportTarget, Error> {
    let why = match given.text.to_str().and_then(|text| text.strip_prefix("fd:")).map(str::parse) {
        None if given.text.is_empty() => "is empty; give a file or fd:N",
        None if given.text == STDOUT => return Ok(ReportTarget::Fd(libc::STDOUT_FILENO)),
        None => return given.output_path().map(ReportTarget::File),
        Some(Ok(fd @ 3..)) => return Ok(ReportTarget::Fd(fd)),
        Some(Ok(fd @ 0..=2)) => &format!(
            "fd:{fd} belongs to the command; write - to share its stdout, or open another: --report fd:3 3>>FILE"
        ),
        Some(_) => {
            given.checked(LONGEST_PATH)?;
            &format!("{} is not a descriptor; give fd:3 or higher", given.shown())
        }
    };
    Err(given.error(why))
}

pub(super) fn checks(given: &Given<'_>) -> Result<Vec<String>, Error> {
    let names = given.utf8()?.split(',').map(str::trim).filter(|name| !name.is_empty());
    let known = |name: &str| {
        let unknown = || format!("`{}` is no check; give any of {}", shown(name, 40), CHECKS.replace(' ', ","));
        CHECKS.split(' ').find(|known| *known == name).map(Into::into).ok_or_else(|| given.error(&unknown()))
    };
    names.map(known).collect()
}

pub(super) fn keys(names: &[OsString]) -> Result<Vec<Key>, Error> {
    names.iter().map(|argument| key(argument)).collect()
}

pub(super) fn key(argument: &OsStr) -> Result<Key, Error> {
    let given = Given::from_cli("the key", &argument);
    let text = given.utf8()?;
    let name = if text.is_empty() { String::new() } else { format!("`{}` ", shown(text, 40)) };
    Key::parse(text).map_err(|why| given.error(&format!("{name}{why}")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn exit_codes_read_back(codes: Vec<u8>, between in ", ?| ") {
            let text = codes.iter().map(u8::to_string).collect::<Vec<_>>().join(&between);
            prop_assert_eq!(exit_codes(&Given::from_cli("--success-codes", &text)), Ok(codes));
        }

        #[test]
        fn a_range_has_both_of_its_ends(one: u8, other: u8) {
            let codes = one.min(other)..=one.max(other);
            let text = format!("{}-{}", codes.start(), codes.end());
            prop_assert_eq!(exit_codes(&Given::from_cli("--success-codes", &text)), Ok(codes.collect()));
        }

        #[test]
        fn one_word_that_is_no_exit_code_refuses_the_list(word in "-[0-9]|[3-9][0-9]{2,20}|[5-9]-[0-4]|[0-9]-|1-2-3|1-256|[A-Za-z.]{1,5}") {
            let error = exit_codes(&Given::from_cli("--success-codes", &format!("1,{word}"))).unwrap_err();
            prop_assert!(error.to_string().contains("from 0 to 255"));
        }
    }
}
