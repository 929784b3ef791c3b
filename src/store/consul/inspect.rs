//! Reads a key's status, searches for keys, and removes other programs' locks.

use std::time::Duration;

use serde::Deserialize;

use super::bulk::{Lock, locks};
use super::client::{Client, Commit, TTLS_TO_EXPIRY};
use super::layout::{KvPair, LOCK, Subtree};
use super::url::LONGEST_DELAY;
use super::wait::queue;
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Refused};
use crate::store::bulk::BulkValues;
use crate::store::{
    BackendUrl as _, Certainty, Foreign, ForeignKind, Found, KeyStatus, StoreError, StoreResult, Visit, bulk, glob,
};
use crate::text::{short, short_ms, shown};

/// How much of a key's name is shown, in characters.
const LONGEST_NAME: usize = 200;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SessionInfo {
    name: String,
    node: String,
    #[serde(rename = "TTL")]
    ttl: String,
    /// The session's lock delay, in nanoseconds.
    lock_delay: u64,
}

/// Facts about a key that a bulk read has already fetched, and that need no further request.
#[derive(Clone, Copy, Default)]
struct Known {
    waiters: Option<usize>,
    has_no_delay: bool,
}

pub(super) fn key_status(client: &mut Client, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
    let tree = client.read(&client.url.dir(key)?, None, deadline)?;
    client.confirm(&tree, deadline)?;
    status_of(client, &tree, Known::default(), deadline)
}

fn status_of(client: &mut Client, tree: &Subtree, known: Known, deadline: BootInstant) -> StoreResult<KeyStatus> {
    let mut status = KeyStatus { now_ms: wall_ms(), is_unordered: true, ..KeyStatus::default() };
    status.last_token =
        tree.holder_infos.iter().rfind(|holder| holder.claim.limit.is_exclusive()).map_or(0, |last| last.claim.token);
    status.facts.push(("path".into(), tree.lock_key()));
    status.facts.extend(tree.lock().map(|lock| ("flags".into(), format!("{:#x}", lock.flags))));
    for holder in tree.holders(status.now_ms) {
        status.holders.push(holder.claim.clone());
        status.revoked.extend(holder.revoked.then_some(holder.claim.id));
        status
            .facts
            .push(("session".into(), format!("{}, lock delay {}", holder.session, short_ms(holder.lock_delay_ms))));
    }
    let foreign_sessions: Vec<_> =
        tree.sessions(status.now_ms).filter(|session| tree.holder_of(session).is_none()).collect();
    status.foreign = match (foreign_sessions.first(), tree.lock()) {
        (_, Some(pair)) if tree.has_foreign_value() => {
            let what = format!("another program's value at {}", shown(&pair.key, LONGEST_NAME));
            // A value without a session is data, not a lock. An empty `seen` keeps `force-release` from deleting it.
            let seen = if pair.session.is_empty() { Vec::new() } else { snapshot(tree, &pair.session) };
            Some(Foreign { kind: ForeignKind::Value("value".into()), what, value: pair.bytes(), left: None, seen })
        }
        (Some(session), _) => {
            let found: Option<Option<Vec<SessionInfo>>> =
                client.get(&format!("session/info/{session}"), "", deadline)?;
            let info = found.flatten().unwrap_or_default().pop();
            let delay = info.as_ref().map_or("unknown".into(), |info| short(Duration::from_nanos(info.lock_delay)));
            status.facts.push(("session".into(), format!("{session}, lock delay {delay}")));
            Some(describe_foreign(tree, session, info.as_ref(), foreign_sessions.len() - 1))
        }
        _ if status.holders.is_empty() && !known.has_no_delay => lock_delay(client, tree, deadline)?,
        _ => None,
    };
    let mut unlisted_waiters = None;
    if !status.is_free() {
        match known.waiters.map_or_else(|| queue::count_waiters(client, &tree.dir, deadline), Ok) {
            Err(StoreError { kind: Refused, .. }) => {}
            count => unlisted_waiters = Some(count?),
        }
    }
    status.facts.extend(unlisted_waiters.map(|count| ("waiters".into(), count.to_string())));
    let certainty = if tree.has_foreign_value() { Certainty::MayBeData } else { Certainty::Known };
    Ok(KeyStatus { unlisted_waiters, certainty, ..status })
}

/// Describes another program's session. `more` counts further foreign holders. `info` is `None` if the ACL hides it.
fn describe_foreign(tree: &Subtree, session: &str, info: Option<&SessionInfo>, more: usize) -> Foreign {
    let who = info.map_or(format!("session {session}"), |SessionInfo { name, node, .. }| match name {
        // Hide the rest of the session's name: it is the command line, which may contain a secret.
        _ if name.starts_with("Consul lock for ") => format!("`consul lock` on node {node}"),
        _ if name.starts_with("rlock at ") => format!("a newer rlock on node {node}"),
        _ => format!("session `{}` on node {node}", shown(name, 60)),
    });
    let ttl = info.map_or(Some(crate::timing::GREATEST_TTL), |info| humantime::parse_duration(&info.ttl).ok());
    Foreign {
        kind: ForeignKind::Value(if tree.permits.is_some() { "semaphore" } else { "session" }.into()),
        what: if more == 0 { who } else { format!("{who} and {more} more") },
        value: tree.lock().map(KvPair::bytes).unwrap_or_default(),
        left: ttl.filter(|ttl| !ttl.is_zero()).map(|ttl| ttl.saturating_mul(TTLS_TO_EXPIRY)),
        seen: snapshot(tree, session),
    }
}

