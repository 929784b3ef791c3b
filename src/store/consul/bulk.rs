//! Reads the Consul entries under many keys in a few transactions. Consul hides what the ACL token may not read, so an
//! empty result proves nothing.

use std::collections::BTreeMap;

use super::client::{Client, Commit};
use super::layout::{KvOp, KvPair, LOCK, MOST_OPS, Subtree};
use super::wait::queue;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::bulk::BulkValues;

/// The pairs that begin with each of `prefixes`.
pub(super) fn read(
    client: &mut Client,
    prefixes: &[String],
    deadline: BootInstant,
) -> StoreResult<BulkValues<Vec<KvPair>>> {
    let mut all = Vec::new();
    for prefixes in prefixes.chunks(MOST_OPS) {
        let ops: Vec<_> = prefixes.iter().map(|prefix| KvOp::new("get-tree", prefix)).collect();
        let pairs: Option<BTreeMap<_, _>> = match client.fetch(&ops, deadline)? {
            Commit::Done(pairs) => Some(pairs.into_iter().map(|pair| (pair.key.clone(), pair)).collect()),
            _ => None,
        };
        all.extend(prefixes.iter().map(|prefix| {
            let below = pairs.as_ref()?.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(prefix));
            Some(below.map(|(_, pair)| pair.clone()).collect())
        }));
    }
    Ok(all)
}

/// A key's lock state and its number of waiters, from a bulk read.
pub(super) struct Lock {
    pub(super) tree: Subtree,
    pub(super) waiters: usize,
}

/// Reads the lock of each key. Yields `None` for a semaphore, which needs a separate read of its whole folder.
pub(super) fn locks(client: &mut Client, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Lock>> {
    let dirs = keys.iter().map(|key| client.url.dir(key)).collect::<StoreResult<Vec<_>>>()?;
    let prefixes: Vec<_> =
        dirs.iter().flat_map(|dir| [dir.clone() + LOCK, queue::ticket_prefix(client, dir)]).collect();
    let mut found = read(client, &prefixes, deadline)?.into_iter().zip(prefixes);
    let lock = |dir: &String| {
        let ((pairs, prefix), (tickets, ticket_prefix)) = found.next().zip(found.next())?;
        let tree = Subtree::new(dir, prefix, pairs?, None);
        let (_, live) = queue::tickets_among(tickets?, &ticket_prefix);
        tree.is_complete().then_some(Lock { tree, waiters: live.len() })
    };
    let locks: Vec<_> = dirs.iter().map(lock).collect();
    let absent = locks.iter().flatten().filter(|lock| lock.tree.lock().is_none());
    check_readable(client, absent.map(|lock| lock.tree.lock_key()), deadline)?;
    Ok(locks)
}

/// Fails if the ACL hides any of `paths`, which seem absent. A hidden path causes a refusal, and any other a conflict.
pub(super) fn check_readable(
    client: &mut Client,
    paths: impl Iterator<Item = String>,
    deadline: BootInstant,
) -> StoreResult<()> {
    let checks: Vec<_> = paths.map(|path| KvOp::new("check-index", &path)).collect();
    checks.chunks(MOST_OPS).try_for_each(|checks| client.fetch(checks, deadline).map(drop))
}
