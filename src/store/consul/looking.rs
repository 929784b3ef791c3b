//! Looks and searches, and the holders of other programs.

use std::time::Duration;

use serde::Deserialize;

use super::api::{Agent, Commit, TTLS_TO_EXPIRY};
use super::layout::{KvPair, LOCK, Subtree, tombstone_key};
use super::site::LONGEST_DELAY;
use crate::claim::{ClaimId, Limit};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::{ClaimOutcome, Foreign, KeyStatus, Listed, SearchEvent, StoreError, StoreResult, glob};
use crate::text::{short, short_ms, shown};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SessionInfo {
    name: String,
    node: String,
    #[serde(rename = "TTL")]
    ttl: String,
    /// In nanoseconds.
    lock_delay: u64,
}

pub(super) fn look(agent: &mut Agent, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
    let tree = agent.read(&agent.site.dir(key)?, None, by)?;
    agent.confirm(&tree, by)?;
    let mut look = KeyStatus { now_ms: wall_ms(), is_unordered: true, ..KeyStatus::default() };
    look.number =
        tree.tenures.iter().rfind(|tenure| tenure.claim.limit.is_exclusive()).map_or(0, |last| last.claim.number);
    look.facts.push(("path".into(), tree.lock_key()));
    look.facts.extend(tree.lock().map(|lock| ("flags".into(), format!("{:#x}", lock.flags))));
    for tenure in tree.holders(look.now_ms) {
        look.holders.push(tenure.claim.clone());
        look.condemned.extend(tenure.condemned.then_some(tenure.claim.id));
        look.facts
            .push(("session".into(), format!("{}, lock delay {}", tenure.session, short_ms(tenure.lock_delay_ms))));
    }
    let strangers: Vec<_> = tree.sessions(look.now_ms).filter(|session| tree.tenure_of(session).is_none()).collect();
    look.foreign = match (strangers.first(), tree.lock()) {
        (_, Some(pair)) if tree.is_alien() => {
            let what = format!("another program's value at {LOCK}");
            Some(Foreign {
                kind: "value".into(),
                what,
                value: pair.bytes(),
                left: None,
                seen: snapshot(&tree, &pair.session),
            })
        }
        (Some(session), _) => {
            let found: Option<Option<Vec<SessionInfo>>> = agent.get(&format!("session/info/{session}"), "", by)?;
            let info = found.flatten().unwrap_or_default().pop();
            let delay = info.as_ref().map_or("unknown".into(), |info| short(Duration::from_nanos(info.lock_delay)));
            look.facts.push(("session".into(), format!("{session}, lock delay {delay}")));
            Some(stranger(&tree, session, info.as_ref(), strangers.len() - 1))
        }
        _ if look.holders.is_empty() => lock_delay(agent, &tree, by)?,
        _ => None,
    };
    Ok(look)
}

/// Describes another program's session, beside which `more` hold. `info` is missing if the token may not read it.
fn stranger(tree: &Subtree, session: &str, info: Option<&SessionInfo>, more: usize) -> Foreign {
    let who = info.map_or(format!("session {session}"), |SessionInfo { name, node, .. }| match name {
        // The rest of that name is the command line, which may hold a secret.
        _ if name.starts_with("Consul lock for ") => format!("`consul lock` on node {node}"),
        _ if name.starts_with("rlock at ") => format!("a newer rlock on node {node}"),
        _ => format!("session `{}` on node {node}", shown(name, 60)),
    });
    let ttl = info.map_or(Some(crate::timing::GREATEST_TTL), |info| humantime::parse_duration(&info.ttl).ok());
    Foreign {
        kind: if tree.permits.is_some() { "semaphore" } else { "session" }.into(),
        what: if more == 0 { who } else { format!("{who} and {more} more") },
        value: tree.lock().map(KvPair::bytes).unwrap_or_default(),
        left: ttl.filter(|ttl| !ttl.is_zero()).map(|ttl| ttl.saturating_mul(TTLS_TO_EXPIRY)),
        seen: snapshot(tree, session),
    }
}

