//! The turns of the runs that adopt one claim: who has one, who waits, and who may go next.
//!
//! Runs take turns with their *siblings*, which have the same *parent*: the claim itself, or the turn of the nested run
//! around them. So no run waits for an ancestor. A run also keeps the turns of its ancestors, which therefore last
//! until their last descendant is dead.
//!
//! Each fact on the board is a file lock, and the kernel compares a new lock with all others. So a run states few of
//! them. The exclusive turns that begin at the claim form a single *chain*: of its ancestors there, a run states the
//! nearest in full, and of the rest only their number.
//!
//! All of this stands on the `board`. Siblings follow the locking rule, in the order of `place`. `store` lets a
//! claimant ask for a turn as for any other claim. `note` only describes a run.

mod board;
mod note;
mod place;
mod store;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::io;
use std::os::fd::RawFd;

use self::board::{Board, Fact, GREATEST_VALUE};
pub(crate) use self::note::TurnNote;
use self::place::TurnPlace;
pub(crate) use self::store::TurnStore;
use super::claim_file::ClaimFile;
use crate::claim::{ClaimId, Entry, Limit, with_slot};
use crate::clock::{BootInstant, ms};

/// The number that stands for the adopted claim. A turn's number is the bits in which its id differs from the claim's.
const CLAIM: u32 = 0;

/// How many of its ancestors in the chain a run states in full, so that messages can name them after their end.
/// It also limits how many turns a run looks up among its ancestor processes.
pub(crate) const NEAREST_TURNS: usize = 4;

/// The unit of [`Fact::Since`].
const TICK_MS: u64 = 100;

/// What a run asks of its siblings.
#[derive(Clone, Copy)]
pub(crate) struct Turn {
    pub(crate) id: ClaimId,
    /// The adopted claim, or the turn of the innermost run around this one that has adopted it too.
    pub(crate) parent: ClaimId,
    /// How many siblings may run at once, the run included.
    pub(crate) limit: Limit,
    /// The kind of lock that the run's children find around them.
    pub(crate) passed_on: Limit,
    /// The run's slot among its siblings, once it has one.
    pub(crate) slot: Option<u32>,
    /// How many turns are around this one, if all of them are exclusive.
    pub(crate) above: Option<u32>,
}

impl Turn {
    /// The turn `id` inside `parent`, or else directly under `claim`.
    pub(crate) fn new(id: ClaimId, claim: ClaimId, parent: Option<&Self>, (limit, passed_on): (Limit, Limit)) -> Self {
        let above = match parent {
            None => Some(0),
            Some(parent) if parent.limit == Limit::EXCLUSIVE => parent.above.map(|above| above + 1),
            Some(_) => None,
        };
        Self { id, parent: parent.map_or(claim, |parent| parent.id), limit, passed_on, slot: None, above }
    }
}

/// One process's access to the turns under a claim. It does not see what this process has put on the board itself.
pub(crate) struct Turns {
    claim: ClaimId,
    board: Board,
}

impl Turns {
    /// The turns under `claim`, whose file is `file`.
    pub(crate) fn under(claim: ClaimId, file: &ClaimFile) -> io::Result<Self> {
        Ok(Self { claim, board: Board::on(claim, file)? })
    }

    /// The descriptors that keep this run's turn and those of its ancestors.
    pub(crate) fn descriptors(&self) -> impl Iterator<Item = RawFd> {
        self.board.descriptors()
    }

    /// The id of a new turn, made of `random` bits.
    pub(crate) fn new_id(&self, random: u32) -> ClaimId {
        self.id_of(1 + random % GREATEST_VALUE)
    }

    fn id_of(&self, number: u32) -> ClaimId {
        ClaimId::from_bits(self.claim.bits() ^ u128::from(number))
    }

    /// `None` if `id` is neither the claim nor made by [`Self::new_id`].
    fn number_of(&self, id: ClaimId) -> Option<u32> {
        u32::try_from(self.claim.bits() ^ id.bits()).ok().filter(|number| *number <= GREATEST_VALUE)
    }

    /// Whether `id` can be that of a turn under this claim.
    pub(crate) fn may_have(&self, id: ClaimId) -> bool {
        self.number_of(id).is_some_and(|number| number != CLAIM)
    }

    /// Reads the turn with this number, if a run has it.
    fn read(&self, number: u32) -> io::Result<Option<Turn>> {
        let value = |fact| self.board.value(number, fact);
        let (slot, above) = (value(Fact::Slot)?, value(Fact::Above)?);
        let [limit, passed_on] =
            [value(Fact::Limit)?, value(Fact::PassedOn)?].map(|limit| limit.map_or(Limit::EXCLUSIVE, Limit::from));
        // Read the parent last: if it still stands, no other fact was missing because the turn has ended.
        let Some(parent) = value(Fact::Parent)? else { return Ok(None) };
        let [id, parent] = [number, parent].map(|number| self.id_of(number));
        Ok(Some(Turn { id, parent, limit, passed_on, slot, above }))
    }

