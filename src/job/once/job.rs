//! The identity of a job: its keys, its name and, as a hint, its command.

use std::fmt;

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::{LONGEST_ID, OnceRecord};
use crate::claim::ClaimId;
use crate::job::is_default;
use crate::key::Key;
use crate::text::{cut, shown};

/// The longest `--name`, and the most that is kept of a program's name, in bytes.
pub(crate) const LONGEST_NAME: usize = 64;
/// The program whose run only marks an ID as done.
pub(crate) const MARK: &str = "true";
/// The format version of a [`JobNote`]. Later versions may only add fields.
const FORMAT: u8 = 1;
/// The separators in a stored ID. Each begins with a tab, which no ID or name can contain.
const BEFORE_NAME: &str = "\tname=";
const BEFORE_KEYS: &str = "\tkeys=";

/// The parts of the ID under which a record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredId<'a> {
    pub(crate) id: &'a str,
    pub(crate) name: Option<&'a str>,
    /// The digest of the job's keys. It is present only if a job with other keys uses the same ID on this key.
    pub(crate) keys: Option<&'a str>,
}

impl<'a> StoredId<'a> {
    pub(crate) fn parse(text: &'a str) -> Self {
        let split = |text: &'a str, separator| {
            text.split_once(separator).map_or((text, None), |(rest, part)| (rest, Some(part)))
        };
        let (rest, keys) = split(text, BEFORE_KEYS);
        let (id, name) = split(rest, BEFORE_NAME);
        Self { id, name, keys }
    }

    /// Formats the ID for messages: `v7`, or `v7 of prune`.
    pub(crate) fn shown(self) -> String {
        let name = self.name.map(|name| format!(" of {}", shown(name, LONGEST_NAME)));
        shown(self.id, LONGEST_ID) + &name.unwrap_or_default()
    }
}

impl fmt::Display for StoredId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.id)?;
        self.name.iter().try_for_each(|name| write!(f, "{BEFORE_NAME}{name}"))?;
        self.keys.iter().try_for_each(|keys| write!(f, "{BEFORE_KEYS}{keys}"))
    }
}

/// The part of a record that describes the job and the attempt that wrote it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobNote {
    pub(super) v: u8,
    /// A digest of the job's keys.
    pub(crate) keys: String,
    pub(crate) key_count: usize,
    /// The program's name.
    pub(crate) cmd: String,
    /// A checksum of the program's path and arguments, short because they may be secret.
    pub(super) args: u16,
    /// The `round`, `attempts` and `done` of the record that the run read before writing this one. With them, the store
    /// rejects an attempt whose run has missed a newer record.
    pub(crate) after: (u32, u32, bool),
    /// The enclosing claim that the attempt adopted, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) under: Option<ClaimId>,
    /// When the `--once-per` period begins, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) begins_ms: Option<u64>,
    /// When the `--once-per` period ends, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ends_ms: Option<u64>,
    /// The checksum of the command line without the current date and time, if it contains them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) timeless: Option<u16>,
    /// A checksum of the job's cron expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schedule: Option<u16>,
    /// How the job writes this record's key, on a store that accepts several spellings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) spelling: Option<String>,
    /// The `--attempts` of the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) most_attempts: Option<u32>,
    /// With `--once`, a checksum of the arguments that a retry would leave as they are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) words: Option<u16>,
    /// Whether the closed period stays owed, since the store had no record of it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) owed: bool,
    /// The period whose missed run this one makes up. In a closed record, the next period does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) former: Option<FormerPeriod>,
}

/// A period of the line that a job had before an edit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerPeriod {
    /// The stored ID.
    pub(super) id: String,
    pub(super) begins_ms: u64,
    pub(super) ends_ms: u64,
}

/// Whether a record belongs to the same job as a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JobMatch {
    Same,
    /// The record has the same program as the run but other arguments, or names no job.
    Unsure,
    Other,
}

