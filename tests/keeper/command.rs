//! What the command inherits, and how its exit is reported.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use kit::promptly;
use nix::unistd::{getpgid, getsid};
use rlock::child::ChildStatus;
use rlock::keeper::{Environment, KeeperEvent, StartFailure};

use crate::rig::{Rig, alive, signal, stop};

pub(crate) const TESTS: &[crate::Test] = named![
    every_exit_code_comes_through,
    every_fatal_signal_comes_through,
    the_command_has_exactly_the_given_descriptors,
    the_keeper_holds_nothing_of_the_command,
    the_environment_is_exact,
    mask_and_dispositions_are_those_at_entry,
    only_the_keeper_gets_real_time_priority,
    the_command_stays_in_the_group,
    stops_and_continues_are_reported,
    an_orphaned_group_is_not_stopped,
    job_control_stops_the_command,
    signals_from_the_terminal_are_recognised,
    a_script_without_an_interpreter_line_runs,
    a_failed_start_is_reported,
    a_missing_program_forks_no_keeper,
    it_works_with_closed_streams,
    it_works_with_few_descriptors,
    it_works_as_pid_1 => "needs user namespaces",
    a_foreign_proc_is_refused => "needs user namespaces",
    done_leaves_the_background_alone,
    signals_are_read_with_their_sender,
    the_parent_can_die_of_any_signal,
];

fn ending_of(rig: Rig, command: &[&str]) -> ChildStatus {
    rig.run(command).0.ending()
}

fn every_exit_code_comes_through() {
    for code in 0..=255 {
        assert_eq!(ending_of(Rig::new(), &["sh", "-c", &format!("exit {code}")]), ChildStatus::Code(code));
    }
}

fn every_fatal_signal_comes_through() {
    for number in [1, 2, 3, 6, 9, 10, 11, 13, 14, 15, 34, 64] {
        let (mut parent, first) = Rig::new().run(&["sleep", "1000"]);
        signal(first, number);
        assert_eq!(parent.ending(), ChildStatus::Signal(number));
    }
}

/// The descriptors in the output of `ls -l /proc/PID/fd`, with their targets.
fn descriptors(listing: &str) -> BTreeSet<(u32, String)> {
    let lines = listing.lines().filter_map(|line| {
        let (number, target) = line.rsplit_once(" -> ")?;
        Some((number.rsplit_once(' ')?.1.parse().unwrap(), target.to_owned()))
    });
    // `ls` itself opened the one for the directory.
    lines.filter(|(_, target)| !(target.starts_with("/proc/") && target.ends_with("/fd"))).collect()
}

