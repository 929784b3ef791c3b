//! What is stored: `KEY/<lease in hex>` for a claim's ticket, `KEY:rlock1:gone:<claim>` for its tombstone. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::client::api::{self, KeyValue, ResponseHeader};
use crate::claim::{ClaimId, Entry, Limit, order};
use crate::key::Key;

/// The layout version in a ticket. One with another version counts as another program's exclusive lock.
pub(super) const LAYOUT: u32 = 1;
/// The value of a tombstone if the claim was revoked.
pub(super) const REVOKED: &[u8] = b"condemned";
/// The value of a tombstone if the claim was released by its owner.
pub(super) const RELEASED: &[u8] = b"released";
/// Begins the value that replaces a ticket in a hand-over.
const RECEIPT: &[u8] = b"rlock1:passed:";

/// A claim's first lease: 62 bits of its id, and one more so that it is positive and has 16 digits.
pub(super) fn first_lease(id: ClaimId) -> i64 {
    i64::try_from(((id.bits() >> 64) ^ id.bits()) % (1 << 62) + (1 << 62)).unwrap_or(i64::MAX)
}

pub(super) fn ticket_name(key: &Key, id: ClaimId) -> Vec<u8> {
    format!("{}/{:x}", key.as_str(), first_lease(id)).into()
}

pub(super) fn tombstone_name(key: &Key, id: ClaimId) -> Vec<u8> {
    format!("{}:rlock1:gone:{id}", key.as_str()).into()
}

/// The range that has the claims on `key`.
pub(super) fn tickets(key: &Key) -> Value {
    api::prefixed(&format!("{}/", key.as_str()))
}

/// The key that `name` is a claim on, judging by the name alone. The leases that etcd chooses have 13 to 16 digits.
pub(super) fn claimed_key(name: &[u8]) -> Option<Key> {
    let (key, lease) = str::from_utf8(name).ok()?.rsplit_once('/')?;
    let is_lease = (13..=16).contains(&lease.len()) && i64::from_str_radix(lease, 16).is_ok();
    if is_lease { Key::parse(key).ok() } else { None }
}

/// Whether `kv` was deleted, or has given way to a receipt.
pub(super) fn has_left(kv: &KeyValue) -> bool {
    kv.create_revision == 0 || kv.value.starts_with(RECEIPT)
}

/// The limit of `kv`, if it is any program's claim on `key`. Data is none, nor is a claim on `KEY/MORE`.
pub(super) fn limit_on(key: &Key, kv: &KeyValue) -> Option<Limit> {
    let name = String::from_utf8_lossy(kv.key.strip_prefix(key.as_str().as_bytes())?.strip_prefix(b"/")?);
    match name.split_once('/') {
        _ if kv.value.starts_with(RECEIPT) => None,
        _ if name.contains(":rlock1:") || kv.lease == 0 && claimed_key(&kv.key).is_none() => None,
        None => Some(Ticket::parse(kv).map_or(Limit::EXCLUSIVE, |ticket| ticket.claim.limit)),
        // Go's `recipes.RWMutex` names its keys after the nanoseconds since 1970.
        Some((_, time)) if time.len() != 19 || time.parse::<u64>().is_err() => None,
        Some(("read", _)) => Some(Limit::SHARED),
        Some((kind, _)) => (kind == "write").then_some(Limit::EXCLUSIVE),
    }
}

/// Identifies this version of a key.
pub(super) fn snapshot(kv: &KeyValue) -> Vec<Vec<u8>> {
    vec![kv.key.clone(), kv.mod_revision.to_string().into()]
}

/// How far a claim has come.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TicketState {
    /// Nobody has found yet that it holds.
    Queued,
    Granted,
    #[serde(rename = "condemned")]
    Revoked,
    /// Kept for `--hold-at-least`.
    Finished,
}

/// The value of a ticket. Most fields are those of an [`Entry`].
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct TicketValue {
    pub(super) rlock: u32,
    pub(super) id: ClaimId,
    pub(super) limit: Limit,
    pub(super) state: TicketState,
    pub(super) process: bool,
    /// 0 stands for the revision that writes this value.
    #[serde(rename = "number")]
    pub(super) token: u64,
    /// On the clock of the owner, or of the holder before it: etcd shows none.
    pub(super) since_ms: u64,
    pub(super) ttl_ms: u64,
    /// The Raft term in which the lease may be kept alive; in any other it must be replaced.
    pub(super) term: u64,
    pub(super) record: String,
    /// The fields of a newer rlock.
    #[serde(flatten)]
    pub(super) unknown: BTreeMap<String, Value>,
}

/// The etcd key of one of rlock's claims.
#[derive(Clone)]
pub(super) struct Ticket {
    pub(super) name: Vec<u8>,
    pub(super) lease: i64,
    /// The revisions of its first and its last write; 0 before it is stored.
    pub(super) created: i64,
    pub(super) modified: i64,
    pub(super) claim: TicketValue,
}

