//! What the command inherits: descriptors, environment, signal dispositions.

use nix::sys::signal::Signal;

use super::Fixture;

#[test]
fn the_command_has_the_descriptors_that_rlock_was_given_and_no_more() {
    let fixture = Fixture::new();
    let listed = |command: &str| {
        let line = format!("exec 5</dev/null 9>/dev/null; exec {command} ls /proc/self/fd");
        fixture.through("bash", &["-c", &line]).done().code(0).stdout
    };
    let given = listed("");
    assert!(given.contains("5\n") && given.contains("9\n"), "{given}");
    assert_eq!(listed("\"$R\" run -k job --"), given);
}

#[test]
fn stdin_is_the_commands() {
    let fixture = Fixture::new();
    fixture.write("in", "to the command\n");
    let input = std::fs::File::open(fixture.path("in")).unwrap();
    fixture.run("job", &["--", "cat"]).stdin(input).done().is(0, "to the command\n");
}

#[test]
fn the_environment_is_as_given_plus_three() {
    let fixture = Fixture::new();
    let mut run = fixture.run("job:a b", &["--", "env"]);
    run.0.env_clear().env("PATH", kit::search_path()).env("RLOCK_URL", fixture.url());
    run.0.env("RLOCK_TOKEN", "an outer one").env("RLOCK_CONFIG", "/dev/null").env("EMPTY", "");
    let done = run.done().code(0);
    let mut names: Vec<_> = done.stdout.lines().filter_map(|line| line.split_once('=')).map(|(name, _)| name).collect();
    names.sort_unstable();
    let mut wanted = vec!["EMPTY", "PATH", "RLOCK_CLAIM", "RLOCK_CONFIG", "RLOCK_KEY", "RLOCK_TOKEN", "RLOCK_URL"];
    // And those of the store's own client.
    match fixture.url().split(':').next() {
        Some("etcd") => wanted.extend(["ETCD_LOCK_KEY", "ETCD_LOCK_REV"]),
        Some("consul") => wanted.push("CONSUL_LOCK_HELD"),
        _ => {}
    }
    wanted.sort_unstable();
    assert_eq!(names, wanted);
    let value = |name: &str| done.stdout.lines().find_map(|line| line.strip_prefix(&format!("{name}="))).unwrap();
    assert_eq!(value("RLOCK_KEY"), "job:a b");
    // A token that rlock keeps itself starts from the clock; the others are the server's count of writes.
    let floor = if fixture.features().remembers { 1_000_000_000_000_000 } else { 0 };
    assert!(value("RLOCK_TOKEN").parse::<u64>().unwrap() > floor);
    let (id, key) = value("RLOCK_CLAIM").split_once('@').unwrap();
    assert_eq!((id.len(), key), (32, "job:a%20b"));
}

#[test]
fn the_sockets_and_the_watchdog_of_systemd_go_to_the_command() {
    let fixture = Fixture::new();
    let shown = |pid: &str| {
        let command = "sh -c 'echo $((LISTEN_PID == $$)) $((WATCHDOG_PID == $$)) ${LISTEN_PIDFDID-none} $LISTEN_FDS'";
        let variables = format!("LISTEN_PID={pid} WATCHDOG_PID={pid} LISTEN_PIDFDID=7 LISTEN_FDS=1");
        fixture.through("sh", &["-c", &format!("exec env {variables} \"$R\" run -k job -- {command}")]).done()
    };
    shown("$$").is(0, "1 1 none 1\n");
    // They were not for rlock either.
    shown("1").is(0, "0 0 7 1\n");
}

#[test]
fn a_hang_up_that_was_ignored_at_entry_stays_ignored() {
    let fixture = Fixture::new();
    let line = "echo $$ > pid; while ! [ -e stop ]; do sleep 0.01; done; grep -E 'Sig(Ign|Blk)' /proc/self/status";
    let run = fixture.run("job", &["--", "sh", "-c", line]).under(&["nohup"]).start();
    fixture.written("pid");
    run.signal(Signal::SIGHUP);
    fixture.write("stop", "");
    let done = run.done().code(0);
    // The command ignores the signals that we ignore, plus SIGHUP.
    let own = std::fs::read_to_string("/proc/self/status").unwrap();
    let mask = |text: &str, name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        u64::from_str_radix(line.trim(), 16).unwrap()
    };
    assert_eq!(mask(&done.stdout, "SigBlk:"), 0, "{done:?}");
    // The C library ignores two signals of its own (32 and 33) in what std spawns; SIGPIPE is ignored in a test.
    let ours = |bits: u64| bits & !(0b11 << 31) & !(1 << 12);
    assert_eq!(ours(mask(&done.stdout, "SigIgn:")), ours(mask(&own, "SigIgn:")) | 1, "{done:?}");
}

#[test]
fn an_empty_environment_is_enough() {
    let fixture = Fixture::new();
    // Cron's environment, then an empty one.
    for given in ["HOME=/ LOGNAME=root SHELL=/bin/sh PATH=/usr/bin:/bin", ""] {
        let line = format!(
            "exec env -i {given} \"$R\" --recovery-grace 0 --url \"$RLOCK_URL\" run -k job -- sh -c 'echo ran; exit 3'"
        );
        let done = fixture.through("sh", &["-c", &line]).done().code(3);
        assert_eq!((done.stdout.as_str(), done.stderr.as_str()), ("ran\n", ""), "{given}");
    }
}

#[test]
fn signals_are_forwarded_in_a_session_without_a_terminal() {
    let fixture = Fixture::new();
    let line = "trap 'echo TERM > got; exit 6' TERM; echo $$ > pid; while :; do sleep 0.01; done";
    let run = fixture.run("job", &["--", "sh", "-c", line]).under(&["setsid", "-w"]).start();
    fixture.written("pid");
    run.signal(Signal::SIGTERM);
    assert_eq!(fixture.written("got"), "TERM");
    run.done().code(6);
}

kit::core_tests![the_environment_is_as_given_plus_three];
