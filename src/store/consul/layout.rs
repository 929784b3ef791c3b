//! What Consul stores for a key, and the transactions that change it. No I/O.
//!
//! As with `consul lock`, `KEY/.lock` is either locked by the holder's session, or is a semaphore that lists the
//! holders' sessions, each of which locks `KEY/SESSION` to show that it lives. rlock adds `KEY/.lock-CLAIM` for each
//! holder, so that a renewal or a revocation leaves `.lock` and its index, the token, alone.
//!
//! The next grant removes what a dead holder has left.
//! The last permit to be released removes `KEY/.lock`, unless a lock delay is running.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::claim::{ClaimId, Entry, Limit};

/// The characters that are percent-encoded in a request's URL.
pub(super) const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');
pub(super) const LOCK: &str = ".lock";
/// The prefix under which records are stored. Locks below it cannot collide, since no record has `.lock` in its name.
pub(super) const ROOT: &str = ".rlock1/";
/// The magic flags by which Consul's client library recognises its locks and semaphores.
const LOCK_FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;
const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;
/// The format version of [`HolderInfo`].
pub(super) const LAYOUT: u32 = 1;
/// The most operations in a transaction.
pub(super) const MOST_OPS: usize = 64;
/// The most dead holders that one grant cleans up.
/// Each takes up to 3 of a transaction's 64 operations: 3 × 16 + 9 < 64.
pub(super) const MOST_SWEPT: usize = 16;

/// Returns the Consul key which shows that `rlock release` has ended claim `id`. It stays for the ttl and a minute, so
/// that the release can be repeated.
pub(super) fn tombstone_key(dir: &str, id: ClaimId) -> String {
    format!("{dir}.released-{id}")
}

pub(super) fn is_session_id(text: &str) -> bool {
    text.len() == 36 && text.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
}

/// An entry in Consul's key-value store.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct KvPair {
    pub(super) key: String,
    value: Option<String>,
    pub(super) flags: u64,
    #[serde(default)]
    pub(super) session: String,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
}

impl KvPair {
    pub(super) fn bytes(&self) -> Vec<u8> {
        self.value.as_ref().and_then(|value| STANDARD.decode(value).ok()).unwrap_or_default()
    }

    fn unchanged(&self) -> KvOp {
        KvOp { index: self.modify_index, ..KvOp::new("check-index", &self.key) }
    }
}

/// One operation of a transaction.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct KvOp {
    verb: &'static str,
    pub(super) key: String,
    value: String,
    flags: u64,
    index: u64,
    session: String,
}

impl KvOp {
    pub(super) fn new(verb: &'static str, key: &str) -> Self {
        Self { verb, key: key.into(), ..Self::default() }
    }

    /// Sets `key` to `value`, or deletes it, if it was last written at `index`; for 0, if it does not exist.
    pub(super) fn swap(key: &str, index: u64, value: Option<&[u8]>) -> Self {
        let verb = if value.is_some() { "cas" } else { "delete-cas" };
        Self { index, value: STANDARD.encode(value.unwrap_or_default()), ..Self::new(verb, key) }
    }

    pub(super) fn with_session(self, session: &str) -> Self {
        Self { session: session.into(), ..self }
    }

    fn with(self, flags: u64, value: &serde_json::Value) -> Self {
        Self { flags, value: STANDARD.encode(value.to_string()), ..self }
    }

    pub(super) fn reads_tree(&self) -> bool {
        self.verb == "get-tree"
    }

    /// Whether this operation adds a pair to the results of a successful transaction.
    pub(super) fn has_result(&self) -> bool {
        !matches!(self.verb, "delete" | "check-not-exists")
    }
}

/// A holder's state, stored at `KEY/.lock-CLAIM`. Its times are by the writer's clock, since Consul reveals no clock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HolderInfo {
    pub(super) rlock: u32,
    /// The holder's claim. A token of 0 stands for the `CreateIndex` of `KEY/.lock-CLAIM`.
    pub(super) claim: Entry,
    pub(super) session: String,
    pub(super) lock_delay_ms: u64,
    #[serde(rename = "condemned")]
    pub(super) revoked: bool,
    /// Whether the command has ended, so that any other run may remove the holder after `until_ms`.
    pub(super) finished: bool,
}

