//! What is stored, and which of the names under `KEY/` are locks. A claim's ticket is `KEY/<lease in hex>`. No I/O.
//!
//! Under `KEY/`, only these count as another program's lock:
//!
//! - A key named after its own lease. If it has a value, as in an election, `force-release` leaves it alone.
//! - An empty key of Go's `recipes.RWMutex`.
//! - A copy without a lease, as `make-mirror` makes: a key with rlock's value, or an empty key whose name has 13 to 16
//!   hexadecimal digits including a letter. `force-release` leaves the latter alone, since its name may be data.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::client::api::{self, KeyValue, ResponseHeader};
use crate::claim::{ClaimId, Entry, Limit, order};
use crate::key::Key;

/// The format version of a claim's etcd entry. An entry of another version counts as another program's exclusive lock.
pub(super) const LAYOUT: u32 = 1;
/// The prefix of everything that rlock stores outside a lock's key, such as records. No valid key contains it.
pub(super) const ROOT: &str = ":rlock1:/";
/// The value of the etcd key that an ended claim leaves behind (its tombstone), if the claim was revoked.
pub(super) const REVOKED: &[u8] = b"condemned";
/// The value of the etcd key that an ended claim leaves behind (its tombstone), after a normal release.
pub(super) const RELEASED: &[u8] = b"released";
/// The prefix of a receipt: the value that replaces a holder's etcd entry when it hands the key to the next waiter.
const RECEIPT: &[u8] = b"rlock1:passed:";

/// Derives a claim's first lease ID: 62 bits from the claim's id, plus 2^62 so that it is positive and has 16 hex
/// digits.
pub(super) fn first_lease(id: ClaimId) -> i64 {
    i64::try_from(((id.bits() >> 64) ^ id.bits()) % (1 << 62) + (1 << 62)).unwrap_or(i64::MAX)
}

pub(super) fn ticket_name(key: &Key, id: ClaimId) -> Vec<u8> {
    format!("{}/{:x}", key.as_str(), first_lease(id)).into()
}

/// Returns the possible names of the etcd key which shows that claim `id` has ended, the preferred name first.
pub(super) fn tombstone_names(key: &Key, id: ClaimId) -> Vec<Vec<u8>> {
    let apart = key.as_str().contains('/').then(|| format!("{ROOT}gone/{id}/{key}"));
    apart.into_iter().chain([format!("{key}:rlock1:gone:{id}")]).map(Into::into).collect()
}

/// Whether `name` is under [`ROOT`].
pub(super) fn is_under_root(name: &[u8]) -> bool {
    name.starts_with(ROOT.as_bytes())
}

/// Returns the range `KEY/`, which contains the claims on `key`.
pub(super) fn tickets(key: &Key) -> Value {
    api::prefixed(&format!("{}/", key.as_str()))
}

/// The key that `name` is a claim on, judging by the name alone. The leases that etcd chooses have 13 to 16 digits.
pub(super) fn claimed_key(name: &[u8]) -> Option<Key> {
    let (key, lease) = str::from_utf8(name).ok()?.rsplit_once('/')?;
    let is_lease = (13..=16).contains(&lease.len()) && i64::from_str_radix(lease, 16).is_ok();
    if is_lease { Key::parse(key).ok() } else { None }
}

/// Whether a claim has ended: `kv` was deleted, or was replaced by a note that the key went to the next waiter.
pub(super) fn has_left(kv: &KeyValue) -> bool {
    kv.create_revision == 0 || kv.value.starts_with(RECEIPT)
}

/// The part of the name of `kv` after `KEY/`.
fn name_below<'a>(key: &Key, kv: &'a KeyValue) -> Option<&'a str> {
    str::from_utf8(kv.key.strip_prefix(key.as_str().as_bytes())?.strip_prefix(b"/")?).ok()
}

