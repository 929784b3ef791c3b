//! The claims held around a nested run: which of them it can adopt, and which would make it wait for ever.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use nix::unistd::Pid;

use crate::claim::{ClaimId, Entry};
use crate::history::LogEntry;
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimInfo};
use crate::lock::inherited::{self, ClaimList};
use crate::once::JobRecord;
use crate::once::attempt::Presence;
use crate::once::job::StoredId;
use crate::report::{Deadlock, Owner};

/// An enclosing claim whose file this run has entered.
pub(super) struct OuterClaim {
    pub(super) id: ClaimId,
    pub(super) info: ClaimInfo,
    pub(super) claim_file: ClaimFile,
}

/// The claims and runs that enclose this process.
pub(super) struct Enclosing {
    /// From `RLOCK_CLAIM`.
    inherited: ClaimList,
    /// The inherited claims that had a claim file at the start, and whether it was open. A later check could miss a
    /// file whose owner has released since the store named it as a holder.
    in_reach: BTreeMap<ClaimId, bool>,
    /// Read only if the run has to wait.
    runs: OnceCell<Vec<Pid>>,
}

impl Enclosing {
    pub(super) fn of(inherited: ClaimList) -> Self {
        let is_open = |id| Some(ClaimFile::find(id)?.info().is_some());
        let in_reach = inherited.0.iter().filter_map(|(id, _)| Some((*id, is_open(*id)?))).collect();
        Self { inherited, in_reach, runs: OnceCell::new() }
    }

    fn runs(&self) -> &[Pid] {
        self.runs.get_or_init(inherited::enclosing_runs)
    }

    /// Enters the file of the innermost claim on `key` in `store`. Failing that, any store's claim is worth a try,
    /// since one server can have several names.
    pub(super) fn enter(&self, key: &Key, store: &str) -> Option<OuterClaim> {
        let mut entered = Vec::new();
        for id in self.inherited.on(key) {
            let Some(claim_file) = ClaimFile::find(id) else { continue };
            let Some(info) = claim_file.enter() else { continue };
            entered.push(OuterClaim { id, info, claim_file });
        }
        // Dropping the others unlocks their files.
        entered.into_iter().min_by_key(|outer| outer.info.store != store)
    }

    /// The inherited claims that the command inherits in turn. A released claim stays in a script's environment, where
    /// it would fail every `renew "$RLOCK_CLAIM"`.
    pub(super) fn unreleased(&self) -> ClaimList {
        ClaimList(self.inherited.0.iter().filter(|(id, _)| self.in_reach.get(id) != Some(&false)).cloned().collect())
    }

    /// Whether an inherited claim on `key` was open to adopters at the start.
    pub(super) fn holds(&self, key: &Key) -> bool {
        self.inherited.on(key).any(|id| self.in_reach.get(&id) == Some(&true))
    }

    /// Whether a run around this one uses claim `id`.
    fn is_inside_user_of(&self, id: ClaimId) -> bool {
        self.runs().iter().any(|run| ClaimFile::is_used_by(id, *run))
    }

    /// The `summary` of this run as the log entry of a step under `outer`. `None` if the run is no step: no `acquire`
    /// made that claim, or the run is part of another step.
    pub(super) fn step_entry(&self, outer: &OuterClaim, summary: &LogEntry) -> Option<LogEntry> {
        let is_step = outer.info.acquired && !self.is_inside_user_of(outer.id);
        is_step.then(|| LogEntry { id: Some(outer.id), limit: Some(outer.info.limit), ..summary.clone() }.into_step())
    }

    /// Whether the attempt of `record` still runs, if this host can tell better than the store. This run is `here`, and
    /// may have `adopted` a claim on the record's key.
    pub(super) fn presence(&self, record: &JobRecord, adopted: Option<ClaimId>, here: &Owner) -> Option<Presence> {
        if adopted.is_some_and(|adopted| adopted == record.claim || self.is_inside_user_of(record.claim)) {
            return Some(Presence::Enclosing);
        }
        let is_beside = Some(record.adopted()?) == adopted;
        if !is_beside && here.host.as_ref() != Some(&record.host) {
            return None;
        }
        // An adopter keeps the file of its own claim locked, too.
        if ClaimFile::find(record.claim).is_none_or(ClaimFile::is_vacant) {
            return Some(Presence::Over);
        }
        // In another PID namespace, only the environment shows the run around this one.
        let inherits_id = std::env::var(inherited::ONCE).is_ok_and(|id| id == StoredId::parse(&record.id).id);
        is_beside.then(|| if inherits_id && self.runs().is_empty() { Presence::Enclosing } else { Presence::Running })
    }

    /// Whether any holder could be a claim around this run.
    pub(super) fn is_nested(&self) -> bool {
        !self.inherited.0.is_empty() || !self.runs().is_empty()
    }

    /// Whether `key` may be held around this run by a claim that it cannot adopt.
    pub(super) fn may_deadlock(&self, key: &Key) -> bool {
        if self.inherited.0.is_empty() {
            return self.is_nested();
        }
        self.inherited.on(key).any(|id| !self.in_reach.contains_key(&id))
    }

    /// Why a wait behind `holder` could never end. `here` is this run.
    pub(super) fn deadlock(&self, key: &Key, holder: &Entry, here: &Owner) -> Option<Deadlock> {
        let owner = Owner::from_members(&holder.record);
        if self.inherited.on(key).any(|id| id == holder.id) {
            // If the claim file is in reach and the claim was not adopted, it is being released or is revoked.
            let is_stuck = (holder.process || owner.acquired) && !self.in_reach.contains_key(&holder.id);
            return is_stuck.then_some(Deadlock::OutOfReach);
        }
        let owner_pid = if !owner.acquired && owner.host == here.host { owner.pid } else { None };
        self.runs().iter().find_map(|run| {
            let pid = u32::try_from(run.as_raw()).ok()?;
            // The record names only the owner; an adopter is known by its claim file.
            let holds = holder.process && (owner_pid == Some(pid) || ClaimFile::is_used_by(holder.id, *run));
            (holds && !self.is_releasing(*run, key)).then_some(Deadlock::NotInherited { pid })
        })
    }

    /// Whether the enclosing `run` has closed the file of its inherited claim on `key`. Its claim for `--local-first`,
    /// which nobody inherits, ends next. It may have removed the file, or exited, since the store named it as a holder.
    fn is_releasing(&self, run: Pid, key: &Key) -> bool {
        self.inherited.on(key).filter(|id| self.in_reach.contains_key(id)).any(|id| {
            let is_its_own = ClaimFile::is_used_by(id, run);
            ClaimFile::find(id).is_none_or(|claim_file| is_its_own && claim_file.info().is_none())
        })
    }
}
