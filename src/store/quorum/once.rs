//! The records of `--once` on a quorum. An offer is answered by a majority, so the next one meets a server that has it.

use std::collections::BTreeMap;

use super::Quorum;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::once::OnceRecord;
use crate::store::StoreResult;

impl Quorum {
    /// Returns the highest record of any server. That is the offer only if all that answered have taken it.
    pub(super) fn offer(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        let answers = self.offer_to_all(key, offer, deadline)?;
        let highest = answers.iter().max_by_key(|record| (record.rank(), record.claim != offer.claim)).unwrap_or(offer);
        // A server that was down or has restarted catches up, before the others can lose the record too.
        if answers.iter().any(|record| record.rank() < highest.rank()) {
            self.offer_to_all(key, highest, deadline)?;
        }
        Ok(highest.clone())
    }

    fn offer_to_all(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        let key = key.clone();
        let offer = offer.clone();
        let servers =
            self.pool()?.query_all(deadline, move |store, deadline| store.offer_once(&key, &offer, deadline))?;
        Ok(servers.into_iter().filter_map(|(_, answer)| answer.ok()).collect())
    }

    /// The highest record of each ID.
    pub(super) fn read_once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        let key = key.clone();
        let servers = self.pool()?.query_all(deadline, move |store, deadline| store.once_records(&key, deadline))?;
        let mut all: Vec<_> = servers.into_iter().filter_map(|(_, records)| records.ok()).flatten().collect();
        all.sort_by_key(OnceRecord::rank);
        let by_id: BTreeMap<_, _> = all.into_iter().map(|record| (record.id.clone(), record)).collect();
        Ok(by_id.into_values().collect())
    }
}
