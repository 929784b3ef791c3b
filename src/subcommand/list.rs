//! `rlock list`: the keys that have a holder or a waiter.

use serde_json::value::{RawValue, to_raw_value};

use super::client::RetryingClient;
use super::damage::Damage;
use super::search::search;
use crate::exit::{Exit, ExitKind};
use crate::report::table::{Shrink, aligned, aligned_within, drop_domains, fits};
use crate::report::{self, KeyView, Notice, Screen, ticked};
use crate::settings::Settings;
use crate::store::{OtherKey, Scope, glob};
use crate::suggestion;
use crate::text::escape;

const KEY: usize = 0;
const HOLDER: usize = 2;
const LEFT: usize = 4;
const WAITERS: usize = 5;
/// The order in which columns shrink to fit the terminal. The holder is cut first, down to its user and host.
const SHRINK: [Shrink; 4] =
    [Shrink::owner(HOLDER, 24), Shrink::middle(KEY, 16), Shrink::owner(HOLDER, 6), Shrink::middle(KEY, 8)];
/// How many lines of JSON are printed at once, which bounds their copies in memory.
const LINES_AT_ONCE: usize = 256;

/// One key's row in the table. Keeping the whole `KeyView` would take ten times as much memory.
pub(super) struct KeyRow {
    cells: Vec<String>,
    has_servers: bool,
}

impl KeyRow {
    pub(super) fn of(view: &KeyView) -> Self {
        Self { cells: view.row(), has_servers: !view.servers.is_empty() }
    }

    /// A row for `--all`. Its key is never cut, since the user has to copy it.
    fn in_full(view: &KeyView) -> Self {
        let mut row = Self::of(view);
        row.cells[KEY] = escape(&view.key);
        if never_expires(view) {
            row.cells[LEFT] = "no expiry".into();
        }
        // Redis does not show the waiters of other programs.
        if view.foreign.is_some() && view.waiting() == 0 && !row.has_servers {
            row.cells[WAITERS] = "-".into();
        }
        row
    }
}

/// Prints a line for each key that matches `pattern`, sorted by key.
pub(crate) fn list(settings: &Settings, pattern: Option<&str>) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let (is_empty, damage) =
        if settings.output.json { print_json(&mut client, pattern)? } else { print_table(&mut client, pattern)? };
    if is_empty && damage.is_empty() {
        client.note_default_store();
        if client.store.features().other_hosts {
            client.log_if_terminal(&nothing_in_use(pattern, &format!(" in {}", client.store.name())));
            client.note_unsearched();
        } else {
            // Omit the hint about `--all`: a local store has no locks of other programs.
            client.note_nothing_found(&no_key_in_use(pattern));
        }
    }
    Ok(damage.report(&client.logger, ExitKind::Ok.exit()))
}

/// Prints the matching keys as a table. Returns whether the list was empty, and the damaged keys.
fn print_table(client: &mut RetryingClient<'_>, pattern: Option<&str>) -> anyhow::Result<(bool, Damage)> {
    let (rows, damage) =
        search(client, &pattern.into(), |search| search.held_as(Scope::InUse, |view| KeyRow::of(&view)))?;
    let is_empty = rows.is_empty();
    if !is_empty {
        client.flush();
        report::print(&table(rows.into_values().collect(), Screen::width()))?;
    }
    Ok((is_empty, damage))
}

/// Prints the matching keys as JSON lines. Returns whether the list was empty, and the damaged keys.
fn print_json(client: &mut RetryingClient<'_>, pattern: Option<&str>) -> anyhow::Result<(bool, Damage)> {
    let (lines, damage) =
        search(client, &pattern.into(), |search| search.held_as(Scope::InUse, |view| to_raw_value(&view)))?;
    let is_empty = lines.is_empty();
    print_lines(client, lines.into_values())?;
    Ok((is_empty, damage))
}

