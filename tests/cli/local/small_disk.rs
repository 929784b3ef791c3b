//! The store on a disk as small as /run can be.

use super::Fixture;

/// Runs a script with the local store on a disk of its own.
fn on_a_small_disk(limit: &str, script: &str) -> kit::Done {
    let line = format!("mkdir d; mount -t tmpfs -o {limit},mode=700 none d; export RLOCK_URL=local:$PWD/d; {script}");
    Fixture::new().through("unshare", &["--mount", "sh", "-ec", &line]).done()
}

/// Asserts that a script has succeeded, and that rlock has said no more than that the disk has no room for the log.
#[track_caller]
fn assert_only_unlogged(done: kit::Done, stdout: &str) {
    let is_unlogged = |line: &str| line.contains("was not logged") && line.contains("the disk is full");
    assert!(done.stderr.lines().all(is_unlogged) && done.stdout == stdout, "{done:?}");
    done.code(0);
}

#[test]
#[ignore = "needs root"]
fn logs_leave_the_last_of_the_disk_to_the_locks() {
    for limit in ["size=128k", "nr_inodes=40"] {
        let runs = r#""$R" run -k k1 true; for n in $(seq 42); do "$R" run -k k$n --store-timeout=5 true; done"#;
        on_a_small_disk(limit, &format!(r#"{runs}; "$R" check -q k1 --max-age=1h"#)).is(0, "");
    }
    // Other bounds call for a compaction, whose draft does not fit.
    let runs = r#"for n in $(seq 20); do "$R" run -k job true; done; head -c 8k /dev/zero > d/spare"#;
    let fill = "cat /dev/zero > d/fill 2>&- || rm d/spare";
    let after = r#""$R" run -k job --log-entries=99 true; "$R" run -k new --store-timeout=5 true"#;
    assert_only_unlogged(on_a_small_disk("size=128k", &format!("{runs}; {fill}; {after}")), "");
}

#[test]
#[ignore = "needs root"]
fn keys_that_are_used_once_never_fill_the_disk() {
    let token = r#""$R" run -k monthly -c 'echo $RLOCK_TOKEN'"#;
    for job in [
        r#""$R" run -k k$n --store-timeout=5 true"#,
        r#""$R" run -k k$n --store-timeout=5 --on-lost pause true"#,
        r#"claim=$("$R" acquire -k k$n --store-timeout=5 --ttl 1h); "$R" release $claim"#,
    ] {
        let script = format!(
            r#""$R" acquire -k held --ttl 1h > /dev/null; "$R" run -k monthly true; before=$({token})
             for n in $(seq 300); do
                 {job}
                 head -c 16k /dev/zero > d/another-program
             done
             "$R" ttl held > /dev/null; "$R" check -q monthly --max-age=1h
             [ $({token}) -gt $before ]"#
        );
        on_a_small_disk("size=1m", &script).is(0, "");
    }
}

#[test]
#[ignore = "needs root"]
fn a_disk_that_another_program_has_filled_is_swept() {
    let fill = "cat /dev/zero >> d/fill 2>&- || true";
    let runs = r#""$R" run -k job --once 1 true; for n in $(seq 9); do "$R" run -k k$n true; done"#;
    for last in ["-k new", "-k job --once 2"] {
        let script = format!(r#"{runs}; {fill}; "$R" run {last} --store-timeout=5 true"#);
        assert_only_unlogged(on_a_small_disk("size=1m", &script), "");
    }
}

#[test]
#[ignore = "needs root"]
fn the_records_of_once_leave_room_for_locks() {
    let script = r#"n=0; while "$R" run -k k$n --once 1 --store-timeout=1 true 2> error; do n=$((n + 1)); done
                  "$R" run -k k0 --once 1 false; "$R" run -k other true
                  head -c 8k /dev/zero > d/another-program; cat error"#;
    let done = on_a_small_disk("size=256k", script).code(0);
    assert!(done.stdout.contains("the records of --once for another key: the disk is full"), "{done:?}");
}

#[test]
#[ignore = "needs root"]
fn a_sweep_for_space_keeps_a_revoked_claim_from_coming_back() {
    let script = r#""$R" acquire -k revoked --ttl 1h > /dev/null; "$R" force-release -y revoked 2> /dev/null
                  "$R" run -k idle true
                  cat /dev/zero > d/fill 2>&- || "$R" run -k new --store-timeout=5 true; ls d/keys"#;
    assert_only_unlogged(on_a_small_disk("size=1m", script), "new\nrevoked\n");
}
