//! What `rlock hold` refuses, and the callers that it treats specially.

use kit::{dies, is_alive, send};
use nix::sys::signal::Signal;
use rlock::report::Owner;

use super::Fixture;
use crate::support::tmux::Terminal;

#[test]
fn mistakes_are_explained_and_take_no_lock() {
    let fixture = Fixture::new();
    fixture.fifo("fifo");
    for (redirections, arguments, part) in [
        ("", "1", "3 or higher"),
        ("", "/run/lock/x", "exec 9>"),
        ("9>&-", "9", "is not open;"),
        ("9>&-", "9 9> file", "not open in a calling script"),
        ("9<> fifo", "9", "is a pipe"),
        ("> file 9>&1", "9", "a copy of stdin, stdout or stderr"),
        ("9> file", "-E 0 9", "without the lock"),
        ("9> file", "--skip 9", "test for 75"),
        ("9> file", "--once x 9", "exit code"),
        ("9> file", "--on-lost pause 9", "cannot pause"),
        ("9> file", "--report - 9", "its own path"),
        ("9> file", "-u 9", "cannot be used with"),
    ] {
        let text = format!("exec {redirections}; \"$R\" hold -k job {arguments}; exit $?");
        fixture.through("bash", &["-c", &text]).done().assert_only_message(64, part);
    }
    assert!(fixture.rlock(["history", "--json", "job"]).done().json().is_empty());
}

#[test]
#[ignore = "needs root"]
fn pid_1_locks_only_in_a_subshell() {
    let text = r#"("$R" hold -k job 9; echo $?) 9> file; exec 9> file; "$R" hold -k job 9; exit $?"#;
    let done = Fixture::new().through("unshare", &["--pid", "--fork", "--mount-proc", "sh", "-c", text]).done();
    done.assert_message(64, &["PID 1"]);
    assert_eq!(done.stdout, "0\n");
}

#[test]
fn with_no_forward_the_script_outlives_a_signal_to_rlock() {
    let fixture = Fixture::new();
    fixture.fifo("go");
    let text = r#"exec 9> file; "$R" hold -k job --ttl 5s --no-forward 9 && echo > held; read x < go; "$R" hold -u 9"#;
    let script = fixture.through("sh", &["-c", text]).start();
    fixture.written("held");
    let held = fixture.held("job");
    send(&Owner::from_members(&held.record).pid.unwrap().to_string(), Signal::SIGTERM);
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
