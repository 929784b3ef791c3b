//! `rlock fence`, which uses no store.

use std::fs::{self, File};
use std::os::unix::fs::{OpenOptionsExt as _, symlink};

use kit::{Cmd, Running, children, copied, dies, is_alive, send, state, until};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::tmux::Terminal;

/// Runs until [`Fixture::go`].
const UNTIL_GO: &str = "echo $$ > pid; read x < go";
/// Closes the command's copy of the lock, as ssh and sudo do.
const CLOSE_LOCK: &str = "for fd in $(ls /proc/$$/fd); do [ /proc/$$/fd/$fd -ef state ] && exec {fd}<&-; done";

fn fence(fixture: &Fixture, token: u64, line: &str) -> Cmd {
    fixture.fifo("go");
    fixture.rlock(["fence", "-q", "--state", "state", "--token", &token.to_string(), "--", "bash", "-c", line])
}

fn is_locked(fixture: &Fixture) -> bool {
    Flock::lock(File::open(fixture.path("state")).unwrap(), FlockArg::LockSharedNonblock).is_err()
}

/// Starts a fence and waits until it has opened the state file, which it does before it forks.
fn opened(command: Cmd) -> Running {
    let run = command.start();
    until("the keeper exists", || !children(&run.pid().to_string()).is_empty());
    run
}

#[test]
fn only_a_lower_token_is_refused() {
    let fixture = Fixture::new();
    for token in [0, 9, 10, 10] {
        fence(&fixture, token, "echo ran; exit 3").done().is(3, "ran\n");
    }
    fence(&fixture, 9, "echo ran").done().assert_only_message(76, "token 9 is too old: state has seen 10");
    assert_eq!(fixture.written("state"), "rlock-fence 1 00000000000000000010 00000000000000000010");
    fence(&fixture, u64::MAX, "true").done().is(0, "");
    fence(&fixture, u64::MAX - 1, "true").done().code(76);
}

#[test]
fn it_needs_no_store_and_passes_on_stdin() {
    let fixture = Fixture::new();
    fixture.write("input", "text");
    let run = fence(&fixture, 1, "cat").env("RLOCK_URL", "nonsense").env("RLOCK_CONFIG", "/proc/none");
    run.stdin(File::open(fixture.path("input")).unwrap()).done().is(0, "text");
}

#[test]
fn mistakes_are_explained_and_record_nothing() {
    let fixture = Fixture::new();
    fixture.fifo("fifo");
    symlink("unmounted/state", fixture.path("dangling")).unwrap();
    for (file, token, command, code, part) in [
        ("state", "", "echo", 64, "only under an exclusive lock"),
        ("state", "1\n2", "echo", 64, "one per key"),
        ("state", "-1", "echo", 64, "not a whole number"),
        ("state", "18446744073709551616", "echo", 64, "not a whole number"),
        ("state", "1", "./missing", 127, "does not exist"),
        ("none/state", "1", "echo", 71, "cannot create the state file none/state"),
        ("dangling", "1", "echo", 71, "cannot open"),
        ("fifo", "1", "echo", 71, "not a regular file"),
        ("/dev/null", "1", "echo", 71, "not a regular file"),
        (".", "1", "echo", 71, "a directory"),
    ] {
        fixture.rlock(["fence", "--state", file, "--token", token, command]).done().assert_only_message(code, part);
    }
    assert_eq!(fs::read_dir(fixture.path("")).unwrap().count(), 2);
}

#[test]
fn a_damaged_file_is_refused_and_left_alone() {
    let fixture = Fixture::new();
    fence(&fixture, 7, "true").done().code(0);
    let good = fixture.written("state") + "\n";
    for bad in ["", "0\n", &good[..40], &"\0".repeat(good.len()), &good.replacen('7', "3", 1), &good.repeat(2)] {
        fixture.write("state", bad);
        fence(&fixture, 8, "echo ran").done().assert_only_message(78, "state is damaged");
        assert_eq!(fs::read_to_string(fixture.path("state")).unwrap(), bad);
    }
}

#[test]
fn racing_commands_run_one_at_a_time_and_never_go_back() {
    let fixture = Fixture::new();
    let start = |token| fence(&fixture, token, &format!("mkdir in && echo {token} >> log && rmdir in")).start();
    for run in (0..40).map(|token| start(token ^ 3)).collect::<Vec<_>>() {
        let done = run.done();
        assert!(matches!(done.status.code(), Some(0 | 76)), "{done:?}");
    }
    let log: Vec<u64> = fixture.lines("log").iter().map(|line| line.parse().unwrap()).collect();
    assert!(log.is_sorted() && log.last() == Some(&39), "{log:?}");
}

