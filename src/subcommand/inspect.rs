//! `rlock inspect`: who holds a key, and who is waiting for it.

use super::client::Client;
use crate::exit::Exit;
use crate::key::Key;
use crate::report::KeyView;
use crate::settings::Settings;

/// Prints the state of each key. Exits 1 if any of them is free.
pub fn inspect(settings: &Settings, keys: &[Key]) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let views = keys.iter().map(|key| client.view_with_paused(key)).collect::<anyhow::Result<Vec<_>>>()?;
    client.print(&views, || views.iter().map(KeyView::block).collect::<Vec<_>>().join("\n"))?;
    Ok(client.explain_free(&views))
}
