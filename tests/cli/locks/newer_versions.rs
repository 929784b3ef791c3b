//! A later rlock on the same key.

use kit::{Calls as _, TestStore as _, ample, id, key};
use rlock::claim::{AcquireRequest, AcquireResult, Limit};

use super::Fixture;

/// Unknown members around the known ones, some of which would not survive being parsed and written again.
const LATER: &str = r#""zone":{"id":"x","limit":9,"until_ms":1},"host":"db9","pid":77,"user":"eve","cmd":"next","acquired":true,"big":18446744073709551617,"odd":[1.50,null,{},[],"\u00fc\"}%s"]"#;

#[test]
fn a_claim_with_unknown_fields_is_respected_shown_and_preserved() {
    for limit in [Limit::EXCLUSIVE, Limit::SHARED, Limit::of(2)] {
        let fixture = Fixture::new();
        kit::needs!(fixture.features().ordered);
        let (mut later, _) = kit::open(&fixture.url());
        let claim = AcquireRequest { limit, metadata: LATER.into(), ..kit::acquire_request(1, true) };
        let assert_shown = || {
            let text = fixture.rlock(["inspect", "job"]).done().code(0).stdout;
            assert!(text.contains("eve@db9 (next, rlock pid 77)"), "{text}");
        };
        // This version's release moves the later version's claim from the queue to the holders.
        let holder = fixture.holder_until_go(&[]);
        later.send_acquire(&key("job"), &claim, ample()).unwrap();
        assert_shown();
        fixture.go();
        holder.done().is(0, "");
        assert_eq!(fixture.inspect("job").holders[0].metadata, LATER);
        assert!(matches!(later.send_acquire(&key("job"), &claim, ample()), Ok(AcquireResult::Granted { .. })));

        assert_shown();
        fixture.run("job", &["-q", "-w0.2", "true"]).done().assert_message(75, &["eve@db9 (next)"]);
        fixture.run("job", &["-n", "-s", "true"]).done().code(if limit.is_exclusive() { 75 } else { 0 });
        fixture.rlock(["renew", &format!("{}@job", id(1)), "--ttl=1h"]).done().code(if fixture.features().detached {
            0
        } else {
            78
        });
        fixture.rlock(["force-release", "--yes", "-w0.1", "job"]).done().code(75);
        let [held] = &fixture.inspect("job").holders[..] else { panic!("not the only holder") };
        assert_eq!((held.id, held.limit, held.metadata.as_str()), (id(1), limit, LATER));
    }
}

/// Gives `job` to a later layout for `ms`, or without end. Returns a function that reads what is stored.
fn hold_in_a_higher_layout(fixture: &Fixture, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
    fixture.run("job", &["true"]).done().is(0, "");
    fixture.store.hold_in_a_higher_layout(ms)
}

#[test]
fn a_higher_layout_keeps_every_kind_out_until_it_is_removed_by_force() {
    for (ms, end) in [(Some(600_000), " left"), (None, "no expiry")] {
        let fixture = Fixture::new();
        let stored = hold_in_a_higher_layout(&fixture, ms);
        let before = stored();
        for option in ["-nx", "-nka", "-qw0.1"].into_iter().chain(fixture.grants(Limit::SHARED).then_some("-ns")) {
            fixture.run("job", &[option, "touch", "ran"]).done().assert_message(75, &["newer rlock", end]);
        }
        if fixture.has_permits() {
            fixture.run("job", &["-n", "--permits=9", "touch", "ran"]).done().assert_message(75, &["newer rlock"]);
        }
        for args in [&["inspect", "job"][..], &["list"]] {
            assert!(fixture.rlock(args).done().code(0).stdout.contains("newer rlock"), "{args:?}");
        }
        fixture.rlock(["force-release", "--yes", "job"]).done().assert_message(1, &["newer rlock", "--now"]);
        assert!(stored() == before && !fixture.is_held("a") && !fixture.path("ran").exists());
        fixture.rlock(["force-release", "--yes", "--now", "job"]).done().assert_message(0, &["newer rlock", "removed"]);
        fixture.run("job", &["-n", "true"]).done().is(0, "");
    }
}

#[test]
fn a_higher_layout_is_waited_for() {
    let fixture = Fixture::new();
    let earliest = rlock::clock::wall_ms() + 1_000;
    let _stored = hold_in_a_higher_layout(&fixture, Some(1_000));
    let started = fixture.run("job", &["-q", "date", "+%s%3N"]).done().code(0).stdout;
    assert!(started.trim().parse::<u64>().unwrap() >= earliest);
}

kit::core_tests![a_higher_layout_is_waited_for];
