//! Finds keys on every master, or looks a key up if the pattern can match no other.

use std::time::Duration;
use std::{mem, slice};

use super::Router;
use crate::clock::BootInstant;
use crate::job::History;
use crate::key::Key;
use crate::store::redis::inspect::search::Search;
use crate::store::{ForeignKind, Found, KeyStatus, Locking as _, Records as _, Scope, StoreResult, Visit, glob};

impl Router {
    /// Calls `each` with the `wanted` keys that match any of `patterns`, until it returns false.
    pub(super) fn search_for(
        &mut self,
        wanted: Scope,
        patterns: &[Option<&str>],
        step: Duration,
        each: Visit<'_>,
    ) -> StoreResult<()> {
        let mut globs = Vec::new();
        for &pattern in patterns {
            match pattern.and_then(glob::literal).map(|literal| Key::parse(&literal)) {
                Some(Ok(key)) => {
                    let status = self.look_up(wanted, &key, step)?;
                    let goes_on = status.is_none_or(|status| each(Found::Key(key, status)));
                    if !goes_on {
                        return Ok(());
                    }
                }
                // Only another program can use a name that is not a valid rlock key.
                Some(Err(_)) if wanted != Scope::InUseOrOther => {}
                _ => globs.push(pattern),
            }
        }
        if globs.is_empty() {
            return Ok(());
        }

        let mut search = Search::new(wanted, &globs, step);
        if !self.scan_masters(&mut search, step, each)? {
            return Ok(());
        }
        for key in mem::take(&mut search.redirected) {
            let status = self.inspect(&key, BootInstant::now() + step)?;
            if !status.is_unknown() && !each(Found::Key(key, status)) {
                return Ok(());
            }
        }
        if let Some(warning) = search.warning() {
            self.warn(&warning);
        }
        self.unlisted_side_key = search.side_key();
        search.finish(each)
    }

    /// The status that a scan would report for `key`, if any.
    fn look_up(&mut self, wanted: Scope, key: &Key, step: Duration) -> StoreResult<Option<KeyStatus>> {
        let mut status = KeyStatus::default();
        if wanted.has_keys_in_use() {
            status = self.inspect(key, BootInstant::now() + step)?;
            let is_recovering = status.foreign.as_ref().is_some_and(|found| found.kind == ForeignKind::Recovery);
            let is_only_foreign =
                !is_recovering && status.last_token == 0 && status.holders.is_empty() && status.queue.is_empty();
            if status.is_unknown() {
                status = KeyStatus::default();
            } else if !is_only_foreign || wanted == Scope::InUseOrOther {
                return Ok(Some(status));
            }
        }
        let may_be_blocked_job = wanted.has_blocked_jobs() && status.foreign.is_some();
        if !wanted.has_logged_keys() && !may_be_blocked_job {
            return Ok(None);
        }
        let logs = self.history(slice::from_ref(key), 1, BootInstant::now() + step)?;
        Ok(logs.iter().any(History::exists).then_some(status))
    }

    /// Appends `text` to the warning that `take_warning` returns next.
    pub(super) fn warn(&mut self, text: &str) {
        if let Some(node) = self.nodes.first_mut() {
            node.warning =
                Some(node.warning.take().map_or_else(|| text.into(), |earlier| format!("{earlier}; {text}")));
        }
    }

    /// Scans every master. Returns false if `each` has ended the search.
    fn scan_masters(&mut self, search: &mut Search<'_>, step: Duration, each: Visit<'_>) -> StoreResult<bool> {
        // Check for a cluster explicitly: SCAN is never redirected, so nothing else would reveal other masters.
        if self.is_direct && self.is_named_node_in_cluster(step)? {
            let warning = self.join_cluster(step)?.err();
            let what = "only one node of the cluster is searched, so keys may be missing";
            if let Some(error) = warning.clone()
                && search.must_be_whole()
            {
                return Err(error);
            }
            self.named_node().warning = warning.map(|error| format!("{what}: {error}"));
        }
        if !self.is_direct {
            self.refresh(0, BootInstant::now() + step)?;
        }
        for master in self.topology.masters() {
            if !search.scan_node(self.node(&master), each)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
