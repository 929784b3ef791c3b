//! The claims held around a nested run: which of them it can adopt, and which would make it wait for ever.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::{slice, thread};

use nix::unistd::Pid;

use super::register::Register;
use crate::child::mark::Mark;
use crate::claim::{ClaimId, Entry, Limit, Owner};
use crate::clock::{BootInstant, ms};
use crate::job::LogEntry;
use crate::job::once::OnceRecord;
use crate::job::once::attempt::Presence;
use crate::job::once::job::StoredId;
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimInfo};
use crate::lock::inherited::{self, ClaimList};
use crate::lock::turns::{NEAREST_TURNS, Turn, Turns};
use crate::report::Deadlock;
use crate::{sys, timing};

/// An enclosing claim that this run intends to adopt. A lock on the claim's local file keeps it from being released.
pub(super) struct OuterClaim {
    pub(super) id: ClaimId,
    pub(super) info: ClaimInfo,
    pub(super) claim_file: ClaimFile,
    /// The turns under the claim, unless its adopters need none.
    pub(super) turns: Option<Arc<Turns>>,
    /// The nearest turns of the runs in between that have adopted the claim too, innermost first.
    pub(super) ancestors: Vec<Turn>,
    /// The note of the innermost of those, if this run has no turn of its own. Other processes see that it is open.
    pub(super) shared_note: Option<ClaimFile>,
}

impl OuterClaim {
    /// The kind of lock that this run finds around it.
    pub(super) fn limit(&self) -> Limit {
        self.ancestors.first().map_or(self.info.limit, |parent| parent.passed_on)
    }

    /// The slot of the permit that a run in between has got under an exclusive lock.
    pub(super) fn inherited_slot(&self) -> Option<u32> {
        self.ancestors.iter().find(|turn| turn.limit == turn.passed_on)?.slot
    }

    /// The ttl with which adopters renew the claim. `None` for a freeze, whose ttl would postpone its end with every
    /// renewal.
    pub(super) fn ttl_ms(&self) -> Option<u64> {
        Some(self.info.ttl_ms).filter(|ttl_ms| *ttl_ms <= ms(timing::GREATEST_TTL))
    }

    fn owner(&self) -> Owner {
        Owner::from_members(self.info.metadata.as_deref().unwrap_or_default())
    }

    /// Whether an `acquire` that follows a CI job has made the claim.
    pub(super) fn follows_job(&self) -> bool {
        self.owner().ci_job.is_some()
    }

    /// Waits until the renewer of a lost claim that follows a CI job has signalled the step and then closed the claim's
    /// file, at most until `deadline`. If this step failed first, the renewer would stop the next, which has
    /// `if: always()`.
    pub(super) fn await_renewer(&self, deadline: BootInstant) {
        let owner = self.owner();
        let Some(pid) = owner.ci_job.and(owner.pid).and_then(|pid| pid.try_into().ok()).map(Pid::from_raw) else {
            return;
        };
        while self.claim_file.is_open_or_stopping() && ClaimFile::is_used_by(self.id, pid) && !deadline.left().is_zero()
        {
            thread::sleep(timing::LINGER);
        }
    }

    /// The descriptors that keep the claim from being released, and the turns from passing on.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = RawFd> {
        self.claim_file.descriptors().chain(self.turns.iter().flat_map(|turns| turns.descriptors()))
    }

    /// Gives up this run's turn and those of its ancestors, for the keeper too.
    pub(super) fn leave_turns(&self) {
        self.turns.iter().for_each(|turns| turns.leave());
    }
}

/// The claims and runs that enclose this process.
pub(super) struct Enclosing {
    /// The claims listed in `RLOCK_CLAIM`.
    inherited: ClaimList,
    /// The inherited claims that had a local file when this run began, and whether each could be adopted. A later check
    /// could miss a file whose owner has released since the store named it as a holder.
    in_reach: HashMap<ClaimId, bool>,
    /// The pids of the enclosing rlock processes. Looked up lazily, since most runs do not need them.
    runs: OnceCell<Vec<Pid>>,
    /// For a `hold`, the claims of its script's earlier calls that it repeats.
    repeated: ClaimList,
}

impl Enclosing {
    pub(super) fn of(inherited: ClaimList) -> Self {
        let is_open = |id| Some(ClaimFile::find(id)?.info().is_some());
        let in_reach = inherited.0.iter().filter_map(|(id, _)| Some((*id, is_open(*id)?))).collect();
        Self { inherited, in_reach, runs: OnceCell::new(), repeated: ClaimList::default() }
    }

    pub(super) fn of_hold(repeated: ClaimList) -> Self {
        let inherited = ClaimList::inherited().with(repeated.0.iter().cloned());
        Self { repeated, ..Self::of(inherited) }
    }

    /// Whether this `hold` only repeats the call that has the claim `id`, and so needs no turn of its own.
    pub(super) fn repeats(&self, id: ClaimId) -> bool {
        self.repeated.0.iter().any(|(repeated, _)| *repeated == id)
    }

    fn runs(&self) -> &[Pid] {
        self.runs.get_or_init(inherited::enclosing_runs)
    }

    /// Makes the runs around this one check their background work now, since they may no longer have to wait for it.
    pub(super) fn wake_runs(&self) {
        for run in self.runs() {
            // A run of another user finds out at its next check.
            let _ = sys::kill(*run, libc::SIGCHLD);
        }
    }

