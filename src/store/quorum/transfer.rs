//! Export and import on a quorum. Each server merges for itself, and a majority must succeed.

use super::Quorum;
use crate::clock::BootInstant;
use crate::history::Totals;
use crate::key::Key;
use crate::once::OnceRecord;
use crate::store::StoreErrorKind::Config;
use crate::store::transfer::{Transfers, Work};
use crate::store::{Locking as _, StoreResult};

impl Transfers for Quorum {
    fn read_work(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Work> {
        let once =
            self.read_once_records(key, deadline, |store, key, deadline| Ok(store.read_work(key, deadline)?.once))?;
        Ok(Work { once, build: None })
    }

    fn merge_once(&mut self, key: &Key, records: &[OnceRecord], deadline: BootInstant) -> StoreResult<()> {
        let key = key.clone();
        let records = records.to_vec();
        self.pool()?.query_all(deadline, move |store, deadline| store.merge_once(&key, &records, deadline)).map(drop)
    }

    fn merge_build(&mut self, _: &Key, _: &str, _: BootInstant) -> StoreResult<()> {
        Err(Config.error(format!("{} keeps no build numbers", self.name())))
    }

    fn merge_totals(&mut self, key: &Key, totals: &Totals, deadline: BootInstant) -> StoreResult<()> {
        let key = key.clone();
        let totals = totals.clone();
        self.pool()?.query_all(deadline, move |store, deadline| store.merge_totals(&key, &totals, deadline)).map(drop)
    }

    fn has_clock_tokens(&self) -> bool {
        true
    }
}
