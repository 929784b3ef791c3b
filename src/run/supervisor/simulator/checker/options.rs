//! Checks the invariants of `--permits` slots and of `--supersede`.

use std::collections::BTreeSet;

use super::{Checker, Claim};
use crate::claim::{ClaimOptions, Entry};

fn may_be_newer(new: ClaimOptions, old: ClaimOptions) -> bool {
    new.supersede && old.supersede && if old.build.is_some() { new.build > old.build } else { new.build.is_none() }
}

impl Checker {
    /// Checks that the starting or resuming command of claim `at` has a valid slot to itself.
    pub(super) fn check_slot(&mut self, at: usize, is_resume: bool) {
        let Claim { key, limit, options, slot, exempt, .. } = self.claims[at];
        let is_in_range = slot.is_some_and(|slot| (1..=limit).contains(&slot));
        self.require(is_in_range == options.wants_slot, format_args!("{at} has slot {slot:?} of {limit}"));
        let Some(slot) = slot else { return };
        if exempt {
            self.keys[key].slot_users.remove(&slot);
            return;
        }
        self.counts.slots += 1;
        let has_it = |claim: &&Claim| claim.key == key && claim.slot == Some(slot) && claim.running_since.is_some();
        let users = self.claims.iter().filter(has_it).filter(|claim| !claim.exempt).count();
        self.require(users == 1, format_args!("the command of {at} shares slot {slot}"));
        let last = self.keys[key].slot_users.insert(slot, at).unwrap_or(at);
        self.require(!is_resume || last == at, format_args!("{at} resumed in slot {slot} after {last} had used it"));
    }

    /// Checks that claim `at`, just granted the key, has no lower build than an earlier holder.
    pub(super) fn check_build(&mut self, at: usize) {
        let Claim { key, options: ClaimOptions { build, .. }, .. } = self.claims[at];
        let highest = self.keys[key].highest_build;
        self.require(build.is_none() || build >= highest, format_args!("{at} is below the build {highest:?}"));
    }

    pub(super) fn check_queue(&mut self, queue: &[Entry], now_ms: u64) {
        let options: Vec<_> = queue.iter().map(|waiter| ClaimOptions::of(&waiter.metadata)).collect();
        let unnumbered = options.iter().filter(|it| it.supersede && it.build.is_none()).count();
        self.require(unnumbered <= 1, format_args!("{unnumbered} superseding claims without a number wait"));
        let live = queue.iter().zip(options).filter(|(waiter, _)| waiter.until_ms > now_ms);
        let builds: BTreeSet<_> = live.filter_map(|(_, options)| options.build).collect();
        self.require(builds.len() <= 1, format_args!("the builds {builds:?} wait"));
    }

    pub(super) fn may_displace(&self, by: usize, waiter: usize) -> bool {
        let [new, old] = [by, waiter].map(|at| self.claims[at].options);
        by != waiter && may_be_newer(new, old)
    }

    /// Checks that the claim with the metadata `successor` was allowed to supersede claim `at`.
    pub(crate) fn on_superseded(&mut self, at: usize, successor: &str) {
        let own = self.claims[at].options;
        let other = ClaimOptions::of(successor);
        let is_true = may_be_newer(other, own);
        self.require(is_true, format_args!("{at} was wrongly superseded by {successor}"));
        self.claims[at].disturbed = true;
        self.counts.superseded += 1;
    }
}
