//! The processes that outlive a command's first.

use std::time::Duration;

use kit::{Running, ample, is_alive, key, until};
use nix::sys::signal::Signal;
use rlock::claim::Op;
use rlock::job::LogEntry;
use rlock::store::OpRequest;

use super::Fixture;
use crate::cli::subcommands::acquire_release::acquire;
use crate::cli::support::overlap::{BEGUN, next_run, with_work};

kit::core_tests!(
    the_next_run_waits_for_background_work,
    a_failed_commands_work_may_end_under_the_lock,
    daemons_keep_no_run_open,
    max_runtime_spares_daemons_and_leaves_the_id_open,
);

/// A second daemon, which writes `daemon.pid`.
const DAEMON: &str = "setsid -f sh -c 'echo $$ > daemon.pid; while [ -e work ]; do sleep 0.05; done' > /dev/null 2>&1";

fn start(fixture: &Fixture, options: &[&str], line: &str) -> Running {
    let run = fixture.run("job", &[options, &["-c", line]].concat()).env("R", kit::binary()).start();
    fixture.written("pid");
    run
}

/// Waits until `inspect` names the work.
fn await_named(fixture: &Fixture) -> String {
    let name = format!("`perl` (pid {}) still runs", fixture.written("pid"));
    until("inspect names the work", || fixture.rlock(["inspect", "job"]).done().stdout.contains(&name));
    name
}

#[test]
fn the_next_run_waits_for_background_work() {
    let fixture = with_work();
    let run = start(&fixture, &["--success-codes=3"], "perl work & exit 3");
    let next = next_run(&fixture);
    let name = await_named(&fixture);
    assert!(fixture.rlock(["status"]).done().code(0).stdout.contains(&name));

    fixture.write("end", "");
    next.done().is(0, "alone\n");
    run.done().assert_message(0, &[&name, "setsid -f", "--leave-running"]);
    assert!(fixture.lines("got").is_empty());
}

#[test]
fn work_is_awaited_however_it_was_started() {
    for line in [
        "(perl work &) &",
        "cat /dev/null | perl work &",
        "env -i perl work &",
        "timeout 100 perl work &",
        "\"$R\" run -k other -- perl work &",
        "exec setsid sh -c 'perl work &'",
        // A fork is no subshell unless it is a shell's.
        "perl -e 'fork or system qw(setsid perl work)'",
        // As node does, this program resets HUP.
        "nohup perl -e '$SIG{HUP} = \"DEFAULT\"; `echo > reset`; do \"./work\"' 2> /dev/null & until [ -e reset ]; do :; done",
    ] {
        let fixture = with_work();
        let run = start(&fixture, &[], line);
        let next = next_run(&fixture);
        run.await_message();
        fixture.write("end", "");
        assert_eq!(next.done().stdout, "alone\n", "{line}");
        run.done().assert_message(0, &["still runs"]);
    }
}

#[test]
fn work_below_a_shell_that_has_become_idle_is_awaited() {
    for idle in ["sleep 600", "tail --follow=name work"] {
        let fixture = with_work();
        let run = start(&fixture, &["-q"], &format!("(perl work & exec {idle}) > /dev/null 2>&1 &"));
        let next = next_run(&fixture);
        await_named(&fixture);
        fixture.write("end", "");
        next.done().is(0, "alone\n");
        run.done().is(0, "");
    }
}

#[test]
fn an_ignored_hup_shows_nothing_if_the_command_started_that_way() {
    for line in ["nohup \"$R\" run -k job -c 'perl work &'", "\"$R\" run -k job -- nohup sh -c 'perl work &'"] {
        let fixture = with_work();
        let run = fixture.through("sh", &["-c", line]).start();
        await_named(&fixture);
        fixture.write("end", "");
        run.done().code(0);
    }
}

