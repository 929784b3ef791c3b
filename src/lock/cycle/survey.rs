//! Finds a cycle through a key from one reading of each key, for `inspect`.

use std::collections::{BTreeMap, HashSet};

use super::{CycleCertainty, KeyWait, Knot, keys_kept_by};
use crate::key::Key;
use crate::store::KeyStatus;

/// Returns a possible cycle in which somebody waits for `key`, beginning with that wait. `read` gets each further key
/// that a waiter keeps, and returns `None` if that cannot be read.
pub(crate) fn cycle_through(
    key: &Key,
    status: &KeyStatus,
    mut read: impl FnMut(&Key) -> Option<KeyStatus>,
) -> Option<Vec<KeyWait>> {
    let kept = |status: &KeyStatus| status.queue.iter().flat_map(|it| keys_kept_by(&it.metadata)).collect::<Vec<_>>();
    let mut unread = kept(status);
    let mut tried = HashSet::from([key.clone()]);
    let mut keys = BTreeMap::from([(key.clone(), status.clone())]);
    while let Some(next) = unread.pop() {
        let is_new = tried.insert(next.clone());
        let status = if is_new { read(&next) } else { None };
        if let Some(status) = status {
            unread.extend(kept(&status));
            keys.insert(next, status);
        }
    }

    // Each cycle has a waiter that is out of order, and a crowd of others would be slow to try.
    let waiters = keys.iter().flat_map(|(key, status)| status.queue.iter().map(move |waiter| (key, waiter)));
    let out_of_order = waiters.filter(|(key, waiter)| keys_kept_by(&waiter.metadata).iter().any(|kept| kept > *key));
    let mut knots = out_of_order.filter_map(|(_, waiter)| Knot::around(waiter.id, &keys, CycleCertainty::Possible));
    knots.find_map(|knot| Some(knot.cycle(knot.waiters.iter().find(|waiter| waiter.key == key)?.entry().id)))
}
