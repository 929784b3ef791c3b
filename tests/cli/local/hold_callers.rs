//! What `rlock hold` refuses, and the callers that it treats specially.

use kit::{dies, is_alive, send};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::tmux::Terminal;

#[test]
fn mistakes_are_explained_and_take_no_lock() {
    let fixture = Fixture::new();
    fixture.fifo("fifo");
    for (redirections, arguments, part) in [
        ("", "1", "is a pipe"),
        ("< /dev/null", "0", "a standard stream on /dev/null"),
        ("", "/run/lock/x", "exec 9>"),
        ("9>&-", "9", "is not open;"),
        ("9<> fifo", "9", "is a pipe"),
        ("9> file", "--skip 9", "test for 75"),
        ("9> file", "--once x 9", "exit code"),
        ("9> file", "--on-lost pause 9", "cannot pause"),
        ("9> file", "--report - 9", "its own path"),
    ] {
        let text = format!("exec {redirections}; \"$R\" hold -k job {arguments}; exit $?");
        fixture.through("bash", &["-c", &text]).done().assert_only_message(64, part);
    }
    assert!(fixture.rlock(["history", "--json", "job"]).done().json().is_empty());
}

#[test]
fn a_descriptor_that_no_script_has_gets_a_warning() {
    let done = Fixture::new().through("bash", &["-c", "\"$R\" hold -k job 9 9> file; exit $?"]).done();
    done.assert_only_message(0, "no calling script");
}

#[test]
#[ignore = "needs root"]
fn pid_1_is_warned_that_only_its_commands_can_be_stopped() {
    let text = r#"("$R" hold -k job 9; echo $?) 9> file; exec 9> file
        "$R" hold -k job --max-runtime 1s 9 || exit; sleep 100; echo $?"#;
    let done = Fixture::new().through("unshare", &["--pid", "--fork", "--mount-proc", "sh", "-c", text]).done().code(0);
    assert_eq!((done.stdout.as_str(), done.stderr.matches("PID 1").count()), ("0\n143\n", 1), "{done:?}");
}

#[test]
fn a_shell_with_a_line_is_no_persons_shell_even_with_dash_i() {
    let line = r#"exec 9> file; "$R" hold -k job --max-runtime 1s --kill-after 0 9 || exit; while :; do sleep 1; done"#;
    let done = Fixture::new().through("bash", &["--norc", "-ic", line]).done().died(Signal::SIGKILL);
    assert!(!done.stderr.contains("interactive"), "{done:?}");
}

#[test]
fn with_no_forward_the_script_outlives_a_signal_to_rlock() {
    let fixture = Fixture::new();
    fixture.fifo("go");
    let text = r#"exec 9> file; "$R" hold -k job --ttl 6s --no-forward 9 && echo > held; read x < go; "$R" hold -u 9"#;
    let script = fixture.through("sh", &["-c", text]).start();
    fixture.written("held");
    let held = fixture.held("job");
    send(&held.owner().pid.unwrap().to_string(), Signal::SIGTERM);
    kit::until("a renewal", || fixture.held("job").until_ms > held.until_ms);
    fixture.go();
    script.done().is(0, "");
}

#[test]
#[ignore = "needs tmux, dash, zsh and busybox"]
fn an_interactive_shell_is_spared_but_not_its_commands_or_subshells() {
    for shell in ["bash --norc", "dash", "zsh -f", "busybox sh"] {
        let fixture = Fixture::new();
        fixture.write("work", "echo $$ > $1; exec sleep 100 9>&-");
        let terminal = Terminal::running(&fixture, shell);
        let force_release = |name| {
            let pid = fixture.written(name);
            fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
            dies(&pid);
        };
        terminal.line(r#"sh work earlier & ("$R" hold -k job 9 && sh work first; : > went-on) 9> file"#);
        force_release("first");
        terminal.line(r#"exec 9> file; "$R" hold -k job 9 2> said && sh work second"#);
        force_release("second");
        terminal.line(r#""$R" hold -u 9; echo $? > code"#);
        assert_eq!(fixture.written("code"), "79", "{shell}");
        assert!(fixture.written("said").contains("this shell is interactive"), "{shell}");
        let earlier = fixture.written("earlier");
        assert!(is_alive(&earlier) && !fixture.path("went-on").exists(), "{shell}");
        send(&earlier, Signal::SIGKILL);
    }
}

#[test]
#[ignore = "needs root"]
fn an_orphan_that_cannot_be_seen_is_reported_without_blame_on_the_load() {
    let fixture = Fixture::new();
    let text = r#"exec 9> file 2> said; "$R" hold -k job --ttl 6s 9 || exit
        (setpriv --reuid 65534 sh -c 'echo $$; exec sleep 100' > pid &)"#;
    let _script = fixture.through("setpriv", &["--bounding-set=-sys_ptrace", "sh", "-c", text]).start();
    let pid = fixture.written("pid");
    let rlock = fixture.held("job").owner().pid.unwrap().to_string();
    let _ = fixture.rlock(["force-release", "--yes", "job"]).done();
    dies(&rlock);
    let said = fixture.lines("said").concat();
    assert!(said.contains("is hidden from this user") && !said.contains("overloaded"), "{said}");
    send(&pid, Signal::SIGKILL);
}