#[test]
fn a_failed_commands_work_may_end_under_the_lock() {
    for alert in ["trap 'perl work &' EXIT", "exec > >(cat > /dev/null; perl work)"] {
        let fixture = with_work();
        let run = start(&fixture, &["--shell=bash"], &format!("{alert}; exit 3"));
        let next = next_run(&fixture);
        run.await_message();
        fixture.write("end", "");
        next.done().is(0, "alone\n");
        run.done().assert_message(3, &["`perl`", "has failed, and has 30s to end"]);
        assert!(fixture.lines("got").is_empty());
    }
}

#[test]
fn a_failed_commands_work_is_stopped_after_30_s() {
    for is_stubborn in [false, true] {
        let fixture = with_work();
        if is_stubborn {
            fixture.write("stubborn", "");
        }
        let line = format!("set -e; {DAEMON}; perl work & {BEGUN}; (exit 3); wait");
        let clocks = kit::Clocks::new();
        clocks.set_shared(rlock::clock::wall_ms());
        let run = clocks.shared(fixture.run("job", &["--ttl=10m", "--kill-after=2s", "-c", &line])).start();
        run.await_message();
        clocks.sleep_shared(Duration::from_secs(29));
        next_run(&fixture).done().is(0, "alone\n");

        let done = run.done().code(3);
        assert!(done.stderr.contains(&format!("stopping `perl` (pid {})", fixture.written("pid"))), "{done:?}");
        assert_eq!(fixture.lines("got"), ["TERM"]);
        assert!(is_alive(&fixture.written("daemon.pid")));
    }
}

#[test]
fn daemons_keep_no_run_open() {
    // The last leaves its session only after its parent has exited.
    for daemon in
        ["setsid perl work", "nohup perl work", "(trap '' HUP; perl work)", "(sleep 0.1; exec setsid perl work)"]
    {
        for code in [0, 3] {
            let fixture = with_work();
            let line = format!("{daemon} > /dev/null 2>&1 & exit {code}");
            let done = fixture.run("job", &["-q", "--report=report", "-c", &line]).done();
            done.is(code, "");
            assert!(is_alive(&fixture.written("pid")) && !fixture.is_held("job"), "{line}");
            assert!(fixture.report()["left_running"].as_u64() >= Some(1), "{line}");
        }
    }
}

#[test]
fn a_subshell_is_a_daemon_only_while_it_waits_for_one() {
    for (line, is_daemon) in [
        ("cd . && nohup perl work", true),
        ("cd . && setsid perl work", true),
        ("start() { nohup perl work; }; start", true),
        ("perl -e '$SIG{HUP} = q(IGNORE); $0 = q(title); do q(./work)'; exit", true),
        ("cd . && perl work", false),
        ("nohup sleep 600 & perl work; exit", false),
        ("nohup sleep 600 & for _ in {1..200}; do /bin/true; done; perl work; exit", false),
        ("sleep 1; perl work", false),
    ] {
        let fixture = with_work();
        let run = start(&fixture, &["-q", "--shell=bash"], &format!("exec &> /dev/null; {{ {line}; }} & exit"));
        if !is_daemon {
            await_named(&fixture);
            fixture.write("end", "");
        }
        run.done().is(0, "");
    }
}

#[test]
fn work_that_becomes_a_daemon_after_the_first_seconds_ends_the_wait() {
    let runs = ["sleep 5; exec nohup perl work", "sleep 5; nohup perl work &"].map(|line| {
        let fixture = with_work();
        let run = fixture.run("job", &["-q", "-c", &format!("exec > /dev/null 2>&1; ({line}) & exit")]).start();
        (fixture, run)
    });
    for (fixture, run) in runs {
        run.done().is(0, "");
        assert!(is_alive(&fixture.written("pid")) && !fixture.is_held("job"));
    }
}

/// A program for `perl -e` that listens on a unix socket, and then does the work.
const LISTENS: &str = "use IO::Socket; $s = IO::Socket::UNIX->new(Local => q(socket), Listen => 1); do q(./work)";

