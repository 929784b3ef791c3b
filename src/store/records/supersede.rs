//! `--supersede` on stores whose servers cannot run the locking rule.
//!
//! One record per key names the newest superseding claim with a build number, and the newest without. A claim reads
//! that record after each acquire request, and yields to a newer claim. No step relies on knowing whether an earlier
//! write was applied.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::envelope::{self, Content};
use super::name::SUPERSEDE;
use super::read::{content, read, spelling};
use super::time::{self, Now};
use super::{Record, RecordChange, RecordName, RecordStore};
use crate::claim::{AcquireRequest, ClaimId, ClaimOptions, counts_at_grant};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::transfer::is_higher;
use crate::store::{Obstacle, StoreResult};
use crate::timing;

/// A claim's id and its metadata.
type ClaimMetadata = (ClaimId, String);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct SupersedeState {
    /// The `--supersede` claim that registered last as the key's newest. A waiter of rlock 0.2.0
    /// gives up unless it is this claim.
    last: Option<ClaimMetadata>,
    /// The latest `--supersede` claim with a build number if `last` has none, or without a number if `last` has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    unlike: Option<ClaimMetadata>,
    /// The claim metadata of the highest build that has held the key.
    highest: Option<String>,
}

impl Content for SupersedeState {
    const VERSION: u32 = 1;
}

fn is_like(metadata: &str, other: &str) -> bool {
    ClaimOptions::of(metadata).goes_by_arrival() == ClaimOptions::of(other).goes_by_arrival()
}

impl SupersedeState {
    fn last_like(&self, metadata: &str) -> Option<&ClaimMetadata> {
        self.last.iter().chain(&self.unlike).find(|(_, other)| is_like(metadata, other))
    }

    fn enter(&mut self, request: &AcquireRequest) {
        let before = self.last.replace((request.id, request.metadata.clone()));
        self.unlike = before.filter(|(_, other)| !is_like(&request.metadata, other)).or(self.unlike.take());
    }

    /// Takes the build in the imported claim metadata `metadata` if it is the highest, and returns whether it was.
    fn import(&mut self, metadata: &str) -> bool {
        let is_highest = is_higher(metadata, self.highest.as_deref());
        if is_highest {
            self.highest = Some(metadata.into());
        }
        is_highest
    }

    /// The change that writes this state over the record `stored`.
    fn replacing(&self, name: RecordName, stored: &Record, now: Now) -> RecordChange {
        RecordChange::put(
            name,
            stored.version,
            envelope::encode(self, now.expiry(timing::BUILD_KEPT_FOR, &stored.value)),
        )
    }

    fn higher_than(&self, options: ClaimOptions) -> Option<String> {
        self.highest.clone().filter(|highest| options.earlier_builds.count() && options.is_below(highest))
    }
}

/// The metadata of the newer claim to yield to, if any.
pub(super) type Successor = StoreResult<Option<String>>;

/// Reads a key's `--supersede` record, lets `decide` change it or name a newer claim to yield to, and stores it.
/// Retries on a conflict.
fn update(
    store: &mut dyn RecordStore,
    key: &Key,
    deadline: BootInstant,
    mut decide: impl FnMut(&mut dyn RecordStore, &mut SupersedeState) -> Successor,
) -> Successor {
    let name = RecordName::of_key(SUPERSEDE, &spelling(store, key));
    loop {
        let (stored, before): (_, SupersedeState) = read(store, &name, deadline)?;
        let mut after = before.clone();
        let successor = decide(store, &mut after)?;
        if after == before {
            return Ok(successor);
        }
        envelope::check_memory(envelope::WORKING_MEMORY)?;
        let change = after.replacing(name.clone(), &stored, Now::of(store, deadline)?);
        let is_stored = store.commit(&[change], deadline)?;
        if is_stored {
            return Ok(successor);
        }
    }
}

/// How far a superseding claim without a build number has got in registering as the newest.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Arrival {
    #[default]
    New,
    /// The claim is not yet in the key's `--supersede` record. Holds the claim that the record named when this claim
    /// first read it; any other claim seen there later is newer.
    After(Option<ClaimId>),
    Entered,
}

