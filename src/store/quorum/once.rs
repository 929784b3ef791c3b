//! The `--once` records on a quorum. A write needs a majority, so every later request reaches a server with the record.

use std::collections::BTreeMap;

use super::Quorum;
use crate::clock::BootInstant;
use crate::job::once::OnceRecord;
use crate::job::once::ambiguity::is_warning_record;
use crate::key::Key;
use crate::store::{Backend, StoreResult};

/// Returns the most advanced of the servers' `--once` records for one ID. In a tie, a rival's record beats this run's
/// `offer`. Records that decide which run prints a warning are ordered by claim id instead: both runs must pick the
/// same winner, or neither would warn.
fn highest<'a>(records: &'a [OnceRecord], offer: Option<&OnceRecord>) -> Option<&'a OnceRecord> {
    let standing = records.iter().filter(|record| !records.iter().any(|other| other.done && record.has_missed(other)));
    standing.max_by_key(|record| {
        let is_rival = offer.is_some_and(|offer| record.claim != offer.claim);
        (record.rank(), is_warning_record(&record.id).then_some(record.claim), is_rival)
    })
}

/// Returns the most advanced of the servers' `records` for each ID.
pub(super) fn most_advanced(records: impl Iterator<Item = OnceRecord>) -> Vec<OnceRecord> {
    let mut by_id = BTreeMap::<_, Vec<_>>::new();
    for record in records {
        by_id.entry(record.id.clone()).or_default().push(record);
    }
    by_id.values().filter_map(|records| highest(records, None)).cloned().collect()
}

impl Quorum {
    pub(super) fn read_once_record(
        &mut self,
        key: &Key,
        id: &str,
        deadline: BootInstant,
    ) -> StoreResult<Option<OnceRecord>> {
        let name = (key.clone(), id.to_owned());
        let servers =
            self.pool()?.query_all(deadline, move |store, deadline| store.read_once(&name.0, &name.1, deadline))?;
        let answers: Vec<_> = servers.into_iter().filter_map(|(_, answer)| answer.ok()).collect();
        let records: Vec<_> = answers.iter().flatten().cloned().collect();
        let Some(highest) = highest(&records, None) else { return Ok(None) };
        // Read repair: update any server that was down or has restarted, before the others can lose the record too.
        if answers.iter().any(|answer| answer.as_ref().map(OnceRecord::rank) < Some(highest.rank())) {
            self.offer_to_all(key, highest, deadline)?;
        }
        Ok(Some(highest.clone()))
    }

    pub(super) fn peek_once_record(
        &mut self,
        key: &Key,
        id: &str,
        deadline: BootInstant,
    ) -> StoreResult<Option<OnceRecord>> {
        let (key, id) = (key.clone(), id.to_owned());
        let servers = self.pool()?.query_all(deadline, move |store, deadline| store.peek_once(&key, &id, deadline))?;
        let records: Vec<_> = servers.into_iter().filter_map(|(_, answer)| answer.ok()?).collect();
        Ok(highest(&records, None).cloned())
    }

    /// Asks all servers to store the `--once` record `offer`, and returns the ID's most advanced record on any server.
    /// The result is `offer` only if every server that replied has accepted it.
    pub(super) fn offer(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        let answers = self.offer_to_all(key, offer, deadline)?;
        let highest = highest(&answers, Some(offer)).unwrap_or(offer);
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

    /// Returns the most advanced `--once` record of each ID, among those that `list` finds on each server.
    pub(super) fn read_once_records(
        &mut self,
        key: &Key,
        deadline: BootInstant,
        list: fn(&mut dyn Backend, &Key, BootInstant) -> StoreResult<Vec<OnceRecord>>,
    ) -> StoreResult<Vec<OnceRecord>> {
        let key = key.clone();
        let servers = self.pool()?.query_all(deadline, move |store, deadline| list(store, &key, deadline))?;
        Ok(most_advanced(servers.into_iter().filter_map(|(_, records)| records.ok()).flatten()))
    }
}
