//! Asks all servers about the keys beside another program's lock, and merges their replies.

use std::collections::BTreeSet;

use super::Quorum;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::{Foreign, RelatedKey, SharesKeys, StoreResult, Unsearched};

impl Quorum {
    /// Returns the replies to `ask` of the servers that have answered.
    fn ask_all<T: Send + 'static>(
        &mut self,
        deadline: BootInstant,
        ask: impl FnOnce(&mut dyn SharesKeys, BootInstant) -> StoreResult<T> + Clone + Send + 'static,
    ) -> StoreResult<Vec<T>> {
        let servers = self
            .pool()?
            .query_all(deadline, |store, deadline| store.shares_keys().map(|store| ask(store, deadline)).transpose())?;
        Ok(servers.into_iter().filter_map(|(_, reply)| reply.ok()?).collect())
    }
}

impl SharesKeys for Quorum {
    fn related_keys(
        &mut self,
        key: &Key,
        shown: Option<&Foreign>,
        deadline: BootInstant,
    ) -> StoreResult<Vec<RelatedKey>> {
        let key = key.clone();
        let shown = shown.cloned();
        let mut all =
            self.ask_all(deadline, move |store, deadline| store.related_keys(&key, shown.as_ref(), deadline))?.concat();
        let mut names = BTreeSet::new();
        all.retain(|related| names.insert(related.name.clone()));
        Ok(all)
    }

    fn remove_related(&mut self, key: &Key, shown: &Foreign, name: &str, deadline: BootInstant) -> StoreResult<bool> {
        let key = key.clone();
        let shown = shown.clone();
        let name = name.to_owned();
        let each =
            self.ask_all(deadline, move |store, deadline| store.remove_related(&key, &shown, &name, deadline))?;
        Ok(each.contains(&true))
    }

    fn unsearched(&mut self, deadline: BootInstant) -> StoreResult<Unsearched> {
        let each = self.ask_all(deadline, |store, deadline| store.unsearched(deadline))?;
        let databases: Option<Vec<_>> = each.iter().map(|server| server.databases.clone()).collect();
        Ok(Unsearched {
            databases: databases.map(|each| Vec::from_iter(BTreeSet::from_iter(each.concat()))),
            side_key: each.into_iter().find_map(|server| server.side_key),
        })
    }
}
