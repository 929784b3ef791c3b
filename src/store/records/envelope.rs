//! The stored form of a record: `{"rlock":1,"expires_ms":…,"deflated":"…"}`. No I/O.
//!
//! The content is JSON, compressed and then written in base64. etcd keeps every version of a value until it is
//! compacted, and a full log is a sixth of its size this way.

use std::hint::black_box;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::store::{StoreError, StoreResult};

const FORMAT: u32 = 1;
/// The most bytes in a record. Consul takes 512 KiB in a transaction, after another round of base64.
pub(super) const LARGEST: usize = 256 << 10;
/// The most bytes in its content: twice what the longest log can have.
const LARGEST_CONTENT: usize = 32 << 20;
/// The fastest that finds long repetitions, such as an owner's description.
const LEVEL: u8 = 2;
/// What the compressor and a log of the default length take, with as much to spare.
const WORKING_MEMORY: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
struct Envelope {
    rlock: u32,
    /// When a sweep may delete the record, by its writer's clock.
    expires_ms: u64,
    deflated: String,
}

fn parse(value: &[u8]) -> Option<Envelope> {
    serde_json::from_slice(value).ok().filter(|envelope: &Envelope| envelope.rlock == FORMAT)
}

/// Call it before a write. An allocation that fails would end the process, which holds a lock by then.
pub(super) fn check_memory() -> StoreResult<()> {
    let reserved = black_box(&mut Vec::<u8>::new()).try_reserve_exact(WORKING_MEMORY);
    reserved.map_err(|_| StoreError::HostExhausted("out of memory for the store's records (see ulimit -v)".into()))
}

pub(super) fn encode(content: &impl Serialize, expires_ms: u64) -> Vec<u8> {
    // Only a map whose keys are not strings could fail.
    let json = serde_json::to_vec(content).unwrap_or_default();
    let deflated = BASE64_STANDARD.encode(compress_to_vec(&json, LEVEL));
    serde_json::to_vec(&Envelope { rlock: FORMAT, expires_ms, deflated }).unwrap_or_default()
}

/// `None` if the value is damaged, or in a later format.
pub(super) fn decode<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    let deflated = BASE64_STANDARD.decode(parse(value)?.deflated).ok()?;
    serde_json::from_slice(&decompress_to_vec_with_limit(&deflated, LARGEST_CONTENT).ok()?).ok()
}

/// False for anything that this version has not written.
pub(super) fn has_expired(value: &[u8], now_ms: u64) -> bool {
    expires_ms(value).is_some_and(|expires_ms| expires_ms <= now_ms)
}

pub(super) fn expires_ms(value: &[u8]) -> Option<u64> {
    Some(parse(value)?.expires_ms)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    #[test]
    fn the_stored_form_is_read_and_a_later_one_is_left_alone() {
        let stored = r#"{"rlock":1,"expires_ms":7,"deflated":"izaMBQA="}"#;
        assert_eq!(decode(stored.as_bytes()), Some([1]));
        assert_eq!([6, 7].map(|now_ms| has_expired(stored.as_bytes(), now_ms)), [false, true]);
        let later = stored.replace(":1,", ":2,");
        assert!(decode::<[u8; 1]>(later.as_bytes()).is_none() && !has_expired(later.as_bytes(), 8));
    }

    proptest! {
        #[test]
        fn content_reads_back_and_damage_causes_no_panic(content: Vec<String>, at: Index, byte: u8) {
            let mut value = encode(&content, 0);
            prop_assert_eq!(decode(&value), Some(content));
            prop_assert!(decode::<Vec<String>>(&value[..at.index(value.len())]).is_none());
            *at.get_mut(&mut value) = byte;
            decode::<Vec<String>>(&value);
        }
    }
}
