//! The locks that earlier calls of `rlock hold` have tied to a shell script's file descriptor. As under flock, a second
//! call keeps them or changes their mode.

use nix::unistd::Pid;

use crate::child::mark::Mark;
use crate::claim::ClaimId;
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimInfo};
use crate::run::register::Register;
use crate::run::turn;
use crate::settings::RunSettings;

/// An earlier call of `rlock hold` that still has one of the keys that this call wants.
pub(super) struct EarlierHold {
    pub(super) mark: Mark,
    claims: Vec<(ClaimId, ClaimInfo)>,
}

impl EarlierHold {
    /// Finds the earlier `rlock hold` calls that have a key of `run` in `store`. Each call tags its file descriptor
    /// with a byte lock, and only those in `marks` count.
    pub(super) fn all(marks: &[Mark], run: &RunSettings, store: &str) -> Vec<Self> {
        if marks.is_empty() {
            return Vec::new();
        }
        let of = |pid: Pid| {
            let mark = Mark::served_by(pid).filter(|mark| marks.contains(mark))?;
            Some(Self { mark, claims: claims_of(pid).filter(|(_, info)| info.store == store).collect() })
        };
        let holds = Register::Holds.of(&run.keys).into_iter().filter_map(of);
        holds.filter(|hold| run.keys.iter().any(|key| hold.has(key))).collect()
    }

    fn has(&self, key: &Key) -> bool {
        self.claims.iter().any(|(_, info)| info.key == key.as_str())
    }

    /// Whether this hold has `key` in the lock mode that `run` requests.
    pub(super) fn satisfies(&self, run: &RunSettings, key: &Key) -> bool {
        self.claims.iter().any(|(_, info)| info.key == key.as_str() && info.limit == run.limit)
    }

    /// Whether `run` requests all of this hold's keys in another mode, so that the hold can end without losing a key.
    pub(super) fn is_converted_by(&self, run: &RunSettings) -> bool {
        let is_wanted = |info: &ClaimInfo| run.keys.iter().any(|key| key.as_str() == info.key);
        self.claims.iter().all(|(_, info)| is_wanted(info)) && !run.keys.iter().any(|key| self.satisfies(run, key))
    }

    /// Returns this hold's keys if `run` requests a stricter mode. They are all upgraded together, since one process
    /// holds all its keys in one mode.
    pub(super) fn keys_upgraded_by(&self, run: &RunSettings) -> impl Iterator<Item = Key> {
        let is_upgrade = self.claims.iter().any(|(_, info)| info.limit.stricter(run.limit) != info.limit);
        self.references().map(|(_, key)| key).filter(move |_| is_upgrade)
    }

    /// Returns this hold's claims, for a later hold to adopt.
    pub(super) fn references(&self) -> impl Iterator<Item = (ClaimId, Key)> {
        self.claims.iter().filter_map(|(id, info)| Some((*id, Key::parse(&info.key).ok()?)))
    }
}

/// Whether another `rlock hold` is still waiting for a key of `run`. Each call tags its file descriptor with a byte
/// lock, and only those in `marks` count.
pub(super) fn is_any_asking(marks: &[Mark], run: &RunSettings) -> bool {
    let has_mark = |pid: &Pid| Mark::served_by(*pid).is_some_and(|mark| marks.contains(&mark));
    Register::Holds.of(&run.keys).into_iter().filter(has_mark).any(|pid| claims_of(pid).next().is_none())
}

/// The claims of the `hold` process `pid`. An adopted claim has the limit of the hold's turn.
fn claims_of(pid: Pid) -> impl Iterator<Item = (ClaimId, ClaimInfo)> {
    ClaimFile::all_used_by(pid).filter_map(move |id| {
        let file = ClaimFile::find(id)?;
        let info = file.info()?;
        Some((id, ClaimInfo { limit: turn::limit_of(pid, id, &file).unwrap_or(info.limit), ..info }))
    })
}