fn is_hex(name: &str) -> bool {
    (1..=16).contains(&name.len()) && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether `name` looks like a lease that etcd has chosen. A time in milliseconds is as long, but has no letter.
fn is_chosen_lease(name: &str) -> bool {
    is_hex(name) && name.len() >= 13 && name.contains(char::is_alphabetic)
}

/// Returns shared or exclusive if `name` is a lock of Go's `recipes.RWMutex`: `read/` or `write/`, followed by the
/// nanoseconds since 1970.
fn read_write_limit(name: &str) -> Option<Limit> {
    match name.split_once('/').filter(|(_, time)| time.len() == 19 && time.parse::<u64>().is_ok())? {
        ("read", _) => Some(Limit::SHARED),
        (kind, _) => (kind == "write").then_some(Limit::EXCLUSIVE),
    }
}

fn has_ticket(kv: &KeyValue) -> bool {
    kv.value.starts_with(b"{\"rlock\":")
}

/// Whether `force-release` can delete the claim `kv` without losing data.
/// The name of an empty, unleased key may be data.
pub(super) fn is_removable(kv: &KeyValue) -> bool {
    has_ticket(kv) || kv.value.is_empty() && kv.lease != 0
}

/// Whether `kv`, from a keys-only read, may be a claim on `key`. Some servers omit the lease from keys-only reads.
pub(super) fn may_be_claim(key: &Key, kv: &KeyValue, is_lease_known: bool) -> bool {
    let Some(name) = name_below(key, kv) else { return false };
    let may_have_lease = kv.lease != 0 || !is_lease_known;
    let may_be_copy = name.len() == 16 || is_chosen_lease(name);
    if is_hex(name) { may_have_lease || may_be_copy } else { may_have_lease && read_write_limit(name).is_some() }
}

/// Returns the holder limit of `kv` if it is any program's claim on `key`, but `None` for data or a
/// claim on `KEY/MORE`.
///
/// Another program's claim is named after its own lease.
/// A copy of a claim, by `make-mirror` for instance, has no lease and no data.
pub(super) fn limit_on(key: &Key, kv: &KeyValue) -> Option<Limit> {
    if !may_be_claim(key, kv, true) || kv.value.starts_with(RECEIPT) {
        return None;
    }
    let name = name_below(key, kv)?;
    if !is_hex(name) {
        return read_write_limit(name).filter(|_| kv.value.is_empty());
    }
    let is_named_after_lease = kv.lease != 0 && name == format!("{:x}", kv.lease);
    let is_empty_copy = kv.lease == 0 && is_chosen_lease(name);
    let is_claim = is_named_after_lease || if kv.value.is_empty() { is_empty_copy } else { has_ticket(kv) };
    is_claim.then(|| Ticket::parse(kv).map_or(Limit::EXCLUSIVE, |ticket| ticket.claim.limit))
}

/// Returns the name and revision of `kv`, so that `force-release` deletes only the version that it has shown.
pub(super) fn snapshot(kv: &KeyValue) -> Vec<Vec<u8>> {
    vec![kv.key.clone(), kv.mod_revision.to_string().into()]
}

/// The stage of a claim's life, as stored in its etcd entry.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TicketState {
    /// The claim waits, or its grant has not been confirmed yet.
    Queued,
    Granted,
    #[serde(rename = "condemned")]
    Revoked,
    /// The command has ended, but the key stays held for `--hold-at-least`.
    Finished,
}

/// The JSON value of a claim's etcd entry. Most fields are those of an [`Entry`].
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct TicketValue {
    pub(super) rlock: u32,
    pub(super) id: ClaimId,
    pub(super) limit: Limit,
    pub(super) state: TicketState,
    pub(super) process: bool,
    /// The fencing token. In a granted claim, 0 stands for the revision that writes this value.
    #[serde(rename = "number")]
    pub(super) token: u64,
    /// When the claim was queued or granted, by the clock of its owner or the previous holder,
    /// since etcd stores no times.
    pub(super) since_ms: u64,
    pub(super) ttl_ms: u64,
    /// The Raft term in which the lease may be kept alive. In any other term the claim must move to a new lease.
    pub(super) term: u64,
    #[serde(rename = "record")]
    pub(super) metadata: String,
    /// Whether the process that made the claim looks under [`ROOT`] for the key which shows that the claim has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) sees_root: bool,
    /// Fields written by a newer rlock, which are preserved when this value is rewritten.
    #[serde(flatten)]
    pub(super) unknown: BTreeMap<String, Value>,
}

/// The etcd key of one of rlock's claims.
#[derive(Clone)]
pub(super) struct Ticket {
    pub(super) name: Vec<u8>,
    pub(super) lease: i64,
    /// The revision that created this etcd entry. Like `modified`, it is 0 until the entry is stored.
    pub(super) created: i64,
    pub(super) modified: i64,
    pub(super) claim: TicketValue,
}

