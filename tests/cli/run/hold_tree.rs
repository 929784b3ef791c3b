//! `--hold-tree` and `--die-with-parent`.

use kit::{EXITS_ON_TERM, Running, children, dies, is_alive, send, state, until};
use nix::sys::signal::Signal;

use super::Fixture;

/// Logs each TERM and USR1, and runs until `end` exists.
const LOGS: &str = "trap 'echo TERM >> got' TERM; trap 'echo USR1 >> got' USR1; echo $$ > pid; \
                    while [ -e pid ] && ! [ -e end ]; do sleep 0.05; done 2> /dev/null";

/// A run whose first process has exited with 3 and left `daemon` in a session of its own. Its stderr is in `log`.
fn holding(fixture: &Fixture, options: &str, daemon: &str) -> Running {
    fixture.write("daemon", daemon);
    let line =
        format!("exec \"$R\" run -vkjob --hold-tree --report report {options} -c 'setsid sh daemon & exit 3' 2> log");
    let run = fixture.through("sh", &["-c", &line]).start();
    logged(fixture, "the command has exited; waiting for ");
    fixture.written("pid");
    run
}

#[track_caller]
fn logged(fixture: &Fixture, text: &str) {
    until(text, || fixture.lines("log").iter().any(|line| line.contains(text)));
}

#[test]
fn hold_tree_renews_until_the_last_descendant_has_ended() {
    let fixture = Fixture::new();
    // The daemon ends in a chain of processes, each of which forks the next and exits.
    let chain = "hop() { if [ $1 = 300 ]; then \"$R\" ttl job && echo held > last; else hop $(($1 + 1)) & fi; }; hop 0";
    let run = holding(&fixture, "--ttl 6s", &format!("{LOGS}; {chain}"));
    let first = fixture.held("job").until_ms;
    run.signal(Signal::SIGUSR1);
    until("a renewal", || fixture.held("job").until_ms > first);
    fixture.write("end", "");
    run.done().code(3);
    assert_eq!(fixture.lines("last"), ["held"]);
    assert_eq!(fixture.report()["left_running"], 0);
    assert!(!fixture.is_held("job") && fixture.lines("got").is_empty());
}

#[test]
fn hold_tree_ends_although_a_process_waits_for_the_first() {
    let line = "while kill -0 $$ 2> /dev/null; do sleep 0.02; done &";
    Fixture::new().run("job", &["--hold-tree", "-c", line]).done().is(0, "");
}

#[test]
#[ignore = "needs root"]
fn a_process_that_reuses_the_first_pid_gets_no_signal() {
    let script = r#"
        "$R" run -k job --hold-tree --kill-after 0.2 -c 'echo $$ > first; trap "" TERM; sleep 600 &' 2> log &
        rlock=$!
        until [ -s first ] && read -r first < first && ! [ -e /proc/$first ]; do :; done
        echo $((first - 1)) > /proc/sys/kernel/ns_last_pid
        perl -e '$SIG{$_} = sub { print "got @_\n" } for qw(TERM USR1 CONT HUP); $| = 1; `echo yes > ready`;
            select $_, $_, $_, 0.02 until -e "end"; print "alive\n"' &
        [ $! = $first ] || echo "the pid was not reused"
        until [ -e ready ]; do sleep 0.02; done
        eval "$STOP"; wait $rlock; touch end; wait"#;
    for stop in ["kill -USR1 $rlock; kill -CONT $rlock; kill $rlock", r#""$R" force-release -y job 2> said"#] {
        let fixture = Fixture::new();
        let host = fixture.through("unshare", &["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", script]);
        assert_eq!(host.env("STOP", stop).done().stdout, "alive\n", "{stop}");
    }
}

#[test]
fn hold_tree_is_silent_and_can_be_set_in_the_file() {
    let fixture = Fixture::new();
    fixture.write("config", "hold-tree = true");
    fixture.run("job", &["--config=config", "-c", "(sleep 0.2; echo late) &"]).done().is(0, "late\n");
    fixture.run("job", &["--hold-tree", "false"]).done().is(1, "");
}

#[test]
fn a_held_tree_is_stopped_by_a_signal_by_max_runtime_and_by_a_lost_lease() {
    for (code, options, why) in
        [(3, "", "SIGTERM stops"), (124, "--max-runtime 4s", "(--max-runtime)"), (79, "", "lost")]
    {
        let fixture = Fixture::new();
        let run = holding(&fixture, &format!("--kill-after 2.5 {options}"), LOGS);
        match code {
            3 => run.signal(Signal::SIGTERM),
            79 => {
                fixture.rlock(["force-release", "job", "--yes"]).done().code(0);
            }
            _ => {}
        }
        fixture.freed("job");
        assert!(!is_alive(&fixture.written("pid")), "{why}");
        run.done().code(code);
        assert_eq!(fixture.lines("got"), ["TERM"], "{why}");
        assert!(fixture.report()["why"].as_str().unwrap().contains(why), "{}", fixture.report());
    }
}

