//! The claims of a run, level by level, and their ties to the claims held around it.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::os::fd::{AsRawFd as _, RawFd};

use nix::unistd::Pid;

use crate::claim::{ClaimId, Entry, Limit};
use crate::keeper::Environment;
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimInfo};
use crate::lock::inherited::{self, ClaimList};
use crate::report::{ClaimView, Deadlock, Owner};

/// One key in one store.
pub(super) struct RunClaim {
    pub(super) key: Key,
    /// The run's own claim, which it asks for unless it adopts `outer`.
    pub(super) id: ClaimId,
    pub(super) gate: Option<ClaimFile>,
    /// The enclosing claim on the key, until the store turns out not to know it.
    pub(super) outer: Option<Outer>,
    /// The number of the grant, once the whole lock set holds.
    pub(super) number: Option<u64>,
}

/// An enclosing claim whose claim file this run has entered.
pub(super) struct Outer {
    pub(super) id: ClaimId,
    pub(super) charter: ClaimInfo,
    pub(super) gate: ClaimFile,
}

impl RunClaim {
    /// The claim that the command runs under.
    pub(super) fn in_force(&self) -> ClaimId {
        self.outer.as_ref().map_or(self.id, |outer| outer.id)
    }
}

/// The members of a run's lock set.
#[derive(Default)]
pub(super) struct Claims {
    /// The first `first_level` are those of `--local-first`, which the command never hears of.
    pub(super) all: Vec<RunClaim>,
    pub(super) first_level: usize,
    /// The release went unanswered, so the claims may hold for a while yet.
    pub(super) may_still_hold: bool,
    nest: ClaimList,
    /// The claims of `nest` that had a claim file at the start, and whether it was open. A later look could miss a
    /// claim file whose owner has released since the store named it as a holder.
    in_reach: BTreeMap<ClaimId, bool>,
    /// Read only if the run has to wait.
    enclosing_runs: OnceCell<Vec<Pid>>,
}

impl Claims {
    pub(super) fn new() -> Self {
        let nest = ClaimList::inherited();
        let in_reach =
            nest.0.iter().filter_map(|(id, _)| Some((*id, ClaimFile::find(*id)?.charter().is_some()))).collect();
        Self { nest, in_reach, ..Self::default() }
    }

    /// Enters the claim file of the innermost claim on `key` in `store`. Failing that, any store's claim is worth a
    /// try, since one server can have several names.
    pub(super) fn enter(&self, key: &Key, store: &str) -> Option<Outer> {
        let enter = |id| ClaimFile::find(id).and_then(|gate| Some(Outer { id, charter: gate.enter()?, gate }));
        self.nest.on(key).filter_map(enter).min_by_key(|outer| outer.charter.store != store)
    }

    fn visible(&self) -> impl Iterator<Item = &RunClaim> {
        self.all[self.first_level..].iter()
    }

    fn own_gates(&self) -> impl Iterator<Item = &ClaimFile> {
        self.all.iter().filter_map(|claim| claim.gate.as_ref())
    }

    fn outer_gates(&self) -> impl Iterator<Item = &ClaimFile> {
        self.all.iter().filter_map(|claim| Some(&claim.outer.as_ref()?.gate))
    }

    /// The claim files, which must stay locked until the command's tree is dead.
    pub(super) fn descriptors(&self) -> Vec<RawFd> {
        self.own_gates().chain(self.outer_gates()).map(ClaimFile::as_raw_fd).collect()
    }

    /// The claim files of the run's own claims in the configured store, on which a pause shows.
    pub(super) fn shown_gates(&self) -> Vec<RawFd> {
        self.visible().filter_map(|claim| claim.gate.as_ref()).map(ClaimFile::as_raw_fd).collect()
    }

    /// Records each member's grant, and admits adopters to the run's own claims.
    pub(super) fn granted(&mut self, numbers: Vec<u64>, charter: impl Fn(String, u64) -> ClaimInfo) {
        for (claim, number) in self.all.iter_mut().zip(numbers) {
            claim.number = Some(number);
            if let (Some(gate), None) = (&claim.gate, &claim.outer) {
                gate.open(&charter(claim.key.to_string(), number));
            }
        }
    }

