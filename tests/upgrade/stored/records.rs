//! The log and the other records on etcd, ZooKeeper and Consul, whose times are by the hosts' clocks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec;
use rlock::clock::wall_ms;
use serde_json::Value;

use crate::snapshot::{Snapshot, renumbered};

/// A record as if it had been captured just now, so that nothing in it has expired. Any other value stays as it is.
pub(super) fn refreshed(snapshot: &Snapshot, value: &str) -> String {
    let envelope: Value = serde_json::from_str(value).unwrap_or_default();
    let Some(deflated) = envelope["deflated"].as_str() else { return value.to_owned() };
    let now_ms = wall_ms();
    let later = |text: String, name| renumbered(&text, name, |ms| ms + now_ms - snapshot.at_ms());
    let content = String::from_utf8(decompress_to_vec(&STANDARD.decode(deflated).unwrap()).unwrap()).unwrap();
    let content = ["at_ms", "until_ms"].into_iter().fold(content, later);
    later(value.replace(deflated, &STANDARD.encode(compress_to_vec(content.as_bytes(), 1))), "expires_ms")
}
