//! The list of a run's claims: one for each key in each store, with the local file through which nested runs adopt it.

use std::ops::{Index, IndexMut};
use std::os::fd::{AsRawFd as _, RawFd};
use std::time::Duration;

use super::enclosing::OuterClaim;
use crate::claim::{ClaimId, Limit};
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimInfo};
use crate::lock::inherited::ClaimList;
use crate::lock::lock_set::LockSet;
use crate::lock::member::MemberId;
use crate::lock::turns::Turn;
use crate::report::ClaimView;

/// The store that a claim is made in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoreLevel {
    /// The host's own queue, with `--local-first`. The command never learns of these claims.
    LocalFirst,
    /// The turns of the runs that adopt one claim.
    Turn,
    /// The configured store.
    Configured,
}

/// A run's claim on one key in one store.
pub(super) struct Member {
    pub(super) key: Key,
    pub(super) level: StoreLevel,
    /// The run's own claim, which it acquires unless it adopts `outer`.
    pub(super) claim: ClaimId,
    pub(super) claim_file: Option<ClaimFile>,
    /// The enclosing claim to adopt. Cleared if the store does not know that claim.
    pub(super) outer: Option<OuterClaim>,
    /// What the claim requests, if it is a turn.
    pub(super) turn: Option<Turn>,
    /// The fencing token, once the run holds all its keys. A turn that was given back has none.
    pub(super) token: Option<u64>,
    /// The slot number after the grant, if the run has `--permits` and the store has slots.
    pub(super) slot: Option<u32>,
}

impl Member {
    pub(super) fn new(key: &Key, level: StoreLevel, claim: ClaimId) -> Self {
        Self { key: key.clone(), level, claim, claim_file: None, outer: None, turn: None, token: None, slot: None }
    }

    /// What the trace calls this claim.
    pub(super) fn subject(&self) -> String {
        match self.level {
            StoreLevel::LocalFirst => format!("{} (--local-first)", self.key),
            StoreLevel::Turn => format!("{} (turn among nested runs)", self.key),
            StoreLevel::Configured => self.key.to_string(),
        }
    }

    /// The claim that the command runs under.
    pub(super) fn claim_in_force(&self) -> ClaimId {
        self.adopted().unwrap_or(self.claim)
    }

    pub(super) fn adopted(&self) -> Option<ClaimId> {
        self.outer.as_ref().map(|outer| outer.id)
    }

    /// Gives up adopting the enclosing run's claim, which turned out not to hold the key.
    pub(super) fn leave_outer(&mut self) {
        if let Some(outer) = self.outer.take() {
            outer.leave_turns();
            outer.claim_file.leave();
        }
    }
}

/// A run's claims, one for each key in each store. Those in the configured store come last, as [`LockSet`] requires.
#[derive(Default)]
pub(super) struct Members(Vec<Member>);

