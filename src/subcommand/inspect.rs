//! `rlock inspect`: who holds a key, and who is waiting for it.

use std::slice;

use super::client::RetryingClient;
use super::damage::{Damage, why_damaged};
use super::paused::{self, paused};
use super::read_ahead::ReadAhead;
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::job::once;
use crate::job::{History, MOST_ENTRIES, keep_newest};
use crate::key::Key;
use crate::lock::cycle::survey::cycle_through;
use crate::report::blocks::Blocks;
use crate::report::table::wrapped;
use crate::report::{
    HolderView, KeyView, Logger, Notice, OnceView, PauseNotice, PausedView, RunNotice, Screen, TurnView, cycle_steps,
    hosts, job,
};
use crate::settings::Settings;
use crate::store::StoreErrorKind::Config;
use crate::store::{KeyStatus, Obstacle, StoreError, StoreResult};
use crate::text::columns;
use crate::timing;

/// The indentation of a wrapped line, which aligns it with the value column.
const CONTINUATION: &str = "          ";

/// Prints the state of each key. Exits 1 if any of them is free.
pub(crate) fn inspect(settings: &Settings, keys: &[Key]) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let mut is_partly_damaged = false;
    let mut statuses = ReadAhead::new(keys);
    let read = |key| read(&mut client, &mut statuses, key, &mut is_partly_damaged);
    let (views, damage) = Damage::read_each(keys, why_damaged, read)?;
    client.print(&views, || blocks(&views, Screen::width()))?;
    let exit = client.explain_free(&views);
    let exit = damage.report(&client.logger, exit);
    Ok(if is_partly_damaged { ExitKind::Config.exit() } else { exit })
}

/// Reads the full view of `key`. If the store fails, still prints this host's paused runs, since an outage is what
/// pauses them.
fn read(
    client: &mut RetryingClient<'_>,
    statuses: &mut ReadAhead<KeyStatus>,
    key: &Key,
    is_partly_damaged: &mut bool,
) -> anyhow::Result<KeyView> {
    let inspection = statuses.inspect(client, key).inspect_err(|_| {
        for run in &PausedView::here(key.as_str(), &client.store.name()) {
            client.logger.log(&Notice::Run(key.as_str(), RunNotice::Pause(PauseNotice::Found(run))));
        }
        client.flush();
    })?;
    let warn = |logger: &Logger, error: &StoreError| {
        *is_partly_damaged |= error.kind == Config;
        logger.log(&Notice::StoreFailed(error));
    };
    let mut view = full_view(client, key, &inspection, warn);
    let end = BootInstant::now() + client.settings.timeout;
    let read_kept = |kept: &Key| patiently(end, |deadline| client.store.inspect(kept, deadline.min(end))).ok();
    let cycle = cycle_through(key, &inspection, read_kept);
    view.cycle = cycle.map(|waits| format!("possible deadlock: {}", cycle_steps(&waits, false)));
    view.turns = TurnView::here(&inspection.holders);
    Ok(view)
}

