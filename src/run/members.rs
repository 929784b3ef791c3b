//! The one list of a run's claims: each key in each store, with its claim file.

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
use crate::report::ClaimView;

/// The store that a claim is made in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    /// The host's own queue, with `--local-first`. The command never learns of these claims.
    LocalFirst,
    /// The configured store.
    Configured,
}

/// One key in one store.
pub(super) struct Member {
    pub(super) key: Key,
    pub(super) level: Level,
    /// The run's own claim, which it acquires unless it adopts `outer`.
    pub(super) claim: ClaimId,
    pub(super) claim_file: Option<ClaimFile>,
    /// The enclosing claim to adopt. Cleared if the store does not know that claim.
    pub(super) outer: Option<OuterClaim>,
    /// The fencing token, once the whole lock set holds.
    pub(super) token: Option<u64>,
    /// The slot number after the grant, if the run has `--permits` and the store has slots.
    pub(super) slot: Option<u32>,
}

impl Member {
    /// The claim that the command runs under.
    pub(super) fn claim_in_force(&self) -> ClaimId {
        self.adopted().unwrap_or(self.claim)
    }

    pub(super) fn adopted(&self) -> Option<ClaimId> {
        self.outer.as_ref().map(|outer| outer.id)
    }

    /// Leaves the enclosing claim, which turned out not to hold.
    pub(super) fn leave_outer(&mut self) {
        if let Some(outer) = self.outer.take() {
            outer.claim_file.leave();
        }
    }
}

/// The members of a run's lock set. Those of [`Level::LocalFirst`] come first, as [`LockSet`] requires.
#[derive(Default)]
pub(super) struct Members(Vec<Member>);

impl Members {
    /// Adds `member` as the last of its level. That renumbers later members, so use no id until all are added.
    pub(super) fn add(&mut self, member: Member) {
        let index = match member.level {
            Level::LocalFirst => self.ids_at(Level::LocalFirst).count(),
            Level::Configured => self.len(),
        };
        self.0.insert(index, member);
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> + use<> {
        (0..self.len()).map(MemberId::from_index)
    }

    /// The members that have not adopted a claim.
    pub(super) fn own_ids(&self) -> impl Iterator<Item = MemberId> {
        self.ids().filter(|id| self[*id].outer.is_none())
    }

    /// The members of `level`.
    pub(super) fn ids_at(&self, level: Level) -> impl Iterator<Item = MemberId> {
        self.ids().filter(move |id| self[*id].level == level)
    }

    /// The state machine that acquires the members in the order of their keys.
    pub(super) fn lock_set(&self, store_timeout: Duration) -> LockSet {
        let first_level = self.ids_at(Level::LocalFirst).count();
        LockSet::of(self.len(), store_timeout).with_first_level(first_level).sorted_by(|index| &self.0[index].key)
    }

    /// The member in the configured store for the key at `index`.
    pub(super) fn of_key(&self, index: usize) -> MemberId {
        MemberId::from_index(self.ids_at(Level::LocalFirst).count() + index)
    }

    pub(super) fn configured(&self) -> impl Iterator<Item = &Member> {
        self.0.iter().filter(|member| member.level == Level::Configured)
    }

    fn own_files(&self) -> impl Iterator<Item = &ClaimFile> {
        self.0.iter().filter_map(|member| member.claim_file.as_ref())
    }

    fn outer_files(&self) -> impl Iterator<Item = &ClaimFile> {
        self.0.iter().filter_map(|member| Some(&member.outer.as_ref()?.claim_file))
    }

    /// The descriptors of all claim files, which must stay locked until the command's tree is dead.
    pub(super) fn descriptors(&self) -> Vec<RawFd> {
        self.own_files().chain(self.outer_files()).flat_map(ClaimFile::descriptors).collect()
    }

    /// The descriptors of the run's own claim files, on which the keeper flags a pause. `--local-first` claims have no
    /// file.
    pub(super) fn own_descriptors(&self) -> Vec<RawFd> {
        self.own_files().map(ClaimFile::as_raw_fd).collect()
    }

    /// Records each member's token, and admits adopters to the run's own claims.
    pub(super) fn granted(&mut self, tokens: Vec<u64>, info: impl Fn(&Key, u64) -> ClaimInfo) {
        for (member, token) in self.0.iter_mut().zip(tokens) {
            member.token = Some(token);
            if member.outer.is_none()
                && let Some(claim_file) = &mut member.claim_file
            {
                claim_file.open(&info(&member.key, token));
                claim_file.add_spare(member.claim);
            }
        }
    }

    /// Closes the claim files, after which the claims may be released. Returns false while an adopter runs.
    pub(super) fn close_files(&self) -> bool {
        ClaimFile::close_all(&self.own_files().collect::<Vec<_>>())
    }

    /// Deletes those of the run's own claim files that are closed.
    pub(super) fn remove_closed_files(&self) {
        self.own_files().filter(|claim_file| claim_file.info().is_none()).for_each(ClaimFile::remove);
    }

    /// Touches the files of adopted claims, so that the sweep of old claim files keeps them.
    pub(super) fn touch_outer_files(&self) {
        self.outer_files().for_each(ClaimFile::touch);
    }

    /// The claims as the report shows them. Only an exclusive `limit` has tokens.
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
