//! `rlock inspect`: who holds a key, and who is waiting for it.

use std::slice;

use super::client::Client;
use crate::clock::BootInstant;
use crate::exit::Exit;
use crate::history::MOST_ENTRIES;
use crate::key::Key;
use crate::report::{KeyView, Owner};
use crate::settings::Settings;
use crate::store::Store;
use crate::timing;

/// Prints the state of each key. Exits 1 if any of them is free.
pub fn inspect(settings: &Settings, keys: &[Key]) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let mut views = Vec::new();
    for key in keys {
        let mut view = client.view_with_paused(key)?;
        add_revocations(client.store.as_mut(), key, &mut view);
        views.push(view);
    }
    client.print(&views, || views.iter().map(KeyView::block).collect::<Vec<_>>().join("\n"))?;
    Ok(client.explain_free(&views))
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