    /// Puts a turn on the board. Its siblings see it last, so they never read a part of it.
    fn keep(&self, turn: &Turn) -> io::Result<()> {
        let [number, parent] = [turn.id, turn.parent].map(|id| self.number_of(id).unwrap_or(CLAIM));
        turn.slot.iter().try_for_each(|slot| self.board.put(number, Fact::Slot, *slot))?;
        // An exclusive limit goes without saying, since each fact slows down all the others.
        for (fact, limit) in [(Fact::Limit, turn.limit), (Fact::PassedOn, turn.passed_on)] {
            if limit != Limit::EXCLUSIVE {
                self.board.put(number, fact, limit.into())?;
            }
        }
        if let Some(above) = turn.above {
            self.board.put(number, Fact::Above, above)?;
            let depth = above + u32::from(turn.limit == Limit::EXCLUSIVE);
            self.board.put(CLAIM, Fact::Chain, GREATEST_VALUE - depth)?;
        }
        self.board.put(number, Fact::Parent, parent)?;
        self.board.put(parent, Fact::Child, number)
    }

    /// Returns the innermost turn that a run has among `lists`, and then the ancestors to state. Each list has its
    /// innermost turn first.
    pub(crate) fn lineage(&self, lists: &[Vec<ClaimId>]) -> io::Result<Vec<Turn>> {
        let depth = |lineage: &[Turn]| lineage.len() + lineage.last().and_then(|turn| turn.above).unwrap_or(0) as usize;
        let mut deepest = Vec::new();
        for ids in lists {
            let mut lineages = ids.iter().map(|id| self.lineage_of(*id));
            let lineage = lineages.find(|it| !it.as_ref().is_ok_and(Vec::is_empty)).transpose()?.unwrap_or_default();
            if depth(&lineage) > depth(&deepest) {
                deepest = lineage;
            }
        }
        Ok(deepest)
    }

    fn lineage_of(&self, id: ClaimId) -> io::Result<Vec<Turn>> {
        let mut lineage = Vec::new();
        let mut seen = HashSet::from([CLAIM]);
        let mut next = self.number_of(id);
        while let Some(number) = next.filter(|number| seen.insert(*number)) {
            let Some(turn) = self.read(number)? else { break };
            lineage.push(turn);
            let is_enough = lineage.len() >= NEAREST_TURNS && turn.above.is_some();
            next = self.number_of(turn.parent).filter(|_| !is_enough);
        }
        Ok(lineage)
    }

    /// Returns [`Self::lineage`], and keeps those turns from passing on while this run lives.
    pub(crate) fn join(&self, lists: &[Vec<ClaimId>], deadline: BootInstant) -> io::Result<Vec<Turn>> {
        if !lists.iter().flatten().any(|id| self.may_have(*id)) {
            return Ok(Vec::new());
        }
        self.board.alone(deadline, || {
            let lineage = self.lineage(lists)?;
            lineage.iter().try_for_each(|turn| self.keep(turn))?;
            Ok(lineage)
        })
    }

    /// Gives up this run's turn or its place in the queue, and the turns of its ancestors.
    pub(crate) fn leave(&self) {
        self.board.clear();
    }

    /// The turns that the siblings of a run with this `parent` have.
    fn children_of(&self, parent: ClaimId) -> impl Iterator<Item = io::Result<Turn>> {
        let numbers = self.board.values(self.number_of(parent).unwrap_or(CLAIM), Fact::Child, GREATEST_VALUE);
        numbers.filter_map(|number| number.and_then(|number| self.read(number)).transpose())
    }