    /// Prepares to adopt the innermost inherited claim on `key`, by locking its local file against a release. Prefers a
    /// claim in `store`, but falls back to any other, since one server can have several names.
    pub(super) fn enter(&self, key: &Key, store: &str) -> Option<OuterClaim> {
        let mut entered = Vec::new();
        for id in self.inherited.on(key) {
            let Some(claim_file) = ClaimFile::find(id) else { continue };
            let Some(info) = claim_file.enter() else { continue };
            entered.push(OuterClaim { id, info, claim_file, turns: None, ancestors: Vec::new(), shared_note: None });
        }
        // Dropping the claims that are not chosen unlocks their files.
        entered.into_iter().min_by_key(|outer| outer.info.store != store)
    }

    /// Returns lists of the `turns` on `key` that may enclose this run, each innermost first. Scripts often pass on
    /// `RLOCK_CLAIM` alone, and a container hides the processes around it, so the processes and `RLOCK_TURN` count.
    pub(super) fn turn_ids(key: &Key, turns: &Turns) -> Vec<Vec<ClaimId>> {
        let used_by = |pid| ClaimFile::all_used_by(pid).filter(|id| turns.may_have(*id));
        let of_runs = inherited::runs_among(inherited::ancestors()).flat_map(used_by).take(NEAREST_TURNS).collect();
        let is_own_scripts = |hold: &Pid| Mark::served_by(*hold).is_some_and(Mark::is_in_lineage);
        let holds = Register::Holds.of(slice::from_ref(key)).into_iter().filter(is_own_scripts);
        let listed = inherited::turns().into_iter().rev().collect();
        [of_runs].into_iter().chain(holds.map(|hold| used_by(hold).collect())).chain([listed]).collect()
    }

    /// Returns the inherited claims to pass on to the command, without the released ones. A released claim stays in a
    /// script's environment, where it would make every `renew "$RLOCK_CLAIM"` fail.
    pub(super) fn unreleased(&self) -> ClaimList {
        let tags = self.inherited.tags();
        let is_released = |id| self.in_reach.get(tags.get(id).unwrap_or(id)) == Some(&false);
        ClaimList(self.inherited.0.iter().filter(|(id, _)| !is_released(id)).cloned().collect())
    }

    /// Whether an inherited claim on `key` could be adopted when this run began.
    pub(super) fn holds(&self, key: &Key) -> bool {
        self.inherited.on(key).any(|id| self.in_reach.get(&id) == Some(&true))
    }

    /// Whether `RLOCK_CLAIM` lists any claim.
    pub(super) fn has_claims(&self) -> bool {
        !self.inherited.0.is_empty()
    }

    /// Whether `RLOCK_CLAIM` lists the claim `id` on `key`.
    pub(super) fn has(&self, key: &Key, id: ClaimId) -> bool {
        self.inherited.on(key).any(|inherited| inherited == id)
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

    /// Checks locally whether the attempt in `record` is still running. Returns `None` if the store must be asked.
    /// `here` describes this run, and `adopted` is the claim that it has adopted on the record's key.
    pub(super) fn presence(&self, record: &OnceRecord, adopted: Option<ClaimId>, here: &Owner) -> Option<Presence> {
        if adopted.is_some_and(|adopted| adopted == record.claim || self.is_inside_user_of(record.claim)) {
            return Some(Presence::Enclosing);
        }
        let is_beside = Some(record.adopted()?) == adopted;
        if !is_beside && here.host.as_ref() != Some(&record.host) {
            return None;
        }
        // A run that has adopted a claim keeps a local file locked. If that is missing or unlocked, its attempt is
        // over.
        if ClaimFile::find(record.claim).is_none_or(ClaimFile::is_vacant) {
            return Some(Presence::Over);
        }
        // An enclosing run in another PID namespace is invisible, so recognise it by the inherited `--once` ID.
        let inherits_id = std::env::var(inherited::ONCE).is_ok_and(|id| id == StoredId::parse(&record.id).id);
        is_beside.then(|| if inherits_id && self.runs().is_empty() { Presence::Enclosing } else { Presence::Running })
    }

    /// Whether this run has inherited a claim or runs inside another rlock.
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

    /// Returns the kind of deadlock if `holder` encloses this run, so that waiting could never end. `here` describes
    /// this run.
    pub(super) fn deadlock(&self, key: &Key, holder: &Entry, here: &Owner) -> Option<Deadlock> {
        let owner = holder.owner();
        if self.has(key, holder.id) {
            // An inherited claim deadlocks only if this run cannot reach the local file needed to adopt it. If it could
            // and still waits, the claim is being released or revoked.
            let is_stuck = (holder.process || owner.acquired) && !self.in_reach.contains_key(&holder.id);
            return is_stuck.then_some(Deadlock::OutOfReach);
        }
        let owner_pid = if !owner.acquired && owner.host == here.host { owner.pid } else { None };
        self.runs().iter().find_map(|run| {
            let pid = u32::try_from(run.as_raw()).ok()?;
            // The metadata names only the run that made the claim. One that adopted it has the claim's local file open.
            let holds = holder.process && (owner_pid == Some(pid) || ClaimFile::is_used_by(holder.id, *run));
            (holds && !self.is_releasing(*run, key)).then_some(Deadlock::NotInherited { pid })
        })
    }

    /// Whether the enclosing `run` is releasing `key`, going by its claim's local file. Its `--local-first` claim,
    /// which nobody inherits, then ends next, so waiting for that claim is no deadlock. A missing file counts too:
    /// `run` may have removed it, or exited, since the store named it as a holder.
    fn is_releasing(&self, run: Pid, key: &Key) -> bool {
        self.inherited.on(key).filter(|id| self.in_reach.contains_key(id)).any(|id| {
            let is_its_own = ClaimFile::is_used_by(id, run);
            ClaimFile::find(id).is_none_or(|claim_file| is_its_own && claim_file.info().is_none())
        })
    }
}
