//! The results of a search among records or logs.

use crate::key::Key;
use crate::store::{KeyStatus, Listed, glob};

/// The result for `key`, if it matches.
pub(super) fn selected(pattern: Option<&str>, key: &str, status: KeyStatus) -> Option<Listed> {
    let key = Key::parse(key).ok().filter(|_| glob::selects(pattern, key))?;
    Some(Listed { key, look: status })
}

/// The result for a damaged file whose `name` does not tell its key, which may therefore match any pattern.
pub(super) fn of_unknown_key(name: &str, why: String) -> Option<Listed> {
    selected(None, name, KeyStatus::damaged(why))
}