impl JobNote {
    /// Describes a job for its `--once` records. `keys` must be sorted.
    pub(crate) fn new(keys: &[Key], cmd: &str, args: &[&[u8]], begins_ms: Option<u64>) -> Self {
        Self {
            v: FORMAT,
            keys: keys_digest(keys),
            key_count: keys.len(),
            cmd: cut(cmd, LONGEST_NAME).into(),
            args: checksum(args.iter().copied()),
            after: (0, 0, false),
            under: None,
            begins_ms,
            ends_ms: None,
            timeless: None,
            schedule: None,
            spelling: None,
            most_attempts: None,
            words: None,
            owed: false,
            former: None,
        }
    }

    /// Compares this job with the job that wrote `record`. For a job with a `--name`, the command is ignored.
    pub(super) fn match_record(&self, record: &OnceRecord) -> JobMatch {
        let Some(other) = &record.job else { return JobMatch::Unsure };
        let is_named = StoredId::parse(&record.id).name.is_some();
        if other.keys != self.keys || !is_named && other.cmd != self.cmd {
            JobMatch::Other
        } else if is_named || self.has_command_of(record) {
            JobMatch::Same
        } else {
            JobMatch::Unsure
        }
    }

    /// Whether this job's command line has written `record`, apart from the date and time in it.
    pub(super) fn has_command_of(&self, record: &OnceRecord) -> bool {
        record.job.as_ref().is_some_and(|other| {
            other.cmd == self.cmd
                && (other.args == self.args || other.timeless.is_some() && other.timeless == self.timeless)
        })
    }

    /// The job that has done `record`, if that has no name and another command line.
    pub(super) fn other_command<'a>(&self, record: &'a OnceRecord) -> Option<&'a Self> {
        let other = record.job.as_ref().filter(|other| record.done && !self.is_mark() && !other.is_mark())?;
        (self.match_record(record) != JobMatch::Same && other.args != self.args).then_some(other)
    }

    /// The checksum of the command line, without the date and time.
    pub(in crate::job) fn line_checksum(&self) -> u16 {
        self.timeless.unwrap_or(self.args)
    }

    /// Whether the command only marks an ID as done.
    pub(super) fn is_mark(&self) -> bool {
        self.cmd == MARK
    }
}

/// The hexadecimal digest of the sorted `keys`, as stored in [`JobNote::keys`].
pub(crate) fn keys_digest<'a>(keys: impl IntoIterator<Item = &'a Key>) -> String {
    format!("{:016x}", u64::from_be_bytes(digest(keys.into_iter().map(|key| key.as_str().as_bytes()))))
}

pub(in crate::job) fn checksum<'a>(words: impl Iterator<Item = &'a [u8]>) -> u16 {
    let [high, low, ..] = digest(words);
    u16::from_be_bytes([high, low])
}

/// The first 8 bytes of the SHA-256 of `words`, each terminated by a NUL.
pub(crate) fn digest<'a>(words: impl Iterator<Item = &'a [u8]>) -> [u8; 8] {
    let mut context = Context::new(&SHA256);
    for word in words {
        context.update(word);
        context.update(&[0]);
    }
    context.finish().as_ref().first_chunk().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::option;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ids_and_digests_keep_their_stored_form() {
        let note = JobNote::new(&["db", "s3"].map(|key| Key::parse(key).unwrap()), "save", &[b"-v"], None);
        let id = StoredId { id: "v7", name: Some("web"), keys: Some(&note.keys) };
        assert_eq!((id.to_string(), note.args), ("v7\tname=web\tkeys=7b457d6403f4f4a9".into(), 0x86e5));
    }

    proptest! {
        #[test]
        fn a_stored_id_reads_back(
            id in "(name=|keys=|\\PC){1,9}",
            name in option::of("(name=|keys=|\\PC){1,9}"),
            keys in option::of("[0-9a-f]{16}"),
        ) {
            let stored = StoredId { id: &id, name: name.as_deref(), keys: keys.as_deref() };
            let text = stored.to_string();
            prop_assert_eq!(StoredId::parse(&text), stored);
        }
    }
}
