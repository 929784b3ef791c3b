//! Bulk reads of many keys in few requests. They are only an optimization: a key that a bulk read does not return is
//! read individually, and only the individual read reports errors.

use super::StoreResult;
use crate::key::Key;

/// The most keys that are read together.
pub(crate) const MOST_KEYS: usize = 64;

/// One value per key, in the order of the keys. `None` means that the key must be read individually.
pub(crate) type BulkValues<T> = Vec<Option<T>>;

/// Runs the bulk `read` and pairs each key with its value, ignoring errors. Skips `read` if there is only one key.
pub(super) fn attempt<T>(keys: &[Key], read: impl FnOnce() -> StoreResult<BulkValues<T>>) -> Vec<(&Key, Option<T>)> {
    let values = if keys.len() > 1 { read().ok() } else { None };
    let mut values = values.filter(|values| values.len() == keys.len()).into_iter().flatten();
    keys.iter().map(|key| (key, values.next().flatten())).collect()
}
