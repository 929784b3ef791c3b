//! `rlock inspect`: who holds a key, and who is waiting for it.

use super::client::RetryingClient;
use super::damage::{Damage, why_damaged};
use super::paused::{self, paused};
use super::read_ahead::ReadAhead;
use crate::exit::{Exit, ExitKind};
use crate::history::{History, MOST_ENTRIES, keep_newest};
use crate::key::Key;
use crate::once;
use crate::report::blocks::Blocks;
use crate::report::table::wrapped;
use crate::report::{KeyView, Notice, OnceView, PauseNotice, PausedView, RunNotice, Screen, hosts, job};
use crate::settings::Settings;
use crate::store::{KeyStatus, Obstacle};
use crate::text::columns;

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
    let warn = |client: &mut RetryingClient<'_>, error: anyhow::Error| {
        *is_partly_damaged |= ExitKind::of(&error) == ExitKind::Config;
        client.logger.log(&Notice::Error(&error));
        client.hurry_after(&error);
    };
    Ok(full_view(client, key, &inspection, warn))
}

/// Builds the view of `key`, with the details that need further requests, and omits what cannot be read. `warn` gets
/// the errors from reading `--once` records and other conditions that block runs, such as a grace, and learns if the
/// log gave no answer.
pub(super) fn full_view(
    client: &mut RetryingClient<'_>,
    key: &Key,
    status: &KeyStatus,
    mut warn: impl FnMut(&mut RetryingClient<'_>, anyhow::Error),
) -> KeyView {
    let RetryingClient { settings, audit, .. } = *client;
    let mut view = client.view(key, status);

    let needs_all = view.holders.iter().any(|holder| holder.revoked || holder.who.ci_job.is_some());
    let shown = if needs_all { MOST_ENTRIES } else { job::RECENT_ENTRIES };
    let newest = if status.is_free() { shown.max(paused::entries_to_search()) } else { shown };
    let log = client.history(key, newest).map_err(|error| {
        if ExitKind::of(&error) == ExitKind::Unavailable {
            warn(client, error);
        }
    });
    let mut log = log.unwrap_or_default();
    view.paused = paused(&client.store.name(), key, status, &&log);
    keep_newest(&mut log.entries, shown, shown);
    add_from_log(&log, status, &mut view);

    let records = client.request(|store, deadline| store.once_records(key, deadline));
    let records = once::current(records.map_err(|error| warn(client, error)).unwrap_or_default());
    let obstacles = client.request(|store, deadline| store.obstacles(key, deadline));
    let obstacles = obstacles.map_err(|error| warn(client, error)).unwrap_or_default();
    view.replica = obstacles.iter().any(|obstacle| matches!(obstacle, Obstacle::Replica));

    let configured = &audit.configured_for_retry(key);
    let health = job::health(&log, Some(&view), configured);
    if view.free {
        view.failure = hosts::last_failed(&health, &log);
    }
    view.failing_hosts = hosts::failing(&health, &log);
    view.zones = hosts::zones(&health, &log, &status.holders);

    (view.done, view.started) = OnceView::latest(&records);
    if client.logger.output().verbose {
        view.facts.clone_from(&status.facts);
        view.ids = records.iter().map(OnceView::new).collect();
    }

    let blocks = Blocks { key: key.as_str(), status, log: &log, configured };
    view.blocks.extend(blocks.lock(settings.url.removal_command(key.as_str(), &settings.options)));
    view.blocks.extend(obstacles.iter().filter_map(|obstacle| blocks.obstacle(obstacle)));
    view.blocks.extend(blocks.once(&records));
    view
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

/// Adds who has told a holder to stop, when and why, and why a lock outlives its command or CI job.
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
