//! `rlock list`: the keys that have a holder or a waiter.

use super::client::Client;
use super::search::{KeySearch, search};
use crate::exit::{Exit, ExitKind};
use crate::report::{KeyView, aligned};
use crate::settings::Settings;

/// Prints a line for each key that matches `pattern`, sorted by key.
pub fn list(settings: &Settings, pattern: Option<&str>) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let held = search(&mut client, pattern, KeySearch::held)?;
    let views: Vec<_> = held.iter().map(|(key, status)| client.view(key, status)).collect();
    if views.is_empty() {
        client.note_default_store();
    } else {
        client.print(&views, || table(&views))?;
    }
    Ok(ExitKind::Ok.exit())
}

pub(super) fn table(views: &[KeyView]) -> String {
    let last = if views.iter().all(|view| view.servers.is_empty()) { "WAITERS" } else { "SERVERS" };
    let head = ["KEY", "KIND", "HOLDER", "HELD", "LEFT", last].map(str::to_owned).to_vec();
    aligned(&std::iter::once(head).chain(views.iter().map(KeyView::row)).collect::<Vec<_>>())
}
