//! All tests share the folder of claim files, so each must remove only its own.

use std::{fs, thread};

use super::Fixture;

#[test]
fn a_test_removes_the_claim_files_that_its_processes_lock_and_not_those_that_they_read() {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let file_of = |claim: &str| format!("/dev/shm/rlock-{}-{}", boot.trim_end(), claim.split('@').next().unwrap());
    let fixture = Fixture::new();
    let foreign = file_of(&fixture.rlock(["acquire", "-kother", "--ttl=1h"]).done().code(0).stdout);
    let script = format!("exec 3< {foreign}; echo $RLOCK_CLAIM > claim; sleep 600");
    let run = fixture.run("job", &["-c", &script]).start();
    let own = file_of(&fixture.written("claim"));
    let exist = || [&own, &foreign].map(|file| fs::exists(file).unwrap());
    assert_eq!(exist(), [true, true]);

    // The noted files are removed when the thread ends.
    let pid = run.pid();
    thread::spawn(move || kit::note_claim_files(pid)).join().unwrap();
    assert_eq!(exist(), [false, true]);
}