#[test]
fn a_process_that_listens_is_a_daemon_and_so_are_its_wrappers() {
    let on_tcp = "use IO::Socket; $s = IO::Socket::INET->new(LocalAddr => q(127.0.0.1), Listen => 1); do q(./work)";
    for (wrapper, program) in [("", LISTENS), ("", on_tcp), ("timeout 100", LISTENS), ("\"$R\" run -k other", LISTENS)]
    {
        for code in [0, 3] {
            let fixture = with_work();
            let run = start(&fixture, &[], &format!("{wrapper} perl -e '{program}' & {BEGUN}; exit {code}"));
            let name = format!("`perl` (pid {}) runs on without the lock", fixture.written("pid"));
            run.done().assert_message(code, &[&name, "--hold-tree"]);
            assert!(is_alive(&fixture.written("pid")) && !fixture.is_held("job"), "{wrapper} {program}");
        }
    }
}

#[test]
fn work_that_waits_a_moment_for_its_server_is_no_wrapper() {
    let fixture = with_work();
    fixture.fifo("go");
    fixture.write("script", format!("(perl -e '{LISTENS}' & read x < go; touch end) & {BEGUN}"));
    // With this clock, the server stays young however busy the machine is.
    let clocks = kit::Clocks::new();
    let mut run = clocks.slow(fixture.through("sh", &["-c", "\"$R\" run -vk job sh script 2> log"])).start();
    let waits = || fixture.lines("log").iter().any(|line| line.contains("has exited; waiting for"));
    until("it has looked at the processes", || waits() || run.is_over());
    assert!(fixture.is_held("job"));
    fixture.go();
    run.done().is(0, "");
}

#[test]
fn a_connection_or_a_socket_that_rlock_has_passed_on_makes_no_daemon() {
    let listen = "use IO::Socket; $^F = 9; $s = IO::Socket::UNIX->new(Local => q(socket), Listen => 1); exec @ARGV";
    let connects = "perl -e 'use IO::Socket; $c = IO::Socket::UNIX->new(Peer => q(socket)) or die; do q(./work)' &";
    let fixture = with_work();
    let run = fixture.run("job", &["-c", connects]).under(&["perl", "-e", listen]).start();
    await_named(&fixture);
    fixture.write("end", "");
    run.done().assert_message(0, &["still runs"]);
}

#[test]
fn only_a_process_of_the_commands_session_is_said_to_run_on() {
    for (options, line, name) in [
        ("-n", format!("nohup perl work & {BEGUN}"), Some("`perl`")),
        ("-n", "sleep 600 &".into(), Some("`sleep`")),
        ("-n", "tail -n 5 -f work > /dev/null &".into(), Some("`tail`")),
        ("-n", format!("setsid perl work & {BEGUN}"), None),
        ("-n", "(\"$R\" run -qk job --no-reenter true; exit) &".into(), None),
        ("-q", format!("nohup perl work & {BEGUN}"), None),
    ] {
        let done = with_work().run("job", &[options, "-c", &line]).env("R", kit::binary()).done();
        match name {
            Some(name) => done.assert_message(0, &[name, "runs on without the lock"]),
            None => done.is(0, ""),
        }
    }
}

#[test]
fn a_daemon_that_is_about_to_leave_the_session_is_not_said_to_run_on() {
    let fixture = with_work();
    for _ in 0..40 {
        fixture.run("job", &["-c", "nohup env setsid sleep 600 > /dev/null 2>&1 &"]).done().is(0, "");
    }
}

#[test]
#[ignore = "needs root"]
fn pid_1_says_that_a_daemon_dies() {
    let fixture = with_work();
    let run = fixture.run("job", &["-c", &format!("nohup perl work & {BEGUN}")]);
    run.under(&["unshare", "--pid", "--fork", "--mount-proc"]).done().assert_message(0, &["dies with this container"]);
}

