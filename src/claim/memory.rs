//! What a store remembers of a key's past claims, for the sake of slots and of superseding.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClaimId, ClaimOptions, Entry, Event, Op, OpResult, State, counts_at_grant};

/// The part of a key's state that only claims with [`ClaimOptions`] use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The last claim that had each slot. A paused command must not resume with a slot that another has used.
    pub slots: BTreeMap<u32, ClaimId>,
    /// The highest build that has held the key.
    pub highest: Option<HighestBuild>,
    /// The waiters that were displaced, for as long as their tombstones last, and the recent claims that go by arrival.
    pub displaced: Vec<Displaced>,
}

/// The claim with the highest build number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HighestBuild {
    /// Its record, which has the number.
    pub record: String,
    /// When it last got a lease.
    pub at_ms: u64,
}

/// A waiter that another has displaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Displaced {
    /// The waiter.
    pub claim: ClaimId,
    /// When this is forgotten.
    pub until_ms: u64,
    /// The record of the other; empty while none has come.
    pub successor: String,
}

/// What the result of an operation leaves unsaid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Detail {
    /// The claim has a lease, and this slot.
    Slot(u32),
    /// The claim is gone, or its announcement refused, because of the one with this record.
    Superseded(String),
}

/// An operation's result and effects.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The result.
    pub result: OpResult,
    /// What that leaves unsaid.
    pub detail: Option<Detail>,
    /// What happened, in order.
    pub events: Vec<Event>,
    /// The waiters that it displaced. Each needs a wake-up.
    pub displaced: Vec<ClaimId>,
}

impl Memory {
    /// Applies `op` to the key with this memory and `state`, at `now_us` of the store's clock.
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
        let options = ClaimOptions::of(&held.record);
        self.slots.extend(options.slot.map(|slot| (slot, held.id)));
        let is_overtaken = self.highest.as_ref().is_some_and(|highest| options.is_below(&highest.record));
        if counts_at_grant(&held.record) && !is_overtaken {
            self.highest = Some(HighestBuild { record: held.record.clone(), at_ms: now_ms });
        }
    }

    /// Forgets the highest build if this holder replaces it. Only its grant does: by the time of a renewal, a higher
    /// build may have held beside it.
    pub(super) fn forget_replaced_build(&mut self, held: &Entry) {
        let options = ClaimOptions::of(&held.record);
        if options.build.is_some() && !options.earlier_builds.count() {
            self.highest = None;
        }
    }

    /// The record of the highest build, if a claim with these options must give way to it.
    pub(super) fn higher_than(&self, options: ClaimOptions) -> Option<&str> {
        let highest = self.highest.as_ref().filter(|_| options.earlier_builds.count())?;
        options.is_below(&highest.record).then_some(&highest.record)
    }
}
