//! The names of records: `log/KEY`, `once/KEY.PART` and `supersede/KEY`. No I/O.
//!
//! A key is escaped to the characters that every store takes in one part of a path, so `job:a` becomes `job_3Aa`.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::key::Key;
use crate::text::decode;

pub(super) const LOG: &str = "log";
pub(super) const ONCE: &str = "once";
pub(super) const SUPERSEDE: &str = "supersede";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

/// The name of a record below the store's root for records, or the start of such names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordName {
    pub(crate) folder: &'static str,
    pub(crate) leaf: String,
}

impl RecordName {
    /// The log of the key with this text, and the start of those of all keys that begin with it.
    pub(super) fn log(key: &str) -> Self {
        Self { folder: LOG, leaf: escaped(key) }
    }

    /// The start of the names of a key's records of `--once`.
    pub(super) fn once(key: &str) -> Self {
        Self { folder: ONCE, leaf: escaped(key) + "." }
    }

    /// The record of a key's superseding claims.
    pub(super) fn succession(key: &str) -> Self {
        Self { folder: SUPERSEDE, leaf: escaped(key) }
    }

    /// Another record in the same folder.
    pub(super) fn sibling(&self, leaf: String) -> Self {
        Self { folder: self.folder, leaf }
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

/// The key whose log has this leaf.
pub(super) fn key_of(leaf: &str) -> Option<Key> {
    let key = Key::parse(&decode(&leaf.replace('_', "%"))?).ok()?;
    (escaped(key.as_str()) == leaf).then_some(key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_keep_their_stored_form() {
        assert_eq!(RecordName::log("job:a/b_c-ü.").to_string(), "log/job_3Aa_2Fb_5Fc-_C3_BC_2E");
        assert_eq!(RecordName::once("job").to_string(), "once/job.");
    }

    proptest! {
        #[test]
        fn a_leaf_is_plain_reads_back_and_keeps_the_start_of_its_key(start in "[^{}\\pC]{0,9}", end in "[a._%/]{1,9}") {
            let key = start.clone() + &end;
            let leaf = RecordName::log(&key).leaf;
            prop_assert!(leaf.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)));
            prop_assert!(leaf.starts_with(&RecordName::log(&start).leaf));
            prop_assert_eq!(key_of(&leaf), Key::parse(&key).ok());
        }

        #[test]
        fn no_two_leaves_name_one_key(leaf in "[a_3A%.]{0,8}") {
            prop_assert!(key_of(&leaf).is_none_or(|key| RecordName::log(key.as_str()).leaf == leaf));
        }
    }
}
