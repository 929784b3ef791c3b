//! `rlock list`: the keys that have a holder or a waiter.

use serde_json::value::to_raw_value;

use super::client::Client;
use super::damage::Damage;
use super::search::search;
use crate::exit::{Exit, ExitKind};
use crate::report::table::{Shrink, aligned, aligned_within, drop_domains, fits};
use crate::report::{self, KeyView, Screen, ticked};
use crate::settings::Settings;

const KEY: usize = 0;
const HOLDER: usize = 2;
/// The holder gives way first, down to its user and host. `inspect` shows the rest.
const SHRINK: [Shrink; 4] =
    [Shrink::owner(HOLDER, 24), Shrink::middle(KEY, 16), Shrink::owner(HOLDER, 6), Shrink::middle(KEY, 8)];
/// How many lines of JSON are printed at once, which bounds their copies in memory.
const LINES_AT_ONCE: usize = 256;

/// What the table shows of a key. A whole view takes ten times as much memory.
pub(super) struct Row {
    cells: Vec<String>,
    has_servers: bool,
}

impl Row {
    pub(super) fn of(view: &KeyView) -> Self {
        Self { cells: view.row(), has_servers: !view.servers.is_empty() }
    }
}

/// Prints a line for each key that matches `pattern`, sorted by key.
pub fn list(settings: &Settings, pattern: Option<&str>) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let (is_empty, damage) =
        if settings.output.json { print_json(&mut client, pattern)? } else { print_table(&mut client, pattern)? };
    if is_empty && damage.is_empty() {
        client.note_default_store();
        client.note_nothing_found(&nothing_in_use(pattern));
    }
    Ok(damage.report(&client.logger, ExitKind::Ok.exit()))
}

/// Returns whether no key was printed, and those that could not be.
fn print_table(client: &mut Client<'_>, pattern: Option<&str>) -> anyhow::Result<(bool, Damage)> {
    let (rows, damage) = search(client, pattern, |search| search.held_as(|view| Row::of(&view)))?;
    let is_empty = rows.is_empty();
    if !is_empty {
        client.flush();
        report::print(&table(rows.into_values().collect(), Screen::width()))?;
    }
    Ok((is_empty, damage))
}

/// Returns whether no key was printed, and those that could not be.
fn print_json(client: &mut Client<'_>, pattern: Option<&str>) -> anyhow::Result<(bool, Damage)> {
    let (lines, damage) = search(client, pattern, |search| search.held_as(|view| to_raw_value(&view)))?;
    let lines: Vec<_> = lines.into_values().collect::<Result<_, _>>()?;
    for part in lines.chunks(LINES_AT_ONCE) {
        client.print(part, String::new)?;
    }
    Ok((lines.is_empty(), damage))
}

/// What an empty list means.
pub(super) fn nothing_in_use(pattern: Option<&str>) -> String {
    let which = pattern.map(|pattern| format!(" that matches {}", ticked(pattern))).unwrap_or_default();
    format!("no key{which} is held or awaited")
}

/// The table for a terminal of `width` columns, or for a pipe.
pub(super) fn table(rows: Vec<Row>, width: Option<usize>) -> String {
    let last = if rows.iter().any(|row| row.has_servers) { "SERVERS" } else { "WAITERS" };
    let mut all = vec![["KEY", "KIND", "HOLDER", "HELD", "LEFT", last].map(str::to_owned).to_vec()];
    all.extend(rows.into_iter().map(|row| row.cells));
    let Some(width) = width.filter(|width| !fits(&all, *width)) else { return aligned(&all) };
    drop_domains(&mut all, HOLDER);
    aligned_within(all, width, &SHRINK)
}