#[test]
fn a_run_that_queues_after_long_work_gets_the_key_within_a_short_wait() {
    let fixture = Fixture::new();
    // The work ends soon after a check, and the next is 5 s later.
    let line = "(sleep 10.5; exec \"$R\" run -qk job --no-reenter -w 3s -c 'echo yes > next') &";
    fixture.run("job", &["-q", "-c", line]).env("R", kit::binary()).done().is(0, "");
    fixture.written("next");
}

#[test]
fn a_run_that_queues_for_the_same_key_keeps_no_run_open() {
    let next = "\"$R\" run -qk job --no-reenter -c 'echo yes > next'";
    for line in [format!("{next} &"), format!("({next}; exit) &"), format!("{next} | cat &")] {
        let fixture = Fixture::new();
        fixture.run("job", &["-q", "-c", &line]).env("R", kit::binary()).done().is(0, "");
        fixture.written("next");
    }
}

#[test]
#[ignore = "needs root"]
fn the_session_that_su_starts_is_the_commands() {
    for (line, is_daemon) in [
        ("perl work > /dev/null 2>&1 &", false),
        ("setsid perl work > /dev/null 2>&1 &", true),
        ("setsid perl -e 'fork or exec qw(perl work)' > /dev/null 2>&1", true),
    ] {
        let fixture = with_work();
        // su starts no session for root.
        fixture.through("chown", &["daemon", "."]).done().is(0, "");
        let run = fixture.run("job", &["-q", "su", "daemon", "-s", "/bin/sh", "-c", line]).start();
        fixture.written("pid");
        if !is_daemon {
            let next = next_run(&fixture);
            await_named(&fixture);
            fixture.write("end", "");
            next.done().is(0, "alone\n");
        }
        run.done().is(0, "");
    }
}

#[test]
#[ignore = "needs root"]
fn an_ignored_int_shows_nothing_if_rlock_started_that_way() {
    let fixture = with_work();
    fixture.through("chown", &["daemon", "."]).done().is(0, "");
    let daemon = "setsid perl -e 'fork or exec qw(perl work)' > /dev/null 2>&1";
    let run = fixture.run("job", &["-q", "su", "daemon", "-s", "/bin/sh", "-c", daemon]);
    run.under(&["sh", "-c", "trap '' INT QUIT; exec \"$@\"", "-"]).done().is(0, "");
    assert!(is_alive(&fixture.written("pid")));
}

#[test]
#[ignore = "needs root"]
fn a_stop_reaches_the_work_behind_su() {
    let fixture = with_work();
    fixture.write("stubborn", "");
    fixture.through("chown", &["daemon", "."]).done().is(0, "");
    let run = start(&fixture, &["--kill-after=3s"], "su daemon -s /bin/sh -c 'perl work | cat' &");
    run.await_message();
    run.signal(Signal::SIGTERM);
    next_run(&fixture).done().is(0, "alone\n");
    run.done().died(Signal::SIGTERM);
}

#[test]
fn on_jenkins_a_changed_cookie_makes_a_daemon() {
    let step = |fixture: &Fixture, before: &str| {
        let line = format!("nohup \"$R\" run -qk job -c '{before} nohup perl work > /dev/null 2>&1 &'");
        let step = fixture.through("sh", &["-c", &line]).env("BUILD_ID", "7").env("JENKINS_NODE_COOKIE", "a");
        step.env("JENKINS_SERVER_COOKIE", "durable-b").start()
    };
    for before in ["BUILD_ID=dontKillMe", "JENKINS_NODE_COOKIE=", "JENKINS_SERVER_COOKIE=x"] {
        let fixture = with_work();
        step(&fixture, before).done().is(0, "");
        assert!(is_alive(&fixture.written("pid")), "{before}");
    }
    for before in ["", "env -i"] {
        let fixture = with_work();
        let run = step(&fixture, before);
        await_named(&fixture);
        fixture.write("end", "");
        run.done().is(0, "");
    }
}