fn print_lines(
    client: &RetryingClient<'_>,
    lines: impl IntoIterator<Item = serde_json::Result<Box<RawValue>>>,
) -> anyhow::Result<()> {
    let lines: Vec<_> = lines.into_iter().collect::<Result<_, _>>()?;
    lines.chunks(LINES_AT_ONCE).try_for_each(|part| client.print(part, String::new))
}

/// `list --all`: also prints the keys of other programs, without their values.
pub(crate) fn list_all(settings: &Settings, pattern: &str) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    if settings.output.json {
        list_all_as(&mut client, pattern, to_raw_value, print_lines)
    } else {
        list_all_as(&mut client, pattern, KeyRow::in_full, |client, rows| {
            client.flush();
            Ok(report::print(&table(rows, None))?)
        })
    }
}

fn list_all_as<T>(
    client: &mut RetryingClient<'_>,
    pattern: &str,
    summary: impl Fn(&KeyView) -> T,
    print: impl FnOnce(&RetryingClient<'_>, Vec<T>) -> anyhow::Result<()>,
) -> anyhow::Result<Exit> {
    let ranked = |mut view: KeyView| {
        if let Some(foreign) = &mut view.foreign {
            foreign.value.clear();
        }
        (!never_expires(&view), summary(&view))
    };
    let glob = glob::with_plain_backslashes(pattern);
    let ((found, is_cut), damage) = search(client, &Some(glob.as_ref()).into(), |search| search.all_as(ranked))?;
    let mut found: Vec<_> = found.into_values().collect();
    found.sort_by_cached_key(|(expires, _)| *expires);
    if !found.is_empty() {
        print(client, found.into_iter().map(|(_, summary)| summary).collect())?;
    } else if damage.is_empty() {
        client.note_default_store();
        let advice = if glob::has_wildcard(pattern) {
            " (case matters)".into()
        } else {
            format!(" (try: {})", search_all(Some(pattern)))
        };
        client.log_if_terminal(&format!("nothing to show for {} in {}{advice}", ticked(pattern), client.store.name()));
        client.note_unsearched();
    }
    if is_cut {
        let text = format!("more than {} keys match, and the rest is left out; narrow the pattern", OtherKey::MOST);
        client.logger.log(&Notice::Warning(&text));
    }
    Ok(damage.report(&client.logger, ExitKind::Ok.exit()))
}

fn never_expires(view: &KeyView) -> bool {
    view.left_ms.is_none() && !view.free
}

/// Returns a `list --all` command to suggest. A plain word becomes `*WORD*`, since it may be only part of a key.
fn search_all(pattern: Option<&str>) -> String {
    let pattern = pattern.unwrap_or("WORD");
    let pattern = if glob::has_wildcard(pattern) { pattern.into() } else { format!("*{pattern}*") };
    suggestion::command("list --all", &[&pattern])
}

pub(super) fn no_key_in_use(pattern: Option<&str>) -> String {
    let which = pattern.map(|pattern| format!(" that matches {}", ticked(pattern))).unwrap_or_default();
    format!("no key{which} is held or awaited")
}

/// Returns the message for an empty list. `place` is empty, or names the store.
pub(super) fn nothing_in_use(pattern: Option<&str>, place: &str) -> String {
    format!("{} by rlock{place} (for other programs' locks: {})", no_key_in_use(pattern), search_all(pattern))
}

/// The table for a terminal of `width` columns, or for a pipe.
pub(super) fn table(rows: Vec<KeyRow>, width: Option<usize>) -> String {
    let last = if rows.iter().any(|row| row.has_servers) { "SERVERS" } else { "WAITERS" };
    let mut all = vec![["KEY", "KIND", "HOLDER", "HELD", "LEFT", last].map(str::to_owned).to_vec()];
    all.extend(rows.into_iter().map(|row| row.cells));
    let Some(width) = width.filter(|width| !fits(&all, *width)) else { return aligned(&all) };
    drop_domains(&mut all, HOLDER);
    aligned_within(all, width, &SHRINK)
}
