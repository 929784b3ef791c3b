//! Hostile input: server replies, stored values, files and arguments. rlock must not panic, hang or allocate without
//! bound, and each message must be one line with no control characters and no password.
//!
//! `PROPTEST_CASES=100000 cargo test --test fuzz -- --include-ignored` runs more cases; a failure prints the smallest
//! one found. This is a separate binary because it limits its address space.

// Tells clippy that the helpers are test code too.
#![cfg(test)]

mod binary;
mod envelope;
mod parsers;
mod replies;
mod stored;

use proptest::collection::vec;
use proptest::prelude::*;

/// Runs `share` thousandths of the default 256 cases in the full tier, where each caller takes a second or two.
fn config(share: u32) -> ProptestConfig {
    let usual = ProptestConfig::default();
    let cases = u32::try_from(kit::scaled(u64::from(usual.cases) * u64::from(share) / 1000)).unwrap_or(u32::MAX).max(1);
    ProptestConfig { cases, failure_persistence: None, ..usual }
}

/// A password that must never be printed.
const SECRET: &str = "hunter2x";

/// Applies up to two mutations: truncate, insert, flip a bit, delete, or repeat the tail.
fn mutated(whole: impl Strategy<Value = Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let change = (any::<prop::sample::Index>(), 0..5_u8, any::<u8>());
    (whole, vec(change, 0..3)).prop_map(|(mut bytes, changes)| {
        for (at, how, byte) in changes {
            let at = at.index(bytes.len() + 1);
            match how {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, byte),
                2 if at < bytes.len() => bytes[at] ^= 1 << (byte % 8),
                3 if at < bytes.len() => {
                    bytes.remove(at);
                }
                4 => bytes.extend_from_within(at..),
                _ => {}
            }
        }
        bytes
    })
}

/// Numbers at the boundaries of the integer types.
fn number() -> impl Strategy<Value = i128> {
    prop_oneof![
        -3..10_i128,
        Just(i128::from(u32::MAX)),
        Just(1 << 53),
        Just(i128::from(i64::MAX)),
        Just(i128::from(u64::MAX)),
        any::<i64>().prop_map(i128::from),
        1_700_000_000_000..1_900_000_000_000_i128,
    ]
}

/// An entry in the server's format, with extreme numbers.
fn entry() -> impl Strategy<Value = Vec<u8>> {
    let id = prop_oneof![3 => 0..4_u128, 1 => any::<u128>()];
    let record = prop_oneof![Just(String::new()), Just(r#","host":"db1","pid":7"#.to_owned()), ".{0,40}"];
    (id, vec(number(), 6), record).prop_map(|(id, numbers, record)| {
            let [limit, process, token, since, until, ttl] = numbers[..] else { unreachable!() };
            format!(
                r#"{{"rlock":1,"id":"{id:032x}","limit":{limit},"process":{process},"token":{token},"since_ms":{since},"until_ms":{until},"ttl_ms":{ttl}{record}}}"#
            )
            .into_bytes()
        })
}

/// A message must be one short line without the password.
#[track_caller]
fn assert_printable(text: &str) {
    assert!(!text.contains(SECRET), "{text:?}");
    assert_one_short_line(text);
}

/// For a run that was never given the password and so cannot redact it.
#[track_caller]
fn assert_one_short_line(text: &str) {
    assert!(!text.is_empty() && !text.contains('\n'), "{text:?}");
    // Messages are printed escaped, which must not inflate them.
    let escaped = rlock::text::escape(text);
    assert!(escaped.chars().count() < 2000, "{} characters: {escaped:.200}", escaped.chars().count());
}
