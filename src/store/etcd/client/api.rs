//! etcd's messages in the gateway's JSON: bytes are base64, 64-bit numbers are strings, and defaults are left out.

use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ResponseHeader {
    #[serde(deserialize_with = "number")]
    pub(crate) cluster_id: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) member_id: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) revision: i64,
    #[serde(deserialize_with = "number")]
    pub(crate) raft_term: u64,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct KeyValue {
    #[serde(deserialize_with = "bytes")]
    pub(crate) key: Vec<u8>,
    #[serde(deserialize_with = "bytes")]
    pub(crate) value: Vec<u8>,
    #[serde(deserialize_with = "number")]
    pub(crate) create_revision: i64,
    #[serde(deserialize_with = "number")]
    pub(crate) mod_revision: i64,
    #[serde(deserialize_with = "number")]
    pub(crate) lease: i64,
}

/// The keys that were read or deleted.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RangeResponse {
    pub(crate) header: ResponseHeader,
    #[serde(alias = "prev_kvs")]
    pub(crate) kvs: Vec<KeyValue>,
    pub(crate) more: bool,
    /// The number of keys in the whole range, ignoring the request's limit and filters.
    #[serde(deserialize_with = "number")]
    pub(crate) count: usize,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct TxnResponse {
    pub(crate) header: ResponseHeader,
    pub(crate) succeeded: bool,
    responses: Vec<ResponseOp>,
}

#[derive(Deserialize)]
struct ResponseOp {
    response_range: Option<RangeResponse>,
}

impl TxnResponse {
    /// Returns the results of the transaction's reads in order, padded to `N` with empty results.
    pub(crate) fn into_reads<const N: usize>(self) -> [RangeResponse; N] {
        let header = self.header;
        let mut reads = self.reads();
        std::array::from_fn(|_| reads.next().unwrap_or(RangeResponse { header, ..RangeResponse::default() }))
    }

    /// Returns the results of the reads that the transaction executed, in order.
    pub(crate) fn reads(self) -> impl Iterator<Item = RangeResponse> {
        let Self { header, responses, .. } = self;
        responses.into_iter().filter_map(move |op| Some(RangeResponse { header, ..op.response_range? }))
    }
}

/// The reply to a lease grant, a keep-alive or a time-to-live request.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct LeaseResponse {
    pub(crate) header: ResponseHeader,
    #[serde(rename = "ID", deserialize_with = "number")]
    pub(crate) id: i64,
    /// The lease's remaining seconds, rounded down. If the lease is gone: 0 from a keep-alive, otherwise -1.
    #[serde(rename = "TTL", deserialize_with = "number")]
    pub(crate) ttl: i64,
    #[serde(rename = "grantedTTL", deserialize_with = "number")]
    pub(crate) granted_ttl: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct WatchResponse {
    pub(crate) canceled: bool,
    #[serde(deserialize_with = "number")]
    pub(crate) compact_revision: i64,
    pub(crate) events: Vec<WatchEvent>,
}

/// A change of a watched key. After a deletion, `kv` has only its name and the deletion's revision.
#[derive(Deserialize)]
pub(crate) struct WatchEvent {
    pub(crate) kv: KeyValue,
    pub(crate) prev_kv: Option<KeyValue>,
}

impl WatchResponse {
    /// Parses one line of a watch stream. An error or a malformed line counts as a cancelled watch.
    pub(crate) fn parse(line: &[u8]) -> Self {
        let mut line: Value = serde_json::from_slice(line).unwrap_or_default();
        let parsed = line.get_mut("result").and_then(|result| Self::deserialize(result.take()).ok());
        parsed.unwrap_or(Self { canceled: true, ..Self::default() })
    }
}

/// A number, whether or not it is written as a string.
pub(crate) fn as_number<T: FromStr>(value: &Value) -> Option<T> {
    value.as_str().map_or_else(|| value.to_string().parse(), str::parse).ok()
}

fn number<'de, D: Deserializer<'de>, T: FromStr>(from: D) -> Result<T, D::Error> {
    as_number(&Value::deserialize(from)?).ok_or_else(|| D::Error::custom("not a number"))
}

fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    BASE64_STANDARD.decode(String::deserialize(from)?).map_err(D::Error::custom)
}

pub(crate) fn encoded(bytes: &[u8]) -> Value {
    BASE64_STANDARD.encode(bytes).into()
}

/// Converts a lease's length from seconds to milliseconds. A negative length becomes 0.
pub(crate) fn lease_ms(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1000)
}

/// The range of one key.
pub(crate) fn single(key: &[u8]) -> Value {
    json!({"key": encoded(key)})
}

/// Returns the smallest key that sorts after `key`, in base64.
pub(crate) fn just_after(key: &[u8]) -> Value {
    encoded(&[key, &[0]].concat())
}

/// The range of all keys that begin with `prefix`.
pub(crate) fn prefixed(prefix: &str) -> Value {
    match prefix.as_bytes().split_last() {
        // Incrementing the last byte cannot overflow, since UTF-8 never contains 255.
        Some((last, rest)) => with(single(prefix.as_bytes()), [("range_end", encoded(&[rest, &[last + 1]].concat()))]),
        None => with(single(&[0]), [("range_end", encoded(&[0]))]),
    }
}

/// Narrows a read to the keys that were created at these revisions or between them; 0 is no bound.
pub(crate) fn created_between(range: Value, first: i64, last: i64) -> Value {
    with(range, [("min_create_revision", first.to_string().into()), ("max_create_revision", last.to_string().into())])
}

/// Narrows a read to the `count` oldest keys.
pub(crate) fn oldest(range: Value, count: u32) -> Value {
    with(range, [("sort_target", "CREATE".into()), ("sort_order", "ASCEND".into()), ("limit", count.into())])
}

/// Makes a range request read the state at `revision`. 0 means the latest revision.
pub(crate) fn as_of(range: Value, revision: i64) -> Value {
    with(range, [("revision", revision.to_string().into())])
}

/// Returns `request` with `fields` added.
pub(crate) fn with<const N: usize>(mut request: Value, fields: [(&str, Value); N]) -> Value {
    for (name, value) in fields {
        request[name] = value;
    }
    request
}

/// The condition that `key` was last written at `revision`; for 0, that it does not exist.
pub(crate) fn is_at(key: &[u8], revision: i64) -> Value {
    with(single(key), [("target", "MOD".into()), ("mod_revision", revision.to_string().into())])
}

/// The condition that every key in `range` was created before (`LESS`) or after (`GREATER`) `revision`.
pub(crate) fn all_created(range: Value, relation: &str, revision: i64) -> Value {
    let revision = revision.to_string().into();
    with(range, [("target", "CREATE".into()), ("result", relation.into()), ("create_revision", revision)])
}

/// The condition that no key in `range` has a lease.
pub(crate) fn none_leased(range: Value) -> Value {
    with(range, [("target", "LEASE".into()), ("lease", "0".into())])
}

pub(crate) fn get(range: &Value) -> Value {
    json!({"request_range": range})
}

pub(crate) fn put(key: &[u8], value: &[u8], lease: i64) -> Value {
    json!({"request_put": {"key": encoded(key), "value": encoded(value), "lease": lease.to_string()}})
}

pub(crate) fn delete(key: &[u8]) -> Value {
    json!({"request_delete_range": single(key)})
}

pub(crate) fn txn(conditions: &[Value], success: &[Value], failure: &[Value]) -> Value {
    json!({"compare": conditions, "success": success, "failure": failure})
}