impl Arrival {
    /// Returns a newer `--supersede` claim to yield to, or else stores this claim as the newest if it `may_enter`.
    /// A waiter does so before it queues, so that both orders agree. A claim that does not wait does so once it holds.
    pub(super) fn contend(
        &mut self,
        store: &mut dyn RecordStore,
        key: &Key,
        request: &AcquireRequest,
        may_enter: bool,
        deadline: BootInstant,
    ) -> Successor {
        let newer = update(store, key, deadline, |_, state| {
            let (last, record) = state.last_like(&request.metadata).cloned().unzip();
            if *self == Self::New {
                *self = Self::After(last);
            }
            if *self != Self::After(last) {
                return Ok(record.filter(|_| last != Some(request.id)));
            }
            if may_enter {
                state.enter(request);
            }
            Ok(None)
        })?;
        if may_enter {
            *self = Self::Entered;
        }
        Ok(newer.filter(|_| ClaimOptions::of(&request.metadata).earlier_builds.count()))
    }
}

/// Registers a claim with a build number, which waits or `is_granted` the key. Returns a higher build to yield to.
pub(super) fn contend(
    store: &mut dyn RecordStore,
    key: &Key,
    request: &AcquireRequest,
    is_granted: bool,
    deadline: BootInstant,
) -> Successor {
    let options = ClaimOptions::of(&request.metadata);
    update(store, key, deadline, |store, state| {
        if let Some(higher) = state.higher_than(options) {
            return Ok(Some(higher));
        }
        match state.last_like(&request.metadata) {
            Some((_, record)) if ClaimOptions::of(record).build == options.build => {}
            Some((_, record)) if options.is_below(record) && !options.earlier_builds.count() => {}
            Some((id, record)) if options.is_below(record) && is_present(store, key, *id, deadline)? => {
                return Ok(Some(record.clone()));
            }
            _ => state.enter(request),
        }
        if is_granted && counts_at_grant(&request.metadata) {
            state.highest = Some(request.metadata.clone());
        }
        Ok(None)
    })
}

/// Stores the build in the claim metadata `metadata` as the highest, or returns the higher build to yield to.
pub(super) fn announce(store: &mut dyn RecordStore, key: &Key, metadata: &str, deadline: BootInstant) -> Successor {
    update(store, key, deadline, |_, state| {
        let higher = state.higher_than(ClaimOptions::of(metadata));
        if higher.is_none() {
            state.highest = Some(metadata.into());
        }
        Ok(higher)
    })
}

/// Imports a build if it is higher than the stored build.
pub(super) fn merge(store: &mut dyn RecordStore, key: &Key, metadata: &str, deadline: BootInstant) -> StoreResult<()> {
    let merged = update(store, key, deadline, |_, state| {
        state.import(metadata);
        Ok(None)
    });
    merged.map(drop)
}

/// Returns the change with which [`merge`] would replace the record `stored`, if any.
pub(super) fn merged(
    store: &dyn RecordStore,
    (name, stored): (RecordName, Record),
    metadata: &str,
    now: Now,
) -> StoreResult<Option<RecordChange>> {
    let mut state: SupersedeState = content(store, &name, &stored)?;
    Ok(state.import(metadata).then(|| state.replacing(name, &stored, now)))
}

/// Returns the claim metadata of the highest build in the record `stored`.
pub(super) fn highest_in(
    store: &dyn RecordStore,
    (name, stored): &(RecordName, Record),
) -> StoreResult<Option<String>> {
    content(store, name, stored).map(|state: SupersedeState| state.highest)
}

pub(super) fn highest_build(
    store: &mut dyn RecordStore,
    key: &Key,
    deadline: BootInstant,
) -> StoreResult<Option<Obstacle>> {
    let name = RecordName::of_key(SUPERSEDE, &spelling(store, key));
    let (record, SupersedeState { highest, .. }) = read(store, &name, deadline)?;
    let now_ms = time::now_ms(store);
    let left = envelope::expires_ms(&record.value).map(|end| Duration::from_millis(end.saturating_sub(now_ms)));
    Ok(highest.map(|highest| Obstacle::Build(highest, left)))
}

/// Whether claim `id` still waits or holds.
fn is_present(store: &mut dyn RecordStore, key: &Key, id: ClaimId, deadline: BootInstant) -> StoreResult<bool> {
    let status = store.inspect(key, deadline)?;
    Ok(status.queue.iter().chain(&status.holders).any(|entry| entry.id == id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored::assert_stored_as;

    #[test]
    fn the_state_keeps_its_stored_form() {
        assert_stored_as::<SupersedeState>(r#"{"last":[$ID,"a"],"unlike":[$ID,"b"],"highest":"c"}"#);
    }
}