/// Builds the view of `key`, with the details that need further requests, and omits what cannot be read. `warn` gets
/// the errors from reading `--once` records and other conditions that block runs, such as a grace, and learns if the
/// log gave no answer.
pub(super) fn full_view(
    client: &mut RetryingClient<'_>,
    key: &Key,
    status: &KeyStatus,
    mut warn: impl FnMut(&Logger, &StoreError),
) -> KeyView {
    let RetryingClient { ref mut store, settings, audit, ref logger, single_try, .. } = *client;
    let mut warn = |error: &StoreError| warn(logger, error);
    let mut view = KeyView::of(key.as_str(), &store.name(), status);
    let end = BootInstant::now() + settings.timeout;

    let needs_all = view.holders.iter().any(|holder| holder.revoked || holder.who.ci_job.is_some());
    let shown = if needs_all { MOST_ENTRIES } else { job::RECENT_ENTRIES };
    let newest = if status.is_free() { shown.max(paused::entries_to_search()) } else { shown };
    let mut read_log = |deadline| store.history(slice::from_ref(key), newest, deadline);
    let logs = match single_try {
        Some(limit) => read_log(BootInstant::now() + limit),
        None => patiently(end, read_log),
    };
    logs.as_ref().err().filter(|error| error.is_transient()).into_iter().for_each(&mut warn);
    let log = logs.ok().and_then(|mut logs| logs.pop());
    let is_empty = log.as_ref().is_some_and(|log| log.entries.is_empty() && log.totals.count() == 0);
    let mut log = log.unwrap_or_default();
    view.paused = paused(&store.name(), key, status, &&log);
    keep_newest(&mut log.entries, shown, shown);
    add_from_log(&log, status, &mut view);
    view.holders.iter_mut().for_each(HolderView::find_command);

    let records = patiently(end, |deadline| store.once_records(key, deadline));
    let records = once::current(records.inspect_err(&mut warn).unwrap_or_default());
    let is_unused = is_empty && records.is_empty() && view.free && view.waiting() == 0;
    view.has_no_runs = is_unused && settings.options.log.entries > 0;
    let obstacles =
        patiently(end, |deadline| store.obstacles(key, deadline)).inspect_err(&mut warn).unwrap_or_default();
    view.replica = obstacles.iter().any(|obstacle| matches!(obstacle, Obstacle::Replica));

    let configured = &audit.configured_for_retry(key);
    let health = job::health(&log, Some(&view), configured);
    if view.free {
        view.failure = hosts::last_failed(&health, &log);
    }
    view.failing_hosts = hosts::failing(&health, &log);
    view.zones = hosts::zones(&health, &log, &status.holders);

    (view.done, view.started) = OnceView::latest(&records);
    if logger.output().verbose {
        view.facts.clone_from(&status.facts);
        view.ids = records.iter().map(OnceView::new).collect();
    }

    let blocks = Blocks { key: key.as_str(), status, log: &log, configured };
    view.blocks.extend(blocks.lock(settings.url.removal_command(key.as_str(), &settings.options)));
    view.blocks.extend(obstacles.iter().filter_map(|obstacle| blocks.obstacle(obstacle)));
    view.blocks.extend(blocks.once(&records));
    view
}

/// Tries `read`. Until `end`, repeats it with twice the time whenever it has been too slow.
fn patiently<T>(end: BootInstant, mut read: impl FnMut(BootInstant) -> StoreResult<T>) -> StoreResult<T> {
    let mut limit = timing::LONGEST_TRY;
    loop {
        let began = BootInstant::now();
        let result = read(began + limit);
        // A server may cancel a request shortly before its deadline.
        let was_slow = BootInstant::now().since(began) > limit / 2;
        if !(was_slow && result.as_ref().is_err_and(StoreError::is_transient)) || end.left().is_zero() {
            return result;
        }
        limit = timing::backoff(limit, end.left());
    }
}

/// Formats one block of text per key, wrapped to `width` on a terminal.
pub(super) fn blocks(views: &[KeyView], width: Option<usize>) -> String {
    let text = views.iter().map(KeyView::block).collect::<Vec<_>>().join("\n");
    let Some(width) = width else { return text };
    let commands: Vec<_> =
        views.iter().flat_map(|view| &view.blocks).filter_map(|block| block.command.as_ref()).collect();
    let has_command =
        |line: &str| commands.iter().any(|command| line.get(CONTINUATION.len()..) == Some(command.as_str()));
    text.lines()
        .map(|line| if has_command(line) { wrapped_command(line, width) } else { wrapped(line, width, CONTINUATION) })
        .collect()
}

/// Wraps a shell command with backslashes, so that it can still be pasted. Never breaks after the first quote.
fn wrapped_command(line: &str, width: usize) -> String {
    let (name, command) = line.split_at(CONTINUATION.len());
    let blanks = command.chars().take_while(|c| *c != '\'').filter(|c| *c == ' ').count();
    let mut words = command.splitn(blanks + 1, ' ');
    let mut text = format!("{name}{}", words.next().unwrap_or_default());
    for word in words {
        let last = text.lines().next_back().unwrap_or_default();
        let fits = columns(&format!("{last} {word} \\")) <= width;
        text.extend(if fits { [" ", "", word] } else { [" \\\n", CONTINUATION, word] });
    }
    text + "\n"
}

/// Adds who has revoked a holder, when and why, and why a lock outlives its command or CI job.
fn add_from_log(log: &History, status: &KeyStatus, view: &mut KeyView) {
    for (holder, held) in view.holders.iter_mut().zip(&status.holders) {
        holder.outlived = log.why_outlived(holder.claim, &holder.who.to_members()).map(Into::into);
        if let Some(entry) = log.revocation(holder.claim) {
            holder.add_revocation(entry, held, status.now_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_never_broken_inside_quotes() {
        let wrapped = wrapped_command("  clear   rlock force-release --now 'a very long key of words'", 32);
        let lines: Vec<_> = wrapped.lines().map(str::trim_start).collect();
        assert_eq!(lines, ["clear   rlock force-release \\", "--now \\", "'a very long key of words'"]);
    }
}