    /// Whether the turns of the siblings leave room for `wanted`.
    fn has_room(&self, wanted: &Turn) -> io::Result<bool> {
        // If the chain goes deeper than the parent, a sibling has an exclusive turn.
        if let Some(above) = wanted.above
            && self.board.values(CLAIM, Fact::Chain, GREATEST_VALUE - above - 1).next().transpose()?.is_some()
        {
            return Ok(false);
        }
        let mut strictest = wanted.limit;
        for (count, sibling) in (2..).zip(self.children_of(wanted.parent)) {
            strictest = strictest.stricter(sibling?.limit);
            if !strictest.allows(count) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Takes the turn `wanted` if there is room, with the lowest free slot if it `wants_slot`.
    fn take(&self, wanted: &Turn, wants_slot: bool, deadline: BootInstant) -> io::Result<Option<Turn>> {
        self.board.alone(deadline, || {
            let has_room = self.has_room(wanted)?;
            if !has_room {
                return Ok(None);
            }
            let mut turn = *wanted;
            if wants_slot {
                let taken = self.children_of(turn.parent).map(|it| Ok(it?.slot)).collect::<io::Result<HashSet<_>>>()?;
                turn.slot = (1..GREATEST_VALUE).find(|slot| !taken.contains(&Some(*slot)));
            }
            self.keep(&turn)?;
            Ok(Some(turn))
        })
    }

    /// The places of the waiting siblings of `turn`, up to `last`, in any order.
    fn places(&self, turn: &Turn, last: TurnPlace) -> impl Iterator<Item = io::Result<TurnPlace>> {
        let parent = self.number_of(turn.parent).unwrap_or(CLAIM);
        self.board.values(parent, Fact::Place, last.0).map(|place| place.map(TurnPlace))
    }

    /// Moves the run that wants `turn` from one place in the queue to another. `None` is outside the queue.
    fn move_place(&self, turn: &Turn, from: Option<TurnPlace>, to: Option<TurnPlace>) -> io::Result<()> {
        let [number, parent] = [turn.id, turn.parent].map(|id| self.number_of(id).unwrap_or(CLAIM));
        to.iter().try_for_each(|place| self.board.put(parent, Fact::Place, place.0))?;
        if let Some(former) = from.filter(|_| from != to) {
            self.board.take_back(parent, Fact::Place, former.0);
        }
        match (from, to) {
            (None, Some(_)) => self.board.put(CLAIM, Fact::Waiter, number)?,
            (Some(_), None) => self.board.take_back(CLAIM, Fact::Waiter, number),
            _ => {}
        }
        Ok(())
    }

    /// Notes that the run with the turn `id` has begun to wait or to run just now.
    fn restart_clock(&self, id: ClaimId) -> io::Result<()> {
        let number = self.number_of(id).unwrap_or(CLAIM);
        self.board.take_back_all(number, Fact::Since);
        self.board.put(number, Fact::Since, tick_of(now_ms()))
    }

    /// Describes the run with the turn `id` as a claim, on the clock of [`now_ms`].
    fn entry(&self, id: ClaimId, limit: Limit, slot: Option<u32>) -> Entry {
        let since = self.number_of(id).and_then(|number| self.board.value(number, Fact::Since).ok()?);
        let since_ms = since.map_or_else(now_ms, last_time_of);
        let metadata = ClaimFile::find(id).as_ref().and_then(TurnNote::read).map(|note| note.metadata);
        let metadata = metadata.unwrap_or_default();
        let metadata = slot.map(|slot| with_slot(&metadata, slot)).unwrap_or(metadata);
        Entry { id, limit, process: true, token: 0, since_ms, until_ms: now_ms(), ttl_ms: 0, metadata }
    }

    /// Lists the runs that wait for a turn at any depth, oldest first.
    pub(crate) fn waiters(&self) -> Vec<Entry> {
        let numbers = self.board.values(CLAIM, Fact::Waiter, GREATEST_VALUE).map_while(Result::ok);
        let mut waiters: Vec<_> = numbers.map(|it| self.entry(self.id_of(it), Limit::EXCLUSIVE, None)).collect();
        waiters.sort_by_cached_key(|waiter| waiter.since_ms);
        waiters
    }

    /// Lists the runs that have a turn, each before the runs inside it.
    pub(crate) fn holders(&self) -> Vec<Entry> {
        let mut holders = Vec::new();
        let mut parents = vec![self.claim];
        while let Some(parent) = parents.pop() {
            for turn in self.children_of(parent).map_while(Result::ok).filter(|turn| turn.parent == parent) {
                parents.extend(Some(turn.id).filter(|id| *id != self.claim));
                holders.push(self.entry(turn.id, turn.limit, turn.slot));
            }
        }
        holders
    }
}

/// A time as the value of a fact. It wraps round after ten months.
fn tick_of(at_ms: u64) -> u32 {
    u32::try_from((at_ms / TICK_MS) & u64::from(GREATEST_VALUE)).unwrap_or_default()
}

/// The last time at which [`tick_of`] was `tick`.
fn last_time_of(tick: u32) -> u64 {
    let now_ms = now_ms();
    now_ms.saturating_sub(u64::from(tick_of(now_ms).wrapping_sub(tick) & GREATEST_VALUE) * TICK_MS)
}

/// The clock of the turns, in milliseconds since the boot. It decides the order of waiters at most, never who may run.
pub(crate) fn now_ms() -> u64 {
    ms(BootInstant::now().since_boot())
}
