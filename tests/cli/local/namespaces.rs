//! Containers that share a directory, but not the boot id or the clock.

use crate::cli::support::sandbox::in_sandbox;

/// A directory shared by two boot ids. Commands run by `other` see a different one, as in a system container.
const TWO_BOOTS: &str = "export RLOCK_URL=local:$PWD/locks; echo another > boot; \
    other() { unshare --mount --propagation private sh -c \
    'mount --bind boot /proc/sys/kernel/random/boot_id && exec \"$@\"' sh \"$@\"; }; ";

/// A boot clock 1,000 days ahead, as in a container migrated from another machine.
const TWO_CLOCKS: &str = "export RLOCK_URL=local:$PWD/locks; \
    other() { unshare --time --boottime 86400000 --fork \"$@\"; }; \
    other true || exit; ";

const FUNCTIONS: &str = "here() { \"$@\"; }; mkfifo go; \
    hold() { $1 ./rlock run -k job --ttl 24h -- sh -c 'echo in > in; read x < go'; }; \
    is_in() { until [ -s in ]; do sleep 0.01; done; rm in; }; \
    n() { $1 ./rlock run -q -n -k job -- echo $2; echo $?; }; ";

fn run(setup: &str, script: &str) -> (String, String) {
    let (_, out, err) = in_sandbox(&format!("{setup}{FUNCTIONS}{script}"));
    (out, err)
}

#[test]
#[ignore = "needs root"]
fn another_boot_id_is_refused_by_live_claims_but_not_by_dead_ones() {
    for (holder, caller) in [("here", "other"), ("other", "here")] {
        let script = format!(
            "hold {holder} & is_in; n {caller} WRONG; \
             for words in 'inspect job' 'ttl job' list 'force-release job --yes' 'force-release job --now --yes'; do \
             {caller} ./rlock $words; echo $?; done; \
             n {holder} WRONG; echo x > go; wait; n {caller} next; n {holder} next"
        );
        let (out, err) = run(TWO_BOOTS, &script);
        assert_eq!(out, "78\n78\n78\n78\n78\n78\n75\nnext\n0\nnext\n0\n", "{err}");
        let lines: Vec<_> = err.lines().collect();
        let told = lines.iter().filter(|line| line.contains("`job` is in use under another boot id"));
        let told: Vec<_> = told.filter(|line| line.contains("fuser -v ") && line.contains("/locks/claims/")).collect();
        assert_eq!(told.len(), 6, "{err}");
    }
}

#[test]
#[ignore = "needs root"]
fn another_boot_id_cannot_take_the_key_during_a_hand_over() {
    let script = "hold here & is_in; hold here & until ./rlock inspect job | grep -q waiting; do sleep 0.01; done; \
                  n other WRONG; echo x > go; is_in; n other WRONG; echo x > go; wait; n other next";
    let (out, err) = run(TWO_BOOTS, script);
    assert_eq!(out, "78\n78\nnext\n0\n", "{err}");
}

/// No process survives a real reboot, and a lock kept without a process expires with it.
#[test]
#[ignore = "needs root"]
fn a_reboot_frees_held_and_kept_keys() {
    let script = "hold here & is_in; rlock=$(pgrep -P $! rlock || echo $!); keeper=$(pgrep -P $rlock); \
                  kill -9 $rlock; wait; while grep -qs '^State:.[^ZX]' /proc/$keeper/status; do sleep 0.01; done; \
                  other ./rlock inspect job | sed 's/[^ ]* ago: //; s/ on .*//'; n other next; \
                  ./rlock run -k job --hold-at-least 1h -- true; n here WRONG; n other next";
    let (out, err) = run(TWO_BOOTS, script);
    assert_eq!(
        out,
        "job\n  store   local:/locks\n  free    in root's directory /locks\n  failed  lost the lock\nnext\n0\n75\nnext\n0\n",
        "{err}"
    );
}

#[test]
#[ignore = "needs root"]
fn time_namespaces_share_locks_and_agree_on_leases() {
    for (holder, caller) in [("here", "other"), ("other", "here")] {
        let script = format!(
            "hold {holder} & is_in; n {caller} WRONG; n {holder} WRONG; \
             {caller} ./rlock run -q -k job -- sh -c 'echo waited' & until ./rlock inspect job | grep -q waiting; do sleep 0.01; done; \
             echo x > go; wait; {holder} ./rlock run -k job --hold-at-least 1h -- true; n {caller} WRONG; \
             left=$({caller} ./rlock ttl job); echo $left; {caller} ./rlock inspect job"
        );
        let (out, err) = run(TWO_CLOCKS, &script);
        let lines: Vec<_> = out.lines().collect();
        let [first, second, waited, third, left, _, _, _, held, ..] = lines[..] else { panic!("{out}{err}") };
        assert_eq!((first, second, waited, third), ("75", "75", "waited", "75"), "{out}{err}");
        assert!(left.starts_with("59m") || left == "1h", "{left}: {out}");
        assert!(held.contains("held"), "{out}");
    }
}

/// If rlock and its keeper are killed together, a process that changed user survives with its children, unless rlock is
/// PID 1 of a namespace: then the kernel kills them. The killer outranks both on one processor, so neither can react.
#[test]
#[ignore = "needs root"]
fn survivors_of_rlock_and_its_keeper_die_if_rlock_is_pid_1() {
    let script = "export RLOCK_URL=local:$PWD/locks; mkdir -m 777 free; \
        together() { for pid in $$ \"$@\"; do taskset -apc $cpu $pid > /dev/null; done; \
            chrt -f 2 kill -9 \"$@\" || { kill -STOP \"$@\"; kill -9 \"$@\"; }; }; cpu=$(ps -o psr= -p $$); \
        alone() { $1 ./rlock run -k job -- setpriv --reuid=54321 --regid=54321 --clear-groups \
            sh -c 'setsid sleep 1000 & echo > free/up; exec sleep 1000' & started=$!; \
            until [ -e free/up ]; do sleep 0.01; done; rm free/up; \
            rlock=$started; [ -z \"$1\" ] || rlock=$(pgrep -P $started); keeper=$(pgrep -P $rlock); \
            first=$(pgrep -nP $keeper); left=\"$first $(pgrep -P $first)\"; \
            together $keeper $rlock; wait $started; }; \
        alone ''; until ./rlock run -q -n -k job -- true; do sleep 0.01; done; \
        for one in $left; do case $(ps -o stat= -p $one) in Z* | '') ;; *) echo lives;; esac; kill -9 $one; done; \
        alone 'unshare --pid --fork --mount-proc'; for one in $left; do kill -0 $one || echo dead; done";
    let (_, out, err) = in_sandbox(script);
    assert_eq!(out, "lives\nlives\ndead\ndead\n", "{err}");
}
