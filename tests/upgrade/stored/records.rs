//! The log and the other records on etcd, ZooKeeper and Consul, whose times are by the hosts' clocks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec;
use serde_json::Value;

use crate::upgrade::snapshot::Snapshot;

const TIMES: [&str; 4] = ["at_ms", "until_ms", "due_ms", "last_ms"];

/// A record as if it had been captured at `now_ms`, so that nothing in it has expired. Any other value stays as it is.
pub(super) fn refreshed(snapshot: &Snapshot, now_ms: u64, value: &str) -> String {
    let envelope: Value = serde_json::from_str(value).unwrap_or_default();
    let Some(deflated) = envelope["deflated"].as_str() else {
        // What a run has appended to a log is not compressed.
        return if envelope["rlock"] == 2 { snapshot.moved_to(now_ms, value, &TIMES) } else { value.to_owned() };
    };
    let content = String::from_utf8(decompress_to_vec(&STANDARD.decode(deflated).unwrap()).unwrap()).unwrap();
    let content = snapshot.moved_to(now_ms, &content, &TIMES);
    let value = value.replace(deflated, &STANDARD.encode(compress_to_vec(content.as_bytes(), 1)));
    snapshot.moved_to(now_ms, &value, &["expires_ms"])
}
