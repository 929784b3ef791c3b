//! The runs that are paused on a key, which the store no longer lists once their leases have expired. `inspect` shows
//! them, and `force-release` keeps them from resuming.

use std::slice;

use super::client::Client;
use crate::claim::{ClaimId, Entry, Limit};
use crate::clock::{BootInstant, ms};
use crate::history::Retention;
use crate::key::Key;
use crate::report::{KeyView, Notice, OnceView, Owner, PauseNotice, PausedView, RunNotice};
use crate::store::{Backend, KeyStatus};
use crate::timing;

/// The paused runs of this host and, as far as the log of a free key can be read, of others.
pub(super) fn paused(store: &mut dyn Backend, key: &Key, status: &KeyStatus) -> Vec<PausedView> {
    let mut runs = PausedView::here(key.as_str(), &store.name());
    if status.is_free() {
        let logs =
            store.history(slice::from_ref(key), Retention::default().entries, BootInstant::now() + timing::LONGEST_TRY);
        let logged = logs.iter().flatten().flat_map(|log| PausedView::in_log(&log.entries, status));
        let others: Vec<_> = logged.filter(|other| runs.iter().all(|run| run.claim != other.claim)).collect();
        runs.extend(others);
    }
    runs
}

/// The claim, and for how many milliseconds it could still renew: its lease and its longest pause, with clock drift.
pub(super) fn renewable_for(held: &Entry) -> (ClaimId, u64) {
    let pause_ms = Owner::from_members(&held.record).pause_at_most_ms.unwrap_or(0).min(ms(timing::LONGEST_PAUSE));
    (held.id, held.ttl_ms + pause_ms + pause_ms / 100)
}

/// Counts paused runs whose leases have expired as the holders of a free key: they would take it again.
pub(super) fn add_paused(status: &mut KeyStatus, paused: &[PausedView]) {
    if status.is_free() {
        status.holders.extend(paused.iter().map(|run| Entry {
            id: run.claim,
            limit: Limit::of(run.limit),
            process: true,
            number: run.token.unwrap_or(0),
            since_ms: status.now_ms.saturating_sub(run.held_ms),
            until_ms: status.now_ms,
            ttl_ms: 0,
            record: run.who.to_members(),
        }));
    }
}

impl Client<'_> {
    /// The state of `key` with its records of `--once` and its paused runs. Those of this host are named even if the
    /// store does not answer, since that is why they are paused.
    pub(super) fn view_with_paused(&mut self, key: &Key) -> anyhow::Result<KeyView> {
        let status = self.inspect(key).inspect_err(|_| {
            for run in &PausedView::here(key.as_str(), &self.store.name()) {
                self.logger.log(&Notice::Run(key.as_str(), RunNotice::Pause(PauseNotice::Found(run))));
            }
            self.flush();
        })?;
        let mut view = self.view(key, &status);
        view.paused = paused(self.store.as_mut(), key, &status);
        match self.store.once_records(key, BootInstant::now() + timing::LONGEST_TRY) {
            Ok(records) => (view.done, view.started) = OnceView::latest(&records),
            Err(error) => self.logger.log(&Notice::StoreFailed(&error)),
        }
        if self.logger.output().verbose {
            view.facts = status.status.facts;
        }
        Ok(view)
    }
}
