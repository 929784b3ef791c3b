//! The lock's part in `--on-lost pause`: the deadlines of a paused lease, and the paused claims of this host.

use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use super::claim_file::{ClaimFile, ClaimInfo};
use crate::claim::ClaimId;
use crate::clock::{self, BootInstant};
use crate::keeper::PAUSED_MODE;

/// The deadlines that apply while `--on-lost pause` keeps the command from running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pause {
    /// When the keeper must have stopped the command's process tree; `None` once that was checked.
    check_at: Option<BootInstant>,
    /// When `--pause-at-most` expires.
    kill_at: BootInstant,
}

/// The action that is due for a paused lease.
pub(super) enum PauseAction {
    /// Check that the keeper has stopped the command's process tree.
    Check,
    /// Kill the command's process tree, because the pause has lasted too long.
    Kill,
}

impl Pause {
    pub(super) fn new(check_at: BootInstant, kill_at: BootInstant) -> Self {
        Self { check_at: Some(check_at), kill_at }
    }

    /// Returns the action that is due at `now`. The check that the command has stopped is returned only once.
    pub(super) fn due(&mut self, now: BootInstant) -> Option<PauseAction> {
        if now >= self.kill_at {
            return Some(PauseAction::Kill);
        }
        if now < self.check_at? {
            return None;
        }
        self.check_at = None;
        Some(PauseAction::Check)
    }

    pub(super) fn is_checked(&self) -> bool {
        self.check_at.is_none()
    }

    /// When to call [`Pause::due`] next.
    pub(super) fn next_at(&self) -> BootInstant {
        self.check_at.map_or(self.kill_at, |check_at| check_at.min(self.kill_at))
    }
}

impl ClaimFile {
    /// Lists this user's claims whose commands are paused, each with the time since its grant and the time since the
    /// pause began.
    pub fn paused() -> impl Iterator<Item = (ClaimId, ClaimInfo, [Duration; 2])> {
        Self::list().filter_map(|(id, entry)| {
            let stat = entry.metadata().ok().filter(|stat| stat.mode() & 0o777 == PAUSED_MODE)?;
            let paused_at = Duration::new(stat.ctime().try_into().ok()?, stat.ctime_nsec().try_into().ok()?);
            let claim_file = Self::find(id)?;
            let held = stat.modified().ok()?.elapsed().unwrap_or_default();
            let info = claim_file.info()?;
            if claim_file.is_vacant() {
                return None;
            }
            Some((id, info, [held, clock::wall().saturating_sub(paused_at)]))
        })
    }
}