fn the_command_has_exactly_the_given_descriptors() {
    let list = ["ls", "-l", "/proc/self/fd"];
    let directly = ["sh", "-c", r#"exec "$0" "$@" 2>stderr 7<>seven"#];
    let rig = Rig::new().through(&["sh", "-c", r#"exec "$0" "$@" 2>stderr 7<>seven 8>report"#]).taking("8");
    let stdout = File::create(rig.path().join("directly")).unwrap();
    let mut command = Command::new(directly[0]);
    command.args(&directly[1..]).args(list).current_dir(rig.path()).stdin(Stdio::null()).stdout(stdout);
    assert!(command.status().unwrap().success());

    let (mut parent, _) = rig.run(&list);
    assert_eq!(parent.ending(), ChildStatus::Code(0));
    let read = |name: &str| fs::read_to_string(parent.path().join(name)).unwrap().replace("directly", "stdout");
    let expected = descriptors(&read("directly"));
    let given = descriptors(&read("stdout"));
    assert!(expected.iter().any(|(number, target)| *number == 7 && target.ends_with("/seven")), "{expected:?}");
    assert_eq!(given, expected);
    assert_eq!(parent.lines_of("report", 1), ["taken"], "the parent has the one that it took");
}

fn the_keeper_holds_nothing_of_the_command() {
    let rig = Rig::new().through(&["sh", "-c", r#"exec "$0" "$@" 7<>seven"#]);
    let (parent, _) = rig.run(&["sleep", "1000"]);
    parent.await_idle_keeper();
    let mut held = parent.held_by_the_keeper();
    held.retain(|target| target != "/dev/null");
    held.sort();
    assert_eq!(held.len(), 4, "{held:?}");
    assert_eq!(held[..2], ["anon_inode:[signalfd]"; 2], "its own and the witness's");
    assert!(held[2].starts_with("pipe:") && held[3].starts_with("socket:"), "{held:?}");
}

fn the_environment_is_exact() {
    let rig = Rig::new().through(&["env", "-i", "PATH=/usr/bin:/bin", "A=1 2\n3", "RLOCK_KEY=outer", "RLOCK_TOKEN=7"]);
    let mut parent = rig.start(&["env", "-0"]);
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let set = vec![pair("RLOCK_KEY", "inner\nschlüssel"), pair("RLOCK_CLAIM", "")];
    parent.spawn_with(&Environment { set, unset: vec!["RLOCK_TOKEN".into(), "NEVER_SET".into()] });
    assert_eq!(parent.ending(), ChildStatus::Code(0));
    let given = fs::read_to_string(parent.path().join("stdout")).unwrap();
    let mut given: Vec<_> = given.split_terminator('\0').collect();
    given.sort_unstable();
    assert_eq!(given, ["A=1 2\n3", "PATH=/usr/bin:/bin", "RLOCK_CLAIM=", "RLOCK_KEY=inner\nschlüssel"]);
}

fn mask_and_dispositions_are_those_at_entry() {
    let show = ["grep", "-E", "^Sig(Blk|Ign)", "/proc/self/status"];
    let ways: [&[&str]; 3] = [
        &["env"],
        &["env", "--ignore-signal=PIPE", "--ignore-signal=HUP", "--block-signal=USR1", "--block-signal=TSTP"],
        &["env", "--ignore-signal=CHLD", "--ignore-signal=CONT", "--ignore-signal=INT", "--ignore-signal=TERM"],
    ];
    for way in ways {
        let direct = kit::isolated(way[0]).args(&way[1..]).args(show).output().unwrap().stdout;
        let (mut parent, _) = Rig::new().through(way).run(&show);
        assert_eq!(parent.ending(), ChildStatus::Code(0));
        assert_eq!(parent.lines_of("stdout", 2).join("\n") + "\n", String::from_utf8(direct).unwrap(), "{way:?}");
    }
}

/// A process's nice value, real-time priority and scheduling policy.
fn scheduling(stat: &str) -> Vec<&str> {
    let fields: Vec<_> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    [19, 40, 41].map(|number| fields[number - 3].trim_end()).to_vec()
}

fn only_the_keeper_gets_real_time_priority() {
    let may_change = Command::new("chrt").args(["-r", "1", "true"]).output().unwrap().status.success();
    let may = may_change && fs::read_to_string("/proc/self/status").unwrap().contains("Seccomp:\t0");
    let ways: [&[&str]; 4] = [&["env"], &["nice", "-n", "5"], &["chrt", "-b", "0"], &["chrt", "-f", "7"]];
    for way in &ways[..if may_change { 4 } else { 3 }] {
        let show = ["sh", "-c", "cat /proc/$$/stat; exec sleep 1000"];
        let direct = kit::isolated(way[0]).args(&way[1..]).args(["cat", "/proc/self/stat"]).output().unwrap().stdout;
        let direct = String::from_utf8(direct).unwrap();
        let (parent, _) = Rig::new().through(way).run(&show);
        assert_eq!(scheduling(&parent.lines_of("stdout", 1)[0]), scheduling(&direct), "{way:?}");
        let keeper = fs::read_to_string(format!("/proc/{}/stat", parent.keeper)).unwrap();
        match (may, way[0], way[1..].first()) {
            (_, "chrt", Some(&"-f")) => assert_eq!(scheduling(&keeper)[1..], ["7", "1"], "{way:?}"),
            (true, ..) => assert_eq!(scheduling(&keeper)[1..], ["1", "2"], "{way:?}"),
            (false, ..) => assert_eq!(scheduling(&keeper), scheduling(&direct), "{way:?}"),
        }
    }
}

fn the_command_stays_in_the_group() {
    let (parent, first) = Rig::new().through(&["setsid", "-w"]).run(&["sleep", "1000"]);
    let leader = nix::unistd::getpgid(Some(first)).unwrap();
    assert_eq!(getsid(Some(first)), Ok(leader), "the session is setsid's");
    assert_ne!(leader, first);
    promptly("the keeper leaves", || getpgid(Some(parent.keeper)) == Ok(parent.keeper));
    assert_eq!(getsid(Some(parent.keeper)), Ok(parent.keeper));
}

fn stops_and_continues_are_reported() {
    let (mut parent, first) = Rig::new().run(&["sleep", "1000"]);
    for _ in 0..3 {
        stop(first);
        assert_eq!(parent.event(), KeeperEvent::Stopped { signal: libc::SIGSTOP });
        signal(first, libc::SIGCONT);
        assert_eq!(parent.event(), KeeperEvent::Continued);
    }
    signal(first, libc::SIGTERM);
    assert_eq!(parent.ending(), ChildStatus::Signal(libc::SIGTERM));
    assert_eq!(crate::rig::state(first), Some('Z'), "the zombie reserves its pid");
    parent.send("done");
    assert_eq!(parent.end(), 0);
    promptly("its pid is free", || crate::rig::state(first).is_none());
}

/// Writes a line for each USR1.
const WORKER: &str = "trap 'echo ran >>ran' USR1; echo ready >>ran; while :; do sleep 0.01; done";

fn an_orphaned_group_is_not_stopped() {
    // Nothing could resume the group, so the kernel discards the signal, as it does without rlock.
    let (parent, first) = Rig::new().through(&["setsid", "-w"]).run(&["sh", "-c", WORKER]);
    parent.lines_of("ran", 1);
    parent.await_idle_keeper();
    signal(first, libc::SIGTSTP);
    signal(first, libc::SIGUSR1);
    assert_eq!(parent.lines_of("ran", 2)[1], "ran");
}

fn job_control_stops_the_command() {
    let rig = Rig::new().through(&["bash", "-c", r#"set -m; "$0" "$@" & wait"#]);
    let (mut parent, first) = rig.run(&["sh", "-c", WORKER]);
    parent.lines_of("ran", 1);
    parent.await_idle_keeper();
    signal(first, libc::SIGTSTP);
    assert_eq!(parent.event(), KeeperEvent::Stopped { signal: libc::SIGTSTP });
}

fn signals_from_the_terminal_are_recognised() {
    let rig = Rig::new()
        .through(&["bash", "-c", r#"SHELL=$BASH exec script -qefc "exec ${*@Q}" /dev/null"#, "bash"])
        .typing();
    write_script(&rig, "#!/bin/sh\ntrap 'echo INT >>got' INT; echo ready >>got; while :; do sleep 0.01; done\n");
    let (mut parent, first) = rig.run(&["./script"]);
    parent.lines_of("got", 1);
    parent.await_idle_keeper();
    parent.type_in(b"\x03");
    assert_eq!(parent.line(), "received 2 from the kernel for all");
    assert_eq!(parent.lines_of("got", 2)[1], "INT");
    // The terminal hangs up: only the session leader gets the signal.
    signal(parent.pid(), libc::SIGKILL);
    assert_eq!(parent.line(), "received 1 from the kernel for us");
    signal(first, libc::SIGINT);
    parent.lines_of("got", 3);
}

fn write_script(rig: &Rig, text: &str) {
    let path = rig.path().join("script");
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
}

fn a_script_without_an_interpreter_line_runs() {
    let rig = Rig::new();
    write_script(&rig, "exit $(($# + 40))\n");
    assert_eq!(ending_of(rig, &["./script", "a", "b c"]), ChildStatus::Code(42));
}

fn a_failed_start_is_reported() {
    for (text, errno) in [("#!/proc/no/such/interpreter\n", libc::ENOENT), ("#!/etc/passwd\n", libc::EACCES)] {
        let rig = Rig::new();
        write_script(&rig, text);
        let mut parent = rig.start(&["./script"]);
        assert_eq!(parent.spawn_with(&Environment::default()), KeeperEvent::NotStarted(StartFailure::Os(errno)));
        parent.send("done");
        assert_eq!(parent.end(), 0);
        promptly("the keeper exits", || !alive(parent.keeper));
    }
}

fn a_missing_program_forks_no_keeper() {
    let mut parent = Rig::new().through(&["env", "PATH=/proc/no/such"]).start(&["pg_dmp"]);
    assert!(parent.hello.starts_with("error 127 `pg_dmp` was not found in PATH=/proc/no/such"), "{}", parent.hello);
    assert_eq!(parent.end(), 127);
    let mut parent = Rig::new().start(&["/etc"]);
    assert!(parent.hello.starts_with("error 126 "), "{}", parent.hello);
    assert_eq!(parent.end(), 126);
}

fn it_works_with_closed_streams() {
    let rig = Rig::new().through(&["sh", "-c", r#"exec "$0" "$@" <&- >&- 2>&-"#]);
    let (mut parent, _) = rig.run(&["sh", "-c", "ls -l /proc/$$/fd | cat >fds; exit 5"]);
    assert_eq!(parent.ending(), ChildStatus::Code(5));
    let null = |number| (number, "/dev/null".to_owned());
    let listing = fs::read_to_string(parent.path().join("fds")).unwrap();
    let shell: Vec<_> = descriptors(&listing).into_iter().filter(|(number, _)| *number < 3).collect();
    assert_eq!(shell, [null(0), null(1), null(2)]);
}

fn it_works_with_few_descriptors() {
    let rig = Rig::new().through(&["sh", "-c", r#"ulimit -n 16; exec "$0" "$@""#]);
    let (mut parent, _) = rig.run(&["sh", "-c", "sleep 1000 & sleep 1000 & kill -9 $$"]);
    assert_eq!(parent.ending(), ChildStatus::Signal(9));
    assert_eq!(parent.kill_tree(5000), []);
    assert_eq!(parent.processes().len(), 2, "the parent and the keeper");
}

fn it_works_as_pid_1() {
    let rig = Rig::new().through(&["unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc"]);
    let (mut parent, first) = rig.run(&["sh", "-c", "sleep 1000 & setsid sleep 1000 & kill -15 $$"]);
    assert!(parent.keeper.as_raw() < 10 && first.as_raw() < 10, "small numbers: a namespace of its own");
    assert_eq!(parent.ending(), ChildStatus::Signal(libc::SIGTERM));
    assert_eq!(parent.kill_tree(5000), []);
    parent.send(&format!("die {}", libc::SIGTERM));
    assert_eq!(parent.end(), 99, "PID 1 survives its own signal and exits instead");
}

fn a_foreign_proc_is_refused() {
    let mut parent = Rig::new().through(&["unshare", "--user", "--map-root-user", "--pid", "--fork"]).start(&["true"]);
    assert!(parent.hello.starts_with("error 71 /proc "), "{}", parent.hello);
    assert_eq!(parent.end(), 71);
}

fn done_leaves_the_background_alone() {
    let (mut parent, _) = Rig::new().run(&["sh", "-c", "sleep 1000 & echo $! >pid; exit 3"]);
    assert_eq!(parent.ending(), ChildStatus::Code(3));
    let background = parent.pids_of("pid", 1)[0];
    // The command reaches a stopped keeper too.
    stop(parent.keeper);
    parent.send("done");
    assert_eq!(parent.end(), 0);
    promptly("the keeper exits", || !alive(parent.keeper));
    assert!(alive(background));
}

fn signals_are_read_with_their_sender() {
    let (mut parent, _) = Rig::new().through(&["env", "--ignore-signal=HUP"]).run(&["sleep", "1000"]);
    let own = std::process::id();
    for number in [libc::SIGHUP, libc::SIGUSR1, libc::SIGTERM, libc::SIGHUP, libc::SIGSEGV, 40] {
        signal(parent.pid(), number);
        if number != libc::SIGHUP {
            assert_eq!(parent.line(), format!("received {number} from {own} for us"), "ignored signals stay so");
        }
    }
}

fn the_parent_can_die_of_any_signal() {
    for number in [1, 2, 6, 9, 11, 15, 40] {
        let mut parent = Rig::new().start(&["true"]);
        parent.send(&format!("die {number}"));
        assert_eq!(parent.end(), -number);
        promptly("the keeper exits", || !alive(parent.keeper));
    }
}
