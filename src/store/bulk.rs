//! Reads of many keys in few requests. They only save time: a key that they do not yield is read alone, and only that
//! read says what is wrong.

use super::StoreResult;
use crate::key::Key;

/// The most keys that are read together.
pub(crate) const MOST_KEYS: usize = 64;

/// A value for each of several keys, in their order; `None` for one that must be read alone.
pub(crate) type BulkValues<T> = Vec<Option<T>>;

/// Each key with what `read` has yielded for it. A single key is always read alone.
pub(super) fn attempt<T>(keys: &[Key], read: impl FnOnce() -> StoreResult<BulkValues<T>>) -> Vec<(&Key, Option<T>)> {
    let values = if keys.len() > 1 { read().ok() } else { None };
    let mut values = values.filter(|values| values.len() == keys.len()).into_iter().flatten();
    keys.iter().map(|key| (key, values.next().flatten())).collect()
}
