//! Reads and searches keys on all servers.

mod merge;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::channel;
use std::time::Duration;

use super::pool::WorkerPool;
use super::worker::JobKind;
use super::{Quorum, tally};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::{KeyStatus, Listed, SearchEvent, Store, StoreResult};

/// How often a search reports its progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(50);

/// [`Store::search`] or [`Store::search_logs`].
type MemberSearch = fn(&mut dyn Store, Option<&str>, Duration, &mut dyn FnMut(SearchEvent) -> bool) -> StoreResult<()>;

impl WorkerPool {
    pub(super) fn inspect(&self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        let key = key.clone();
        self.query_all(deadline, move |store, deadline| store.look(&key, deadline)).map(merge::status)
    }
}

impl Quorum {
    /// Finds the keys that are held on a majority.
    pub(super) fn search_keys(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_all(|store, pattern, step, each| store.search(pattern, step, each), pattern, step, &mut |event| {
            matches!(&event, SearchEvent::Key(listed) if listed.look.is_free()) || each(event)
        })
    }

    /// Searches all servers, and merges what they find.
    pub(super) fn search_all(
        &mut self,
        one: MemberSearch,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        let pool = self.pool()?;
        let pattern = pattern.map(str::to_owned);
        let (progress, reports) = channel();
        let search = move |store: &mut dyn Store, _| {
            let mut found = BTreeMap::new();
            one(store, pattern.as_deref(), step, &mut |event| match event {
                SearchEvent::Searched(searched, all) => progress.send((searched, all)).is_ok(),
                SearchEvent::Key(listed) => {
                    found.insert(listed.key, listed.look);
                    true
                }
            })?;
            Ok(found)
        };
        let mut round = pool.send(JobKind::Other, BootInstant::at(Duration::MAX), |_| true, search);
        let mut furthest = (0, None);
        loop {
            let is_decided = round.gather(BootInstant::now() + PROGRESS_EVERY, |all| {
                tally::has_majority(all) || tally::has_majority_failed(all)
            })?;
            if is_decided {
                break;
            }
            furthest = reports.try_iter().fold(furthest, Ord::max);
            if !each(SearchEvent::Searched(furthest.0, furthest.1)) {
                return Ok(());
            }
        }
        let servers = round.into_replies()?;
        for key in servers.iter().flat_map(|(_, found)| found).flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let views = servers.iter().map(|(name, found)| {
                (
                    name.clone(),
                    found.as_ref().map(|found| found.get(key).cloned().unwrap_or_default()).map_err(Clone::clone),
                )
            });
            let mut status = merge::status(views.collect());
            // The key may have changed between the searches, and a search misses a value that is only foreign.
            if !status.is_free() && status.servers.iter().flat_map(|(_, view)| view).any(KeyStatus::is_free) {
                status = pool.inspect(key, BootInstant::now() + step)?;
            }
            if !each(SearchEvent::Key(Box::new(Listed { key: key.clone(), look: status }))) {
                break;
            }
        }
        Ok(())
    }
}
