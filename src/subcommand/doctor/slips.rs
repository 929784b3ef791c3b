//! Looks for probable mistakes in the keys, IDs and names of jobs, about which a crontab's runs stay silent.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::claim::metadata::OwnerMembers;
use crate::clock::BootInstant;
use crate::history::History;
use crate::key::Key;
use crate::report::job::RECENT_ENTRIES;
use crate::settings::{Audit, Slip};
use crate::store::doctor::Finding;
use crate::store::{Backend, Found, Query, Scope, bulk};

/// How long the search for jobs may take, and then the reading of their logs. A server may have millions of other keys.
const TIME_LIMIT: Duration = Duration::from_secs(2);

/// Returns notes on the `chosen` key, or else on the config file's keys and the jobs on record. It leaves out the logs
/// that it cannot read, since `doctor` needs no right to them.
pub(super) fn findings(store: &mut dyn Backend, audit: &Audit, chosen: Option<&Key>) -> Vec<Finding> {
    let (mut keys, logged): (BTreeSet<_>, _) = match chosen {
        Some(key) => ([key].into(), vec![key.clone()]),
        None => (audit.table_names().collect(), logged_keys(store)),
    };
    let mut in_runs = Vec::new();
    let deadline = BootInstant::now() + TIME_LIMIT;
    for batch in logged.chunks(bulk::MOST_KEYS).take_while(|_| BootInstant::now() < deadline) {
        let logs = store.history(batch, RECENT_ENTRIES, deadline).unwrap_or_default();
        for (key, log) in
            batch.iter().zip(logs).filter(|(_, log)| log.totals.count() > 0 && !log.totals.expected.retired)
        {
            keys.insert(key);
            in_runs.extend(in_last_run(&log).into_iter().map(|slip| slip.on_key(key.as_str())));
        }
    }
    keys.into_iter().filter_map(|key| Slip::in_key(key.as_str())).chain(in_runs).map(Slip::into_note).collect()
}

fn logged_keys(store: &mut dyn Backend) -> Vec<Key> {
    let deadline = BootInstant::now() + TIME_LIMIT;
    let mut keys = BTreeSet::new();
    // After an error, go on with the keys found so far. The diagnosis reports what is wrong with the store.
    let _ = store.search(Query { scope: Scope::Logged, pattern: None, request_timeout: TIME_LIMIT }, &mut |found| {
        if let Found::Key(key, _) = found {
            keys.insert(key);
        }
        BootInstant::now() < deadline
    });
    Vec::from_iter(keys)
}

/// Only the last run counts, so that a note ends once its mistake is corrected.
fn in_last_run(log: &History) -> Vec<Slip> {
    let last = log.entries.iter().rfind(|entry| entry.result.is_some());
    let Some(run) = last.and_then(|entry| OwnerMembers::of(&entry.record)) else { return Vec::new() };
    let in_id = run.once.as_deref().and_then(Slip::in_id);
    in_id.into_iter().chain(run.once_name.as_deref().and_then(Slip::in_name)).collect()
}