impl Members {
    /// Adds a claim after the others in its store. That renumbers later claims, so use no `MemberId` until all are
    /// added.
    pub(super) fn add(&mut self, member: Member) {
        let index = match member.level {
            StoreLevel::LocalFirst | StoreLevel::Turn => self.first_level(),
            StoreLevel::Configured => self.len(),
        };
        self.0.insert(index, member);
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The number of claims outside the configured store.
    fn first_level(&self) -> usize {
        self.len() - self.configured().count()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> + use<> {
        (0..self.len()).map(MemberId::from_index)
    }

    /// Returns the claims that the run acquires itself instead of adopting them. Turns do not count.
    pub(super) fn own_ids(&self) -> impl Iterator<Item = MemberId> {
        self.ids().filter(|id| self[*id].outer.is_none() && self[*id].turn.is_none())
    }

    /// Returns the run's claims in one kind of store.
    pub(super) fn ids_at(&self, level: StoreLevel) -> impl Iterator<Item = MemberId> {
        self.ids().filter(move |id| self[*id].level == level)
    }

    /// Returns the state machine that acquires the run's claims in the order of their keys.
    pub(super) fn lock_set(&self, store_timeout: Duration) -> LockSet {
        LockSet::of(self.len(), store_timeout)
            .with_first_level(self.first_level())
            .sorted_by(|index| &self.0[index].key)
    }

    /// Returns the run's claim in the configured store for the key at `index`.
    pub(super) fn of_key(&self, index: usize) -> MemberId {
        MemberId::from_index(self.first_level() + index)
    }

    /// The run's turn on the key of the claim `id`.
    pub(super) fn turn_for(&self, id: MemberId) -> Option<MemberId> {
        self.ids_at(StoreLevel::Turn).find(|turn| self[*turn].key == self[id].key)
    }

    pub(super) fn configured(&self) -> impl Iterator<Item = &Member> {
        self.0.iter().filter(|member| member.level == StoreLevel::Configured)
    }

    fn own_files(&self) -> impl Iterator<Item = &ClaimFile> {
        self.0.iter().filter_map(|member| member.claim_file.as_ref())
    }

    fn outers(&self) -> impl Iterator<Item = &OuterClaim> {
        self.0.iter().filter_map(|member| member.outer.as_ref())
    }

    /// Gives up all turns. Call it only once the command's processes are dead.
    pub(super) fn leave_turns(&self) {
        self.outers().for_each(OuterClaim::leave_turns);
    }

    /// The descriptors of the files through which claims are adopted. They must stay locked until all of the command's
    /// processes are dead.
    pub(super) fn descriptors(&self) -> Vec<RawFd> {
        let own = self.own_files().flat_map(ClaimFile::descriptors);
        own.chain(self.outers().flat_map(OuterClaim::descriptors)).collect()
    }

    /// The descriptors of the files through which nested runs adopt this run's claims. The keeper flags a pause of the
    /// command on them. `--local-first` claims have no such file.
    pub(super) fn own_descriptors(&self) -> Vec<RawFd> {
        self.own_files().map(ClaimFile::as_raw_fd).collect()
    }

    /// Stores each claim's token, and lets nested runs adopt the run's own claims from now on.
    pub(super) fn granted(&mut self, tokens: Vec<Option<u64>>, info: impl Fn(&Member, u64) -> ClaimInfo) {
        for (member, token) in self.0.iter_mut().zip(tokens) {
            member.token = token;
            let is_own = member.outer.is_none() && member.turn.is_none();
            if let Some(info) = token.filter(|_| is_own).map(|token| info(member, token))
                && let Some(claim_file) = &mut member.claim_file
            {
                claim_file.open(&info);
                claim_file.add_spare(member.claim);
            }
        }
    }

    /// Bars nested runs from adopting the run's claims, which may then be released. Returns false while a nested run
    /// still uses one.
    pub(super) fn close_files(&self) -> bool {
        ClaimFile::close_all(&self.own_files().collect::<Vec<_>>())
    }

    /// Deletes the local files of those of the run's own claims that can no longer be adopted.
    pub(super) fn remove_closed_files(&self) {
        self.own_files().filter(|claim_file| claim_file.info().is_none()).for_each(ClaimFile::remove);
    }

    /// Touches the local files of adopted claims, so that the clean-up of old files keeps them.
    pub(super) fn touch_outer_files(&self) {
        self.outers().for_each(|outer| outer.claim_file.touch());
    }

    /// Returns the claims as `--report` shows them. Only an exclusive `limit` has tokens.
    pub(super) fn views(&self, limit: Limit) -> Vec<ClaimView> {
        let view = |member: &Member| ClaimView {
            key: member.key.to_string(),
            claim: member.claim_in_force(),
            token: if limit.is_exclusive() { member.token } else { None },
            slot: member.slot,
            adopted: member.outer.is_some() && member.token.is_some(),
        };
        self.configured().map(view).collect()
    }

    /// The references to the claims that the command runs under.
    pub(super) fn references(&self) -> ClaimList {
        ClaimList(self.configured().map(|member| (member.claim_in_force(), member.key.clone())).collect())
    }
}

impl Index<MemberId> for Members {
    type Output = Member;

    fn index(&self, id: MemberId) -> &Member {
        &self.0[id.index()]
    }
}

impl IndexMut<MemberId> for Members {
    fn index_mut(&mut self, id: MemberId) -> &mut Member {
        &mut self.0[id.index()]
    }
}
