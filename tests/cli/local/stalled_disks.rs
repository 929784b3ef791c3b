//! Root's default store, while the disk of its copy or of a run's own files is frozen or hangs.

use crate::cli::support::sandbox::in_sandbox;

/// Puts /var/lib on a disk of its own. `hold` starts a job, and `finish` ends it after more than its ttl. A frozen disk
/// thaws by itself, since nothing could kill its writers.
const HOST: &str = r#"
    export RLOCK_URL=local:
    truncate -s 32M disk && mkfs.ext4 -q disk && mount -o loop disk /var/lib || exit
    freeze() { fsfreeze -f /var/lib; (timeout 40 sh -c 'until test -e thaw; do sleep 0.1; done'
        touch thawed; fsfreeze -u /var/lib) & }
    thaw() { test -e thawed && echo 'a run has hung'; touch thaw; wait; }
    hold() {
        ./rlock run -k job --ttl=6s "$@" -c 'touch began; until test -e go; do sleep 0.1; done' & holder=$!
        until test -e began; do sleep 0.1; done
    }
    finish() { sleep 7; touch go; wait $holder; echo holder $?; }
    await_copiers() { while pgrep --ns $$ --nslist mnt -x rlock-copy > copiers; do sleep 0.1; done; }
    "#;

#[track_caller]
fn on_host(script: &str) -> (String, String) {
    let (_, out, err) = in_sandbox(&format!("{HOST}{script}"));
    (out, err)
}

#[test]
#[ignore = "needs root; slow: 12 s"]
fn a_frozen_copy_stops_no_job_and_catches_up_after_the_thaw() {
    let (out, err) = on_host(
        "hold; freeze; ./rlock run -k job --skip echo WRONG | cat
         once() { ./rlock run -k once --skip --once=v1 --store-timeout=4s echo once; }; once; once
         ./rlock run -qk deploy --supersede=9 --store-timeout=4s echo deploy; ./rlock status -q
         ./rlock doctor --store-timeout=4s | grep -q 'does not answer' || echo 'doctor has missed it'
         mkdir mnt; mount -t tmpfs none mnt; (cd mnt; ../rlock run -k other true); umount mnt || echo 'it is in use'
         finish; thaw; await_copiers; ./rlock history --json > before; rm -r /run/rlock
         ./rlock history --json | cmp - before; once; ./rlock run -qqk deploy --supersede=7 echo WRONG",
    );
    assert_eq!(out, "once\ndeploy\nholder 0\n", "{err}");
    for what in ["the success", "the build number"] {
        let warning = format!("{what} is recorded only in /run/rlock, which a reboot empties, since its copy in");
        assert_eq!(err.matches(&warning).count(), 1, "{err}");
    }
}

#[test]
#[ignore = "needs root; slow: 20 s"]
fn the_copier_of_a_nested_run_keeps_no_lock_and_finishes_after_the_thaw() {
    let (out, err) = on_host(
        r#"./rlock run -k job true; freeze
        inner() { echo "./rlock run -k inner-$1 true; touch $1"; }
        free() { ./rlock run -qk job -w 10s echo $1; }
        ./rlock run -k job --max-runtime=5s -c "$(inner a); sleep 100"; free $?
        ./rlock run -k job --hold-tree -c "$(inner b)"; free $?
        ./rlock run -k job -c "$(inner c); sleep 100" &
        until test -e c; do sleep 0.1; done; kill -9 $!; free killed
        thaw; await_copiers; ls /var/lib/rlock-root/logs"#,
    );
    assert_eq!(out, "124\n0\nkilled\ninner-a\ninner-b\ninner-c\njob\n", "{err}");
    assert!(!err.contains("rlock-copy"), "{err}");
}

#[test]
#[ignore = "needs root; slow: 10 s"]
fn a_success_waits_in_silence_for_a_copy_that_is_only_slow() {
    let (out, err) = on_host(
        "hold --skip --once=v1; freeze; touch go; sleep 7; kill -0 $holder; touch thaw; wait $holder; echo $?
         rm -r /run/rlock; ./rlock run -k job --skip --once=v1 echo WRONG 2> other-command",
    );
    assert_eq!((&*out, &*err), ("0\n", ""));
}