/// Identifies the grant to `session`, for `force-release`. Omits a semaphore's index, which other holders change too.
fn snapshot(tree: &Subtree, session: &str) -> Vec<Vec<u8>> {
    let index = if tree.permits.is_none() { tree.lock().map_or(0, |lock| lock.modify_index) } else { 0 };
    vec![session.into(), index.to_be_bytes().into()]
}

/// Reports a running lock delay, in which Consul blocks the key after its holder's session ended. Returns `None` if
/// there is none, or if the ACL token may not test for one.
fn lock_delay(client: &mut Client, tree: &Subtree, deadline: BootInstant) -> StoreResult<Option<Foreign>> {
    match client.delayed(&tree.abandoned(), deadline) {
        Ok(keys) if !keys.is_empty() => Ok(Some(Foreign {
            kind: ForeignKind::Delay,
            what: "Consul's lock delay after a holder's session ended".into(),
            value: Vec::new(),
            left: Some(
                tree.holder_infos.last().map_or(LONGEST_DELAY, |last| Duration::from_millis(last.lock_delay_ms)),
            ),
            seen: Vec::new(),
        })),
        Ok(_) | Err(StoreError { kind: Refused, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Removes another program's lock if it is still as `shown`. Keeps its session, which may hold other locks.
pub(super) fn delete_foreign(
    client: &mut Client,
    key: &Key,
    shown: &Foreign,
    deadline: BootInstant,
) -> StoreResult<bool> {
    loop {
        let tree = client.read(&client.url.dir(key)?, None, deadline)?;
        let found = tree.sessions(wall_ms()).find(|session| snapshot(&tree, session) == shown.seen);
        let Some(session) = found else { return Ok(false) };
        if let Commit::Done(_) = client.commit(&tree.dir, tree.lock_key(), &tree.vacate(session), deadline)? {
            return Ok(true);
        }
    }
}

/// Lists a superset of the names with the prefix `start`.
/// Tries the full prefix first, since the ACL may allow only that.
fn names_by_prefix(client: &mut Client, start: &str, deadline: BootInstant) -> StoreResult<Vec<String>> {
    let prefix = client.url.prefix.clone();
    let mut list = |start: &str| client.get(&format!("kv/{prefix}{start}"), "keys", deadline);
    // Cut the prefix before `//` or `/.`, since the server would redirect a path that contains them.
    let start = start.split("//").next().and_then(|start| start.split("/.").next()).unwrap_or_default();
    let start = if start.starts_with('.') { "" } else { start };
    let names = match list(start) {
        // Some Consul versions refuse unusual characters, so retry with the prefix up to the first of them.
        Err(StoreError { kind: Config, reason: None, .. }) => {
            list(start.split(|c: char| !c.is_ascii_alphanumeric() && !"-_/".contains(c)).next().unwrap_or_default())
        }
        names => names,
    };
    Ok(names?.unwrap_or_default())
}

pub(super) fn statuses(client: &mut Client, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
    let allowed = deadline.left();
    let locks = locks(client, keys, deadline)?;
    let abandoned: Vec<_> = locks.iter().flatten().flat_map(|lock| lock.tree.abandoned()).collect();
    // If the bulk test for lock delays fails, as with a restricted ACL token, each key is tested separately later.
    let delayed = client.delayed(&abandoned, deadline).unwrap_or(abandoned);
    let mut status = |Lock { tree, waiters }| {
        let known = Known { waiters: Some(waiters), has_no_delay: !delayed.contains(&tree.lock_key()) };
        status_of(client, &tree, known, BootInstant::now() + allowed)
    };
    locks.into_iter().map(|lock| lock.map(&mut status).transpose()).collect()
}

pub(super) fn find_keys(
    client: &mut Client,
    pattern: Option<&str>,
    request_timeout: Duration,
    on_event: Visit<'_>,
) -> StoreResult<()> {
    let prefix = client.url.prefix.clone();
    let pattern = pattern.map(|pattern| client.url.canonical_pattern(pattern));
    let deadline = || BootInstant::now() + request_timeout;
    let names = names_by_prefix(client, glob::literal_prefix(pattern), deadline())?;
    let key_of = |name: &String| {
        let dir = name.strip_prefix(&prefix)?.strip_suffix(LOCK)?;
        let key = if dir.is_empty() { "." } else { dir.strip_suffix('/')? };
        if !glob::selects(pattern, key) {
            return None;
        }
        let key = Key::parse(key).ok()?;
        client.url.dir(&key).is_ok_and(|dir| dir + LOCK == *name).then_some(key)
    };
    let all: Vec<_> = names.iter().filter_map(key_of).collect();
    let mut done = 0;
    for keys in all.chunks(bulk::MOST_KEYS) {
        for (key, status) in bulk::attempt(keys, || statuses(client, keys, deadline())) {
            let status = status.map_or_else(|| key_status(client, key, deadline()), Ok)?;
            done += 1;
            let goes_on = status.is_free() || on_event(Found::Key(key.clone(), status));
            if !goes_on || !on_event(Found::Progress(done, Some(all.len() as u64))) {
                return Ok(());
            }
        }
    }
    Ok(())
}
