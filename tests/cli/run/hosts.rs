//! Unusual hosts and commands: containers, few descriptors, scripts without an interpreter line.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt as _;

use kit::{copied, dies, is_alive, until};
use nix::sys::signal::Signal;
use nix::unistd::geteuid;

use super::Fixture;
use crate::cli::program;

#[test]
fn sixteen_descriptors_are_enough() {
    let fixture = Fixture::new();
    // Close the descriptors inherited from the test runner.
    let line = "for fd in 3 4 5 6 7 8 9; do eval \"exec $fd>&-\"; done; ulimit -n $0; exec \"$R\" run -k job -- sh -c 'exit 3'";
    // Each server of a quorum adds a connection and an eventfd.
    fixture.through("sh", &["-c", line, &(16 + 2 * fixture.quorum_size()).to_string()]).done().is(3, "");
}

#[test]
#[ignore = "needs root"]
fn a_system_that_refuses_processes_and_threads_is_71() {
    assert!(geteuid().is_root(), "this test must run as root: it limits another user");
    let fixture = Fixture::new();
    copied(program(), &fixture.path("rlock"));
    fs::set_permissions(fixture.dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    // This user has no other processes, so 1 is rlock, 2 its keeper, 3 and 4 its threads.
    for most in 1..=4 {
        let line = format!("ulimit -u {most}; exec ./rlock run -k job -- true");
        let args = ["--reuid=64321", "--regid=64321", "--clear-groups", "bash", "-c", &line];
        fixture.through("setpriv", &args).done().assert_message(71, &["cannot start"]);
        assert!(!fixture.is_held("job"));
    }
    // Without a timer nothing would wake a keeper that is stopped.
    let args = ["--reuid=64321", "--regid=64321", "--clear-groups", "bash", "-c"];
    let line = "ulimit -i 0; exec ./rlock run -k job -- touch wrong";
    fixture
        .through("setpriv", &[&args[..], &[line]].concat())
        .done()
        .assert_message(71, &["guards the command", "ulimit"]);
}

#[test]
#[ignore = "needs root"]
fn rlock_can_be_pid_1_of_a_container() {
    assert!(geteuid().is_root(), "this test must run as root: it makes a PID namespace");
    let fixture = Fixture::new();
    let unshare = |args: &[&str]| fixture.run("job", args).under(&["unshare", "-pf", "--mount-proc", "--kill-child"]);
    unshare(&["--", "sh", "-c", "(sleep 0.1; true) & true; exit 6"]).done().is(6, "");
    // PID 1 cannot kill itself with a signal, so the exit code reports it.
    unshare(&["--", "sh", "-c", "kill -TERM $$"]).done().is(143, "");
    let line = "setsid sh -c 'touch session; exec sleep 100' & touch first; wait";
    let run = unshare(&["--", "sh", "-c", line]).start();
    until("all run", || fixture.path("session").exists() && fixture.path("first").exists());
    let own = kit::children(&run.pid().to_string()).remove(0);
    kit::send(&own, Signal::SIGTERM);
    run.done().after_naming_services().assert_only_message(143, "TERM stops what the command left running");
    assert!(!is_alive(&own) && !fixture.is_held("job"));
}

#[test]
#[ignore = "needs root"]
fn no_zombie_is_left_to_an_init_that_does_not_reap() {
    assert!(geteuid().is_root(), "this test must run as root: it makes a PID namespace");
    let fixture = Fixture::new();
    // This init waits only for rlock, then lists the zombies.
    let line = "system($ENV{R}, 'run', '-k', 'job', @ARGV); for (glob '/proc/[0-9]*/stat') { \
                open my $f, '<', $_ or next; my $line = <$f>; print $line if $line =~ /\\) Z /; }";
    for args in [&["--", "true"][..], &["--", "sh", "-c", "exit 3"], &["--", "sh", "-c", "kill -KILL $PPID"]] {
        let own = ["-pf", "--mount-proc", "perl", "-e", line];
        let done = fixture.through("unshare", &[&own[..], args].concat()).done().code(0);
        assert_eq!(done.stdout, "", "{args:?}");
    }
}

#[test]
fn nesting_adopts_the_claim_on_the_same_key_and_appends_one_on_another() {
    let fixture = Fixture::new();
    let inner = |key: &str, args: &[&str]| fixture.run("outer", &[&["--", program(), "run", "-k", key], args].concat());
    inner("outer", &["--", "echo", "adopted"]).done().is(0, "adopted\n");
    let done = inner("inner", &["--", "sh", "-c", "echo $RLOCK_CLAIM; echo $RLOCK_KEY"]).done().code(0);
    let lines: Vec<_> = done.stdout.lines().collect();
    let keys: Vec<_> = lines[0].split(',').map(|word| word.split_once('@').unwrap().1).collect();
    assert_eq!((keys, lines[1]), (vec!["outer", "inner"], "inner"));
}

#[test]
#[ignore = "slow: takes 4 s"]
fn an_environment_that_is_too_long_for_the_command_is_126() {
    let fixture = Fixture::new();
    // 256 claims of 512 bytes, less 20: about the longest value the kernel accepts. Blanks triple when encoded, which is
    // too much even for the message to the keeper.
    for filling in ["a", " "] {
        let mut claim = (0..256).map(|id| format!("{id:032x}@{}", filling.repeat(478))).collect::<Vec<_>>().join(",");
        claim.truncate(claim.len() - 20);
        let run = fixture.run("job", &["--", "true"]).env("RLOCK_CLAIM", claim);
        run.done().assert_message(126, &["`/", "true` cannot be run"]);
        assert!(!fixture.is_held("job"));
    }
}

#[test]
fn a_command_that_is_gone_when_its_turn_comes_frees_the_key_for_the_next() {
    let fixture = Fixture::new();
    let holder = fixture.holder("job", &["--", "sh", "-c", "while ! [ -e go ]; do sleep 0.01; done"]);
    copied("/bin/true", &fixture.path("command"));
    let waiter = fixture.waiter("job", 1, &["--", "./command"]);
    let next = fixture.waiter("job", 2, &["--", "true"]);
    fs::remove_file(fixture.path("command")).unwrap();
    fixture.go();
    waiter.done().assert_own_message(127, &["`./command` cannot be run"]);
    next.done().code(0);
    holder.done().code(0);
}

#[test]
fn a_command_that_kills_its_parents_dies_with_them() {
    let fixture = Fixture::new();
    let line = "echo $$ > first; sh -c 'trap \"\" TERM; echo $$ > child; while :; do sleep 0.01; done' & \
                while ! [ -s child ]; do sleep 0.01; done;";
    // The keeper is its parent, rlock the keeper's.
    let keeper = fixture.run("job", &["--", "sh", "-c", &format!("{line} kill -KILL $PPID; sleep 100")]).done();
    keeper.assert_message(70, &["keeper"]);
    assert!(!is_alive(&fixture.written("child")) && !fixture.is_held("job"));
    fs::remove_file(fixture.path("child")).unwrap();
    let grandparent = "read -r _ _ _ up _ < /proc/$PPID/stat; kill -KILL $up; sleep 100";
    let run = fixture.run("job", &["--", "sh", "-c", &format!("{line} {grandparent}")]).start();
    let child = fixture.written("child");
    run.done().died(Signal::SIGKILL);
    dies(&child);
}

#[test]
fn a_script_without_an_interpreter_line_gets_its_arguments_and_the_lock() {
    let fixture = Fixture::new();
    fixture.write("text", "echo \"$0|$1|$2|$RLOCK_KEY\"; exit 3\n");
    fixture.through("install", &["-D", "text", "bin/script"]).done().is(0, "");
    fixture.run("job", &["script", "a b", "-c"]).env("PATH", "bin").done().is(3, "bin/script|a b|-c|job\n");
}

#[test]
fn the_first_and_last_real_time_signals_are_forwarded_and_passed_back() {
    for number in [34, 35, 64] {
        let fixture = Fixture::new();
        let run = fixture.run("job", &["--report=report", "-c", "echo $$ > pid; exec sleep 100"]).start();
        fixture.written("pid");
        rlock::sys::kill(run.pid(), number).unwrap();
        assert_eq!(run.done().status.signal(), Some(number));
        assert_eq!(fixture.report()["signal"], number);
    }
}

#[test]
fn the_keeper_runs_at_real_time_priority_where_that_is_permitted() {
    let fixture = Fixture::new();
    let may = fixture.through("chrt", &["-r", "1", "grep", "^Seccomp:.0", "/proc/self/status"]).done().status.success();
    let run = fixture.holder_until_go(&[]);
    let policy = if may { "SCHED_RR" } else { "SCHED_OTHER" };
    until(policy, || fixture.through("chrt", &["-p", &run.keeper()]).done().stdout.contains(policy));
}