impl HolderInfo {
    fn is_over(&self, now_ms: u64) -> bool {
        self.finished && self.claim.until_ms <= now_ms
    }
}

/// The value of a semaphore's `.lock`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Semaphore {
    limit: u32,
    holders: Option<BTreeMap<String, bool>>,
}

/// Whether a claim may hold.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Eligibility {
    /// The claim may hold, together with these sessions.
    Beside(Vec<String>),
    Full,
    /// The key is held with a different number of permits, given here.
    OtherLimit(u32),
}

/// A snapshot of the Consul entries that make up one key's lock.
#[derive(Clone, Debug)]
pub(super) struct Subtree {
    pub(super) dir: String,
    /// The prefix that was read.
    read: String,
    pairs: Vec<KvPair>,
    /// The Consul index of this snapshot. Every later change has a higher index.
    pub(super) index: u64,
    /// The limit, if `.lock` is a semaphore.
    pub(super) permits: Option<u32>,
    /// The sessions that `.lock` names, dead or alive.
    listed: Vec<String>,
    pub(super) holder_infos: Vec<HolderInfo>,
}

impl Subtree {
    pub(super) fn new(dir: &str, read: String, pairs: Vec<KvPair>, index: Option<u64>) -> Self {
        let index = index.or(pairs.iter().map(|pair| pair.modify_index).max()).unwrap_or_default();
        let mut tree =
            Self { dir: dir.into(), read, pairs, index, permits: None, listed: vec![], holder_infos: vec![] };
        let semaphore = tree.lock().filter(|lock| lock.flags == SEMAPHORE_FLAGS);
        if let Some(Semaphore { limit, holders }) =
            semaphore.and_then(|lock| serde_json::from_slice(&lock.bytes()).ok())
        {
            tree.permits = Some(limit);
            tree.listed = holders.unwrap_or_default().into_keys().collect();
        } else {
            tree.listed =
                tree.lock().map(|lock| lock.session.clone()).into_iter().filter(|id| !id.is_empty()).collect();
        }
        tree.holder_infos = tree.pairs.iter().filter_map(|pair| tree.parse_holder(pair)).collect();
        tree.holder_infos.sort_by_cached_key(|holder| holder.claim.token);
        tree
    }

    fn parse_holder(&self, pair: &KvPair) -> Option<HolderInfo> {
        let mut holder: HolderInfo = serde_json::from_slice(&pair.bytes()).ok()?;
        if holder.claim.token == 0 {
            holder.claim.token = pair.create_index;
        }
        (holder.rlock == LAYOUT && pair.key == self.holder_key(holder.claim.id)).then_some(holder)
    }

    /// The prefix to read. Only a semaphore needs all of `KEY/`, where applications may keep data of their own.
    pub(super) fn extent(&self) -> String {
        if self.permits.is_some() { self.dir.clone() } else { self.lock_key() }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.extent().starts_with(&self.read)
    }

    pub(super) fn lock_key(&self) -> String {
        self.dir.clone() + LOCK
    }

    fn holder_key(&self, id: ClaimId) -> String {
        format!("{}{LOCK}-{id}", self.dir)
    }

    fn contender_key(&self, session: &str) -> String {
        self.dir.clone() + session
    }

    /// The key that a holding session has locked.
    fn locked_key(&self, session: &str) -> String {
        if self.permits.is_some() { self.contender_key(session) } else { self.lock_key() }
    }

    fn pair(&self, key: &str) -> Option<&KvPair> {
        self.pairs.iter().find(|pair| pair.key == key)
    }

    pub(super) fn lock(&self) -> Option<&KvPair> {
        self.pair(&self.lock_key())
    }

    /// Whether `.lock` is something other than a lock or a semaphore.
    pub(super) fn has_foreign_value(&self) -> bool {
        self.permits.is_none() && self.lock().is_some_and(|lock| lock.flags != LOCK_FLAGS)
    }

    fn is_alive(&self, session: &str) -> bool {
        self.pairs.iter().any(|pair| pair.session == session)
    }

    pub(super) fn holder_of(&self, session: &str) -> Option<&HolderInfo> {
        self.holder_infos.iter().find(|holder| holder.session == session)
    }

