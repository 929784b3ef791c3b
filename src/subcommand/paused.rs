//! Finds the runs that are paused on a key, which the store no longer lists once their leases have expired.

use std::slice;

use super::client::Client;
use crate::clock::BootInstant;
use crate::history::Retention;
use crate::key::Key;
use crate::report::{KeyView, Notice, PauseNotice, PausedView, RunNotice};
use crate::store::{KeyStatus, Store};
use crate::timing;

/// The paused runs of this host and, as far as the log of a free key can be read, of others.
pub(super) fn paused(store: &mut dyn Store, key: &Key, look: &KeyStatus) -> Vec<PausedView> {
    let mut runs = PausedView::here(key.as_str(), &store.name());
    if look.is_free() {
        let logs =
            store.history(slice::from_ref(key), Retention::default().entries, BootInstant::now() + timing::LONGEST_TRY);
        let logged = logs.iter().flatten().flat_map(|log| PausedView::in_log(&log.entries, look));
        let others: Vec<_> = logged.filter(|other| runs.iter().all(|run| run.claim != other.claim)).collect();
        runs.extend(others);
    }
    runs
}

impl Client<'_> {
    /// The state of `key` with its paused runs. Those of this host are named even if the store does not answer, since
    /// that is why they are paused.
    pub(super) fn view_with_paused(&mut self, key: &Key) -> anyhow::Result<KeyView> {
        let look = self.look(key).inspect_err(|_| {
            for run in &PausedView::here(key.as_str(), &self.store.name()) {
                self.voice.say(&Notice::Run(key.as_str(), RunNotice::Pause(PauseNotice::Found(run))));
            }
            self.flush();
        })?;
        let mut view = self.view(key, &look);
        view.paused = paused(self.store.as_mut(), key, &look);
        if self.voice.output().verbose {
            view.facts = look.facts;
        }
        Ok(view)
    }
}
