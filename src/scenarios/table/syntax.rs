//! Parses the text of scenarios.

use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};

use crate::clock::ms;
use crate::run::simulated::CommandEnd;
use crate::scenarios::fleet::{Behaviour, Fate};

#[derive(Clone)]
pub(super) struct ScenarioLine {
    pub(super) number: usize,
    pub(super) text: String,
}

pub(super) struct Scenario {
    pub(super) title: String,
    /// The lines, with each `repeat` written out.
    pub(super) lines: Vec<ScenarioLine>,
}

pub(super) fn scenarios(text: &str) -> Vec<Scenario> {
    let mut scenarios = Vec::<Scenario>::new();
    // The count of the open `repeat`, and the index of its first line.
    let mut repeat = None;

    for (number, text) in (1..).zip(text.lines().map(str::trim)) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        if let Some(title) = text.strip_prefix("== ") {
            assert!(repeat.is_none(), "line {number}: a `repeat` has no `end`");
            scenarios.push(Scenario { title: title.into(), lines: Vec::new() });
            continue;
        }

        let lines = &mut scenarios.last_mut().expect("a title before the first line").lines;
        if let Some(count) = text.strip_prefix("repeat ") {
            let outer = repeat.replace((count.parse::<u32>().unwrap(), lines.len()));
            assert!(outer.is_none(), "line {number}: `repeat` does not nest");
        } else if text == "end" {
            let (count, first) = repeat.take().unwrap_or_else(|| panic!("line {number}: an `end` has no `repeat`"));
            let body = lines.split_off(first);
            for round in 1..=count {
                lines.push(ScenarioLine { number, text: format!("let i = {round}") });
                lines.extend(body.iter().cloned());
            }
        } else {
            lines.push(ScenarioLine { number, text: text.into() });
        }
    }
    assert!(repeat.is_none(), "the last `repeat` has no `end`");
    scenarios
}

/// Splits off the first word.
pub(super) fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// Splits a command line into words, as a shell does that knows only single quotes.
pub(super) fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    for character in line.chars() {
        match character {
            '\'' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(String::new()),
            _ => words.last_mut().unwrap().push(character),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

pub(super) fn duration_ms(text: &str) -> Result<u64, String> {
    humantime::parse_duration(text).map(ms).map_err(|error| format!("`{text}` is no duration: {error}"))
}

/// Parses `+DUR` or `-DUR`.
pub(super) fn shift_ms(text: &str) -> Result<i64, String> {
    match text.strip_prefix('-') {
        Some(back) => Ok(-duration_ms(back)?.cast_signed()),
        None => Ok(duration_ms(text.trim_start_matches('+'))?.cast_signed()),
    }
}

pub(super) fn timestamp(at_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(at_ms.cast_signed()).unwrap()
}

/// Splits off the time at the start of `line`, in milliseconds since 1970. Without one, that is `now_ms`.
pub(super) fn time(line: &str, now_ms: u64) -> Result<(u64, &str), String> {
    let (first, rest) = first_word(line);
    if let Some(duration) = first.strip_prefix('+') {
        return Ok((now_ms + duration_ms(duration)?, rest));
    }
    if !first.starts_with(|first: char| first.is_ascii_digit()) {
        return Ok((now_ms, line));
    }

    let now = TimeZone::UTC.to_datetime(timestamp(now_ms));
    let invalid = |error: jiff::Error| error.to_string();
    let (at, rest) = if first.contains(':') {
        let today = now.date().to_datetime(first.parse::<Time>().map_err(invalid)?);
        (if today < now { today + 1.day() } else { today }, rest)
    } else {
        let date = if first.len() == "03-15".len() { format!("{}-{first}", now.year()) } else { first.into() };
        let (time, rest) = first_word(rest);
        (date.parse::<Date>().map_err(invalid)?.to_datetime(time.parse().map_err(invalid)?), rest)
    };
    if at < now {
        return Err(format!("it is already {now}"));
    }
    Ok((TimeZone::UTC.to_timestamp(at).map_err(invalid)?.as_millisecond().unsigned_abs(), rest))
}

/// Parses what stands between the braces of a call.
pub(super) fn behaviour(text: &str) -> Result<Behaviour, String> {
    let mut behaviour = Behaviour::default();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        match first_word(part) {
            ("exit", code) => {
                let code = code.parse().map_err(|_| format!("`{code}` is no exit code"))?;
                behaviour.fate = Fate::Ends(CommandEnd::Code(code));
            }
            ("stopped", "") => behaviour.fate = Fate::Ends(CommandEnd::Stopped),
            ("killed", "") => behaviour.fate = Fate::Killed,
            ("not", "found") => behaviour.fate = Fate::NotFound,
            ("stderr", text) => behaviour.stderr = Some(text.into()),
            ("empties", file) => behaviour.emptied_file = Some(file.into()),
            ("takes", duration) => behaviour.takes_ms = Some(duration_ms(duration)?),
            ("hangs", "") => behaviour.takes_ms = None,
            ("delayed", duration) => behaviour.delayed_ms = duration_ms(duration)?,
            ("step", "") => behaviour.is_step = true,
            ("background", "") => behaviour.has_background = true,
            _ => return Err(format!("`{part}` is no behaviour")),
        }
    }
    Ok(behaviour)
}

/// Splits an expectation such as `skipped: was done` into its outcome and its text.
pub(super) fn outcome_and_text(expected: &str) -> (&str, Option<&str>) {
    expected.split_once(": ").map_or((expected, None), |(outcome, text)| (outcome, Some(text)))
}

/// Whether a line of `output` contains `pattern`, in which `...` stands for any text.
pub(super) fn contains(output: &str, pattern: &str) -> bool {
    output
        .lines()
        .any(|line| pattern.split("...").try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some())
}
