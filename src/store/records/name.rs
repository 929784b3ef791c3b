//! The names of records. No I/O.
//!
//! | name | content |
//! |---|---|
//! | `log2/KEY/head`, `log2/KEY/iHASH` | the head of a log, and what has been appended to it |
//! | `log2-parts/KEY/STREAM-NUMBER` | its older entries |
//! | `log/KEY` | a log of version 1 |
//! | `once/KEY.PART`, `supersede/KEY` | the IDs of `--once`, and the superseding claims |
//! | `state/clock`, `state/sweep` | the confirmed time, and where the next sweep begins |
//!
//! A key is escaped to the characters that every store takes in one part of a path, so `job:a` becomes `job_3Aa`.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::key::Key;
use crate::text::decode;

pub(super) const LOG: &str = "log2";
const PARTS: &str = "log2-parts";
pub(super) const OLD_LOG: &str = "log";
pub(super) const ONCE: &str = "once";
pub(super) const SUPERSEDE: &str = "supersede";
/// The name of a log's compacted summary within the log's folder. It sorts before the appended
/// records, so it is read first.
pub(super) const HEAD: &str = "head";
pub(super) const ITEM: char = 'i';
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

/// A record's name relative to the store's root for records, or a prefix of record names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordName {
    pub(crate) folder: String,
    pub(crate) leaf: String,
}

impl RecordName {
    /// Returns the name of the record of `key` in `folder`. A prefix of keys gives a prefix of names.
    pub(super) fn of_key(folder: &str, key: &str) -> Self {
        Self { folder: folder.into(), leaf: escaped(key) }
    }

    /// Returns the name of a record in a key's log. An empty `leaf` gives the prefix of the whole log.
    pub(super) fn in_log(key: &str, leaf: &str) -> Self {
        Self { folder: format!("{LOG}/{}", escaped(key)), leaf: leaf.into() }
    }

    /// Returns the name of a part that holds a key's older log entries. An empty `leaf` gives the prefix of all parts.
    pub(super) fn in_parts(key: &str, leaf: &str) -> Self {
        Self { folder: format!("{PARTS}/{}", escaped(key)), leaf: leaf.into() }
    }

    /// Returns the name prefix of a key's `--once` records.
    pub(super) fn once(key: &str) -> Self {
        Self { folder: ONCE.into(), leaf: escaped(key) + "." }
    }

    pub(super) fn state(leaf: &str) -> Self {
        Self { folder: "state".into(), leaf: leaf.into() }
    }

    /// Another record in the same folder.
    pub(crate) fn sibling(&self, leaf: String) -> Self {
        Self { folder: self.folder.clone(), leaf }
    }

    /// Whether the record is in a per-key subfolder, such as `log2/KEY`.
    pub(crate) fn is_nested(&self) -> bool {
        self.folder.contains('/')
    }
}

impl fmt::Display for RecordName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.folder, self.leaf)
    }
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string().replace('%', "_")
}

/// Unescapes the last component of a record's name into its key. Returns `None` if no key is escaped that way.
pub(super) fn key_of(leaf: &str) -> Option<Key> {
    let leaf = leaf.strip_suffix('/').unwrap_or(leaf);
    let key = Key::parse(&decode(&leaf.replace('_', "%"))?).ok()?;
    (escaped(key.as_str()) == leaf).then_some(key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_keep_their_stored_form() {
        assert_eq!(RecordName::of_key(OLD_LOG, "job:a/b_c-ü.").to_string(), "log/job_3Aa_2Fb_5Fc-_C3_BC_2E");
        assert_eq!(RecordName::in_log("job:a", HEAD).to_string(), "log2/job_3Aa/head");
        assert_eq!(RecordName::once("job").to_string(), "once/job.");
    }

    proptest! {
        #[test]
        fn a_leaf_is_plain_reads_back_and_keeps_the_start_of_its_key(start in "[^{}\\pC]{0,9}", end in "[a._%/]{1,9}") {
            let key = start.clone() + &end;
            let leaf = RecordName::of_key(LOG, &key).leaf;
            prop_assert!(leaf.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)));
            prop_assert!(leaf.starts_with(&RecordName::of_key(LOG, &start).leaf));
            prop_assert_eq!(key_of(&leaf), Key::parse(&key).ok());
        }

        #[test]
        fn no_two_leaves_name_one_key(leaf in "[a_3A%.]{0,8}") {
            prop_assert!(key_of(&leaf).is_none_or(|key| RecordName::of_key(LOG, key.as_str()).leaf == leaf));
        }
    }
}
