//! `rlock list`: the keys that have a holder or a waiter.

use std::collections::BTreeMap;
use std::time::Duration;

use super::client::{Client, catch_sigint};
use crate::clock::Boot;
use crate::exit::{Code, Exit};
use crate::key::Key;
use crate::report::{KeyView, Notice, aligned};
use crate::settings::Settings;
use crate::store::{Find, Look};
use crate::sys;

/// A search that finishes sooner shows no progress line.
const PROGRESS_AFTER: Duration = Duration::from_millis(500);
const PROGRESS_EVERY: Duration = Duration::from_millis(100);

/// Prints a line for each key that matches `pattern`, sorted by key.
pub fn list(settings: &Settings, pattern: Option<&str>) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let views: Vec<_> = search(&mut client, pattern)?.iter().map(|(key, look)| client.view(key, look)).collect();
    if views.is_empty() {
        client.note_default_store();
    } else {
        let last = if views.iter().all(|view| view.servers.is_empty()) { "WAITERS" } else { "SERVERS" };
        let head = ["KEY", "KIND", "HOLDER", "HELD", "LEFT", last].map(str::to_owned).to_vec();
        let rows = std::iter::once(head).chain(views.iter().map(KeyView::row));
        client.print(&views, || aligned(&rows.collect::<Vec<_>>()))?;
    }
    Ok(Code::Ok.exit())
}

fn search(client: &mut Client<'_>, pattern: Option<&str>) -> anyhow::Result<BTreeMap<Key, Look>> {
    let (voice, cancel) = (client.voice.clone(), client.cancel.clone());
    let (mut redraw_at, mut is_drawn) = (Boot::now() + PROGRESS_AFTER, false);
    // A map, because a store may return a key twice and a failed search starts over.
    let mut found = BTreeMap::new();
    let mut visit = |find| {
        match find {
            Find::Key(listed) => drop(found.insert(listed.key, listed.look)),
            Find::Searched(searched, all) if Boot::now() >= redraw_at && voice.can_be_live() => {
                if !is_drawn {
                    // Ctrl-C must now erase the line. If the handler cannot be installed, the line just stays.
                    let _ = catch_sigint(&cancel);
                }
                (redraw_at, is_drawn) = (Boot::now() + PROGRESS_EVERY, true);
                voice.live(&Notice::Searching { searched, all, found: found.len() });
                return !cancel.is_fired();
            }
            Find::Searched(..) => {}
        }
        true
    };
    let done = client.request(|store, by| store.search(pattern, by.left(), &mut visit));
    if is_drawn {
        voice.finish(PROGRESS_AFTER);
        // Restore the default action, so that Ctrl-C works while a pager blocks our output.
        sys::set_disposition(libc::SIGINT, false).map_err(|e| Code::Os.error(format!("cannot reset SIGINT: {e}")))?;
        anyhow::ensure!(!cancel.is_fired(), Code::Interrupted.error("interrupted"));
    }
    done.map(|()| found)
}
