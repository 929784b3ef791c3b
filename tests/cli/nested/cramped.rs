//! Turns on hosts that allow little more than adoption. Each script has a `/dev/shm` and a `/tmp` of its own.

use super::Fixture;
use crate::cli::support::overlap::{BEGUN, PROBE};
use crate::cli::support::sandbox::in_sandbox;

/// Keeps the working directory reachable below the new `/tmp`, and defines `siblings`. That script starts a nested run,
/// runs its arguments, and then starts a second run, which must wait for the first.
fn script(url: &str, body: &str) -> String {
    format!(
        r#"export RLOCK_URL={url} RLOCK_RECOVERY_GRACE=0 R=./rlock; chmod 777 .
        mount -t tmpfs -o size=256k,nr_inodes=64 none /dev/shm; mount -t tmpfs -o size=256k,nr_inodes=64 none /tmp
        cat > siblings <<'END'
        $R run -k job -c 'exec 9> busy; flock 9; echo $$ > pid; until [ -e end ]; do sleep 0.02; done' & first=$!
        {BEGUN} & begun=$!; while kill -0 $begun && kill -0 $first; do sleep 0.02; done 2>&-; kill $begun 2>&-
        eval "$*"
        $R run -k job -qqn true; echo busy $?
        $R run -k job -c '{PROBE}' 2> wait.log & second=$!
        until [ -s wait.log ] || ! kill -0 $second 2>&-; do sleep 0.02; done; touch end
        wait $second; second=$?; wait $first; echo $? $second; rm -f pid end wait.log
END
        {body}"#
    )
}

#[track_caller]
fn assert_turns(url: &str, body: &str) {
    let (_, out, err) = in_sandbox(&script(url, body));
    assert_eq!((&*out, &*err), ("busy 75\nalone\n0 0\n", ""), "{body}");
}

const LOCAL: &str = "local:/run/locks";
const RUN: &str = "$R run -k job sh siblings";

fn under_acquire(line: &str) -> String {
    format!("export RLOCK_CLAIM=$($R acquire --ttl 1m -k job); {line}; $R release $RLOCK_CLAIM")
}

#[test]
#[ignore = "needs root"]
fn siblings_take_turns_on_a_roomy_host() {
    assert_turns(LOCAL, RUN);
    assert_turns(LOCAL, &under_acquire("sh siblings"));
}

/// The local store itself needs the boot id.
#[test]
#[ignore = "needs root and Redis"]
fn turns_need_no_boot_id() {
    let fixture = Fixture::on_server();
    for hide in ["mount -t proc -o subset=pid proc /proc", "mount -t tmpfs none /proc/sys"] {
        assert_turns(&fixture.url(), &format!("{hide}; {RUN}"));
        assert_turns(&fixture.url(), &format!("{hide}; {}", under_acquire("sh siblings")));
    }
}

#[test]
#[ignore = "needs root"]
fn turns_need_no_room() {
    let blocks = "cat /dev/zero > /dev/shm/fill";
    let nearly = format!("{blocks}; truncate -s -8k /dev/shm/fill");
    let everywhere = format!("{blocks}; cat /dev/zero > /tmp/fill");
    let inodes = "seq -f /dev/shm/%g 64 | xargs touch; seq -f /tmp/%g 64 | xargs touch";
    for fill in [blocks, &nearly, &everywhere, inodes] {
        assert_turns(LOCAL, &format!("$R run -k job -c '({fill}) 2>&-; sh siblings'"));
    }
    assert_turns(LOCAL, &under_acquire(&format!("({everywhere}) 2>&-; sh siblings")));
}

#[test]
#[ignore = "needs root"]
fn a_run_without_a_file_of_its_own_waits_for_no_ancestor() {
    let inodes = "(seq -f /dev/shm/%g 64 | xargs touch; seq -f /tmp/%g 64 | xargs touch) 2>&-";
    assert_turns(LOCAL, &format!("$R run -k job -c '{inodes}; $R run -nk job sh siblings'"));
}

#[test]
#[ignore = "needs root"]
fn turns_survive_a_logout() {
    // What logind's `RemoveIPC` does.
    let logout = "'find /dev/shm -mindepth 1 -delete'";
    let as_tom =
        "mkdir -m 777 /run/tom; export RLOCK_URL=local:/run/tom/locks; chown 54321 /run/tom; chmod 755 /run/tom";
    assert_turns(LOCAL, &format!("{RUN} {logout}"));
    assert_turns(LOCAL, &format!("$R run -k job {RUN} {logout}"));
    let steps = under_acquire(&format!("sh siblings {logout}"));
    assert_turns(LOCAL, &format!("{as_tom}; cat > steps <<'END'\n{steps}\nEND\nas_tom sh steps"));
}

#[test]
#[ignore = "needs root"]
fn turns_need_no_right_to_list_the_folder() {
    let set_up = "chmod 1733 /dev/shm /tmp; mkdir /run/tom; chown 54321 /run/tom";
    assert_turns("local:/run/tom/locks", &format!("{set_up}; as_tom {RUN}"));
}
