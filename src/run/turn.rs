//! Makes the runs that adopt one claim take turns.
//!
//! Each adopter first takes a *turn*: a claim in a local store that lies beside the adopted claim's file. The local
//! store gives it the queue, the kinds of lock and the slots, and passes it on only once the run's keeper has ended.
//!
//! Every run gives its children a key of their own in that store, so no run waits for an ancestor. The key is the
//! depth of the nesting and the id of the parent's claim or turn. A turn has a claim file, which a child locks as an
//! adopter does, so that the turn lasts until the child has ended.

use std::cmp::Reverse;

use nix::unistd::Pid;

use crate::claim::{ClaimId, ClaimOptions, Limit};
use crate::history::Retention;
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimInfo};
use crate::net::cancel::Cancel;
use crate::registry;
use crate::store::{Backend, Options};

/// What a run requests in the store of turns.
pub(super) struct Turn {
    pub(super) store: String,
    pub(super) key: Key,
    /// How many of the run's siblings may run at once, itself included.
    pub(super) limit: Limit,
    /// The kind of lock that the run's children find around them.
    pub(super) passed_on: Limit,
}

/// The turn of the innermost enclosing run that has adopted the same claim.
pub(super) struct ParentTurn {
    pub(super) id: ClaimId,
    pub(super) info: ClaimInfo,
    pub(super) claim_file: ClaimFile,
}

impl ParentTurn {
    /// The slot that the parent has, or shares.
    pub(super) fn slot(&self) -> Option<u32> {
        ClaimOptions::of(self.info.metadata.as_ref()?).slot
    }
}

impl Turn {
    /// The turn of a run that wants `limit` under the claim `id`, whose file is `adopted`, and finds the lock `held`
    /// around it. `None` if the run needs none, or will be refused.
    pub(super) fn under(
        (id, adopted): (ClaimId, &ClaimFile),
        parent: Option<&ParentTurn>,
        held: Limit,
        limit: Limit,
    ) -> Option<Self> {
        let (limit, passed_on) = limits(held, limit)?;
        let (depth, parent) = parent.map_or((0, id), |it| (depth(&it.info) + 1, it.id));
        let key = Key::parse(&format!("{depth}-{parent}")).ok()?;
        Some(Self { store: store_of(adopted), key, limit, passed_on })
    }
}

/// Opens the store of the turns under the claim whose file is `adopted`. It keeps no log.
pub(super) fn open_store(adopted: &ClaimFile, cancel: &Cancel) -> Box<dyn Backend> {
    let options = Options { log: Retention { entries: 0, ..Retention::default() }, ..Options::default() };
    registry::turns_in(adopted.turns()).open(&options, cancel)
}

/// The limit of a turn and the limit that it passes on, for a run that wants `wanted` inside a lock with `held`.
fn limits(held: Limit, wanted: Limit) -> Option<(Limit, Limit)> {
    if held == Limit::SHARED || held.stricter(wanted) != held {
        None
    } else if held.is_exclusive() {
        Some((wanted, wanted))
    } else {
        // The runs under one permit share its slot.
        Some((Limit::EXCLUSIVE, held))
    }
}

/// The name of the store in which the adopters of a claim take turns.
fn store_of(adopted: &ClaimFile) -> String {
    format!("local:{}", adopted.turns().display())
}

fn depth(turn: &ClaimInfo) -> u32 {
    turn.key.split('-').next().and_then(|depth| depth.parse().ok()).unwrap_or_default()
}

/// Returns those of `ids` that are turns under the claim `adopted`, innermost first.
pub(super) fn among(adopted: &ClaimFile, ids: impl IntoIterator<Item = ClaimId>) -> Vec<ParentTurn> {
    let store = store_of(adopted);
    let turn = |id| {
        let claim_file = ClaimFile::find(id)?;
        Some(ParentTurn { id, info: claim_file.info().filter(|info| info.store == store)?, claim_file })
    };
    let mut turns: Vec<_> = ids.into_iter().filter_map(turn).collect();
    turns.sort_by_cached_key(|turn| Reverse(depth(&turn.info)));
    turns
}

/// The kind of lock that the rlock `pid` has under the claim `adopted`, if it has a turn.
pub(super) fn limit_of(pid: Pid, adopted: &ClaimFile) -> Option<Limit> {
    Some(among(adopted, ClaimFile::all_used_by(pid)).first()?.info.limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_never_admits_more_than_the_lock_around_it() {
        let [one, three, four, any] = [Limit::EXCLUSIVE, Limit::of(3), Limit::of(4), Limit::SHARED];
        for wanted in [one, three, any] {
            assert_eq!(limits(one, wanted), Some((wanted, wanted)));
            assert_eq!(limits(any, wanted), None);
        }
        for wanted in [three, four, any] {
            assert_eq!(limits(three, wanted), Some((one, three)));
        }
        assert_eq!([limits(three, one), limits(four, three)], [None, None]);
    }
}
