//! An option's value as text, with its source for error messages.

use std::env;
use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::duration;
use crate::exit::{Error, ExitKind};
use crate::file::STDOUT;
use crate::text::{LONGEST_PATH, abridged, without_wrapping, wrapping};

/// Reads the variable of the option `name` as true or false; `None` if it is unset or empty.
pub(super) fn switch_in_environment(name: &str) -> Result<Option<bool>, Error> {
    let value = env::var_os(variable(name)).unwrap_or_default().to_string_lossy().into_owned();
    let value = without_wrapping(&value);
    if value.is_empty() {
        return Ok(None);
    }
    let switch = |text: &str| match text.to_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    };
    Given::global(name, &value, true).parse(switch, "is not a switch; write true or false").map(Some)
}

fn variable(option: &str) -> String {
    format!("RLOCK_{}", option.to_uppercase().replace('-', "_"))
}

/// An unparsed value from the command line, the environment or the config file.
pub(super) struct Given<'a> {
    pub(super) text: &'a OsStr,
    /// How errors refer to the value: by option, by variable, or by file and line.
    pub(super) name: String,
    /// The exit code if the value is invalid: 64 on the command line, otherwise 78.
    pub(super) code: ExitKind,
}

impl<'a> Given<'a> {
    /// A value from the command line.
    pub(super) fn from_cli(name: &str, text: &'a impl AsRef<OsStr>) -> Self {
        Self { text: text.as_ref(), name: name.into(), code: ExitKind::Usage }
    }

    /// Wraps the value of the global option `name`, which clap may have taken from the matching `RLOCK_*` variable.
    pub(super) fn global(name: &str, text: &'a impl AsRef<OsStr>, from_environment: bool) -> Self {
        if from_environment {
            return Self { text: text.as_ref(), name: variable(name), code: ExitKind::Config };
        }
        Self::from_cli(&format!("--{name}"), text)
    }

    pub(super) fn is_from_cli(&self) -> bool {
        self.code == ExitKind::Usage
    }

    pub(super) fn error(&self, why: &str) -> Error {
        self.code.error(format!("{} {why}", self.name))
    }

    /// Rejects blanks or quotes around a URL or path, which would name something that the user did not intend, and a
    /// value of more than `most` bytes.
    pub(super) fn checked(&self, most: usize) -> Result<&'a OsStr, Error> {
        self.check_length(most)?;
        wrapping(&self.text.to_string_lossy()).map_or(Ok(self.text), |what| Err(self.error(&(what + "; remove it"))))
    }

    pub(super) fn check_length(&self, most: usize) -> Result<(), Error> {
        let length = self.text.len();
        if length > most { Err(self.error(&format!("has {length} bytes; give at most {most}"))) } else { Ok(()) }
    }

    /// Parses the value as the path of an output file, or [`STDOUT`].
    pub(super) fn output_path(&self) -> Result<PathBuf, Error> {
        let why = match self.checked(LONGEST_PATH)?.as_encoded_bytes() {
            [] => "is empty; give a file",
            [b'~', b'/', ..] => "begins with a `~` that no shell has expanded; write the whole path",
            [b'f', b'd', b':', ..] => "names a descriptor, which only --report takes; give a file",
            _ => return Ok(self.text.into()),
        };
        Err(self.error(why))
    }

    /// Parses the value as the path of an input file. Rejects `-`.
    pub(super) fn input_path(&self) -> Result<PathBuf, Error> {
        if self.text == STDOUT {
            return Err(self.error("is `-`, but cannot use stdin or stdout; give a file, or ./- for one of that name"));
        }
        self.output_path()
    }

    pub(super) fn utf8(&self) -> Result<&'a str, Error> {
        self.text.to_str().ok_or_else(|| self.error("is not valid UTF-8; write it in UTF-8"))
    }

    /// Returns the value, shortened for a message.
    pub(super) fn shown(&self) -> String {
        abridged(&self.text.to_string_lossy(), duration::MOST_SHOWN)
    }

    /// Applies `parse`; on failure, the error quotes the value and continues with `why`.
    pub(super) fn parse<T>(&self, parse: impl Fn(&str) -> Option<T>, why: &str) -> Result<T, Error> {
        parse(self.utf8()?).ok_or_else(|| self.error(&format!("`{}` {why}", self.shown())))
    }

    pub(super) fn duration(&self, range: &RangeInclusive<Duration>) -> Result<Duration, Error> {
        duration::parse(self.utf8()?, range).map_err(|why| self.error(&why))
    }

    pub(super) fn up_to(&self, most: Duration) -> Result<Duration, Error> {
        self.duration(&(Duration::ZERO..=most))
    }

    /// Like [`Self::duration`], but `M` means months.
    pub(super) fn age(&self, range: &RangeInclusive<Duration>) -> Result<Duration, Error> {
        duration::parse_age(self.utf8()?, range).map_err(|why| self.error(&why))
    }

    /// Parses a duration of up to a year. Returns `None`, meaning no limit, for one of the `endless` words.
    pub(super) fn limit(&self, endless: &[&str]) -> Result<Option<Duration>, Error> {
        if endless.iter().any(|word| self.text.eq_ignore_ascii_case(word)) {
            return Ok(None);
        }
        self.up_to(duration::YEAR).map(Some)
    }
}
