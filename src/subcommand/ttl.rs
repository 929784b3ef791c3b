//! `rlock ttl`: the time left on a key's lease.

use serde::Serialize;

use super::client::RetryingClient;
use super::damage::{Damage, why_damaged};
use super::read_ahead::ReadAhead;
use crate::exit::Exit;
use crate::key::Key;
use crate::report::table::{Shrink, aligned_within};
use crate::report::{KeyView, Screen, ServerView};
use crate::settings::Settings;
use crate::text::{short_ms, shown};

/// The fields of [`KeyView`] that `ttl --json` prints.
#[derive(Serialize)]
struct TtlView<'a> {
    /// The format version.
    v: u8,
    /// The key.
    key: &'a str,
    /// The store, without secrets.
    store: &'a str,
    /// Whether the key is free.
    free: bool,
    /// Time until the last lease expires; null if the key is free or never expires.
    left_ms: Option<u64>,
    /// What each server of a quorum says, as in `rlock inspect --json`.
    servers: &'a [ServerView],
}

/// Prints the time left, one line per key, labelled if there are several. Exits 1 if any key is free.
pub(crate) fn ttl(settings: &Settings, keys: &[Key], ms: bool) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let mut statuses = ReadAhead::new(keys);
    let read = |key| statuses.inspect(&mut client, key).map(|status| client.view(key, &status));
    let (views, damage) = Damage::read_each(keys, why_damaged, read)?;
    for view in &views {
        client.note_servers(view);
    }
    let json = views.iter().map(|k| TtlView {
        v: k.v,
        key: &k.key,
        store: &k.store,
        free: k.free,
        left_ms: k.left_ms,
        servers: &k.servers,
    });
    client.print(json, || text(&views, keys.len(), ms))?;
    let exit = client.explain_free(&views);
    Ok(damage.report(&client.logger, exit))
}

/// Formats the time left: a bare value if one key was `asked` for, or else a table, even if only one key was readable.
fn text(views: &[KeyView], asked: usize, as_ms: bool) -> String {
    if let ([view], 1) = (views, asked) {
        return left(view, as_ms) + "\n";
    }
    let rows = views.iter().map(|view| vec![shown(&view.key, 120), left(view, as_ms)]).collect();
    aligned_within(rows, Screen::width().unwrap_or(usize::MAX), &[Shrink::middle(0, 7)])
}

fn left(view: &KeyView, as_ms: bool) -> String {
    match (view.left_ms, view.free, as_ms) {
        (Some(ms), _, true) => ms.to_string(),
        (Some(ms), _, false) => short_ms(ms),
        (None, true, true) => "-2".into(),
        (None, true, false) => "free".into(),
        (None, false, true) => "-1".into(),
        (None, false, false) => "without end".into(),
    }
}
