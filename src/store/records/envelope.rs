//! The stored form of a record: `{"rlock":VERSION,"expires_ms":…,"deflated":"…"}`. No I/O.
//!
//! The content is JSON, compressed and then written in base64, since etcd keeps every version of a value until it is
//! compacted. A record of version 1 expires by itself. Version 2 is for logs, which expire as a whole.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::stream::{InflateState, inflate};
use miniz_oxide::{DataFormat, MZFlush, MZStatus};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::store::StoreErrorKind::{Config, HostExhausted, ProcessLimit};
use crate::store::policy::has_memory;
use crate::store::{StoreError, StoreResult};

/// The maximum size of a record's decompressed content: twice the size of the longest version 1 log.
const MOST_BYTES: usize = 32 << 20;
/// The most JSON objects and lists in a record. This and `MOST_COMMAS` are twice what the longest version 1 log has.
const MOST_OBJECTS: usize = 50_000;
const MOST_COMMAS: usize = 500_000;
/// The bytes of memory that a JSON object or list may take once parsed. `PER_COMMA` is the same for each member.
const PER_OBJECT: usize = 1024;
const PER_COMMA: usize = 64;
/// The fastest compression level that still finds long repetitions, such as a claim's metadata.
const LEVEL: u8 = 2;
/// Twice the memory, in bytes, that the compressor and a few dozen log entries need.
pub(super) const WORKING_MEMORY: usize = 1 << 20;

/// A type that is stored as a record's content, with its format version.
pub(super) trait Content: Serialize + DeserializeOwned {
    const VERSION: u32;
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    /// The record is corrupt, or in a later format.
    Damaged,
    TooLarge,
    NoMemory,
}

impl Unreadable {
    /// The error for the record at `path` in `store`.
    pub(super) fn error(&self, store: &str, path: &str) -> StoreError {
        match self {
            Self::Damaged => {
                Config.error(format!("{store}: {path} is damaged, or a newer rlock's; upgrade, or delete it"))
            }
            Self::TooLarge => Config.error(format!(
                "{store}: {path} unpacks to more than {} MiB, {MOST_OBJECTS} objects or {MOST_COMMAS} values; delete it",
                MOST_BYTES >> 20
            )),
            Self::NoMemory => ProcessLimit.error(format!("{store}: out of memory for {path} (see ulimit -v)")),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct RecordEnvelope {
    rlock: u32,
    /// The time after which the record may be deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
    deflated: String,
}

fn parse(value: &[u8], version: u32) -> Option<RecordEnvelope> {
    serde_json::from_slice(value).ok().filter(|envelope: &RecordEnvelope| envelope.rlock == version)
}

/// Fails unless `bytes` of memory can be allocated. Call it before work that needs that much.
pub(super) fn check_memory(bytes: usize) -> StoreResult<()> {
    let why = "out of memory for the store's records (see ulimit -v)";
    if has_memory(bytes) { Ok(()) } else { Err(HostExhausted.error(why)) }
}

pub(super) fn encode<T: Content>(content: &T, expires_ms: Option<u64>) -> Vec<u8> {
    // Serialisation cannot fail, since all map keys are strings.
    let json = serde_json::to_vec(content).unwrap_or_default();
    let deflated = BASE64_STANDARD.encode(compress_to_vec(&json, LEVEL));
    serde_json::to_vec(&RecordEnvelope { rlock: T::VERSION, expires_ms, deflated }).unwrap_or_default()
}

pub(super) fn decode<T: Content>(value: &[u8]) -> Result<T, Unreadable> {
    let envelope = parse(value, T::VERSION).ok_or(Unreadable::Damaged)?;
    let json = inflated(&BASE64_STANDARD.decode(envelope.deflated).map_err(|_| Unreadable::Damaged)?)?;
    let (objects, commas) = count_structure(&json);
    if objects > MOST_OBJECTS || commas > MOST_COMMAS {
        return Err(Unreadable::TooLarge);
    }
    if !has_memory(json.len() + objects * PER_OBJECT + commas * PER_COMMA) {
        return Err(Unreadable::NoMemory);
    }
    serde_json::from_slice(&json).map_err(|_| Unreadable::Damaged)
}

fn inflated(mut deflated: &[u8]) -> Result<Vec<u8>, Unreadable> {
    let mut state = InflateState::new_boxed(DataFormat::Raw);
    let mut chunk = [0; 8192];
    let mut json = Vec::new();
    loop {
        let step = inflate(&mut state, deflated, &mut chunk, MZFlush::None);
        deflated = &deflated[step.bytes_consumed..];
        if json.len() + step.bytes_written > MOST_BYTES {
            return Err(Unreadable::TooLarge);
        }
        json.try_reserve(step.bytes_written).map_err(|_| Unreadable::NoMemory)?;
        json.extend(&chunk[..step.bytes_written]);
        if step.status.map_err(|_| Unreadable::Damaged)? == MZStatus::StreamEnd {
            return Ok(json);
        }
    }
}

/// Counts the objects and lists in `json`, and the commas outside strings. Unlike parsing, this allocates nothing.
fn count_structure(json: &[u8]) -> (usize, usize) {
    let mut objects = 0;
    let mut commas = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'{' | b'[' if !is_in_string => objects += 1,
            b',' if !is_in_string => commas += 1,
            _ => {}
        }
    }
    (objects, commas)
}

/// Returns the expiry time of an encoded record, or `None` unless it is a version 1 record that expires.
pub(super) fn expires_ms(value: &[u8]) -> Option<u64> {
    parse(value, 1)?.expires_ms
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;
    use serde_json::{Value, json};

    use super::*;

    impl Content for Value {
        const VERSION: u32 = 1;
    }

    #[test]
    fn the_stored_form_is_read_and_a_later_one_is_left_alone() {
        let stored = r#"{"rlock":1,"expires_ms":7,"deflated":"izaMBQA="}"#;
        assert_eq!((decode(stored.as_bytes()), expires_ms(stored.as_bytes())), (Ok(json!([1])), Some(7)));
        let later = stored.replace(":1,", ":2,");
        assert_eq!((decode::<Value>(later.as_bytes()), expires_ms(later.as_bytes())), (Err(Unreadable::Damaged), None));
    }

    #[test]
    fn a_small_record_with_much_content_is_refused() {
        for content in [json!(vec![json!({}); MOST_OBJECTS]), json!(vec![0; MOST_COMMAS + 2])] {
            assert_eq!(decode::<Value>(&encode(&content, None)), Err(Unreadable::TooLarge));
        }
    }

    proptest! {
        #![proptest_config(crate::testing::scaled_cases(256))]

        #[test]
        fn content_reads_back_and_damage_causes_no_panic(texts: Vec<String>, at: Index, byte: u8) {
            let content = json!(texts);
            prop_assert_eq!(count_structure(content.to_string().as_bytes()), (1, texts.len().saturating_sub(1)));
            let mut value = encode(&content, Some(0));
            prop_assert_eq!(decode(&value), Ok(content));
            prop_assert!(decode::<Value>(&value[..at.index(value.len())]).is_err());
            *at.get_mut(&mut value) = byte;
            let _ = decode::<Value>(&value);
        }
    }
}