    /// The sessions that hold, of any program.
    pub(super) fn sessions(&self, now_ms: u64) -> impl Iterator<Item = &String> {
        let is_over = move |session| self.holder_of(session).is_some_and(|holder| holder.is_over(now_ms));
        self.listed.iter().filter(move |session| self.is_alive(session) && !is_over(session))
    }

    /// rlock's holders, oldest first.
    pub(super) fn holders(&self, now_ms: u64) -> impl Iterator<Item = &HolderInfo> {
        let sessions: Vec<_> = self.sessions(now_ms).collect();
        self.holder_infos.iter().filter(move |holder| sessions.contains(&&holder.session))
    }

    /// The keys that dead sessions had locked. Consul may still refuse to lock them, until its lock delay is over.
    pub(super) fn abandoned(&self) -> Vec<String> {
        if self.permits.is_none() {
            return self.lock().iter().filter(|lock| lock.session.is_empty()).map(|lock| lock.key.clone()).collect();
        }
        self.dead().map(|session| self.contender_key(session)).collect()
    }

    /// Returns the exclusive claim whose session expired, if nobody has taken `.lock` since.
    /// The expiry leaves `.lock` and `.lock-CLAIM` with the same `ModifyIndex`.
    pub(super) fn last_expired(&self) -> Option<ClaimId> {
        let ended = self.lock().filter(|lock| self.permits.is_none() && lock.session.is_empty())?.modify_index;
        let mut ids = self.holder_infos.iter().map(|holder| holder.claim.id);
        ids.find(|id| self.pair(&self.holder_key(*id)).is_some_and(|own| own.modify_index == ended))
    }

    /// Returns the sessions that `.lock` still lists, although they have ended or given up their permit.
    fn dead(&self) -> impl Iterator<Item = &String> {
        self.listed.iter().filter(move |session| is_session_id(session) && !self.is_alive(session))
    }

    /// Whether a claim with `limit` may hold. A dead holder still takes a place while its key is in `delayed`, the keys
    /// that Consul's lock delay blocks.
    pub(super) fn admission(&self, limit: Limit, now_ms: u64, delayed: &[String]) -> Eligibility {
        let lingering = self.listed.iter().filter(|session| delayed.contains(&self.contender_key(session)));
        let others: Vec<_> = self.sessions(now_ms).chain(lingering).cloned().collect();
        match self.permits {
            _ if self.has_foreign_value() || delayed.contains(&self.lock_key()) => Eligibility::Full,
            _ if others.is_empty() => Eligibility::Beside(others),
            _ if limit.is_exclusive() => Eligibility::Full,
            Some(permits) if permits != u32::from(limit) => Eligibility::OtherLimit(permits),
            Some(_) if limit.allows(others.len() + 1) => Eligibility::Beside(others),
            _ => Eligibility::Full,
        }
    }

    fn guard(&self) -> KvOp {
        self.lock().map_or_else(|| KvOp::new("check-not-exists", &self.lock_key()), KvPair::unchanged)
    }

    /// Returns a transaction that grants the key to `holder` beside `others`, and removes stale holders. It fails on a
    /// lock delay among the first [`MOST_SWEPT`] keys of dead sessions; the caller must have tested the rest.
    pub(super) fn admit(&self, holder: &HolderInfo, others: &[String]) -> Vec<KvOp> {
        let mut ops = vec![self.guard()];
        // Lock and delete each dead holder's key, since Consul enforces a lock delay only on locking that same key.
        let abandoned = self.abandoned();
        for key in abandoned
            .iter()
            .take(MOST_SWEPT)
            .filter(|key| others.iter().all(|other| self.contender_key(other) != **key))
        {
            ops.extend([KvOp::new("lock", key).with_session(&holder.session), KvOp::new("delete", key)]);
        }
        let stale = self.holder_infos.iter().filter(|old| !others.contains(&old.session)).take(MOST_SWEPT);
        ops.extend(stale.map(|old| KvOp::new("delete", &self.holder_key(old.claim.id))));
        ops.extend(self.occupy(holder, others.iter()));
        ops
    }