#[test]
fn a_held_tree_dies_with_rlock_or_its_keeper() {
    for victim in [Running::keeper, |run: &Running| run.pid().to_string()] {
        let fixture = Fixture::new();
        let run = holding(&fixture, "", LOGS);
        send(&victim(&run), Signal::SIGKILL);
        dies(&fixture.written("pid"));
        assert!(matches!(run.done().status.code(), None | Some(70)));
    }
}

/// A shell that is rlock's parent, and is killed on drop. `before` precedes rlock on its line.
fn parent(fixture: &Fixture, before: &str, options: &str, command: &str) -> Running {
    let line = format!("{before} \"$R\" run -qkjob --report report {options} -c \"$0\" 2> log; exit");
    fixture.through("sh", &["-c", &line, command]).start()
}

fn stops_with_its_parent(before: &str, options: &str, code: i32, signal: &str) {
    let fixture = Fixture::new();
    let shell = parent(&fixture, before, &format!("--die-with-parent {options}"), EXITS_ON_TERM);
    fixture.written("pid");
    drop(shell);
    fixture.written("report");
    logged(&fixture, &format!("has died (--die-with-parent); the command gets SIG{signal}"));
    assert_eq!(fixture.report()["code"], code, "{before}{options}");
    assert!(!fixture.is_held("job"));
}

#[test]
fn the_death_of_the_parent_stops_the_command() {
    stops_with_its_parent("", "", 0, "TERM");
    stops_with_its_parent("", "--no-forward", 0, "TERM");
    stops_with_its_parent("trap '' TERM CHLD;", "", 137, "KILL");
}

#[test]
#[ignore = "needs root"]
fn the_death_of_a_parent_outside_the_pid_namespace_stops_the_command() {
    stops_with_its_parent("exec unshare -pf --mount-proc", "", 0, "TERM");
}

#[test]
fn the_death_of_the_parent_ends_a_wait() {
    for before in ["", "trap '' TERM;"] {
        let fixture = Fixture::new();
        let _holder = fixture.holder_until_go(&[]);
        let shell = parent(&fixture, before, "--die-with-parent", "true");
        fixture.waiting("job", 1);
        drop(shell);
        fixture.written("report");
        logged(&fixture, "not run: `job`: the process that started rlock has died (--die-with-parent)");
        assert_eq!(fixture.report()["code"], 143);
        assert!(fixture.inspect("job").queue.is_empty());
    }
}

#[test]
fn the_death_of_the_parent_stops_a_held_tree() {
    let fixture = Fixture::new();
    let shell = parent(&fixture, "", "-v --die-with-parent --hold-tree", "sleep 100 & echo $! > pid");
    logged(&fixture, "the command has exited");
    drop(shell);
    fixture.freed("job");
    assert!(!is_alive(&fixture.written("pid")));
}

/// Asserts what [`LOGS`] has logged once rlock has handled all that came before, then ends it.
#[track_caller]
fn has_got(fixture: &Fixture, rlock: &str, signals: &[&str]) {
    // Twice, because rlock may read the first before an older signal with a higher number.
    for count in 1..=2 {
        send(rlock, Signal::SIGUSR1);
        until("USR1 arrives", || fixture.lines("got").len() >= signals.len() + count);
    }
    fixture.write("end", "");
    dies(rlock);
    assert_eq!(fixture.lines("got"), [signals, &["USR1"; 2]].concat());
}

#[test]
fn the_end_of_the_thread_that_started_rlock_is_not_a_death() {
    let fixture = Fixture::new();
    let command = fixture.run("job", &["--die-with-parent", "-c", LOGS]);
    let pid = fixture.path("pid");
    let thread = std::thread::spawn(move || {
        let run = command.start();
        until("the command runs", || pid.exists());
        (run, nix::unistd::gettid().to_string())
    });
    let (run, thread) = thread.join().unwrap();
    until("the thread is gone", || state(&thread).is_none());
    has_got(&fixture, &run.pid().to_string(), &[]);
    run.done().is(0, "");
}

#[test]
fn the_death_of_the_parent_is_ignored_by_default_and_after_a_term() {
    for (options, signals) in [("", &[][..]), ("--die-with-parent", &["TERM"])] {
        let fixture = Fixture::new();
        let shell = parent(&fixture, "", options, LOGS);
        fixture.written("pid");
        let rlock = children(&shell.pid().to_string()).remove(0);
        if !signals.is_empty() {
            send(&rlock, Signal::SIGTERM);
            fixture.written("got");
        }
        drop(shell);
        has_got(&fixture, &rlock, signals);
    }
}
