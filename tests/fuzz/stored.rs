//! Hostile store contents: written by another program or version, or corrupted.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use kit::{Calls as _, Server, TTL, acquire_request, after, ample, id, key, open, record, renew_request};
use proptest::collection::vec;
use proptest::prelude::*;
use rlock::claim::{AcquireRequest, Limit};
use rlock::store::StoreErrorKind::{Config, Unavailable};
use rlock::store::{Backend, StoreError};
use serde_json::Value;

use crate::{assert_printable, config, entry, mutated, number};

/// Runs every operation and returns the errors.
fn every_operation(store: &mut dyn Backend) -> Vec<(&'static str, StoreError)> {
    let key = key("k");
    let mut all = Vec::new();
    let mut note = |what, error: Option<StoreError>| all.extend(error.map(|error| (what, error)));
    note("inspect", store.inspect(&key, ample()).err());
    note("acquire", store.send_acquire(&key, &acquire_request(1, true), ample()).err());
    note("acquire again", store.send_acquire(&key, &acquire_request(2, false), ample()).err());
    note("renew", store.send_renew(&key, &renew_request(1), ample()).err());
    note("renew another", store.send_renew(&key, &renew_request(3), ample()).err());
    note("wait", store.wait_for(&key, id(1), after(1)).err());
    note("revoke", store.send_revoke(&key, id(2), TTL, ample()).err());
    note("finish", store.send_finish(&key, id(1), TTL, TTL, ample()).err());
    note("list", store.list(None, TTL, &mut |_, _| true).err());
    note("release", store.send_release(&key, id(1), TTL, ample()).err());
    note("inspect again", store.inspect(&key, ample()).err());
    all
}

/// A command that writes a hostile value to one of the lock's keys.
fn put() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let words = |words: &[&str]| words.iter().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let side = |name: &str| format!("k:rlock1:{name}:{{k}}");
    let text = || prop_oneof![4 => mutated(entry()), 1 => vec(any::<u8>(), 0..60), 1 => Just(rlock::store::redis::layout::MARKER.as_bytes().to_vec())];
    let claim = || prop_oneof![3 => (0..4_u128).prop_map(|bits| format!("{bits:032x}")), 1 => (0..4_u128).prop_map(|bits| format!("c:{bits:032x}")), 1 => ".{0,40}"];
    let end = |start: Vec<Vec<u8>>, last: Vec<u8>| start.into_iter().chain([last]).collect::<Vec<_>>();
    prop_oneof![
        4 => text().prop_map(move |text| end(words(&["SET", "k"]), text)),
        1 => Just(words(&["SET", "k", rlock::store::redis::layout::MARKER])),
        3 => (prop::sample::select(vec!["waiters", "holders"]), claim(), text())
            .prop_map(move |(name, id, text)| end(words(&["HSET", &side(name), &id]), text)),
        3 => (prop::sample::select(vec!["queue", "gone", "index"]), number(), claim())
            .prop_map(move |(name, score, id)| words(&["ZADD", &side(name), &score.to_string(), &id])),
        2 => prop_oneof![number().prop_map(|number| number.to_string()), ".{0,20}"]
            .prop_map(move |number| words(&["SET", &side("token"), &number])),
    ]
}

proptest! {
    #![proptest_config(config(600))]

    /// Every operation succeeds, and the script never aborts, whatever the server's keys contain.
    #[test]
    #[ignore = "needs Redis"]
    fn any_value_in_redis_is_handled(readers in 0..4_u128, puts in vec(put(), 1..6)) {
        thread_local!(static SERVER: Server = Server::start());
        SERVER.with(|server| {
            let mut redis = server.connect();
            redis::cmd("FLUSHALL").exec(&mut redis).unwrap();
            let (mut store, _) = open(&server.unix_url());
            for bits in 0..readers {
                store.send_acquire(&key("k"), &AcquireRequest { limit: Limit::SHARED, ..acquire_request(bits, false) }, ample()).unwrap();
            }
            for words in &puts {
                // One command may conflict with an earlier one.
                let _ = redis::cmd(std::str::from_utf8(&words[0]).unwrap()).arg(&words[1..]).exec(&mut redis);
            }
            let errors = every_operation(&mut *store);
            assert!(errors.is_empty(), "{errors:?}");
        });
    }
}

/// A fresh local store whose one key has a holder, and waiters both in the record and in the queue file.
fn local() -> (tempfile::TempDir, PathBuf, String) {
    let dir = kit::tempdir();
    let root = dir.path().join("locks");
    fs::DirBuilder::new().mode(0o700).create(&root).unwrap();
    let url = format!("local:{}", root.display());
    let (mut store, _) = open(&url);
    store.send_acquire(&key("k"), &acquire_request(1, false), ample()).unwrap();
    for claim in [2, 4, 5, 6, 7, 8] {
        store.send_acquire(&key("k"), &acquire_request(claim, true), ample()).unwrap();
    }
    store.send_revoke(&key("k"), id(3), TTL, ample()).unwrap();
    (dir, root.join("keys/k"), url)
}

fn numbers(value: &mut Value) -> Vec<&mut Value> {
    match value {
        Value::Number(_) => vec![value],
        Value::Array(all) => all.iter_mut().flat_map(numbers).collect(),
        Value::Object(all) => all.values_mut().flat_map(numbers).collect(),
        _ => Vec::new(),
    }
}

fn survives(url: &str, folder: &Path) {
    let (mut store, _) = open(url);
    for (what, error) in every_operation(&mut *store) {
        assert_printable(&error.to_string());
        // A missing record may just be in the middle of its removal.
        let is_gone =
            matches!(&error, StoreError { kind: Unavailable, text, .. } if text.contains("is gone or broken"));
        assert!(is_gone || error.kind == Config, "{what}: {error:?} in {}", folder.display());
    }
}

proptest! {
    #![proptest_config(config(600))]

    /// A well-formed record with values that rlock would never write.
    #[test]
    fn any_number_in_a_record_is_handled(changes in vec((any::<prop::sample::Index>(), number()), 1..4)) {
        let (_dir, folder, url) = local();
        record::change(&folder, |record| {
            for (at, number) in &changes {
                let mut all = numbers(record);
                let at = at.index(all.len());
                *all[at] = u64::try_from(*number).map_or(Value::Null, Value::from);
            }
        });
        survives(&url, &folder);
    }

    #[test]
    fn any_corrupt_record_is_handled(
        which in 0..4_usize,
        noise in prop::option::weighted(0.2, vec(any::<u8>(), 0..200)),
        at: prop::sample::Index,
        bit in 0..8_u8,
        cut: bool,
    ) {
        let (_dir, folder, url) = local();
        for name in [&["a"][..], &["b"], &["a", "b"], &["queue"]][which] {
            let path = folder.join(name);
            let mut bytes = fs::read(&path).unwrap();
            // The text is followed by zero padding that is never read.
            let at = at.index(600.min(bytes.len()));
            match &noise {
                Some(noise) => bytes.clone_from(noise),
                None if cut => bytes.truncate(at),
                None => bytes[at] ^= 1 << bit,
            }
            fs::write(&path, bytes).unwrap();
        }
        survives(&url, &folder);
    }
}
