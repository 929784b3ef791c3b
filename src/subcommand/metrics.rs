//! `rlock metrics`: the lock state and the totals of keys, for Prometheus.

use std::collections::BTreeMap;
use std::path::Path;

use super::client::RetryingClient;
use super::jobs::add_refused;
use super::search::search;
use super::store_fault;
use crate::exit::{Exit, ExitKind};
use crate::job::History;
use crate::key::Key;
use crate::report::job::{JobView, RECENT_ENTRIES};
use crate::report::{self, KeyView, Notice, metrics};
use crate::settings::{Patterns, Settings};
use crate::store::{KeyStatus, Scope, glob};

/// Prints the metrics, or replaces `output` with them (73 if that fails). If the store fails, the old file stays.
pub(crate) fn metrics(settings: &Settings, patterns: &Patterns, output: Option<&Path>) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let store = client.store.name();
    let judge = |key: &Key, status: &KeyStatus, log: History| {
        let view = KeyView::of(key.as_str(), &store, status);
        let job = JobView::new(key.as_str(), &log, Some(&view), &settings.audit.configured(key));
        ((view, log.totals), job)
    };
    let mut judged = BTreeMap::new();
    // A separately stored log is optional, so that a user who may read only the locks still gets metrics.
    let is_optional = client.store.features().separate_log;
    let ((mut found, has_log), mut damage) = search(&mut client, patterns, |search| {
        let is_refused =
            |key: &&Key| !glob::has_wildcard(key.as_str()) && settings.audit.configured(key).refusal.is_some();
        let expected = settings.expected.keys().chain(settings.audit.table_names().filter(is_refused));
        let found = search.jobs(Scope::Either, expected.filter(|key| patterns.selects(key.as_str())))?;
        let mut found: BTreeMap<_, _> = found.into_iter().map(|(key, it)| (key, it.unwrap_or_default())).collect();
        let keys: Vec<_> = found.keys().cloned().collect();
        // Reads as many entries as `status`, so that both raise the same alarms.
        let read = search.read_logs(&keys, RECENT_ENTRIES, |key, log| {
            judged.insert(key.clone(), judge(key, &found[key], log));
        });
        found.retain(|key, _| !search.is_unknown(key));
        match read {
            // This server keeps no log.
            Err(error) if ExitKind::of(&error) == ExitKind::Config => Ok((found, false)),
            Err(error) if ExitKind::of(&error) == ExitKind::Refused && is_optional => Ok((found, false)),
            read => read.map(|()| (found, true)),
        }
    })?;
    // Omit damaged keys: zeros would claim that the key is free, or never ran.
    found.retain(|key, _| !damage.has(key));
    let row = |(key, status)| judged.remove(key).unwrap_or_else(|| judge(key, status, History::default()));
    let (keys, mut jobs): (Vec<_>, Vec<_>) = found.iter().map(row).unzip();
    add_refused(&mut client, &mut jobs, &mut damage, patterns, settings)?;
    jobs.extend(store_fault::row(&mut client, &jobs));
    if keys.is_empty() {
        client.note_default_store();
    }
    let text = metrics::of_jobs(&keys, &jobs, has_log);
    match output {
        Some(path) => metrics::replace(path, &text)
            .map_err(|error| ExitKind::CannotCreate.error(Notice::MetricsNotWritten(path, &error).to_string()))?,
        None => report::print(&text)?,
    }
    Ok(damage.report(&client.logger, ExitKind::Ok.exit()))
}
