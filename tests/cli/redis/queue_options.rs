//! What slots, builds and freezes keep on a Redis server.

use nix::sys::signal::Signal;
use rlock::store::redis::layout::side_key;

use super::Fixture;
use crate::cli::locks::slots::holder;
use crate::cli::subcommands::acquire_release::acquire;

const DAY: i64 = 24 * 60 * 60;

#[test]
#[ignore = "needs Redis"]
fn a_holder_reclaims_its_own_slot_after_a_flush() {
    let fixture = Fixture::single();
    let [first, _second] = ["1", "2"].map(|slot| holder(&fixture, slot, slot));
    first.signal(Signal::SIGTERM);
    first.ended();
    fixture.redis::<()>(&["FLUSHALL"]);
    fixture.held("job");
    let _others = [("next", "1"), ("last", "3")].map(|(name, slot)| holder(&fixture, name, slot));
}

#[test]
#[ignore = "needs Redis"]
fn what_a_freeze_needs_outlasts_it() {
    let fixture = Fixture::single();
    let claim = acquire(&fixture, &["--ttl=30d", "--supersede=7"]);
    // A waiter writes the token too.
    fixture.run("job", &["-q", "-w0.2", "true"]).done().code(75);
    for (name, days) in [("token", 30), ("build", 399)] {
        let side_key = side_key(&kit::key("job"), name);
        assert!(fixture.redis::<i64>(&["TTL", &side_key]) > days * DAY, "{name}");
    }
    let id = claim.split('@').next().unwrap();
    let mut files = std::fs::read_dir("/dev/shm").unwrap().flatten();
    let file = files.find(|file| file.file_name().to_string_lossy().ends_with(id)).unwrap();
    // The sweep takes a claim file two days after its date.
    let ahead = file.metadata().unwrap().modified().unwrap().elapsed().unwrap_err().duration();
    assert!(ahead.as_secs() > 28 * DAY.cast_unsigned());
    fixture.rlock(["release", &claim]).done().is(0, "");
}