#[test]
fn tee_writes_the_error_and_hangs_no_run() {
    for (setup, daemon) in [
        ("exec > >(tee log) 2>&1", ""),
        ("exec > >(sleep 0.2; tee log) 2>&1", ""),
        ("exec > >(tee log > /dev/null 2>&1) 2>&1", "setsid -f perl work"),
        ("exec > /dev/null 2>&1; exec > >(cat | tee log); exec 2> >(cat)", "setsid -f perl work > /dev/null"),
        ("exec > /dev/null 2>&1; mkfifo fifo; tee log < fifo & exec > fifo 2>&1", "nohup perl work &"),
    ] {
        for code in [0, 3] {
            let fixture = with_work();
            let line = format!("{setup}\n{daemon}\necho error >&2; exit {code}");
            let done = fixture.run("job", &["-q", "bash", "-c", &line]).done().code(code);
            assert_eq!((fixture.written("log").as_str(), done.stderr.as_str()), ("error", ""), "{line}");
        }
    }
}

#[test]
fn rlocks_own_background_processes_hang_no_run() {
    for line in [
        "\"$R\" run -k other --keep-stderr -- setsid -f perl work 2>&1 > /dev/null | cat > /dev/null 2>&1 &",
        "exec 9< /dev/null > /dev/null 2>&1; \"$R\" hold -k other 9 && setsid -f perl work",
    ] {
        let fixture = with_work();
        let line = format!("exec > /dev/null 2>&1; {line}");
        fixture.run("job", &["-q", "-c", &line]).env("R", kit::binary()).done().is(0, "");
        assert!(is_alive(&fixture.written("pid")), "{line}");
    }
}

#[test]
fn max_runtime_spares_daemons_and_leaves_the_id_open() {
    let fixture = with_work();
    let limit = format!("--max-runtime={}s", kit::with_room(Duration::from_secs(2)).as_secs());
    let run = start(&fixture, &["-q", "--once=v1", &limit], &format!("{DAEMON}; perl work &"));
    next_run(&fixture).done().is(0, "alone\n");
    run.done().assert_message(124, &["stopping `perl`", "--max-runtime"]);
    assert!(is_alive(&fixture.written("daemon.pid")));
    assert_named_and_open(&fixture);
}

/// Asserts that `status` and `history` name the stopped work, and that the ID `v1` is not done.
fn assert_named_and_open(fixture: &Fixture) {
    let name = format!("rlock stopped `perl` (pid {})", fixture.written("pid"));
    let status = fixture.rlock(["status", "--json"]).done().code(1).json().remove(0);
    assert!(status["detail"].as_str().unwrap().contains(&name), "{status}");
    assert!(fixture.rlock(["history", "job"]).done().stdout.contains(&name));
    assert_eq!(fixture.run("job", &["-q", "--once=v1", "-c", "echo repeated; exit"]).done().stdout, "repeated\n");
}

/// 0.8.0 has logged such a failure if `--max-runtime` stopped only background work.
#[test]
fn status_keeps_the_failure_of_an_id_that_is_done_and_advises_again() {
    for once in ["--once=v1", "--once-per=month"] {
        let fixture = Fixture::new();
        let run = || fixture.run("job", &["--skip", once, "--name=a", "echo", "ran"]).done().code(0).stdout;
        assert_eq!(run(), "ran\n");
        let (mut store, _) = kit::open(&fixture.url());
        let log = store.history(&[key("job")], 10, ample()).unwrap().remove(0);
        let id = kit::id(1);
        let success = log.entries.into_iter().rfind(|entry| entry.code == Some(0)).unwrap();
        let (result, outcome) = (Some(rlock::job::RunResult::Failed), Some("max_runtime".into()));
        let unknown = [("recorded".into(), true.into())].into();
        let failure = LogEntry { id: Some(id), at_ms: 0, result, outcome, code: Some(124), unknown, ..success };
        let release = Op::Release { id, ttl_ms: 0 };
        store.apply(OpRequest::of_owner(&key("job"), &release, Some(&failure)), ample()).result.unwrap();
        assert_eq!(run(), "");

        let status = fixture.rlock(["status", "--json"]).done().code(1).json().remove(0);
        assert_eq!(status["state"], "failing");
        let retry = status["advice"][0]["command"].as_str().unwrap();
        assert!(retry.contains("--again"), "{status}");
        let retry = retry.replacen("rlock", "\"$R\"", 1).replace("COMMAND", "echo repeated");
        assert_eq!(fixture.through("sh", &["-c", &retry]).done().code(0).stdout, "repeated\n");
        fixture.rlock(["status"]).done().code(0);
    }
}