    fn occupy<'a>(&self, holder: &'a HolderInfo, others: impl Iterator<Item = &'a String>) -> Vec<KvOp> {
        let HolderInfo { claim, session, .. } = holder;
        let lock = self.lock_key();
        let own = self.holder_key(claim.id);
        let tag = json!({"rlock": LAYOUT, "id": claim.id});
        let mut ops =
            vec![KvOp::new("delete", &lock), KvOp::new("lock", &own).with_session(session).with(0, &json!(holder))];
        if claim.limit.is_exclusive() {
            ops.push(KvOp::new("lock", &lock).with_session(session).with(LOCK_FLAGS, &tag));
        } else {
            ops.push(KvOp::new("lock", &self.contender_key(session)).with_session(session).with(SEMAPHORE_FLAGS, &tag));
            ops.push(self.semaphore(claim.limit.into(), others.chain([session])));
        }
        ops
    }

    fn semaphore<'a>(&self, limit: u32, holders: impl Iterator<Item = &'a String>) -> KvOp {
        let holders: BTreeMap<_, _> = holders.map(|session| (session, true)).collect();
        KvOp::new("set", &self.lock_key()).with(SEMAPHORE_FLAGS, &json!({"Limit": limit, "Holders": holders}))
    }

    /// Returns a transaction that removes any program's holder. Its session can then end without a lock delay.
    pub(super) fn vacate(&self, session: &str) -> Vec<KvOp> {
        let mut ops = vec![self.guard(), KvOp::new("delete", &self.locked_key(session))];
        if let Some(own) = self.holder_of(session).and_then(|holder| self.pair(&self.holder_key(holder.claim.id))) {
            ops.extend([own.unchanged(), KvOp::new("delete", &own.key)]);
        }
        ops.extend(self.permits.map(|limit| match self.listed.len() {
            1 => KvOp::new("delete", &self.lock_key()),
            _ => self.semaphore(limit, self.listed.iter().filter(|other| *other != session)),
        }));
        ops
    }

    /// Returns a transaction that gives up a permit without touching the contended `.lock`.
    /// The next grant removes the session from the list there.
    pub(super) fn withdraw(&self, HolderInfo { claim, session, .. }: &HolderInfo) -> [KvOp; 3] {
        let locked = &self.contender_key(session);
        [
            KvOp::new("check-session", locked).with_session(session),
            KvOp::new("delete", locked),
            KvOp::new("delete", &self.holder_key(claim.id)),
        ]
    }

    /// Returns a transaction that deletes a semaphore with no live session. The caller must rule out a lock delay.
    pub(super) fn delete_if_deserted(&self) -> Option<[KvOp; 2]> {
        let is_deserted = self.permits.is_some() && !self.listed.iter().any(|session| self.is_alive(session));
        is_deserted.then(|| [self.guard(), KvOp::new("delete", &self.lock_key())])
    }

    /// Returns a transaction that stores the changed `holder`, provided that its session still holds the lock.
    pub(super) fn update(&self, holder: &HolderInfo) -> Vec<KvOp> {
        let own = self.holder_key(holder.claim.id);
        let holds = KvOp::new("check-session", &self.locked_key(&holder.session)).with_session(&holder.session);
        let guard = self.pair(&own).map(KvPair::unchanged);
        guard.into_iter().chain([holds, KvOp::new("set", &own).with(0, &json!(holder))]).collect()
    }

    /// Returns a transaction that moves a lock from the session `old` to the session of `holder`.
    pub(super) fn transfer(&self, old: &str, holder: &HolderInfo) -> Vec<KvOp> {
        let mut ops = self.vacate(old);
        ops.extend(self.occupy(holder, self.listed.iter().filter(|other| *other != old)));
        ops
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_record_keeps_its_stored_names() {
        let claim = json!({
            "id": ClaimId::from_bits(0xab), "limit": 1, "process": true, "number": 7, "since_ms": 1, "until_ms": 3,
            "ttl_ms": 2, "record": "",
        });
        let stored = json!({
            "rlock": 1, "claim": claim, "session": "s", "lock_delay_ms": 4, "condemned": true, "finished": false,
        });
        let holder = HolderInfo::deserialize(&stored).unwrap();
        assert!(holder.revoked);
        assert_eq!(json!(holder), stored);
    }
}
