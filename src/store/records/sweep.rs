//! Deletes expired records. A lease would not do: etcd restarts it at each election, and the others have none so long.

use std::time::Duration;

use super::name::{LOG, ONCE, SUPERSEDE};
use super::{RecordName, RecordStore, envelope};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, wall_ms};
use crate::store::StoreResult;

/// One run in this many sweeps when it has ended, chosen by its random claim id.
const SWEEP_EVERY: u128 = 32;
/// How many records of each folder it reads. That is twice as many as the runs in between can have created.
const SAMPLE: usize = 64;
/// How long that may delay its exit.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Best effort: a later sweep gets the rest.
pub(super) fn sweep_if_due(store: &mut impl RecordStore, id: ClaimId) {
    if id.bits().is_multiple_of(SWEEP_EVERY) {
        for folder in [LOG, ONCE, SUPERSEDE] {
            let _ = sweep(store, folder, id.bits() / SWEEP_EVERY, BootInstant::now() + TIMEOUT / 3);
        }
    }
}

fn sweep(store: &mut impl RecordStore, folder: &'static str, random: u128, deadline: BootInstant) -> StoreResult<()> {
    let start = RecordName { folder, leaf: String::new() };
    let mut leaves = store.list_records(&start, deadline)?;
    let first = random.checked_rem(leaves.len() as u128).and_then(|first| first.try_into().ok());
    leaves.rotate_left(first.unwrap_or(0));
    for name in leaves.into_iter().take(SAMPLE).map(|leaf| start.sibling(leaf)) {
        let record = store.read_record(&name, deadline)?;
        if envelope::has_expired(&record.value, wall_ms()) {
            store.swap_record(&name, record.version, None, deadline)?;
        }
    }
    Ok(())
}