#[test]
#[ignore = "needs root; slow: 12 s"]
fn a_copy_that_cannot_be_read_stops_only_the_runs_that_need_it() {
    let (out, err) = on_host(
        "hold --skip --once=v1 --store-timeout=4s; exec 9<> /dev/fuse
         mount -i -t fuse -o fd=9,rootmode=40000,user_id=0,group_id=0 none /var/lib
         for line in 'job --skip' other 'job --once=v2' 'job --supersede=9'; do
             ./rlock run --store-timeout=2s -qk $line true; echo $?
         done
         ./rlock status --store-timeout=1s; echo $?; finish",
    );
    assert_eq!(out, "0\n0\n69\n69\n69\nholder 0\n", "{err}");
    assert!(err.lines().all(|line| line.contains("/var/lib/rlock-root does not answer")), "{err}");
}

#[test]
#[ignore = "needs root; slow: 10 s"]
fn frozen_files_of_a_run_neither_cost_nor_keep_its_lock() {
    let (out, err) = on_host(
        "hold -v --keep-stderr --warn-held=2s --report=/var/lib/report --metrics=/var/lib/job.prom 2> /var/lib/stderr
         freeze; sleep 8; ./rlock run -k job --skip echo WRONG; touch go; ./rlock run -qk job echo next
         test -e thawed && echo late; touch thaw; wait $holder; echo $?",
    );
    assert_eq!(out, "next\n0\n", "{err}");
}

#[test]
#[ignore = "needs root"]
fn the_copy_counts_each_of_many_runs_once() {
    let (out, err) = on_host(
        "burst() {
             for lane in 1 2 3 4; do for run in $(seq 30); do ./rlock run -qk job true; done & done
             wait; await_copiers; cmp /run/rlock/logs/job /var/lib/rlock-root/logs/job; rm -r /run/rlock
         }
         burst; burst; ./rlock metrics | grep '^rlock_runs_total' | grep -v ' 0$'",
    );
    assert!(out.lines().count() == 1 && out.ends_with(" 240\n") && err.is_empty(), "{out}{err}");
}

#[test]
#[ignore = "needs root and strace"]
fn a_run_reads_only_the_end_of_a_long_copy() {
    let (out, err) = on_host(
        r#"run() { "$@" ./rlock run -k job --log-entries=10000 --label=$(printf %0500d 0) true; }
        size() { wc -c < /run/rlock/logs/job; }
        run; until [ $(size) -gt 150000 ]; do run; done
        run strace -ff -y -e trace=read,pread64 -o calls; await_copiers
        cmp /run/rlock/logs/job /var/lib/rlock-root/logs/job
        cat calls.* | awk '/rlock-root.logs.job/ { bytes += $NF } END { print bytes }'"#,
    );
    assert!((1..100_000).contains(&out.trim().parse::<u32>().expect(&out)), "{out}{err}");
}

#[test]
#[ignore = "needs root; slow: 8 s"]
fn a_key_that_is_stuck_gets_one_request_from_a_run() {
    let (out, err) = on_host(
        "./rlock run -k job true; exec 9< /run/rlock/keys/job; flock 9; ./rlock run -qk job echo ran 9<&- &
         sleep 7; cat /proc/$!/task/*/comm | grep -cx lock; flock -u 9; wait",
    );
    assert_eq!(out, "1\nran\n", "{err}");
}

#[test]
#[ignore = "needs root"]
fn a_container_with_its_own_run_directory_does_not_lower_the_copied_build() {
    let (out, err) = on_host(
        "deploy() { ./rlock run -qqk deploy --supersede=$1 echo $1; }
         deploy 5; mount -t tmpfs -o mode=755 none /run; deploy 9; umount /run; deploy 9; rm -r /run/rlock; deploy 7",
    );
    assert_eq!(out, "5\n9\n9\n", "{err}");
}

#[test]
#[ignore = "needs root"]
fn status_fails_if_only_the_copied_records_of_once_cannot_be_read() {
    let (out, err) = on_host(
        "./rlock run -k job --once=v1 true; exec 9<> /dev/fuse
         mount -i -t fuse -o fd=9,rootmode=40000,user_id=0,group_id=0 none /var/lib/rlock-root/once
         ./rlock status -q --store-timeout=2s; echo $?",
    );
    assert!(out == "69\n" && err.contains("does not answer"), "{out}{err}");
}
