//! How the nested runs that take turns under a claim are found and shown.

use std::cell::LazyCell;

use serde::Serialize;

use crate::claim::Owner;
use crate::claim::{ClaimId, Entry, Limit};
use crate::lock::claim_file::ClaimFile;
use crate::lock::turns::{self, Turns};
use crate::text::short_ms;

/// What stands for a run that had no room to describe itself.
pub(super) const UNNAMED: &str = "a nested run";

/// A nested run that has its turn, or waits for it.
#[derive(Clone, Debug, Serialize)]
pub struct TurnView {
    /// The claim that the run adopts.
    pub claim: ClaimId,
    /// Whether the run still waits.
    pub waiting: bool,
    /// Time since it began to wait or to run.
    pub elapsed_ms: u64,
    /// The run.
    #[serde(flatten)]
    pub who: Owner,
}

impl TurnView {
    /// Finds this user's runs on this host that take turns under one of the `holders`. The store does not know of them.
    pub(crate) fn here(holders: &[Entry]) -> Vec<Self> {
        // A missing claim file is slow to look for, since it may be a deleted one that a keeper has open.
        let here = LazyCell::new(|| Owner::this_process(None));
        let may_be_here = |holder: &&Entry| {
            let owner = holder.owner();
            owner.user == here.user && (owner.host == here.host || ClaimFile::exists(holder.id))
        };
        let has_turns = |holder: &&Entry| holder.limit != Limit::SHARED;
        holders.iter().filter(has_turns).filter(may_be_here).flat_map(|holder| Self::under(holder.id)).collect()
    }

    fn under(claim: ClaimId) -> Vec<Self> {
        let Some(turns) = ClaimFile::find(claim).and_then(|file| Turns::under(claim, &file).ok()) else {
            return Vec::new();
        };
        let view = |entry: Entry, waiting| Self {
            claim,
            waiting,
            elapsed_ms: turns::now_ms().saturating_sub(entry.since_ms),
            who: entry.owner(),
        };
        let holders = turns.holders().into_iter().map(|entry| view(entry, false));
        holders.chain(turns.waiters().into_iter().map(|entry| view(entry, true))).collect()
    }

    /// Formats the run, as in `backup@db1 (gzip, rlock pid 4121) has waited 12m for its turn`.
    pub(super) fn line(&self) -> String {
        let who = if self.who.pid.is_some() { self.who.in_full() } else { UNNAMED.into() };
        let elapsed = short_ms(self.elapsed_ms);
        if self.waiting {
            format!("{who} has waited {elapsed} for its turn")
        } else {
            format!("{who} has had its turn for {elapsed}")
        }
    }
}
