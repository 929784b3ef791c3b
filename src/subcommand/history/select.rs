//! Reads the logs for `history`, and selects their entries.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use super::fold::{self, Line};
use crate::claim::Owner;
use crate::job::{History, LogEntry, LogEvent, Losses, MOST_ENTRIES, Span};
use crate::key::Key;
use crate::settings::{Patterns, Selection};
use crate::subcommand::client::RetryingClient;
use crate::subcommand::damage::{Damage, why_damaged};
use crate::subcommand::operands::NamesAndGlobs;
use crate::subcommand::read_ahead::{ReadAhead, logs_at_once};
use crate::subcommand::search::{KeySearch, search};

/// How many of a log's newest entries are read to date it. A loss is dated earlier than the entries before it.
const DATING_ENTRIES: usize = 8;

/// What was read of the logs.
pub(super) struct SelectedLogs {
    /// Sorted by key. With `--lines`, a log is left out if it is too old to have any of the lines.
    pub(super) selected: Vec<SelectedLog>,
    /// The keys whose logs a search has found, with those that were left out.
    pub(super) found: BTreeSet<Key>,
    pub(super) damage: Damage,
}

/// The selected entries of a key's log, and how many runs and skips have been trimmed from it.
pub(super) struct SelectedLog {
    pub(super) key: Key,
    entries: Vec<LogEntry>,
    /// The entries that explain lost leases, whether or not they are selected.
    losses: Losses,
    pub(super) cut_runs: u64,
    pub(super) cut_skips: u64,
    pub(super) is_log_empty: bool,
    pub(super) last_success_ms: Option<u64>,
}

impl SelectedLog {
    fn new(key: &Key, log: &History, name: Option<&str>, selection: Selection) -> Self {
        let mut span = log.span(selection.since.at_ms(log.now_ms));
        if let Some(name) = name {
            keep_job(&mut span.entries, name);
        }
        Self {
            key: key.clone(),
            cut_runs: span.cut_runs,
            cut_skips: if selection.failed { 0 } else { span.unlisted_skips() },
            // Copy the entries, to free the capacity of those that were filtered out.
            entries: select(span, selection.failed).as_slice().into(),
            losses: Losses::of(log),
            is_log_empty: log.entries.is_empty(),
            last_success_ms: log.totals.last_success_ms,
        }
    }

    pub(super) fn lines(&self, is_folded: bool) -> Vec<Line<'_>> {
        let Self { key, entries, losses, .. } = self;
        if is_folded {
            fold::folded(key.as_str(), entries, losses)
        } else {
            fold::unfolded(key.as_str(), entries.clone(), losses)
        }
    }
}

/// Reads the logs that are `wanted`, or all logs if nothing is.
pub(super) fn read(
    client: &mut RetryingClient<'_>,
    wanted: &NamesAndGlobs,
    name: Option<&str>,
    selection: Selection,
    is_folded: bool,
) -> anyhow::Result<SelectedLogs> {
    let select = |key: &Key, log: History| SelectedLog::new(key, &log, name, selection);
    let names = &wanted.names;
    let mut selected = Vec::new();
    let mut found = BTreeSet::new();
    let mut damage = Damage::default();

    let everything = names.is_empty().then(Patterns::default);
    if let Some(globs) = wanted.globs.as_ref().or(everything.as_ref()) {
        let mut is_wanted = |key: &Key| {
            found.insert(key.clone());
            !names.contains_key(key)
        };
        (selected, damage) = search(client, globs, |search| {
            if let Some(lines) = selection.lines {
                return read_latest(search, lines, is_folded, &mut is_wanted, select);
            }
            let mut all = Vec::new();
            search.logs(MOST_ENTRIES, |key, log| all.extend(is_wanted(key).then(|| select(key, log))))?;
            Ok(all)
        })?;
    }

    let mut logs = ReadAhead::new(names.values());
    for key in names.values() {
        match logs.history(client, key, MOST_ENTRIES) {
            Ok(log) => selected.push(select(key, log)),
            Err(error) => damage.add(key, why_damaged(&error).ok_or(error)?),
        }
    }
    selected.sort_by_cached_key(|log| log.key.clone());
    Ok(SelectedLogs { selected, found, damage })
}

/// Reads the whole logs that are wanted, the most recent first, until the others are too old to have any of the last
/// `lines`. `is_wanted` sees every key that has a log.
fn read_latest(
    search: &mut KeySearch<'_, '_>,
    lines: usize,
    is_folded: bool,
    is_wanted: &mut dyn FnMut(&Key) -> bool,
    select: impl Fn(&Key, History) -> SelectedLog,
) -> anyhow::Result<Vec<SelectedLog>> {
    let mut dated = Vec::new();
    search.logs(DATING_ENTRIES, |key, log| {
        if is_wanted(key) {
            let latest_ms = log.span(0).entries.iter().map(|entry| entry.at_ms).max();
            dated.push(Reverse((latest_ms.max(log.totals.last_run_ms), key.clone())));
        }
    })?;
    dated.sort();

    let mut all = Vec::new();
    // The time and the key of the last lines so far, the latest first. Lines are sorted by those two.
    let mut last = Vec::new();
    for batch in dated.chunks(logs_at_once(MOST_ENTRIES)) {
        if last.len() == lines && last.last().is_some_and(|oldest| *oldest < batch[0]) {
            break;
        }
        let keys: Vec<_> = batch.iter().map(|Reverse((_, key))| key.clone()).collect();
        search.read_logs(&keys, MOST_ENTRIES, |key, log| {
            let selected = select(key, log);
            last.extend(selected.lines(is_folded).iter().map(|line| Reverse((Some(line.entry.at_ms), key.clone()))));
            all.push(selected);
        })?;
        last.sort();
        last.truncate(lines);
    }
    Ok(all)
}

/// Keeps the entries of the job `name`, and those of `retire` that concern it.
fn keep_job(entries: &mut Vec<LogEntry>, name: &str) {
    let has_name = |entry: &&LogEntry| Owner::from_members(&entry.metadata).once_name.as_deref() == Some(name);
    let claims: HashSet<_> = entries.iter().filter(has_name).filter_map(|entry| entry.id).collect();
    entries.retain(|entry| {
        let ends = entry.ends();
        entry.is_retirement()
            || entry.id.iter().chain(&ends.failures).any(|id| claims.contains(id))
            || ends.jobs.iter().any(|line| line.name() == name)
            || ends.excused.keys().any(|label| label.strip_prefix(name).is_some_and(|rest| rest.starts_with('@')))
    });
}

fn select(Span { mut entries, .. }: Span, only_failed: bool) -> Vec<LogEntry> {
    // Hide a `released` entry that directly follows the same claim's `finished` entry.
    entries.dedup_by(|next, last| {
        last.event == LogEvent::Finished && next.event == LogEvent::Released && last.id == next.id
    });
    // Hide a `released` entry that is the only remaining entry of a skipped run.
    let mut seen = HashSet::new();
    entries.retain(|entry| {
        let is_first = seen.insert(entry.id);
        !(is_first && entry.event == LogEvent::Released && entry.is_minor())
    });
    entries.retain(|entry| entry.is_failure() || entry.is_unproven() || !only_failed);
    entries
}
