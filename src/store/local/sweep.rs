//! Frees the disk space that keys, claims and logs no longer need.
//!
//! One release in 256 sweeps, as does a run that finds under a tenth of the disk and under 64 MiB free. Unused keys are
//! removed, except those of the last minute if there is room. Tokens still grow, since they follow the clock. A key
//! stays for up to a ttl after `force-release` or `--hold-at-least`, for two days after a killed run with
//! `--on-lost pause`, and for 400 days if it has a build number.
//!
//! A sweep reads every key. So a process sweeps for one release at most, or else the time of `freeze` and `retire`
//! would grow with the square of the number of keys.
//!
//! Sweeping is best effort, since a later sweep gets the rest.

use std::collections::BTreeSet;

use super::client::host::Host;
use super::client::key_dir::{DirAccess, KeyDir, name_of};
use super::client::root::Root;
use super::layout::saved::Saved;
use super::layout::{Decoded, queue};
use super::mirror::task::MirrorTask;
use super::wait::fifo::Fifos;
use super::{Local, builds, freezes, history, once};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, us, wall};
use crate::key::Key;
use crate::store::{Reason, StoreResult};
use crate::timing;

/// Why the store is swept.
#[derive(Clone, Copy)]
pub(super) enum SweepReason {
    Routine,
    /// An operation needs disk space. The sweep stops at this deadline.
    ForSpace(BootInstant),
}

impl SweepReason {
    /// Creates a sweep for space that may use half of the time left until the operation's `deadline`.
    fn before(deadline: BootInstant) -> Self {
        Self::ForSpace(BootInstant::now() + deadline.left() / 2)
    }

    fn is_over(self) -> bool {
        matches!(self, Self::ForSpace(end) if end.left().is_zero())
    }

    /// Whether the key's last `token` can be deleted, because the wall clock would yield a greater token. Unless space
    /// is short, a recent token is kept, because that clock may yet be set back a little.
    fn can_forget(self, token: u64, now_us: u64) -> bool {
        let is_old = token.saturating_add(us(timing::TOMBSTONE)) < now_us;
        is_old || matches!(self, Self::ForSpace(_)) && token < us(wall())
    }
}

impl Local {
    /// Sweeps before `key` gets a directory if the disk is nearly full, so that other programs do not run out of space.
    pub(super) fn make_room(&mut self, root: &Root, key: &Key, deadline: BootInstant) {
        if !root.has_room_for_key() {
            self.sweep(key, SweepReason::before(deadline));
        }
    }

    /// Repeats `operation` on `key` once after a sweep, if it finds the disk full.
    pub(super) fn retry_if_full<T>(
        &mut self,
        key: &Key,
        deadline: BootInstant,
        mut operation: impl FnMut(&mut Self) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let result = operation(self);
        if !result.as_ref().is_err_and(|error| error.reason == Some(Reason::DiskFull)) {
            return result;
        }
        self.sweep(key, SweepReason::before(deadline));
        operation(self)
    }

    /// Removes the directories of idle keys, the FIFOs of dead claims, and the logs and records that are not kept.
    ///
    /// Leaves the directory of `in_use`, which this claim or the next needs now.
    pub(super) fn sweep(&mut self, in_use: &Key, sweep: SweepReason) {
        let is_routine = matches!(sweep, SweepReason::Routine);
        if is_routine && self.has_swept {
            return;
        }
        self.has_swept |= is_routine;
        let Ok(host) = self.host() else { return };
        let Ok(Some(root)) = self.root(false) else { return };
        let in_use = name_of(in_use);
        let names = KeyDir::names(Some(&root), &self.url).unwrap_or_default();
        // Only its FIFO shows the next operation that a listed holder is dead.
        let mut listed = BTreeSet::new();
        for name in names.iter().filter(|name| **name != in_use).take_while(|_| !sweep.is_over()) {
            listed.extend(self.remove_if_idle(name, &host, sweep).unwrap_or_default());
        }
        if !sweep.is_over() {
            Fifos::new(&root).sweep(&listed);
            KeyDir::sweep(&root);
            sweep_records(&root);
            self.plan_task(MirrorTask::Sweep);
        }
    }

    /// Removes the key's directory `name` if it is idle. Otherwise returns its stored holders, if they can be read.
    fn remove_if_idle(&mut self, name: &str, host: &Host, sweep: SweepReason) -> Option<Vec<ClaimId>> {
        // The deadline is now, which skips directories that are in use.
        let key_dir = self.lock(name, DirAccess::Write, BootInstant::now()).ok()??;
        let (state_file, fifos) = self.read(&key_dir, DirAccess::Read).ok()?;
        let Ok(Decoded::Known(mut saved)) = self.decode(&key_dir, &state_file, None, &fifos) else { return None };
        let holders = saved.state.holders.iter().map(|held| held.id).collect();
        let now_us = saved.now_us(host);
        let expire_and_check = |saved: &mut Saved| {
            saved.expire_dead(&fifos, None, now_us);
            saved.state.at(now_us).serve();
            if matches!(sweep, SweepReason::ForSpace(_)) {
                saved.remove_spare_tombstones(now_us);
            }
            saved.is_unused(now_us) && sweep.can_forget(saved.state.last_token, now_us)
        };
        // Check the state file alone first, to avoid reading the queue file of a busy key.
        let is_idle = expire_and_check(&mut saved)
            && queue::load_all(&key_dir, &mut saved).is_ok()
            && expire_and_check(&mut saved);
        if !is_idle {
            return Some(holders);
        }
        // Frees the descriptors that the removal needs.
        drop(state_file);
        key_dir.remove();
        None
    }
}

pub(super) fn sweep_records(root: &Root) {
    history::sweep(root);
    once::ONCE.sweep(root);
    builds::BUILDS.sweep(root);
    freezes::FREEZES.sweep(root);
}