#[test]
fn a_stop_signal_ends_the_wait_and_spares_daemons() {
    // A signal to the process group ends the work before rlock can.
    for target in ["", "-"] {
        let fixture = with_work();
        let line = format!("{DAEMON}; perl work &");
        let run = fixture.run("job", &["--once=v1", "-c", &line]).under(&["setsid"]).start();
        await_named(&fixture);
        fixture.through("kill", &["--", &format!("{target}{}", run.pid())]).done().is(0, "");
        fixture.freed("job");
        assert!(!is_alive(&fixture.written("pid")));
        run.done().died(Signal::SIGTERM);
        assert!(is_alive(&fixture.written("daemon.pid")));
        assert_named_and_open(&fixture);
    }
}

#[test]
fn a_command_that_exits_with_0_on_term_succeeds_only_if_rlock_stops_no_work() {
    // Like tee, this reader closes its stdin before it exits.
    let closing = "exec > >(exec perl -e 'mkdir q(reads); 1 while <STDIN>; close STDIN; select $_, $_, $_, 0.5')";
    for (rest, is_work) in [
        ("perl work &", true),
        ("echo | perl work &", true),
        ("sleep 600 &", false),
        ("exec > >(echo > reads; exec tee log)", false),
        (closing, false),
    ] {
        let fixture = with_work();
        let line = format!("trap 'exit 0' TERM; {rest}\nwhile sleep 0.05; do echo > ready; done");
        let clocks = kit::Clocks::new();
        let run = fixture.run("job", &["--shell=bash", "-c", &line]);
        // Even a stalled tee must end within the moment that rlock gives it.
        let has_reader = rest.starts_with("exec");
        let run = if has_reader { clocks.slow(run) } else { run }.start();
        fixture.written(if is_work { "pid" } else { "ready" });
        if has_reader {
            until("the reader has begun", || fixture.path("reads").exists());
        }
        run.signal(Signal::SIGTERM);
        let status = run.done().status;
        assert_eq!(status.code(), (!is_work).then_some(0), "{rest}");
    }
}

#[test]
fn work_that_ignores_hup_in_its_clean_up_is_still_awaited() {
    let fixture = with_work();
    let work = "perl -e '$SIG{TERM} = sub { $SIG{HUP} = q(IGNORE); do q(./work) }; `echo > ready`; sleep 600' &";
    let run = fixture.run("job", &["--kill-after=2s", "-c", work]).start();
    fixture.written("ready");
    run.await_message();
    run.signal(Signal::SIGTERM);
    fixture.written("pid");
    next_run(&fixture).done().is(0, "alone\n");
    run.done().died(Signal::SIGTERM);
}

#[test]
fn a_services_main_process_waits_for_the_work() {
    awaits_work_under(&["sh", "-c", "SYSTEMD_EXEC_PID=$$ exec \"$@\"", "-"]);
}

#[test]
#[ignore = "needs root"]
fn pid_1_waits_for_the_work() {
    awaits_work_under(&["unshare", "--pid", "--fork", "--mount-proc"]);
}

fn awaits_work_under(wrapper: &[&str]) {
    let fixture = with_work();
    let run = fixture.run("job", &["--once=v1", "-c", "perl work &"]).under(wrapper).start();
    run.await_message();
    fixture.write("end", "");
    run.done().assert_message(0, &["`perl`", "still runs"]);
    assert!(fixture.lines("got").is_empty());
}

