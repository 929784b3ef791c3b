//! Export and import on a quorum. Each server merges for itself, and a majority must succeed.

use super::Quorum;
use super::once::most_advanced;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::transfer::{Merge, Transfers, Work};

impl Transfers for Quorum {
    fn read_work(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<Vec<Work>> {
        let wanted = keys.to_vec();
        let servers = self.pool()?.query_all(deadline, move |store, deadline| store.read_work(&wanted, deadline))?;
        let mut answers: Vec<_> = servers.into_iter().flat_map(|(_, all)| all).map(Vec::into_iter).collect();
        let next_key = |_| {
            let records = answers.iter_mut().filter_map(Iterator::next).flat_map(|work| work.once);
            Work { once: most_advanced(records), build: None }
        };
        Ok(keys.iter().map(next_key).collect())
    }

    fn merge(&mut self, merges: &[(Key, Merge)], deadline: BootInstant) -> StoreResult<()> {
        let merges = merges.to_vec();
        self.pool()?.query_all(deadline, move |store, deadline| store.merge(&merges, deadline)).map(drop)
    }

    fn has_clock_tokens(&self) -> bool {
        true
    }
}
