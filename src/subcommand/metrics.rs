//! `rlock metrics`: the lock state and the run counters of keys, for Prometheus.

use std::collections::BTreeMap;
use std::path::Path;

use super::client::RetryingClient;
use super::jobs::add_refused;
use super::search::search;
use crate::exit::{Exit, ExitKind};
use crate::history::History;
use crate::key::Key;
use crate::report::job::{JobView, RECENT_ENTRIES};
use crate::report::{self, Notice, metrics};
use crate::settings::{Patterns, Settings};
use crate::store::glob;

/// Prints the metrics, or replaces `output` with them (73 if that fails). If the store fails, the old file stays.
pub(crate) fn metrics(settings: &Settings, patterns: &Patterns, output: Option<&Path>) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let mut logs = BTreeMap::new();
    // A separately stored log is optional, so that a user who may read only the locks still gets metrics.
    let is_optional = client.store.features().separate_log;
    let ((mut found, has_log), mut damage) = search(&mut client, patterns, |search| {
        let mut found = search.known()?;
        let is_refused =
            |key: &&Key| !glob::has_wildcard(key.as_str()) && settings.audit.configured(key).refusal.is_some();
        let refused = settings.audit.table_names().filter(is_refused);
        for key in settings.expected.keys().chain(refused).filter(|key| patterns.selects(key.as_str())) {
            found.entry(key.clone()).or_default();
        }
        let keys: Vec<_> = found.keys().cloned().collect();
        let read = search
            .read_logs(&keys, 0, |key, log| logs.extend([(key.clone(), History { entries: Vec::new(), ..log })]))
            .and_then(|()| {
                // Only the entries show that a holder is stuck, or that an earlier release has made up for a failure.
                let is_in_doubt =
                    |(key, log): &(&Key, &History)| !found[*key].holders.is_empty() || !log.open_failures().is_empty();
                let keys: Vec<_> = logs.iter().filter(is_in_doubt).map(|(key, _)| key.clone()).collect();
                search.read_logs(&keys, RECENT_ENTRIES, |key, log| logs.extend([(key.clone(), log)]))
            });
        match read {
            // This server keeps no log.
            Err(error) if ExitKind::of(&error) == ExitKind::Config => Ok((found, false)),
            Err(error) if ExitKind::of(&error) == ExitKind::Refused && is_optional => Ok((found, false)),
            read => read.map(|()| (found, true)),
        }
    })?;
    // Omit damaged keys: zeros would claim that the key is free, or never ran.
    found.retain(|key, _| !damage.has(key));
    let mut keys = Vec::new();
    let mut jobs = Vec::new();
    for (key, status) in found {
        let view = client.view(&key, &status);
        let log = logs.remove(&key).unwrap_or_default();
        jobs.push(JobView::new(key.as_str(), &log, Some(&view), &settings.audit.configured(&key)));
        keys.push((view, log.totals));
    }
    add_refused(&mut client, &mut jobs, &mut damage, patterns, settings)?;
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
