//! Job control, the keyboard's signals and pagers on a real terminal.

use std::fs;
use std::time::Duration;

use kit::{LOGS_SIGNALS, TestStore, dies, is_alive, send, state, until};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;

use super::Fixture;
use crate::cli::support::tmux::Terminal;

fn parent_of(pid: &str) -> String {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit(')').next().unwrap().split_whitespace().nth(1).unwrap().to_owned()
}

/// Starts [`LOGS_SIGNALS`] from the shell, to exit with 5. Returns its pid and rlock's.
fn logger(terminal: &Terminal<impl TestStore>, args: &str) -> (String, String) {
    let fixture = terminal.fixture;
    fixture.write("logger", format!("{LOGS_SIGNALS} exit 5;"));
    terminal.line(&format!(r#""$R" run -k job {args} -- perl logger"#));
    (fixture.written("pid"), parent_of(&fixture.written("keeper")))
}

fn end(terminal: &Terminal<impl TestStore>, code: u8) {
    terminal.fixture.write("stop", "");
    terminal.line("echo rc=$?");
    terminal.shows(&format!("rc={code}"));
    assert!(!terminal.fixture.is_held("job"));
}

#[test]
#[ignore = "needs tmux"]
fn ctrl_c_reaches_the_command_once_and_kills_nobody() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    let (_, rlock) = logger(&terminal, "--kill-after 100ms");
    terminal.key("C-c");
    terminal.wrote("got", &["INT"]);
    // rlock reads signals in numeric order: once it has forwarded USR1, it has handled INT.
    send(&rlock, Signal::SIGUSR1);
    terminal.wrote("got", &["INT", "USR1"]);
    end(&terminal, 5);
}

#[test]
#[ignore = "needs tmux"]
fn ctrl_c_kills_a_command_without_a_handler_and_rlock_too() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    // A shell leaves its loop only if the child dies of the signal, not for an exit code.
    terminal.line(r#"for i in 1 2; do "$R" run -k job -- sh -c 'echo $$ > pid; exec sleep 100'; echo again; done"#);
    let pid = fixture.written("pid");
    terminal.key("C-c");
    dies(&pid);
    terminal.line("echo rc=$?");
    terminal.shows("rc=130");
    assert!(!terminal.screen().lines().any(|line| line == "again"), "{}", terminal.screen());
}

#[test]
#[ignore = "needs tmux"]
fn a_stopped_job_resumes_within_its_lease() {
    let fixture = Fixture::on_server();
    let terminal = Terminal::open(&fixture);
    let (pid, rlock) = logger(&terminal, "--ttl 15s");
    terminal.key("C-z");
    terminal.shows("[1]+  Stopped");
    let line = terminal.screen();
    assert!(line.contains("rlock: `job`: suspended, so the lock is not being renewed; resume within "), "{line}");
    assert_eq!((state(&pid), state(&rlock)), (Some('T'), Some('T')));
    let before = fixture.held("job").until_ms;
    terminal.line("fg");
    terminal.wrote("got", &["CONT"]);
    send(&rlock, Signal::SIGUSR1);
    terminal.wrote("got", &["CONT", "USR1"]);
    until("it is renewed", || fixture.held("job").until_ms > before);
    end(&terminal, 5);
}

#[test]
#[ignore = "needs tmux"]
fn the_time_to_resume_ends_before_the_first_signal() {
    // The first signal comes a third of the ttl before KILL, and so long before the lease ends.
    let fixture = Fixture::on_server();
    let terminal = Terminal::open(&fixture);
    logger(&terminal, "--ttl 9s --kill-after 3s");
    let pressed = BootInstant::now();
    terminal.key("C-z");

    let line = terminal.shows(", or the command will be stopped");
    let (_, rest) = line.split_once("resume within ").expect(&line);
    let promised = humantime::parse_duration(rest.split(',').next().unwrap()).expect(&line);
    until("the command gets TERM", || fixture.lines("got").contains(&"TERM".into()));
    let passed = BootInstant::now().since(pressed);
    assert!(passed >= promised && promised < Duration::from_secs(6), "{passed:?}: {line}");
}

#[test]
#[ignore = "needs tmux"]
fn a_suspended_run_says_what_its_on_lost_will_do() {
    for (on_lost, then) in [("warn", "the command will go on without it"), ("pause", "another run may take it")] {
        let fixture = Fixture::on_server();
        let terminal = Terminal::open(&fixture);
        logger(&terminal, &format!("--on-lost {on_lost}"));
        terminal.key("C-z");
        let line = terminal.shows("resume within ");
        assert!(line.contains(then), "{line}");
        terminal.line("fg");
        terminal.wrote("got", &["CONT"]);
        end(&terminal, 5);
    }
}

#[test]
#[ignore = "needs tmux"]
fn a_job_that_stays_stopped_is_ended_before_its_lease_and_fg_shows_79() {
    let fixture = Fixture::on_server();
    let terminal = Terminal::open(&fixture);
    let (pid, rlock) = logger(&terminal, "--ttl 6s");
    terminal.key("C-z");
    terminal.shows("[1]+  Stopped");
    until("the command is dead", || {
        let alive = is_alive(&pid);
        let held = fixture.is_held("job");
        assert!(held || !alive || !is_alive(&pid), "the key is free while the command lives");
        !alive
    });
    // The command got the signal, and was resumed so that it could handle it.
    assert!(fixture.lines("got").contains(&"TERM".into()), "{:?}", fixture.lines("got"));
    fixture.freed("job");
    assert_eq!(state(&rlock), Some('T'));
    terminal.line("fg; echo rc=$?");
    terminal.shows("rc=79");
    let line = terminal.shows("rlock: `job`: the lease is lost: not renewed in time");
    assert!(line.contains("stopping the command"), "{line}");
}

#[test]
#[ignore = "needs tmux"]
fn the_command_reads_the_terminal_and_stops_in_the_background_until_fg() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    fixture.write("reader", "echo $$ > pid; read -r x; echo \"$x\" > read; exit 4");
    terminal.line(r#""$R" run -k job --ttl 60s -- sh reader"#);
    fixture.written("pid");
    terminal.line("typed");
    assert_eq!(fixture.written("read"), "typed");
    fs::remove_file(fixture.path("read")).unwrap();
    fs::remove_file(fixture.path("pid")).unwrap();
    terminal.line(r#""$R" run -k job --ttl 60s -- sh reader & wait"#);
    let pid = fixture.written("pid");
    terminal.shows("rlock: `job`: suspended");
    // rlock says so before it stops, and `fg` resumes only a job that the shell has seen stop.
    terminal.shows("Stopped");
    terminal.line("fg; echo rc=$?");
    // Input typed while the shell is still in raw mode would not end in a newline.
    until("the command resumes", || state(&pid) != Some('T'));
    terminal.line("again");
    assert_eq!(fixture.written("read"), "again");
    terminal.shows("rc=4");
}

#[test]
#[ignore = "needs tmux"]
fn a_pager_beside_it_keeps_the_terminal() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run -k job -- seq -f 'row %g' 1 100 | less; echo rc=${PIPESTATUS[0]}"#);
    terminal.shows("row 2");
    fixture.freed("job");
    terminal.key("G");
    terminal.shows("row 100");
    terminal.key("q");
    terminal.shows("rc=0");
}

#[test]
#[ignore = "needs tmux"]
fn a_full_screen_program_stops_and_resumes() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    let rows: Vec<_> = (1..=300).map(|n| format!("row {n}")).collect();
    fixture.write("rows", rows.join("\n"));
    terminal.line(r#""$R" run -k job --ttl 60s -- less rows"#);
    terminal.shows("row 1");
    terminal.key("C-z");
    terminal.shows("[1]+  Stopped");
    terminal.line("fg; echo rc=$?");
    terminal.shows("row 2");
    terminal.key("G");
    terminal.shows("row 300");
    assert!(fixture.is_held("job"));
    terminal.key("q");
    terminal.shows("rc=0");
}

#[test]
#[ignore = "needs tmux"]
fn a_hang_up_ends_the_command_and_frees_the_key() {
    let script = "trap 'echo HUP >> got; exit' HUP; echo $$ > pid; while :; do sleep 0.01; done";
    for leader in [false, true] {
        let fixture = Fixture::new();
        fixture.write("script", script);
        let terminal = if leader {
            Terminal::running(&fixture, r#"exec "$R" run -k job -- bash script"#)
        } else {
            let terminal = Terminal::open(&fixture);
            terminal.line(r#""$R" run -k job -- bash script"#);
            terminal
        };
        let pid = fixture.written("pid");
        drop(terminal);
        dies(&pid);
        fixture.freed("job");
        assert!(fixture.lines("got").contains(&"HUP".into()), "{:?}", fixture.lines("got"));
    }
}

#[test]
#[ignore = "needs tmux"]
fn a_wait_ends_on_ctrl_c_and_survives_ctrl_z() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    let holder = fixture.holder("job", &["--", "sh", "-c", "while ! [ -e go ]; do sleep 0.01; done"]);
    terminal.line(r#""$R" run -k job -- touch wrong"#);
    fixture.waiting("job", 1);
    terminal.key("C-c");
    fixture.waiting("job", 0);
    terminal.line("echo rc=$?");
    terminal.shows("rc=130");
    terminal.line(r#""$R" run -k job -- echo it runs"#);
    fixture.waiting("job", 1);
    terminal.key("C-z");
    terminal.shows("rlock: waiting for `job`: suspended; ");
    terminal.shows("[1]+  Stopped");
    fixture.go();
    holder.done().code(0);
    let ran = || terminal.screen().lines().any(|line| line == "it runs");
    assert!(!ran());
    terminal.line("fg; echo rc=$?");
    terminal.shows("rc=0");
    assert!(ran());
    assert!(!fixture.path("wrong").exists());
}

#[test]
#[ignore = "needs tmux"]
fn a_resize_reaches_the_command_once() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    let (_, rlock) = logger(&terminal, "");
    terminal.resize(60, 20);
    terminal.wrote("got", &["WINCH"]);
    send(&rlock, Signal::SIGUSR1);
    terminal.wrote("got", &["WINCH", "USR1"]);
    end(&terminal, 5);
}

#[test]
#[ignore = "needs tmux"]
fn a_job_in_the_background_runs_and_is_waited_for() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run -k job -- sh -c 'echo ran; exit 3' & wait $!; echo rc=$?"#);
    terminal.shows("rc=3");
    assert!(terminal.screen().lines().any(|line| line == "ran"), "{}", terminal.screen());
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs tmux"]
fn a_script_with_job_control_runs_it_in_foreground_and_background() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    // With job control each command has its own group, and the foreground one gets the terminal.
    let script = "set -m; \"$R\" run -k job -- sh -c 'exit 4' & wait $!; echo first=$?; \
        \"$R\" run -k job -- sh -c 'read -r x; echo got $x; exit 5'; echo second=$?; \
        \"$R\" run -k job -- sleep 100 & kill -TERM %%; wait $!; echo third=$?; \
        \"$R\" run -k job -- sh -c 'echo $$ > pid; exec sleep 100'; echo again";
    fixture.write("script", script);
    terminal.line("bash script; echo rc=$?");
    terminal.shows("first=4");
    terminal.line("typed");
    terminal.shows("got typed");
    terminal.shows("second=5");
    terminal.shows("third=143");
    fixture.written("pid");
    // A script aborts only if its child dies of the signal, not for an exit code.
    terminal.key("C-c");
    terminal.shows("rc=130");
    assert!(!terminal.screen().contains("again"), "{}", terminal.screen());
    assert!(!fixture.is_held("job"));
}

/// Takes over the terminal like an editor, and prints a marker.
const DRAWS: &str =
    "stty raw -echo; printf '\\033[?1049h\\033[2J\\033[?25l\\033[?1000h\\033[?2004h\\033[3;5Hfull screen';";

/// The terminal's flags: alternate screen, visible cursor, mouse reporting.
fn flags(terminal: &Terminal<impl TestStore>) -> String {
    let shown = terminal.tmux(&["display-message", "-p", "#{alternate_on} #{cursor_flag} #{mouse_any_flag}"]);
    shown.stdout.trim_end().to_owned()
}

/// Whether a command finds the terminal in canonical mode with echo.
fn is_sane(terminal: &Terminal<impl TestStore>) -> bool {
    terminal.line("stty -a > modes; echo >> modes");
    let modes = until("stty has written", || {
        let lines = terminal.fixture.lines("modes");
        (lines.last()?.is_empty()).then(|| lines.join(" "))
    });
    let modes: Vec<_> = modes.split_whitespace().collect();
    ["icanon", "echo", "icrnl"].iter().all(|mode| modes.contains(mode))
}

#[test]
#[ignore = "needs tmux"]
fn after_a_kill_the_terminal_is_restored_and_the_message_is_visible() {
    for (args, code, line) in [
        ("", 79, "rlock: `job`: the lease is lost: "),
        ("--max-runtime 1s", 124, "rlock: `job`: stopping the command after 1s (--max-runtime)"),
    ] {
        let fixture = Fixture::new();
        let terminal = Terminal::open(&fixture);
        terminal.line("echo before");
        fixture.write("draws", format!("trap '' TERM; {DRAWS} echo $$ > pid; sleep 100"));
        terminal.line(&format!(r#""$R" run -k job --kill-after 200ms {args} -- sh draws; echo rc=$?"#));
        fixture.written("pid");
        if code == 79 {
            terminal.shows("full screen");
            assert_eq!(flags(&terminal), "1 0 1");
            // Run from outside the terminal; --now would show the same there.
            fixture.rlock(["force-release", "job", "--yes"]).done().code(0);
        }
        terminal.shows(&format!("rc={code}"));
        terminal.shows(line);
        terminal.shows("before");
        assert!(!terminal.screen().contains("full screen"), "{}", terminal.screen());
        assert_eq!(flags(&terminal), "0 1 0");
        assert!(is_sane(&terminal), "{:?}", fixture.lines("modes"));
    }
}

#[test]
#[ignore = "needs tmux"]
fn terminal_settings_survive_a_normal_exit() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run -k job -- stty -echo; stty -a > modes; echo >> modes"#);
    until("stty has written", || fixture.lines("modes").last()?.is_empty().then_some(()));
    assert!(fixture.lines("modes").iter().any(|line| line.contains("-echo ")), "{:?}", fixture.lines("modes"));
}

#[test]
#[ignore = "needs tmux"]
fn a_background_job_leaves_the_foreground_programs_terminal_alone() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run -k job -- sleep 100 &"#);
    let holder = fixture.held("job").id;
    let line = format!("{DRAWS} echo > up; until [ -e go ]; do sleep 0.01; done; stty -a > at; echo >> at");
    fixture.write("draws", line);
    terminal.line("sh draws");
    fixture.written("up");
    fixture.rlock(["force-release", "job", "--yes"]).done().code(0);
    until("it is gone", || fixture.inspect("job").holders.iter().all(|held| held.id != holder));
    terminal.shows("the lease is lost");
    assert_eq!(flags(&terminal), "1 0 1");
    fixture.go();
    until("stty has written", || fixture.lines("at").last()?.is_empty().then_some(()));
    assert!(fixture.lines("at").iter().any(|line| line.contains("-icanon ")), "{:?}", fixture.lines("at"));
}

#[test]
#[ignore = "needs tmux"]
fn the_shell_sees_why_a_background_job_stopped() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    for (line, state) in
        [("read -r x; echo got $x", "(tty input)"), ("stty tostop; echo said; read -r x", "(tty output)")]
    {
        terminal.line(&format!(r#""$R" run -k job --ttl 60s -- sh -c '{line}' & wait; jobs -l"#));
        terminal.shows(&format!(" Stopped {state} "));
        terminal.line("fg; echo rc=$?");
        terminal.line("typed");
        terminal.shows("rc=0");
        assert!(!fixture.is_held("job"));
        terminal.line("clear");
    }
}
