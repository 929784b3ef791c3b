//! `--supersede` on stores whose servers cannot run the locking rule.
//!
//! One record names the last superseding claim of a key, and only that one may wait on or use a grant. A claim enters
//! the record after it has joined the queue, and reads it after each further acquire request. So a single swap both
//! displaces a waiter and decides whether that waiter was granted the key first.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::envelope::{self, Content};
use super::name::SUPERSEDE;
use super::read::{read, spelling};
use super::time::{self, Now};
use super::{Change, RecordName, RecordStore};
use crate::claim::{AcquireRequest, ClaimId, ClaimOptions};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::{Obstacle, StoreError, StoreResult};
use crate::timing;

#[derive(Default, Serialize, Deserialize)]
struct Succession {
    /// The last superseding claim, and its record.
    last: Option<(ClaimId, String)>,
    /// The record of the highest build that has held the key.
    highest: Option<String>,
}

impl Content for Succession {
    const VERSION: u32 = 1;
}

/// How far a superseding claim has come.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// It has been the last one.
    pub(super) has_entered: bool,
    pub(super) is_granted: bool,
}

/// Makes or keeps the claim the last one. If it has to give way instead, returns the record of its successor.
pub(super) fn contend(
    store: &mut impl RecordStore,
    key: &Key,
    request: &AcquireRequest,
    progress: Progress,
    deadline: BootInstant,
) -> StoreResult<Option<String>> {
    let name = RecordName::of_key(SUPERSEDE, &spelling(store, key));
    let options = ClaimOptions::of(&request.record);
    loop {
        let (stored, Succession { last, highest }) = read(store, &name, deadline)?;
        match last {
            Some((id, _)) if id == request.id && !progress.is_granted => return Ok(None),
            Some((id, _)) if id == request.id => {}
            Some((_, record)) if progress.has_entered => return Ok(Some(record)),
            Some((id, record)) if options.is_below(&record) && is_rival(store, key, id, options, deadline)? => {
                return Ok(Some(record));
            }
            _ => {}
        }
        if options.earlier_builds.count() && highest.as_ref().is_some_and(|highest| options.is_below(highest)) {
            return Ok(highest);
        }
        let is_highest = progress.is_granted && options.build.is_some();
        let succession = Succession {
            last: Some((request.id, request.record.clone())),
            highest: if is_highest { Some(request.record.clone()) } else { highest },
        };
        envelope::check_memory(envelope::WORKING_MEMORY)?;
        let value =
            envelope::encode(&succession, Now::of(store, deadline)?.expiry(timing::BUILD_KEPT_FOR, &stored.value));
        let is_stored = store.commit(&[Change::put(name.clone(), stored.version, value)], deadline)?;
        if is_stored {
            return Ok(None);
        }
    }
}

/// A login that may only lock has none to show.
pub(super) fn highest_build(
    store: &mut impl RecordStore,
    key: &Key,
    deadline: BootInstant,
) -> StoreResult<Option<Obstacle>> {
    let name = RecordName::of_key(SUPERSEDE, &spelling(store, key));
    let (record, Succession { highest, .. }) = match read(store, &name, deadline) {
        Err(StoreError::Refused(_)) => return Ok(None),
        read => read?,
    };
    let now_ms = time::now_ms(store);
    let left = envelope::expires_ms(&record.value).map(|end| Duration::from_millis(end.saturating_sub(now_ms)));
    Ok(highest.map(|highest| Obstacle::Build(highest, left)))
}

/// Whether claim `id` still waits, or holds and counts for a claim with these options.
fn is_rival(
    store: &mut impl RecordStore,
    key: &Key,
    id: ClaimId,
    options: ClaimOptions,
    deadline: BootInstant,
) -> StoreResult<bool> {
    let status = store.inspect(key, deadline)?;
    let holders = status.holders.iter().filter(|_| options.earlier_builds.count());
    Ok(status.queue.iter().chain(holders).any(|entry| entry.id == id))
}