    /// Closes the claim files, after which the claims may be dropped. Returns false while an adopter runs.
    pub(super) fn close(&self) -> bool {
        ClaimFile::close_all(&self.own_gates().collect::<Vec<_>>())
    }

    /// At exit, removes the closed claim files. While its claim holds, a closed claim file tells a nested run that
    /// waiting will work.
    pub(super) fn clean_up(&self) {
        self.own_gates().filter(|gate| !self.may_still_hold && gate.charter().is_none()).for_each(ClaimFile::remove);
        self.outer_gates().for_each(ClaimFile::touch);
    }

    /// Whether any holder could be a claim around this run.
    pub(super) fn is_nested(&self) -> bool {
        !self.nest.0.is_empty() || !self.enclosing_runs.get_or_init(inherited::enclosing_runs).is_empty()
    }

    /// Whether `key` may be held around this run by a claim that it cannot adopt.
    pub(super) fn may_deadlock(&self, key: &Key) -> bool {
        self.nest.on(key).any(|id| !self.in_reach.contains_key(&id)) || self.nest.0.is_empty() && self.is_nested()
    }

    /// Why a wait behind `holder` could never end. `here` is this run.
    pub(super) fn deadlock(&self, key: &Key, holder: &Entry, here: &Owner) -> Option<Deadlock> {
        let who = Owner::from_members(&holder.record);
        if self.nest.on(key).any(|id| id == holder.id) {
            // If the claim file is in reach and the claim was not adopted, it is being released or is revoked.
            let is_stuck = (holder.process || who.acquired) && !self.in_reach.contains_key(&holder.id);
            return is_stuck.then_some(Deadlock::OutOfReach);
        }
        let owner = who.pid.filter(|_| !who.acquired && who.host == here.host);
        self.enclosing_runs.get_or_init(inherited::enclosing_runs).iter().find_map(|run| {
            let pid = u32::try_from(run.as_raw()).ok()?;
            // The record names only the owner; an adopter is known by its claim file.
            let holds = holder.process && (owner == Some(pid) || ClaimFile::is_used_by(holder.id, *run));
            (holds && !self.is_releasing(*run, key)).then_some(Deadlock::NotInherited { pid })
        })
    }

    /// Whether the enclosing `run` has closed the claim file of its inherited claim on `key`. Its claim for
    /// `--local-first`, which nobody inherits, ends next.
    fn is_releasing(&self, run: Pid, key: &Key) -> bool {
        let is_closed = |id| ClaimFile::find(id).is_none_or(|gate| gate.charter().is_none());
        self.nest.on(key).any(|id| self.in_reach.contains_key(&id) && ClaimFile::is_used_by(id, run) && is_closed(id))
    }

    /// The claims as the report shows them. Only an exclusive `limit` has tokens.
    pub(super) fn views(&self, limit: Limit) -> Vec<ClaimView> {
        let view = |claim: &RunClaim| ClaimView {
            key: claim.key.to_string(),
            claim: claim.in_force(),
            token: claim.number.filter(|_| limit.is_exclusive()),
            adopted: claim.outer.is_some() && claim.number.is_some(),
        };
        self.visible().map(view).collect()
    }

    /// This run's claims as one word.
    pub(super) fn word(&self) -> ClaimList {
        ClaimList(self.visible().map(|claim| (claim.in_force(), claim.key.clone())).collect())
    }

    /// The variables that tell a command of its lock.
    pub(super) fn environment(&self, limit: Limit) -> Environment {
        let views = self.views(limit);
        let keys: Vec<_> = views.iter().map(|view| view.key.as_str()).collect();
        // A released claim stays in a script's environment, where it would fail every `renew "$RLOCK_CLAIM"`.
        let outer = self.nest.0.iter().filter(|(id, _)| self.in_reach.get(id) != Some(&false));
        let claims = ClaimList(outer.cloned().collect()).with(self.word().0).to_string();
        let set = vec![(inherited::CLAIM.into(), claims), ("RLOCK_KEY".into(), keys.join("\n"))];
        let mut environment = Environment { set, unset: Vec::new() };
        match views.iter().map(|view| Some(view.token?.to_string())).collect::<Option<Vec<_>>>() {
            Some(tokens) => environment.set.push(("RLOCK_TOKEN".into(), tokens.join("\n"))),
            None => environment.unset.push("RLOCK_TOKEN".into()),
        }
        environment
    }
}