impl Ticket {
    pub(super) fn parse(kv: &KeyValue) -> Option<Self> {
        let claim = serde_json::from_slice(&kv.value).ok().filter(|claim: &TicketValue| claim.rlock == LAYOUT)?;
        let ticket = Self { name: kv.key.clone(), lease: kv.lease, created: kv.create_revision, modified: 0, claim };
        // A copy, by `make-mirror` for instance, has no lease and so never ends.
        (kv.lease != 0).then(|| ticket.written_at(kv.mod_revision))
    }

    pub(super) fn written_at(mut self, revision: i64) -> Self {
        self.modified = revision;
        if self.claim.token == 0 && self.claim.state != TicketState::Queued {
            self.claim.token = revision.unsigned_abs();
        }
        self
    }

    /// The same ticket on a lease that was just granted.
    pub(super) fn on(mut self, lease: &api::LeaseResponse) -> Self {
        self.lease = lease.id;
        self.claim.ttl_ms = api::lease_ms(lease.ttl);
        self
    }

    pub(super) fn granted(mut self, now_ms: u64) -> Self {
        self.claim.state = TicketState::Granted;
        self.claim.since_ms = now_ms;
        self
    }

    pub(super) fn ttl(&self) -> Duration {
        Duration::from_millis(self.claim.ttl_ms)
    }

    /// Says that this version of the ticket was granted.
    pub(super) fn receipt(&self) -> Vec<u8> {
        [RECEIPT, format!("{}:{}", self.claim.id, self.modified).as_bytes()].concat()
    }

    pub(super) fn is_unchanged(&self) -> Value {
        api::is_at(&self.name, self.modified)
    }

    pub(super) fn put(&self) -> Value {
        api::put(&self.name, &serde_json::to_vec(&self.claim).unwrap_or_default(), self.lease)
    }

    pub(super) fn entry(&self, until_ms: u64) -> Entry {
        let TicketValue { id, limit, process, token, since_ms, ttl_ms, record, .. } = self.claim.clone();
        Entry { id, limit, process, number: token, since_ms, until_ms, ttl_ms, record }
    }
}

/// The claims of all programs on one key.
pub(super) struct Listing {
    /// Oldest first.
    pub(super) all: Vec<(KeyValue, Limit)>,
    /// How many of them hold.
    pub(super) holding: usize,
    /// Whether some may be missing, and how many of those wait ahead of the claim that has read it.
    pub(super) is_partial: bool,
    pub(super) skipped: usize,
    pub(super) header: ResponseHeader,
}

impl Listing {
    pub(super) fn new(key: &Key, mut kvs: Vec<KeyValue>, header: ResponseHeader) -> Self {
        kvs.sort_by_key(|kv| kv.create_revision);
        let all: Vec<_> = kvs.into_iter().filter_map(|kv| limit_on(key, &kv).map(|limit| (kv, limit))).collect();
        Self {
            holding: order::holding(all.iter().map(|(_, limit)| *limit)),
            all,
            is_partial: false,
            skipped: 0,
            header,
        }
    }

    /// The index and the ticket of a claim.
    pub(super) fn find(&self, key: &Key, id: ClaimId) -> Option<(usize, Ticket)> {
        let name = ticket_name(key, id);
        let at = self.all.iter().position(|(kv, _)| kv.key == name)?;
        Some((at, Ticket::parse(&self.all[at].0).filter(|ticket| ticket.claim.id == id)?))
    }

    /// Whether one more claim with this limit would hold at once.
    pub(super) fn admits(&self, limit: Limit) -> bool {
        order::holding(self.all.iter().map(|(_, limit)| *limit).chain([limit])) > self.all.len()
    }

    /// The claims of which one must leave before the one at this index can hold: their names by first revision.
    pub(super) fn blockers(&self, at: usize) -> BTreeMap<i64, Vec<u8>> {
        let limits: Vec<_> = self.all[..=at].iter().map(|(_, limit)| *limit).collect();
        order::blockers(&limits)
            .into_iter()
            .map(|at| (self.all[at].0.create_revision, self.all[at].0.key.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_claims_on_the_key_itself_count() {
        for (name, lease, limit) in [
            ("job/694d7a1b2c3d4e5f", 7, Some(1)),
            ("job/694d7a1b2c3d4e5f", 0, Some(1)),
            ("job/7", 7, Some(1)),
            ("job/read/1700000000000000000", 7, Some(0)),
            ("job/write/1700000000000000000", 7, Some(1)),
            ("job/7", 0, None),
            ("job/write/6940701020304050", 7, None),
            ("job/daily:rlock1:gone:ab", 7, None),
            ("job:rlock1:gone:ab", 7, None),
        ] {
            let kv = KeyValue { key: name.into(), lease, ..KeyValue::default() };
            assert_eq!(limit_on(&Key::parse("job").unwrap(), &kv), limit.map(Limit::of), "{name}");
        }
    }

    #[test]
    fn a_ticket_keeps_its_stored_names() {
        let text = concat!(
            r#"{"rlock":1,"id":"000000000000000000000000000000ab","limit":1,"state":"condemned","process":true,"#,
            r#""number":7,"since_ms":1,"ttl_ms":2,"term":3,"record":""}"#,
        );
        let value: TicketValue = serde_json::from_str(text).unwrap();
        assert!(value.state == TicketState::Revoked && value.token == 7);
        assert_eq!(serde_json::to_string(&value).unwrap(), text);
    }
}
