//! What a store remembers about a key's past claims, for slots and `--supersede`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClaimId, ClaimOptions, Entry, Event, Op, OpResult, State, counts_at_grant};

/// The part of a key's state that only slots and `--supersede` need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The last claim that had each slot. A paused command must not resume with a slot that another has used.
    pub slots: BTreeMap<u32, ClaimId>,
    /// The highest build that has held the key.
    pub highest: Option<HighestBuild>,
    /// The waiters that `--supersede` has recently removed from the queue. Also the recent claims with `--supersede`
    /// but no build number, which the next such claim supersedes even if they have lost their place in the queue.
    pub displaced: Vec<Displaced>,
}

/// The claim with the highest build number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HighestBuild {
    /// The claim's metadata, which contains the build number.
    #[serde(rename = "record")]
    pub metadata: String,
    /// When this build last got a lease.
    pub at_ms: u64,
}

/// A waiter that a newer claim with `--supersede` has removed from the queue, or may yet supersede.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Displaced {
    /// The waiter's claim id.
    pub claim: ClaimId,
    /// When the store forgets this `--supersede` waiter, and which claim superseded it.
    pub until_ms: u64,
    /// The metadata of the claim that superseded the waiter; empty if no claim has yet.
    pub successor: String,
}

/// Extra information that accompanies an operation's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Detail {
    /// The claim holds the key with this slot number.
    Slot(u32),
    /// The claim was removed, or may not start its command, because the claim with this metadata supersedes it.
    Superseded(String),
}

/// An operation's result and effects.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The operation's result.
    pub result: OpResult,
    /// The claim's `--permits` slot, or the claim that superseded it, if any.
    pub detail: Option<Detail>,
    /// The events that the operation caused, in order.
    pub events: Vec<Event>,
    /// The waiters that the operation removed from the queue for `--supersede`. Each must be woken to learn that.
    pub displaced: Vec<ClaimId>,
}

impl Memory {
    /// Applies `op` to a key's `state` and to its past slots and builds in `self`, at `now_us` of the store's clock.
    pub fn apply(&mut self, state: &mut State, op: &Op, now_us: u64) -> Applied {
        let mut transaction = state.at(now_us);
        transaction.memory = std::mem::take(self);
        let result = transaction.apply(op);
        *self = transaction.memory;
        Applied { result, detail: transaction.detail, events: transaction.events, displaced: transaction.displaced }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Notes the slot and the build number of a holder that gets a lease.
    pub(super) fn remember(&mut self, held: &Entry, now_ms: u64) {
        let options = ClaimOptions::of(&held.metadata);
        self.slots.extend(options.slot.map(|slot| (slot, held.id)));
        let is_overtaken = self.highest.as_ref().is_some_and(|highest| options.is_below(&highest.metadata));
        if counts_at_grant(&held.metadata) && !is_overtaken {
            self.highest = Some(HighestBuild { metadata: held.metadata.clone(), at_ms: now_ms });
        }
    }

    /// Forgets the highest build if this holder replaces it with `--again`. Call it only at the grant: by the time of a
    /// renewal, a higher build may have held the key concurrently.
    pub(super) fn forget_replaced_build(&mut self, held: &Entry) {
        let options = ClaimOptions::of(&held.metadata);
        if options.build.is_some() && !options.earlier_builds.count() {
            self.highest = None;
        }
    }

    /// The metadata of the highest build, if that build supersedes a claim with `options`.
    pub(super) fn higher_than(&self, options: ClaimOptions) -> Option<&str> {
        if !options.earlier_builds.count() {
            return None;
        }
        let highest = self.highest.as_ref()?;
        options.is_below(&highest.metadata).then_some(&highest.metadata)
    }
}
