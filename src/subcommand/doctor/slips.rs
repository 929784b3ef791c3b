//! Looks for mistakes in the keys, IDs and names of the jobs on record.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::time::Duration;

use crate::claim::Owner;
use crate::clock::BootInstant;
use crate::job::once::job::StoredId;
use crate::job::once::{self, OnceRecord};
use crate::job::{History, SHARED};
use crate::key::Key;
use crate::registry;
use crate::report::job::RECENT_ENTRIES;
use crate::settings::{Audit, Slip};
use crate::store::doctor::Finding;
use crate::store::{Backend, Found, Scope, SearchQuery, bulk};
use crate::subcommand::batches::KeyBatches;
use crate::subcommand::client::RetryingClient;

/// How long the search for jobs may take, and then the reading of their logs. A server may have millions of other keys.
const TIME_LIMIT: Duration = Duration::from_secs(2);

/// Returns findings on the `chosen` key, or else on the config file's keys and the jobs on record. It leaves out the logs
/// that it cannot read, since `doctor` needs no right to them.
pub(super) fn findings(client: &mut RetryingClient<'_>, audit: &Audit, chosen: Option<&Key>) -> Vec<Finding> {
    let limit = TIME_LIMIT.min(client.settings.timeout);
    let search_ends = BootInstant::now() + limit;
    let (mut keys, logged): (BTreeSet<_>, _) = match chosen {
        Some(key) => ([key].into(), vec![key.clone()]),
        None => (audit.table_names().collect(), logged_keys(client.store.as_mut(), search_ends)),
    };
    let is_search_cut = search_ends.left().is_zero();
    let mut in_runs = Vec::new();
    let deadline = BootInstant::now() + limit;
    let mut batches = KeyBatches::new(&logged, bulk::MOST_KEYS);
    while let Some(batch) = batches.take_next()
        && BootInstant::now() < deadline
    {
        let logs = client.store.history(batch, RECENT_ENTRIES, deadline);
        if batch.len() > 1 && logs.as_ref().is_err_and(|error| !error.is_transient()) {
            batches.retry_in_parts(batch);
        }
        for (key, log) in batch.iter().zip(logs.unwrap_or_default()) {
            if log.totals.count() > 0 && !log.totals.expected.retired {
                keys.insert(key);
                let records = LazyCell::new(|| client.store.once_records(key, deadline).unwrap_or_default());
                in_runs.extend(in_last_runs(&log, &records).into_iter().map(|slip| slip.on_key(key.as_str())));
            }
        }
    }
    let is_incomplete = chosen.is_none() && (is_search_cut || deadline.left().is_zero());
    let lacks_slash = chosen.is_none() && registry::merges_spellings(&client.store.name());
    let in_key = if lacks_slash { Slip::in_trimmed_key } else { Slip::in_key };
    let slips = keys.into_iter().filter_map(|key| in_key(key.as_str())).chain(in_runs);
    slips.map(Slip::into_finding).chain(is_incomplete.then(out_of_time)).collect()
}

fn out_of_time() -> Finding {
    let what = "there was no time to check the keys and IDs of all jobs";
    Finding::note("keys", what, "an unexpanded placeholder may go unnoticed", "to check one job, pass -k KEY")
}

fn logged_keys(store: &mut dyn Backend, deadline: BootInstant) -> Vec<Key> {
    let mut keys = BTreeSet::new();
    // After an error, go on with the keys found so far. The diagnosis reports what is wrong with the store.
    let _ = store.search(
        SearchQuery { scope: Scope::Logged, pattern: None, request_timeout: deadline.left() },
        &mut |found| {
            if let Found::Key(key, _) = found {
                keys.insert(key);
            }
            BootInstant::now() < deadline
        },
    );
    Vec::from_iter(keys)
}

/// Looks at the last run under each name that is not retired, so that a finding ends once its mistake is corrected. If
/// the log no longer has that run, the key's `records` of `--once` show its ID.
fn in_last_runs(log: &History, records: &impl Deref<Target = Vec<OnceRecord>>) -> Vec<Slip> {
    let jobs = log.totals.jobs().iter().filter(|(_, job)| job.is_monitored());
    let names: BTreeSet<_> = jobs.map(|(line, _)| line.name().to_owned()).collect();
    let mut slips = Vec::new();
    for name in names {
        let last = log.entries.iter().rfind(|entry| entry.result.is_some() && entry.line().name() == name);
        let (id, given_name) = if let Some(run) = last.and_then(|entry| Owner::of(&entry.metadata)) {
            (run.once, run.once_name)
        } else {
            let current = once::current(records.to_vec());
            let mut ids = current.iter().map(|record| StoredId::parse(&record.id));
            let id = ids.rfind(|id| id.name.unwrap_or_default() == name).map(|id| id.id.into());
            (id, Some(name).filter(|name| !["", SHARED].contains(&name.as_str())))
        };
        slips.extend(id.as_deref().and_then(Slip::in_id));
        slips.extend(given_name.as_deref().and_then(Slip::in_name));
    }
    slips
}