/// What identifies a holding of `session`. A semaphore's index also moves when others come and go.
fn snapshot(tree: &Subtree, session: &str) -> Vec<Vec<u8>> {
    let index = tree.lock().filter(|_| tree.permits.is_none()).map_or(0, |lock| lock.modify_index);
    vec![session.into(), index.to_be_bytes().into()]
}

/// The running lock delay, if the token may test for one.
fn lock_delay(agent: &mut Agent, tree: &Subtree, by: BootInstant) -> StoreResult<Option<Foreign>> {
    match agent.delayed(&tree.abandoned(), by) {
        Ok(keys) if !keys.is_empty() => Ok(Some(Foreign {
            kind: Foreign::DELAY.into(),
            what: "Consul's lock delay after a holder's session ended".into(),
            value: Vec::new(),
            left: Some(tree.tenures.last().map_or(LONGEST_DELAY, |last| Duration::from_millis(last.lock_delay_ms))),
            seen: Vec::new(),
        })),
        Ok(_) | Err(StoreError::Refused(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// `grant` is the claim's limit and number, if known. Every later grant, of any program, rewrites `.lock`.
pub(super) fn retrace(
    agent: &mut Agent,
    key: &Key,
    id: ClaimId,
    grant: Option<(Limit, u64)>,
    by: BootInstant,
) -> StoreResult<Option<ClaimOutcome>> {
    let dir = agent.site.dir(key)?;
    if agent.get::<Vec<KvPair>>(&format!("kv/{}", tombstone_key(&dir, id)), "consistent", by)?.is_some() {
        return Ok(Some(ClaimOutcome::Released));
    }
    let tree = agent.read(&dir, None, by)?;
    let number = grant.map(|(_, number)| number);
    let was_last = tree.lapsed() == Some(id) || tree.lock().is_some_and(|lock| Some(lock.modify_index) == number);
    Ok(Some(if was_last { ClaimOutcome::Expired { was_overtaken: false } } else { ClaimOutcome::Untraced }))
}

/// Leaves the session alone, which may hold other locks.
pub(super) fn remove_foreign(agent: &mut Agent, key: &Key, shown: &Foreign, by: BootInstant) -> StoreResult<bool> {
    loop {
        let tree = agent.read(&agent.site.dir(key)?, None, by)?;
        let alien = tree.lock().filter(|_| tree.is_alien()).map(|lock| &lock.session);
        let found = tree.sessions(wall_ms()).chain(alien).find(|session| snapshot(&tree, session) == shown.seen);
        let Some(session) = found else { return Ok(false) };
        if let Commit::Done(_) = agent.commit(&tree.dir, tree.lock_key(), &tree.vacate(session), by)? {
            return Ok(true);
        }
    }
}

pub(super) fn search(
    agent: &mut Agent,
    pattern: Option<&str>,
    step: Duration,
    each: &mut dyn FnMut(SearchEvent) -> bool,
) -> StoreResult<()> {
    let prefix = agent.site.prefix.clone();
    // Only the characters that every version of Consul takes in a name.
    let literal: String =
        glob::literal_prefix(pattern).chars().take_while(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).collect();
    let names: Vec<String> =
        agent.get(&format!("kv/{prefix}{literal}"), "keys", BootInstant::now() + step)?.unwrap_or_default();
    for (done, name) in (1..).zip(&names) {
        let dir = name.strip_prefix(&prefix).and_then(|name| name.strip_suffix(LOCK));
        let key = dir.and_then(|dir| if dir.is_empty() { Some(".") } else { dir.strip_suffix('/') });
        let key = key.filter(|key| glob::selects(pattern, key)).and_then(|key| Key::parse(key).ok());
        let Some(key) = key.filter(|key| agent.site.dir(key).is_ok_and(|dir| dir + LOCK == *name)) else { continue };
        let look = look(agent, &key, BootInstant::now() + step)?;
        let goes_on = look.is_free() || each(SearchEvent::Key(Box::new(Listed { key, look })));
        if !goes_on || !each(SearchEvent::Searched(done, Some(names.len() as u64))) {
            break;
        }
    }
    Ok(())
}
