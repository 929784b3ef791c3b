//! `--supersede` on stores whose servers cannot run the locking rule.
//!
//! One record names the newest superseding claim of a key, with a number and without. A claim reads it after each
//! acquire request, and gives way to a newer one. No step relies on knowing whether an earlier write has landed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::envelope::{self, Content};
use super::name::SUPERSEDE;
use super::read::{read, spelling};
use super::time::{self, Now};
use super::{Change, RecordName, RecordStore};
use crate::claim::{AcquireRequest, ClaimId, ClaimOptions, counts_at_grant};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::transfer::is_higher;
use crate::store::{Obstacle, StoreResult};
use crate::timing;

/// A claim and its record.
type Named = (ClaimId, String);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Succession {
    /// The claim that has entered last. A waiter of 0.2.0 gives way to any other than itself.
    last: Option<Named>,
    /// The last one with a number if that has none, and the reverse.
    #[serde(skip_serializing_if = "Option::is_none")]
    unlike: Option<Named>,
    /// The record of the highest build that has held the key.
    highest: Option<String>,
}

impl Content for Succession {
    const VERSION: u32 = 1;
}

fn is_like(record: &str, other: &str) -> bool {
    ClaimOptions::of(record).goes_by_arrival() == ClaimOptions::of(other).goes_by_arrival()
}

impl Succession {
    fn last_like(&self, record: &str) -> Option<&Named> {
        self.last.iter().chain(&self.unlike).find(|(_, other)| is_like(record, other))
    }

    fn enter(&mut self, request: &AcquireRequest) {
        let before = self.last.replace((request.id, request.record.clone()));
        self.unlike = before.filter(|(_, other)| !is_like(&request.record, other)).or(self.unlike.take());
    }

    fn higher_than(&self, options: ClaimOptions) -> Option<String> {
        self.highest.clone().filter(|highest| options.earlier_builds.count() && options.is_below(highest))
    }
}

/// The record of the claim to give way to, if any.
pub(super) type Successor = StoreResult<Option<String>>;

/// Lets `decide` name a successor or change the record, until no other writer has come in between.
fn update<S: RecordStore>(
    store: &mut S,
    key: &Key,
    deadline: BootInstant,
    mut decide: impl FnMut(&mut S, &mut Succession) -> Successor,
) -> Successor {
    let name = RecordName::of_key(SUPERSEDE, &spelling(store, key));
    loop {
        let (stored, before): (_, Succession) = read(store, &name, deadline)?;
        let mut after = before.clone();
        let successor = decide(store, &mut after)?;
        if after == before {
            return Ok(successor);
        }
        envelope::check_memory(envelope::WORKING_MEMORY)?;
        let value = envelope::encode(&after, Now::of(store, deadline)?.expiry(timing::BUILD_KEPT_FOR, &stored.value));
        let is_stored = store.commit(&[Change::put(name.clone(), stored.version, value)], deadline)?;
        if is_stored {
            return Ok(successor);
        }
    }
}

/// How far a claim without a number has come.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Arrival {
    #[default]
    New,
    /// It has found this one to be the last. Any other has come since, and so is newer.
    After(Option<ClaimId>),
    Entered,
}

impl Arrival {
    /// Call it before the claim joins the queue, so that the two have the same order. One that does not wait
    /// `may_enter` only once it holds.
    pub(super) fn contend(
        &mut self,
        store: &mut impl RecordStore,
        key: &Key,
        request: &AcquireRequest,
        may_enter: bool,
        deadline: BootInstant,
    ) -> Successor {
        let newer = update(store, key, deadline, |_, succession| {
            let (last, record) = succession.last_like(&request.record).cloned().unzip();
            if *self == Self::New {
                *self = Self::After(last);
            }
            if *self != Self::After(last) {
                return Ok(record.filter(|_| last != Some(request.id)));
            }
            if may_enter {
                succession.enter(request);
            }
            Ok(None)
        })?;
        if may_enter {
            *self = Self::Entered;
        }
        Ok(newer.filter(|_| ClaimOptions::of(&request.record).earlier_builds.count()))
    }
}

/// For a claim with a number, which waits or `is_granted` the key.
pub(super) fn contend(
    store: &mut impl RecordStore,
    key: &Key,
    request: &AcquireRequest,
    is_granted: bool,
    deadline: BootInstant,
) -> Successor {
    let options = ClaimOptions::of(&request.record);
    update(store, key, deadline, |store, succession| {
        if let Some(higher) = succession.higher_than(options) {
            return Ok(Some(higher));
        }
        match succession.last_like(&request.record) {
            Some((_, record)) if ClaimOptions::of(record).build == options.build => {}
            Some((_, record)) if options.is_below(record) && !options.earlier_builds.count() => {}
            Some((id, record)) if options.is_below(record) && is_present(store, key, *id, deadline)? => {
                return Ok(Some(record.clone()));
            }
            _ => succession.enter(request),
        }
        if is_granted && counts_at_grant(&request.record) {
            succession.highest = Some(request.record.clone());
        }
        Ok(None)
    })
}

/// Makes the build with this `record` the highest, unless it has to give way.
pub(super) fn announce(store: &mut impl RecordStore, key: &Key, record: &str, deadline: BootInstant) -> Successor {
    update(store, key, deadline, |_, succession| {
        let higher = succession.higher_than(ClaimOptions::of(record));
        if higher.is_none() {
            succession.highest = Some(record.into());
        }
        Ok(higher)
    })
}

/// See [`Transfers::merge_build`](crate::store::transfer::Transfers::merge_build).
pub(super) fn merge(store: &mut impl RecordStore, key: &Key, record: &str, deadline: BootInstant) -> StoreResult<()> {
    let merged = update(store, key, deadline, |_, succession| {
        if is_higher(record, succession.highest.as_deref()) {
            succession.highest = Some(record.into());
        }
        Ok(None)
    });
    merged.map(drop)
}

pub(super) fn highest_build(
    store: &mut impl RecordStore,
    key: &Key,
    deadline: BootInstant,
) -> StoreResult<Option<Obstacle>> {
    let name = RecordName::of_key(SUPERSEDE, &spelling(store, key));
    let (record, Succession { highest, .. }) = read(store, &name, deadline)?;
    let now_ms = time::now_ms(store);
    let left = envelope::expires_ms(&record.value).map(|end| Duration::from_millis(end.saturating_sub(now_ms)));
    Ok(highest.map(|highest| Obstacle::Build(highest, left)))
}

/// Whether claim `id` still waits or holds.
fn is_present(store: &mut impl RecordStore, key: &Key, id: ClaimId, deadline: BootInstant) -> StoreResult<bool> {
    let status = store.inspect(key, deadline)?;
    Ok(status.queue.iter().chain(&status.holders).any(|entry| entry.id == id))
}
