//! `rlock inspect`: who holds a key, and who is waiting for it.

use std::slice;

use super::client::Client;
use super::damage::{Damage, why_damaged};
use crate::clock::BootInstant;
use crate::exit::Exit;
use crate::history::MOST_ENTRIES;
use crate::key::Key;
use crate::report::table::wrapped;
use crate::report::{KeyView, Owner, Screen};
use crate::settings::Settings;
use crate::store::Store;
use crate::timing;

/// Puts the rest of a wrapped line below its value.
const CONTINUATION: &str = "          ";

/// Prints the state of each key. Exits 1 if any of them is free.
pub fn inspect(settings: &Settings, keys: &[Key]) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let (views, damage) = Damage::read_each(keys, why_damaged, |key| {
        let mut view = client.view_with_paused(key)?;
        add_revocations(client.store.as_mut(), key, &mut view);
        Ok(view)
    })?;
    client.print(&views, || blocks(&views, Screen::width()))?;
    Ok(damage.report(&client.logger, client.explain_free(&views)))
}

/// The text for a terminal of `width` columns, or for a pipe.
pub(super) fn blocks(views: &[KeyView], width: Option<usize>) -> String {
    let text = views.iter().map(KeyView::block).collect::<Vec<_>>().join("\n");
    let Some(width) = width else { return text };
    text.lines().map(|line| wrapped(line, width, CONTINUATION)).collect()
}

/// Adds who has told a holder to stop, and why, if the log can be read.
pub(super) fn add_revocations(store: &mut dyn Store, key: &Key, view: &mut KeyView) {
    if !view.holders.iter().any(|holder| holder.condemned) {
        return;
    }
    let logs = store.history(slice::from_ref(key), MOST_ENTRIES, BootInstant::now() + timing::LONGEST_TRY);
    for holder in &mut view.holders {
        if let Some(entry) = logs.iter().flatten().find_map(|log| log.revocation(holder.claim)) {
            holder.revoked_by = entry.by.as_deref().map(Owner::from_members);
            holder.reason.clone_from(&entry.reason);
        }
    }
}
