//! `rlock list`: the keys that have a holder or a waiter.

use super::client::Client;
use super::search::{KeySearch, search};
use crate::exit::{Exit, ExitKind};
use crate::report::table::{Shrink, aligned, aligned_within, fits};
use crate::report::{KeyView, Screen, ticked};
use crate::settings::Settings;

const KEY: usize = 0;
const HOLDER: usize = 2;
/// The holder gives way first, down to its user and host. `inspect` shows the rest.
const SHRINK: [Shrink; 4] =
    [Shrink::end(HOLDER, 24), Shrink::middle(KEY, 16), Shrink::end(HOLDER, 6), Shrink::middle(KEY, 8)];

/// Prints a line for each key that matches `pattern`, sorted by key.
pub fn list(settings: &Settings, pattern: Option<&str>) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let held = search(&mut client, pattern, KeySearch::held)?;
    let views: Vec<_> = held.iter().map(|(key, status)| client.view(key, status)).collect();
    if views.is_empty() {
        client.note_default_store();
        client.note_nothing_found(&nothing_in_use(pattern));
    } else {
        client.print(&views, || table(&views, Screen::width()))?;
    }
    Ok(ExitKind::Ok.exit())
}

/// What an empty list means.
pub(super) fn nothing_in_use(pattern: Option<&str>) -> String {
    let which = pattern.map(|pattern| format!(" that matches {}", ticked(pattern))).unwrap_or_default();
    format!("no key{which} is held or awaited")
}

/// The table for a terminal of `width` columns, or for a pipe.
pub(super) fn table(views: &[KeyView], width: Option<usize>) -> String {
    let whole = rows(views);
    let Some(width) = width.filter(|width| !fits(&whole, *width)) else { return aligned(&whole) };
    let mut views = views.to_vec();
    views.iter_mut().flat_map(|view| &mut view.holders).for_each(|holder| holder.who.drop_domain());
    aligned_within(rows(&views), width, &SHRINK)
}

fn rows(views: &[KeyView]) -> Vec<Vec<String>> {
    let last = if views.iter().all(|view| view.servers.is_empty()) { "WAITERS" } else { "SERVERS" };
    let head = ["KEY", "KIND", "HOLDER", "HELD", "LEFT", last].map(str::to_owned).to_vec();
    std::iter::once(head).chain(views.iter().map(KeyView::row)).collect()
}
