//! Nested runs on a host that has no room for claim files.

use crate::cli::support::sandbox::in_sandbox;

const FULL: &str = "export RLOCK_URL=local:/run/locks
    fill() { mount -t tmpfs -o size=4k none $1; cat /dev/zero > $1/fill 2>&-; }";
const NESTED: &str = "./rlock run -k job ./rlock run -k job --skip echo nested; echo $?";

#[test]
#[ignore = "needs root"]
fn a_claim_is_adopted_through_tmp() {
    let (_, out, err) = in_sandbox(&format!(
        r#"{FULL}; fill /dev/shm; {NESTED}
        (eval "$(./rlock hold -k job --format sh 9)"; ./rlock run -k job --skip echo held; ./rlock hold -u 9) 9> file
        mount -t tmpfs none /tmp; export RLOCK_CLAIM=$(./rlock acquire --ttl=30s -k job)
        ./rlock run -k job --skip echo step; ./rlock release $RLOCK_CLAIM"#
    ));
    assert_eq!((&*out, &*err), ("nested\n0\nheld\nstep\n", ""));
}

#[test]
#[ignore = "needs root"]
fn without_room_anywhere_the_inner_run_is_refused() {
    let (_, out, err) = in_sandbox(&format!("{FULL}; fill /dev/shm; fill /tmp; {NESTED}"));
    assert!(out == "64\n" && err.contains("no room in /dev/shm"), "{out}{err}");
}

#[test]
#[ignore = "needs root"]
fn a_step_that_is_killed_with_its_keeper_is_logged() {
    let (_, out, err) = in_sandbox(&format!(
        "{FULL}; fill /dev/shm; mount -t tmpfs none /tmp; export RLOCK_CLAIM=$(./rlock acquire --ttl=30s -k job)
        ./rlock run -k job -c 'echo $PPID > keeper; exec sleep 100' & until test -s keeper; do sleep 0.1; done
        kill -STOP $!; kill -9 $(cat keeper) $!
        rm /dev/shm/fill; ./rlock release $RLOCK_CLAIM; ./rlock history job"
    ));
    assert!(out.contains("  rlock was killed\n"), "{out}{err}");
}

#[test]
#[ignore = "needs root"]
fn a_folder_that_is_open_to_everybody_serves_for_turns() {
    let (_, out, err) = in_sandbox(&format!("{FULL}; mount -t tmpfs -o mode=777 none /dev/shm; {NESTED}"));
    assert_eq!((&*out, &*err), ("nested\n0\n", ""));
}
