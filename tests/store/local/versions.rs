//! Records of earlier and later versions.

use std::fs;

use kit::{Calls as _, TTL, acquire_request, ample, id, key, record};
use rlock::claim::{AcquireResult, RenewResult};

use super::queue::{crowd, hand_over};
use super::{HOUR_MS, LocalDir};
use crate::store::support::StoreExt as _;

fn text(local: &LocalDir, name: &str) -> String {
    fs::read_to_string(local.folder("job").join(name)).unwrap()
}

/// 0.1.0's first build takes layout 1 with today's checksum for a free key. `tests/upgrade` has its records.
#[test]
fn the_layout_is_2_with_and_without_the_queue_file() {
    let local = LocalDir::new();
    let is_2 = || ["a", "b"].iter().all(|name| text(&local, name).starts_with("rlock2 "));
    let has_queue_file = || local.folder("job").join("queue").exists();
    let mut store = crowd(&local, 5);
    assert!(is_2() && !has_queue_file());
    store.enqueue("job", 6);
    for holder in 1..=5 {
        assert!(is_2() && has_queue_file());
        hand_over(store.as_mut(), holder);
    }
    assert!(is_2() && !has_queue_file());
}

/// Records outlive an upgrade, so these bytes must never be edited: a new checksum or member needs a new layout.
#[test]
fn the_bytes_of_layout_1_stay_readable() {
    let bytes = concat!(
        "rlock1 0000000000000001 00000112 f1e7b6b0ec4d2213\n",
        r#"{"boot":"earlier","key":"job","origin_us":1,"state":{"number":9000000000000000,"#,
        r#""holders":[{"id":"7881faa440cb48bf445005010f0d3a2c","limit":1,"process":true,"#,
        r#""number":9000000000000000,"since_ms":1,"until_ms":30001,"ttl_ms":30000,"record":"\"pid\":7"}],"#,
        r#""queue":[],"traces":[]}}"#,
    );
    let local = LocalDir::new();
    let mut store = crowd(&local, 1);
    for name in ["a", "b"] {
        fs::write(local.folder("job").join(name), bytes).unwrap();
    }
    assert_eq!(store.acquire("job", 2), 9_000_000_000_000_001);
}

#[test]
fn unknown_members_survive_in_every_object() {
    let local = LocalDir::new();
    let mut store = crowd(&local, 7);
    store.send_revoke(&key("job"), id(1), TTL, ample()).unwrap();
    // Every object gets its own number, beside values that would not survive being parsed and written again.
    let odd = r#""o\"dd":[18446744073709551617,1.50,"\u00fc"]"#;
    let mut count = 0;
    record::rewrite(&local.folder("job"), |text| {
        let objects = text.split('{').skip(1).map(|rest| {
            count += 1;
            format!("{{\"nth\":{count},{odd},{rest}")
        });
        objects.collect::<Vec<_>>().concat()
    });
    local.open().enqueue("job", 7);
    for (holder, nth) in (1..).zip([4, 5, 6, 7, 10, 11]) {
        hand_over(store.as_mut(), holder);
        let found = record::read(&local.folder("job")).unwrap();
        let objects = ["", "/state", "/state/holders/0", "/state/traces/0", "/backlog"];
        assert_eq!(objects.map(|path| found.pointer(path).unwrap()["nth"].clone()), [1, 2, nth, 8, 9]);
    }
    record::rewrite(&local.folder("job"), |text| {
        assert_eq!(text.matches(odd).count(), 5, "{text}");
        text.to_owned()
    });
}

#[test]
fn a_later_layout_holds_until_its_envelope_expires_and_tokens_still_grow() {
    for boot in [None, Some("another")] {
        let local = LocalDir::new();
        let mut store = crowd(&local, 2);
        if let Some(boot) = boot {
            record::change(&local.folder("job"), |record| record["boot"] = boot.into());
        }
        record::write_later(&local.folder("job"), Some(HOUR_MS));
        let result = store.send_acquire(&key("job"), &acquire_request(2, true), ample());
        expect!(result, Ok(AcquireResult::Waiting { next_expiry_ms: Some(ms), count: 0, .. }) if ms.abs_diff(HOUR_MS) < 60_000);
        assert_eq!(store.try_renew("job", 1), Ok(RenewResult::Gone));
        store.acquire("swept", 0x100);
        store.release("swept", 0x100);
        assert_eq!(store.names(None), ["job"]);
        record::write_later(&local.folder("job"), Some(0));
        kit::promptly("the key is free", || store.status("job").is_free());
        assert_eq!(store.acquire("job", 2), record::LATER_TOKEN + 1);
    }
}

#[test]
fn a_later_layout_without_an_end_is_removed_only_if_unchanged() {
    let local = LocalDir::new();
    let mut store = crowd(&local, 1);
    record::write_later(&local.folder("job"), None);
    let shown = store.status("job").foreign.unwrap();
    for name in ["a", "b"] {
        fs::write(local.folder("job").join(name), "rlock9 with neither header nor envelope").unwrap();
        assert_eq!(store.remove_foreign(&key("job"), &shown, ample()), Ok(false));
    }
    expect!(store.try_acquire("job", 2), Ok(AcquireResult::Busy { count: 0, .. }));
    let changed = store.status("job").foreign.unwrap();
    assert_eq!((shown.left, changed.left, store.names(None)), (None, None, vec!["job".into()]));
    assert_eq!(store.remove_foreign(&key("job"), &changed, ample()), Ok(true));
    store.acquire("job", 3);
    assert_eq!(store.remove_foreign(&key("job"), &changed, ample()), Ok(false));
}
