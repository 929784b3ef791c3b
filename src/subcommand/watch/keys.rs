//! Reads and formats keys for `list --watch` and `inspect --watch`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::subject::{Reading, Subject};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::report::{KeyView, and_more};
use crate::store::StoreErrorKind::Config;
use crate::store::{Backend, Found, KeyStatus, Scope, SearchQuery, StoreError};
use crate::subcommand::client::RetryingClient;
use crate::subcommand::damage::Damage;
use crate::subcommand::inspect::{blocks, full_view};
use crate::subcommand::list::{KeyRow, no_key_in_use, nothing_in_use, table};
use crate::text::shown;

#[derive(Clone)]
pub(super) enum WatchedKeys {
    /// These keys, as `inspect` shows them.
    Named(Vec<Key>),
    /// The keys that match the glob, as `list` shows them.
    Matching(Option<String>),
}

impl Subject for WatchedKeys {
    type View = KeyView;

    fn read(&self, client: &mut RetryingClient<'_>, step: Duration) -> Reading<KeyView> {
        match self {
            Self::Named(keys) => read_keys(client, keys, step),
            Self::Matching(pattern) => read_matching(client.store.as_mut(), pattern.as_deref(), step),
        }
    }

    fn summary(views: &[KeyView]) -> String {
        format!("{} held", views.iter().filter(|view| !view.free).count())
    }

    fn body(&self, client: &RetryingClient<'_>, views: &[KeyView], width: usize) -> String {
        match self {
            Self::Named(_) => blocks(views, Some(width)),
            Self::Matching(_) if !views.is_empty() => table(views.iter().map(KeyRow::of).collect(), Some(width)),
            Self::Matching(pattern) if client.store.features().other_hosts => nothing_in_use(pattern.as_deref(), ""),
            Self::Matching(pattern) => no_key_in_use(pattern.as_deref()),
        }
    }

    fn changes(
        &self,
        client: &RetryingClient<'_>,
        known: &[KeyView],
        latest: &[KeyView],
        damage: &Damage,
    ) -> Vec<KeyView> {
        let mut known: BTreeMap<_, _> = known.iter().map(|view| (&view.key, change_signature(view))).collect();
        let mut changed = Vec::new();
        for view in latest {
            let before = known.remove(&view.key);
            changed.extend((before != Some(change_signature(view))).then(|| view.clone()));
        }
        let gone = known.into_keys().flat_map(|key| Key::parse(key)).filter(|key| !damage.has(key));
        gone.map(|key| client.view(&key, &KeyStatus::default())).chain(changed).collect()
    }

    fn lines(view: &KeyView) -> Vec<String> {
        let state = match (&view.holders[..], &view.foreign) {
            ([first, more @ ..], _) => format!("held by {}{}", first.line(), and_more(more.len())),
            ([], Some(foreign)) => format!("held by {}", foreign.line),
            ([], None) => "free".into(),
        };
        let counted = |count, what| if count == 0 { String::new() } else { format!("; {count} {what}") };
        let others = counted(view.waiting(), "waiting") + &counted(view.paused.len(), "paused");
        vec![format!("{}  {state}{others}", shown(&view.key, 120))]
    }
}

fn read_keys(client: &mut RetryingClient<'_>, keys: &[Key], step: Duration) -> Reading<KeyView> {
    // A log that stalls must not hold up the screen.
    client.single_try = Some(step);
    let why_damaged = |error: &StoreError| (error.kind == Config).then(|| error.to_string());
    Damage::read_each(BTreeSet::from_iter(keys), why_damaged, |key| {
        let status = client.store.inspect(key, BootInstant::now() + step)?;
        Ok(full_view(client, key, &status, |_, _| {}))
    })
}

fn read_matching(store: &mut dyn Backend, pattern: Option<&str>, step: Duration) -> Reading<KeyView> {
    let mut views = BTreeMap::new();
    let mut damage = Damage::default();
    let name = store.name();
    store.search(SearchQuery { scope: Scope::InUse, pattern, request_timeout: step }, &mut |found| {
        match found {
            Found::Key(key, status) => _ = views.insert(key.clone(), KeyView::of(key.as_str(), &name, &status)),
            Found::Damaged(key, why) => damage.add(&key, why),
            Found::Progress(..) | Found::Other(_) => {}
        }
        true
    })?;
    Ok((views.into_values().collect(), damage))
}

fn change_signature(view: &KeyView) -> impl PartialEq {
    let holders: Vec<_> = view.holders.iter().map(|holder| (holder.claim, holder.revoked, holder.ended)).collect();
    let waiters: Vec<_> = view.queue.iter().map(|waiter| waiter.claim).collect();
    let paused: Vec<_> = view.paused.iter().map(|run| run.claim).collect();
    (holders, waiters, paused, view.waiting(), view.foreign.as_ref().map(|foreign| &foreign.value))
}
