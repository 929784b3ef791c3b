//! A stop names the programs that it ends outside the command's session.

use kit::{Done, is_alive};
use nix::sys::signal::Signal;

use super::Fixture;

/// `serve NAME` starts a daemon of that name, and returns once it runs. `idle` says that all is ready, and waits.
const FUNCTIONS: &str = r#"serve() {
    ln -sf "$(command -v perl)" $1
    setsid ./$1 -e 'sleep 600' > /dev/null 2>&1 &
    until [ "$(cat /proc/$!/comm)" = $1 ]; do sleep 0.01; done
    echo $! >> pids
}
idle() { echo yes > ready; sleep 600 & wait; }"#;

/// Runs `line` under these `options`, and sends rlock TERM or else revokes its lock. All daemons must die.
fn stopped(options: &[&str], line: &str, by_term: bool) -> Done {
    let fixture = Fixture::new();
    fixture.write("script", format!("{FUNCTIONS}\n{line}"));
    let run = fixture.run("job", &[&["--skip"], options, &["sh", "script"]].concat()).env("R", kit::binary()).start();
    fixture.written("ready");
    if by_term {
        run.signal(Signal::SIGTERM);
    } else {
        fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    }
    let done = run.done();
    assert!(!fixture.lines("pids").iter().any(|pid| is_alive(pid)));
    done
}

/// The list of each line that names services.
fn named(done: &Done) -> Vec<&str> {
    done.stderr
        .lines()
        .filter_map(|line| Some(line.split_once("the stop included ")?.1.split_once(", which")?.0))
        .collect()
}

#[test]
fn a_service_is_named_once_however_the_run_is_stopped() {
    for (options, by_term) in [(&[][..], true), (&[], false), (&["--on-lost=kill"], false)] {
        assert_eq!(
            named(&stopped(options, "serve redis-server; serve redis-server; idle", by_term)),
            ["`redis-server`"],
            "{options:?}"
        );
    }
}

#[test]
fn an_overrun_names_a_service_but_an_ordinary_end_spares_it_in_silence() {
    let fixture = Fixture::new();
    let run =
        |options: &str, then: &str| fixture.run("job", &[options, "-c", &format!("{FUNCTIONS}; serve nginx; {then}")]);
    run("-q", "").done().is(0, "");
    kit::send(&fixture.written("pids"), Signal::SIGKILL);
    // A busy machine may not have started the service by then.
    kit::mostly("it is named", || named(&run("--max-runtime=1s", "idle").done()) == ["`nginx`"]);
}

#[test]
fn a_service_that_the_commands_trap_restarts_is_named() {
    for by_term in [true, false] {
        assert_eq!(named(&stopped(&["--kill-after=3s"], "trap 'serve nginx; exit' TERM; idle", by_term)), ["`nginx`"]);
    }
}

#[test]
fn at_most_five_services_are_named() {
    let done = stopped(&[], "for name in a b c d e f g; do serve $name; done; idle", false);
    assert_eq!(named(&done), ["`a`, `b`, `c`, `d`, `e` and others"]);
}

#[test]
fn neither_the_command_nor_a_helper_of_a_nested_run_is_named() {
    let nested = r#"exec 9< /dev/null; "$R" hold -k held 9
        "$R" run -k inner --keep-stderr -c 'echo yes > ready; sleep 600'"#;
    for options in [&[][..], &["setsid"]] {
        assert_eq!(named(&stopped(options, nested, false)), [""; 0]);
    }
}

#[test]
fn a_program_on_a_terminal_of_its_own_is_no_service() {
    // Like sudo, script(1) starts a session with a terminal. The second command outlives that terminal.
    for command in ["sleep 600", r#"trap "" HUP TERM; sleep 600"#] {
        let line = format!("serve nginx; script -qec 'echo yes > ready; {command}; true' /dev/null");
        assert_eq!(named(&stopped(&["--kill-after=0.5"], &line, false)), ["`nginx`"], "{command}");
    }
}
