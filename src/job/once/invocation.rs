//! The context of a run with `--once`: its start time, its schedule, and the warnings about its options.

use std::cell::LazyCell;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

use super::ambiguity::Ambiguity;
use super::edit::Cadence;
use super::job::{JobNote, checksum};
use super::words::Words;
use crate::job::schedule::period::Interval;

/// Common `date` formats for timestamps in a command line. Each format is listed before any format that is a part of
/// it.
const CLOCK_FORMS: [&str; 9] = ["%s", "%F", "%Y%m%d", "%T", "%H-%M-%S", "%H%M%S", "%R", "%H-%M", "%H%M"];
/// The `date` formats for a part of the date or time. They are too short to be told from another number or word.
const CLOCK_PARTS: [&str; 9] = ["%H", "%I", "%M", "%d", "%j", "%u", "%w", "%a", "%A"];
/// How many seconds before rlock's start the shell may have expanded a `$(date)` in the command line.
const LONGEST_LAUNCH_SECS: i64 = 2;

/// Whether `word` has as many digits as the shortest of [`CLOCK_FORMS`].
pub(crate) fn may_have_clock(word: &[u8]) -> bool {
    word.iter().filter(|byte| byte.is_ascii_digit()).count() >= "HHMM".len()
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Invocation {
    /// The wall clock at rlock's start.
    pub(crate) now: Timestamp,
    pub(crate) zone: TimeZone,
    /// The schedule of `--once-per`; `None` with `--once`.
    pub(crate) cadence: Option<Cadence>,
    pub(crate) ambiguities: Vec<Ambiguity>,
    /// The directory that `TMPDIR` names.
    pub(crate) temp_dir: String,
}

impl JobNote {
    /// Adds the end of the run's period, its schedule, and the checksums of the lasting parts of its command line `args`.
    pub(crate) fn on(self, invocation: &Invocation, args: &[&[u8]]) -> Self {
        Self {
            words: invocation.cadence.is_none().then(|| Words::of(args, &invocation.temp_dir).checksum()),
            timeless: invocation.timeless(args),
            ends_ms: invocation.cadence.as_ref().and_then(Cadence::ends_ms),
            schedule: invocation.cadence.as_ref().and_then(Cadence::checksum),
            ..self
        }
    }
}

impl Invocation {
    /// A checksum of the command line `args`, without the present date and time.
    pub(crate) fn command_checksum(&self, args: &[&[u8]]) -> u16 {
        self.timeless(args).unwrap_or_else(|| checksum(args.iter().copied()))
    }

    /// A checksum of the lasting words in `args`; `None` if no argument may change from run to run.
    pub(crate) fn words_checksum(&self, args: &[&[u8]]) -> Option<u16> {
        let words = Words::of(args, &self.temp_dir);
        words.has_others.then(|| words.checksum())
    }

    /// A checksum of the parts of the present date or time that `args` may have, as in `backup-$(date +%H).tar`.
    pub(crate) fn clock_parts(&self, args: &[&[u8]]) -> Option<u16> {
        let given = || args.iter().map(|arg| String::from_utf8_lossy(arg).into()).collect();
        let words: Vec<String> = self.without_clock(args).unwrap_or_else(given);
        let readings = self.readings(&CLOCK_PARTS);

        let numbers = words.iter().flat_map(|word| word.split(|it: char| !it.is_ascii_digit()));
        let names = words.iter().flat_map(|word| word.split(|it: char| !it.is_alphabetic()));
        let parts: Vec<_> = numbers.chain(names).filter(|part| readings.iter().any(|it| it == part)).collect();
        (!parts.is_empty()).then(|| checksum(parts.into_iter().map(str::as_bytes)))
    }

    /// Whether the `id` of `--once` names a period that is over.
    pub(crate) fn is_backfill(&self, id: &str) -> bool {
        self.cadence.is_none() && Interval::named(id, &self.zone).is_some_and(|period| period.end <= self.now)
    }

    /// Whether the `id` of `--once` names a period that has not begun.
    pub(crate) fn is_ahead(&self, id: &str) -> bool {
        self.cadence.is_none() && Interval::named(id, &self.zone).is_some_and(|period| period.start > self.now)
    }

    fn timeless(&self, args: &[&[u8]]) -> Option<u16> {
        self.without_clock(args).map(|words| checksum(words.iter().map(String::as_bytes)))
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.now.as_millisecond().try_into().unwrap_or_default()
    }

    /// Returns `args` with each occurrence of the current date or time replaced by NUL; `None` if there is no
    /// occurrence.
    fn without_clock(&self, args: &[&[u8]]) -> Option<Vec<String>> {
        let given: Vec<String> = args.iter().map(|arg| String::from_utf8_lossy(arg).into()).collect();
        let readings = LazyCell::new(|| self.readings(&CLOCK_FORMS));
        let mut words = given.clone();
        for word in words.iter_mut().filter(|word| may_have_clock(word.as_bytes())) {
            for reading in readings.iter() {
                if word.contains(reading) {
                    *word = word.replace(reading, "\0");
                }
            }
        }
        (words != given).then_some(words)
    }

    /// What `date` may have printed in these `forms` just before rlock's start, in local time or in UTC.
    fn readings(&self, forms: &[&str]) -> Vec<String> {
        let instants =
            (0..=LONGEST_LAUNCH_SECS).filter_map(|secs| self.now.checked_sub(SignedDuration::from_secs(secs)).ok());
        let times: Vec<_> = instants
            .flat_map(|at| [self.zone.clone(), TimeZone::UTC].map(|zone| ZonedDateTime::new(at, zone)))
            .collect();
        forms.iter().flat_map(|form| times.iter().map(move |time| time.strftime(form).to_string())).collect()
    }
}
