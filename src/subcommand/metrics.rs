//! `rlock metrics`: the state and the totals of keys, for Prometheus.

use std::collections::BTreeMap;
use std::path::Path;

use super::client::Client;
use super::search::search;
use crate::exit::{Exit, ExitKind};
use crate::history::Totals;
use crate::report::{self, Notice, metrics};
use crate::settings::Settings;

/// Prints the metrics, or replaces `output` with them (73 if that fails). After any error the old file stays.
pub fn metrics(settings: &Settings, pattern: Option<&str>, output: Option<&Path>) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let mut found = BTreeMap::new();
    let has_log = search(&mut client, pattern, |search| {
        found.extend(search.held()?.into_iter().map(|(key, status)| (key, (status, Totals::default()))));
        match search.logs(0, |key, log| found.entry(key.clone()).or_default().1 = log.totals) {
            // The store keeps no log.
            Err(error) if ExitKind::of(&error) == ExitKind::Config => Ok(false),
            read => read.map(|()| true),
        }
    })?;
    let keys: Vec<_> = found.into_iter().map(|(key, (status, totals))| (client.view(&key, &status), totals)).collect();
    if keys.is_empty() {
        client.note_default_store();
    }
    let text = metrics::of_keys(&keys, has_log);
    match output {
        Some(path) => metrics::replace(path, &text)
            .map_err(|error| ExitKind::CannotCreate.error(Notice::MetricsNotWritten(path, &error).to_string()))?,
        None => report::print(&text)?,
    }
    Ok(ExitKind::Ok.exit())
}