#[test]
fn a_newer_token_waits_for_the_command_and_an_older_one_does_not() {
    let fixture = Fixture::new();
    let _first = opened(fence(&fixture, 5, UNTIL_GO));
    fixture.written("pid");
    fence(&fixture, 4, "true").done().code(76);
    let impatient = opened(fence(&fixture, 7, "echo ran"));
    let next = fixture.through("sh", &["-c", r#"exec "$R" fence --state state --token 6 touch ran 2> stderr"#]).start();
    assert!(fixture.written("stderr").starts_with("rlock: waiting for state: "));
    impatient.signal(Signal::SIGTERM);
    assert_eq!(impatient.done().died(Signal::SIGTERM).stdout, "");
    assert!(!fixture.path("ran").exists());
    fixture.go();
    next.done().code(0);
}

#[test]
fn a_waiter_does_not_trust_a_file_that_was_replaced() {
    let fixture = Fixture::new();
    let _first = opened(fence(&fixture, 5, UNTIL_GO));
    fixture.written("pid");
    let waiter = opened(fence(&fixture, 6, "echo ran"));
    fs::remove_file(fixture.path("state")).unwrap();
    fence(&fixture, 7, "true").done().code(0);
    fixture.go();
    waiter.done().assert_only_message(78, "was replaced");
}

#[test]
#[ignore = "needs strace"]
fn the_token_is_on_disk_before_the_command_starts() {
    let fixture = Fixture::new();
    let strace = ["strace", "-fqqo", "trace", "-e", "signal=none", "-e", "trace=pwrite64,fsync,linkat,flock,execve"];
    for creation in ["pwrite64 fsync linkat ", ""] {
        fence(&fixture, 1, "true").under(&strace).done().is(0, "");
        let lines = fixture.lines("trace");
        let calls: Vec<_> = lines.iter().filter_map(|line| line.split_once('(')?.0.rsplit(' ').next()).collect();
        assert_eq!(calls.join(" "), format!("execve {creation}flock pwrite64 fsync fsync execve"));
    }
}

#[test]
#[ignore = "needs strace"]
fn a_crash_or_an_error_at_any_step_runs_nothing_and_leaves_a_usable_file() {
    let creating = [("pwrite64", 1), ("fsync", 1), ("linkat", 1), ("pwrite64", 2)].map(|step| (false, step));
    let updating = [("flock", 1), ("pwrite64", 1), ("fsync", 1), ("fsync", 2)].map(|step| (true, step));
    for (exists, (call, nth)) in creating.into_iter().chain(updating) {
        for (fault, code) in [("signal=KILL", None), ("error=EIO", Some(71))] {
            let fixture = Fixture::new();
            if exists {
                fence(&fixture, 5, "true").done().code(0);
            }
            let inject = format!("inject={call}:{fault}:when={nth}");
            let done = fence(&fixture, 6, "echo ran").under(&["strace", "-fo", "trace", "-e", &inject]).done();
            assert_eq!((done.status.code(), &*done.stdout), (code, ""), "{inject}: {done:?}");
            fence(&fixture, 4, "true").done().code(if exists { 76 } else { 0 });
            fence(&fixture, 6, "true").done().is(0, "");
        }
    }
}

#[test]
fn whichever_process_is_killed_the_tree_dies_before_the_file_is_unlocked() {
    // The tree closes its copy of the lock, and one process leaves the session and ignores TERM.
    let tree = "echo $$ > first; \
                setsid sh -c 'trap \"\" TERM; echo $$ > pid; exec sleep 100' & wait";
    for (victim, code) in [(0, None), (1, Some(70)), (2, None)] {
        let fixture = Fixture::new();
        let run = fence(&fixture, 1, &format!("{CLOSE_LOCK}; {tree}")).start();
        let pid = fixture.written("pid");
        let all = [run.pid().to_string(), run.keeper(), fixture.written("first")];
        assert!(is_locked(&fixture));
        send(&all[victim], Signal::SIGKILL);
        until("the file is unlocked", || !is_locked(&fixture));
        assert!(!is_alive(&pid), "{victim}");
        assert_eq!(run.done().status.code(), code);
    }
}

#[test]
#[ignore = "needs root"]
fn a_process_that_rlock_may_not_kill_keeps_the_file_locked() {
    assert!(nix::unistd::geteuid().is_root(), "only root can start a process as another user");
    let fixture = Fixture::new();
    let line = "setpriv --reuid 65534 sh -c 'echo $$; exec sleep 100' > pid; true";
    let run = fence(&fixture, 1, &format!("{CLOSE_LOCK}; {line}"))
        .under(&["setpriv", "--bounding-set=-kill", "--inh-caps=-kill"])
        .start();
    let pid = fixture.written("pid");
    run.signal(Signal::SIGKILL);
    let next =
        fixture.through("sh", &["-c", r#"exec "$R" fence --state state --token 2 echo ran > stderr 2>&1"#]).start();
    assert!(fixture.written("stderr").contains("waiting"));
    send(&pid, Signal::SIGKILL);
    next.done().code(0);
}

#[test]
fn a_process_that_outlives_rlock_and_the_keeper_keeps_the_file_locked() {
    let fixture = Fixture::new();
    fence(&fixture, 1, &format!("exec 3<&- 4<&- 9<&-; sh -c '{UNTIL_GO}' &")).done().is(0, "");
    assert!(is_alive(&fixture.written("pid")) && is_locked(&fixture));
    fixture.go();
    fence(&fixture, 2, "true").done().is(0, "");
}

#[test]
fn a_wait_can_be_limited_and_names_what_an_earlier_command_left_behind() {
    let fixture = Fixture::new();
    fence(&fixture, 5, &format!("sh -c '{UNTIL_GO}' &")).done().is(0, "");
    let daemon = format!("locked by pid {} (sh)", fixture.written("pid"));
    let next =
        |options: &[&str]| fixture.rlock([&["fence", "--state=state"], options, &["echo", "ran"]].concat()).done();
    for option in ["-n", "-w0", "-qw0.1"] {
        next(&["--token=7", option]).assert_only_message(75, &format!("not run: state is {daemon}; "));
    }
    next(&["--token=7", "-nqq"]).is(75, "");
    next(&["--token=4", "-n"]).code(76);
    next(&["--token=7", "-w", "soon"]).assert_only_message(64, "--wait");
    next(&["--token=7", "-n", "-w1"]).assert_only_message(64, "--wait");
    let waiting = ["", "-w1h"].map(|option| {
        let run = fixture
            .through("sh", &["-c", r#"exec "$R" fence --state state --token 6 $0 true 2> stderr$0"#, option])
            .start();
        assert_eq!(fixture.written(&format!("stderr{option}")), format!("rlock: waiting for state: it is {daemon}"));
        run
    });
    fixture.go();
    for run in waiting {
        run.done().code(0);
    }
    next(&["--token=6", "-n"]).is(0, "ran\n");
}

/// A fence and its first process, whose exec hangs as on a dead file server until [`Fixture::go`].
fn hanging(fixture: &Fixture) -> (Running, String, Running) {
    copied("/bin/sleep", &fixture.path("sleep"));
    fixture.fifo("go");
    // `F_SETLEASE` with `F_WRLCK` holds up every open for 45 s.
    let line =
        "$SIG{IO} = 'IGNORE'; open F, '<', 'sleep'; fcntl F, 1024, 1 or die $!; mkdir 'leased'; open G, '<', 'go'; <G>";
    let lease = fixture.through("perl", &["-e", line]).start();
    until("the file is leased", || fixture.path("leased").exists());
    let run = opened(fixture.rlock(["fence", "--state=state", "--token=1", "./sleep", "1000"]));
    let first = until("it is starting", || run.command());
    (run, first, lease)
}

#[test]
fn a_stop_signal_ends_an_exec_that_hangs() {
    let fixture = Fixture::new();
    let (run, first, _lease) = hanging(&fixture);
    run.signal(Signal::SIGTERM);
    assert_eq!(
        run.done().died(Signal::SIGTERM).stderr,
        "rlock: SIGKILL ends the processes that have not stopped in time\n"
    );
    assert!(!is_alive(&first) && !is_locked(&fixture));
    // Had the lease timed out first, the kernel would have removed it.
    assert!(File::options().read(true).custom_flags(libc::O_NONBLOCK).open(fixture.path("sleep")).is_err());
}

#[test]
fn a_signal_during_a_slow_exec_reaches_the_command() {
    let fixture = Fixture::new();
    let (run, _, _lease) = hanging(&fixture);
    run.signal(Signal::SIGUSR1);
    fixture.go();
    run.done().died(Signal::SIGUSR1);
}

#[test]
fn signals_are_forwarded_and_a_stop_signal_ends_the_whole_tree() {
    let fixture = Fixture::new();
    let line = "trap 'echo USR1 > got' USR1; trap 'exit 9' TERM; sh -c 'echo $$ > pid; exec sleep 100' & \
                while :; do sleep 0.01; done";
    let run = fence(&fixture, 1, line).start();
    let pid = fixture.written("pid");
    run.signal(Signal::SIGUSR1);
    fixture.written("got");
    run.signal(Signal::SIGTERM);
    run.done().assert_only_message(9, "TERM stops what the command left running");
    assert!(!is_alive(&pid));
    fence(&fixture, 1, "kill -USR2 $$").done().died(Signal::SIGUSR2);
}

#[test]
#[ignore = "needs tmux"]
fn job_control_works_on_a_terminal() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" fence --state state --token 1 -c 'echo $$ > pid; exec sleep 100'"#);
    let pid = fixture.written("pid");
    terminal.key("C-z");
    terminal.shows("[1]+  Stopped");
    assert!(state(&pid) == Some('T') && is_locked(&fixture));
    terminal.line("fg");
    until("the command resumes", || state(&pid) != Some('T'));
    terminal.key("C-c");
    dies(&pid);
    terminal.line("echo rc=$?");
    terminal.shows("rc=130");
}
