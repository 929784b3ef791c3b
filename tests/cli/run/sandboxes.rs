//! What gVisor lacks, injected into an ordinary kernel.

use super::Fixture;

#[test]
#[ignore = "needs root"]
fn hold_is_refused_if_proc_hides_the_locks_of_descriptors() {
    for set_up in ["echo 'flags: 01' > fdinfo/9", "true"] {
        let fixture = Fixture::new();
        let hold = r#"mount --bind fdinfo /proc/$$/fdinfo; exec "$R" hold -k job 9"#;
        let script = format!("mkdir fdinfo; {set_up}; exec 9> file; unshare --mount sh -ec '{hold}'; exit");
        fixture.through("sh", &["-c", &script]).done().assert_only_message(64, "start the script with `rlock run`");
        assert_eq!(fixture.keys(), [""; 0]);
    }
}

#[test]
#[ignore = "needs strace"]
fn stderr_is_kept_although_a_pipe_refuses_chmod() {
    let fixture = Fixture::new();
    let tracer = ["strace", "-qq", "-o", "trace", "-e", "inject=/chmod:error=EPERM"];
    let run = fixture.run("job", &["--keep-stderr", "-c", "(echo disk full >&2; exit 3)"]).under(&tracer);
    fixture.run("job", &["true"]).done().is(0, "");

    let script = run.under(&["bash", "-c", r#"set -o pipefail; "$@" 2>&1 | cat"#, "bash"]);
    script.done().is(3, "disk full\n");
    assert!(fixture.lines("trace").iter().any(|line| line.contains("0622") && line.contains("INJECTED")));
    let history = fixture.rlock(["history", "--failed", "job"]).done().code(0).stdout;
    assert!(history.contains("stderr: disk full"), "{history}");
}
