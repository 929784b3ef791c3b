//! Reads and searches keys on all servers.

mod merge;

use std::collections::{BTreeSet, HashMap};
use std::sync::mpsc::channel;
use std::time::Duration;

use super::pool::WorkerPool;
use super::worker::JobKind;
use super::{Quorum, tally};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::bulk::BulkValues;
use crate::store::{Backend, Found, KeyStatus, Obstacle, SearchQuery, StoreResult, Visit};

/// How often a search reports its progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(50);

/// Merges the statuses of `servers`, with the certainty of the server whose foreign lock is shown.
fn with_certainty(servers: &[(String, StoreResult<KeyStatus>)]) -> KeyStatus {
    let status = merge::status(servers.to_vec());
    let source = servers.iter().flat_map(|(_, found)| found).find(|found| found.foreign == status.foreign);
    KeyStatus { certainty: source.map(|found| found.certainty).unwrap_or_default(), ..status }
}

impl WorkerPool {
    pub(super) fn inspect(&self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        let key = key.clone();
        let servers = self.query_all(deadline, move |store, deadline| store.inspect(&key, deadline))?;
        Ok(with_certainty(&servers))
    }

    /// Inspects `keys` in bulk. Yields `None` for a key that any server which answers cannot read in bulk.
    pub(super) fn statuses(&self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        let wanted = keys.to_vec();
        let servers = self.query_all(deadline, move |store, deadline| store.statuses(&wanted, deadline))?;
        let of_key = |at: usize| {
            let views = servers.iter().map(|(name, all)| {
                Some((name.clone(), all.as_ref().map(|all| all[at].clone()).map_err(Clone::clone).transpose()?))
            });
            Some(with_certainty(&views.collect::<Option<Vec<_>>>()?))
        };
        Ok((0..keys.len()).map(of_key).collect())
    }

    /// Probes the servers while another request is overdue, and fails only if a majority is silent. An immediate
    /// refusal is no failure, since that server may still serve an existing connection.
    pub(super) fn probe(&self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        let key = key.clone();
        let inspect = move |store: &mut dyn Backend, deadline| store.inspect(&key, deadline).map(drop);
        let result = self.send(JobKind::Other, deadline, |_| true, inspect).decide(Duration::ZERO, |_| None::<()>);
        self.workers.iter().for_each(|worker| worker.interrupt());
        if deadline.left().is_zero() { result.map(drop) } else { Ok(()) }
    }
}

impl Quorum {
    /// How much longer restarted servers keep a majority from voting.
    pub(super) fn sit_out(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<Obstacle>> {
        let Some(sit_out) = self.url.max_ttl else { return Ok(None) };
        let key = key.clone();
        let servers = self.pool()?.query_all(deadline, move |store, deadline| {
            store.voter().map_or(Ok(None), |voter| voter.uptime(&key, deadline))
        })?;
        let uptimes = servers.iter().flat_map(|(_, uptime)| uptime).flatten();
        let mut waits: Vec<_> = uptimes.map(|uptime| sit_out.saturating_sub(*uptime)).collect();
        waits.sort();
        Ok(waits.get(tally::majority(&servers) - 1).copied().filter(|left| !left.is_zero()).map(Obstacle::SitOut))
    }

    /// Searches all servers, and merges what they find.
    pub(super) fn search_all(
        &mut self,
        query: SearchQuery<'_>,
        patterns: &[Option<&str>],
        each: Visit<'_>,
    ) -> StoreResult<()> {
        let SearchQuery { scope, request_timeout, .. } = query;
        let pool = self.pool()?;
        let patterns: Vec<_> = patterns.iter().map(|pattern| pattern.map(str::to_owned)).collect();
        let (progress, reports) = channel();
        let (other_sender, others) = channel();
        let search = move |store: &mut dyn Backend, _| {
            let mut found = HashMap::new();
            store.search_each(
                SearchQuery { scope, pattern: None, request_timeout },
                &patterns.iter().map(Option::as_deref).collect::<Vec<_>>(),
                &mut |event| match event {
                    Found::Progress(searched, all) => progress.send((searched, all)).is_ok(),
                    Found::Other(other) => other_sender.send(other).is_ok(),
                    // Ignore this case: a Redis store reports a value that it cannot read as another program's lock.
                    Found::Damaged(..) => true,
                    Found::Key(key, status) => {
                        found.insert(key, status);
                        true
                    }
                },
            )?;
            Ok(found)
        };
        let mut round = pool.send(JobKind::Other, BootInstant::at(Duration::MAX), |_| true, search);
        let mut furthest = (0, None);
        loop {
            let is_decided = round.gather(BootInstant::now() + PROGRESS_EVERY, |all| {
                tally::has_majority(all) || tally::has_majority_failed(all)
            })?;
            if is_decided {
                break;
            }
            furthest = reports.try_iter().fold(furthest, Ord::max);
            if !each(Found::Progress(furthest.0, furthest.1)) {
                return Ok(());
            }
        }
        let servers = round.into_replies()?;
        if !others.try_iter().all(|other| each(Found::Other(other))) {
            return Ok(());
        }
        for key in servers.iter().flat_map(|(_, found)| found).flat_map(HashMap::keys).collect::<BTreeSet<_>>() {
            let views = servers.iter().map(|(name, found)| {
                (
                    name.clone(),
                    found.as_ref().map(|found| found.get(key).cloned().unwrap_or_default()).map_err(Clone::clone),
                )
            });
            let mut status = merge::status(views.collect());
            // Inspect the key if the servers disagree: it may have changed between their searches, and a search misses
            // a key that has only another program's value.
            if !status.is_free() && status.servers.iter().flat_map(|(_, view)| view).any(KeyStatus::is_free) {
                status = pool.inspect(key, BootInstant::now() + request_timeout)?;
            }
            if !scope.has_logged_keys() && status.is_free() {
                continue;
            }
            if !each(Found::Key(key.clone(), status)) {
                break;
            }
        }
        Ok(())
    }
}