impl Ticket {
    pub(super) fn parse(kv: &KeyValue) -> Option<Self> {
        let claim = serde_json::from_slice(&kv.value).ok().filter(|claim: &TicketValue| claim.rlock == LAYOUT)?;
        let ticket = Self { name: kv.key.clone(), lease: kv.lease, created: kv.create_revision, modified: 0, claim };
        // Reject an entry without a lease: it is a copy, by `etcdctl make-mirror` for instance, and would never expire.
        (kv.lease != 0).then(|| ticket.written_at(kv.mod_revision))
    }

    pub(super) fn written_at(mut self, revision: i64) -> Self {
        self.modified = revision;
        if self.claim.token == 0 && self.claim.state != TicketState::Queued {
            self.claim.token = revision.unsigned_abs();
        }
        self
    }

    /// Returns this claim's etcd entry attached to a newly granted `lease`.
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

    /// Returns the value that the previous holder writes to show that it has granted the key to this version of this
    /// waiter's etcd entry.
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
        let TicketValue { id, limit, process, token, since_ms, ttl_ms, metadata, .. } = self.claim.clone();
        Entry { id, limit, process, token, since_ms, until_ms, ttl_ms, metadata }
    }
}

/// The claims of all programs on one key.
pub(super) struct Listing {
    /// Each claim with its holder limit, oldest first.
    pub(super) all: Vec<(KeyValue, Limit)>,
    /// How many claims at the front of `all` hold the key.
    pub(super) holding: usize,
    /// Whether only part of the queue was read. `skipped` counts the unread waiters ahead of the reading claim.
    pub(super) is_partial: bool,
    pub(super) skipped: usize,
    pub(super) header: ResponseHeader,
}

impl Listing {
    pub(super) fn new(key: &Key, mut kvs: Vec<KeyValue>, header: ResponseHeader) -> Self {
        kvs.sort_by_cached_key(|kv| kv.create_revision);
        let all: Vec<_> = kvs.into_iter().filter_map(|kv| limit_on(key, &kv).map(|limit| (kv, limit))).collect();
        Self {
            holding: order::holding(all.iter().map(|(_, limit)| *limit)),
            all,
            is_partial: false,
            skipped: 0,
            header,
        }
    }

    /// Returns the index of claim `id` in this list, and its parsed etcd entry.
    pub(super) fn find(&self, key: &Key, id: ClaimId) -> Option<(usize, Ticket)> {
        let name = ticket_name(key, id);
        let at = self.all.iter().position(|(kv, _)| kv.key == name)?;
        Some((at, Ticket::parse(&self.all[at].0).filter(|ticket| ticket.claim.id == id)?))
    }

    /// Whether one more claim with this limit would hold at once.
    pub(super) fn admits(&self, limit: Limit) -> bool {
        order::holding(self.all.iter().map(|(_, limit)| *limit).chain([limit])) > self.all.len()
    }

    /// Returns the names of the claims that block the claim at index `at`, by creation revision.
    /// At least one must leave before that claim can hold.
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
        for (name, lease, value, limit) in [
            ("job/694d7a1b2c3d4e5f", 0x694d_7a1b_2c3d_4e5f, "", Some(1)),
            ("job/694d7a1b2c3d4e5f", 0, "", Some(1)),
            ("job/694d7a1b2c3d4e5f", 7, r#"{"rlock":2}"#, Some(1)),
            ("job/7", 7, "a leader", Some(1)),
            ("job/read/1700000000000000000", 7, "", Some(0)),
            ("job/write/1700000000000000000", 7, "", Some(1)),
            ("job/write/1700000000000000000", 7, "x", None),
            ("job/694d7a1b2c3d4e5f", 0, "x", None),
            ("job/694d7a1b2c3d4e5f", 7, "", None),
            ("job/1735120000001", 0, "", None),
            ("job/host1", 7, "", None),
            ("job/7", 0, "", None),
            ("job/write/6940701020304050", 7, "", None),
            ("job/daily:rlock1:gone:ab", 7, "", None),
            ("job:rlock1:gone:ab", 7, "", None),
        ] {
            let key = Key::parse("job").unwrap();
            let kv = KeyValue { key: name.into(), lease, value: value.into(), ..KeyValue::default() };
            assert_eq!(limit_on(&key, &kv), limit.map(Limit::of), "{name} {value}");
            let name_alone = KeyValue { key: name.into(), ..KeyValue::default() };
            assert!(limit.is_none() || may_be_claim(&key, &name_alone, false), "{name}");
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
