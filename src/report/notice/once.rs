//! The notices of `--once`. Each follows the name of its key.

use super::Level;
use crate::once::{LONGEST_ID, OnceRecord};
use crate::store::StoreError;
use crate::text::{instant, shown};

/// Something about the ID of a run.
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum OnceNotice<'a> {
    AlreadyDone(&'a OnceRecord),
    NoAttemptsLeft(&'a OnceRecord),
    NotRecorded { id: &'a str, why: NotRecorded<'a> },
}

/// Why a command that exited with 0 has no success on record.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum NotRecorded<'a> {
    Stopped,
    NotHeld,
    Overtaken,
    Unconfirmed(&'a StoreError),
}

impl OnceNotice<'_> {
    pub(super) fn level(&self) -> Level {
        match self {
            Self::AlreadyDone(_) => Level::Verbose,
            Self::NoAttemptsLeft(_) => Level::Busy,
            Self::NotRecorded { .. } => Level::Always,
        }
    }

    pub(super) fn text(&self) -> String {
        let ticked = |id: &str| format!("`{}`", shown(id, LONGEST_ID));
        let when = |record: &OnceRecord| format!("on {} at {}", shown(&record.host, 64), instant(record.at_ms));
        match *self {
            Self::AlreadyDone(record) => {
                format!("{} was done {}; not run (--again runs it anyway)", ticked(&record.id), when(record))
            }
            Self::NoAttemptsLeft(record) => format!(
                "{} has no success after {} attempt{}, the last {}; not run (--attempts; --again runs it anyway)",
                ticked(&record.id),
                record.attempts,
                if record.attempts == 1 { "" } else { "s" },
                when(record)
            ),
            Self::NotRecorded { id, why } => {
                format!("the command exited with 0, but {} {}; it may run again", ticked(id), why.text())
            }
        }
    }
}

impl NotRecorded<'_> {
    fn text(self) -> String {
        let why = match self {
            Self::Stopped => "it was told to stop",
            Self::NotHeld => "its lock was not held to the end",
            Self::Overtaken => "another attempt has begun meanwhile",
            Self::Unconfirmed(error) => return format!("is not known to be recorded as done ({error})"),
        };
        format!("is not recorded as done, since {why}")
    }
}