#[test]
fn leave_running_ends_the_run_with_its_first_process() {
    let line = "perl work > /dev/null 2>&1 & exit 3";
    for (config, option) in [
        ("hold-tree = true", "--leave-running"),
        ("leave-running = true", "-q"),
        ("hold-tree = true\n[keys.job]\nleave-running = true", "-q"),
    ] {
        let fixture = with_work();
        fixture.write("config", config);
        fixture.run("job", &["--config=config", option, "-c", line]).done().is(3, "");
        assert!(is_alive(&fixture.written("pid")), "{config}");
    }

    let fixture = Fixture::new();
    fixture.write("config", "hold-tree = true\nleave-running = true");
    fixture.run("job", &["--config=config", "true"]).done().assert_only_message(78, "keep one");
    fixture.run("job", &["--hold-tree", "--leave-running", "true"]).done().assert_only_message(64, "--leave-running");
    fixture.run("job", &["-o", "true"]).done().assert_only_message(64, "--leave-running");
}

#[test]
fn a_silent_run_is_stuck_after_an_hour_of_waiting() {
    let fixture = with_work();
    let run = start(&fixture, &["--skip"], "perl work &");
    becomes_stuck(&fixture, "running");
    run.done().is(0, "");
}

#[test]
fn a_step_of_an_acquire_is_stuck_too() {
    let fixture = with_work();
    kit::needs!(fixture.features().detached);
    let step = fixture.run("job", &["-q", "-c", "perl work &"]).env("RLOCK_CLAIM", acquire(&fixture, &[])).start();
    becomes_stuck(&fixture, "held");
    step.done().is(0, "");
}

/// Asserts that `job` goes from the `healthy` state to `stuck` after an hour, and then ends the work.
fn becomes_stuck(fixture: &Fixture, healthy: &str) {
    let name = await_named(fixture);
    let (mut store, _) = kit::open(&fixture.url());
    let log = store.history(&[key("job")], 10, ample()).unwrap().remove(0);
    let logged = log.entries.iter().rfind(|entry| entry.reason.is_some()).unwrap();

    // Repeat the run's entry, as it would be logged so much later.
    for (minutes, state) in [(55, healthy), (65, "stuck")] {
        let id = kit::id(minutes.into());
        let result = Some(rlock::job::RunResult::Released);
        let entry = LogEntry { id: Some(id), at_ms: 0, result, waited_ms: Some(minutes * 60_000), ..logged.clone() };
        store
            .apply(OpRequest::of_owner(&key("job"), &Op::Release { id, ttl_ms: 0 }, Some(&entry)), ample())
            .result
            .unwrap();
        let status = fixture.rlock(["status", "--json"]).done().json().remove(0);
        assert!(status["state"] == state && status["detail"].as_str().unwrap().contains(&name), "{status}");
    }
    let metrics = fixture.rlock(["metrics"]).done().code(0).stdout;
    assert!(metrics.contains(", a background process still runs") && !metrics.contains("perl"), "{metrics}");
    fixture.write("end", "");
}

#[test]
#[ignore = "slow: takes 12 s"]
fn the_work_is_named_again_after_many_skips() {
    let fixture = with_work();
    let _run = start(&fixture, &["--skip"], "perl work &");
    let name = await_named(&fixture);
    for _ in 0..50 {
        fixture.run("job", &["--skip", "true"]).done().is(0, "");
    }
    until("status names the work", || fixture.rlock(["status"]).done().stdout.contains(&name));
}

#[test]
fn a_nested_runs_work_is_named_only_while_it_lasts() {
    let fixture = with_work();
    let run = start(&fixture, &[], "\"$R\" run -qk job -c 'perl work &'; echo > over; read x < go");
    fixture.fifo("go");
    let name = await_named(&fixture);
    fixture.write("end", "");
    fixture.written("over");
    assert!(!fixture.rlock(["inspect", "job"]).done().stdout.contains(&name));
    fixture.go();
    run.ended();
}
