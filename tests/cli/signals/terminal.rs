//! Job control, the keyboard's signals and pagers on a real terminal.

use std::fs;

use kit::{Place, dies, is_alive, send, state, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::support::tmux::Terminal;

/// Writes its pid, logs signals, and exits with 5 once `stop` exists. Perl, because a shell merges two signals that
/// arrive in quick succession.
const LOGGER: &str = r#"
    sub note { my ($name, $text) = @_; open my $file, ">>", $name or die; print $file "$text\n"; }
    for my $signal (qw(INT TERM HUP USR1 CONT WINCH)) { $SIG{$signal} = sub { note("got", $signal) }; }
    note("keeper", getppid);
    note("pid", $$);
    select undef, undef, undef, 0.01 until -e "stop";
    exit 5;"#;

fn parent_of(pid: &str) -> String {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit(')').next().unwrap().split_whitespace().nth(1).unwrap().to_owned()
}

/// Starts [`LOGGER`] from the shell; returns its pid and rlock's.
fn logger(terminal: &Terminal<impl Place>, args: &str) -> (String, String) {
    let stage = terminal.stage;
    stage.write("logger", LOGGER);
    terminal.line(&format!("$R run -k job {args} -- perl logger"));
    (stage.written("pid"), parent_of(&stage.written("keeper")))
}

fn end(terminal: &Terminal<impl Place>, code: u8) {
    terminal.stage.write("stop", "");
    terminal.line("echo rc=$?");
    terminal.shows(&format!("rc={code}"));
    assert!(!terminal.stage.is_held("job"));
}

#[test]
fn ctrl_c_reaches_the_command_once_and_kills_nobody() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    let (_, rlock) = logger(&terminal, "--kill-after 100ms");
    terminal.key("C-c");
    terminal.wrote("got", &["INT"]);
    // rlock reads signals in numeric order: once it has forwarded USR1, it has handled INT.
    send(&rlock, Signal::SIGUSR1);
    terminal.wrote("got", &["INT", "USR1"]);
    end(&terminal, 5);
}

#[test]
fn ctrl_c_kills_a_command_without_a_handler_and_rlock_too() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    // A shell leaves its loop only if the child dies of the signal, not for an exit code.
    terminal.line("for i in 1 2; do $R run -k job -- sh -c 'echo $$ > pid; exec sleep 100'; echo again; done");
    let pid = stage.written("pid");
    terminal.key("C-c");
    dies(&pid);
    terminal.line("echo rc=$?");
    terminal.shows("rc=130");
    assert!(!terminal.screen().lines().any(|line| line == "again"), "{}", terminal.screen());
}

#[test]
fn a_stopped_job_resumes_within_its_lease() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    let (pid, rlock) = logger(&terminal, "--ttl 15s");
    terminal.key("C-z");
    terminal.shows("[1]+  Stopped");
    let line = terminal.screen();
    assert!(line.contains("rlock: `job`: stopped; the lease ends in "), "{line}");
    assert_eq!((state(&pid), state(&rlock)), (Some('T'), Some('T')));
    let before = stage.held("job").until_ms;
    terminal.line("fg");
    terminal.wrote("got", &["CONT"]);
    send(&rlock, Signal::SIGUSR1);
    terminal.wrote("got", &["CONT", "USR1"]);
    until("it is renewed", || stage.held("job").until_ms > before);
    end(&terminal, 5);
}

#[test]
fn a_job_that_stays_stopped_is_ended_before_its_lease_and_fg_shows_79() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    let (pid, rlock) = logger(&terminal, "--ttl 2s");
    terminal.key("C-z");
    terminal.shows("[1]+  Stopped");
    until("the command is dead", || {
        let alive = is_alive(&pid);
        let held = stage.is_held("job");
        assert!(held || !alive || !is_alive(&pid), "the key is free while the command lives");
        !alive
    });
    // The command got the signal, and was resumed so that it could handle it.
    assert!(stage.lines("got").contains(&"TERM".into()), "{:?}", stage.lines("got"));
    stage.freed("job");
    assert_eq!(state(&rlock), Some('T'));
    terminal.line("fg; echo rc=$?");
    terminal.shows("rc=79");
    let line = terminal.shows("rlock: `job`: the lease is lost: not renewed in time");
    assert!(line.contains("the command is stopped"), "{line}");
}

#[test]
fn the_command_reads_the_terminal_and_stops_in_the_background_until_fg() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    stage.write("reader", "echo $$ > pid; read -r x; echo \"$x\" > read; exit 4");
    terminal.line("$R run -k job --ttl 60s -- sh reader");
    stage.written("pid");
    terminal.line("typed");
    assert_eq!(stage.written("read"), "typed");
    fs::remove_file(stage.path("read")).unwrap();
    fs::remove_file(stage.path("pid")).unwrap();
    terminal.line("$R run -k job --ttl 60s -- sh reader &");
    let pid = stage.written("pid");
    terminal.shows("rlock: `job`: stopped; the lease ends in ");
    terminal.line("fg; echo rc=$?");
    // Input typed while the shell is still in raw mode would not end in a newline.
    until("the command resumes", || state(&pid) != Some('T'));
    terminal.line("again");
    assert_eq!(stage.written("read"), "again");
    terminal.shows("rc=4");
}

#[test]
fn a_pager_beside_it_keeps_the_terminal() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    terminal.line("$R run -k job -- seq -f 'row %g' 1 100 | less; echo rc=${PIPESTATUS[0]}");
    terminal.shows("row 2");
    stage.freed("job");
    terminal.key("G");
    terminal.shows("row 100");
    terminal.key("q");
    terminal.shows("rc=0");
}

#[test]
fn a_full_screen_program_stops_and_resumes() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    let rows: Vec<_> = (1..=300).map(|n| format!("row {n}")).collect();
    stage.write("rows", rows.join("\n"));
    terminal.line("$R run -k job --ttl 60s -- less rows");
    terminal.shows("row 1");
    terminal.key("C-z");
    terminal.shows("[1]+  Stopped");
    terminal.line("fg; echo rc=$?");
    terminal.shows("row 2");
    terminal.key("G");
    terminal.shows("row 300");
    assert!(stage.is_held("job"));
    terminal.key("q");
    terminal.shows("rc=0");
}

#[test]
fn a_hang_up_ends_the_command_and_frees_the_key() {
    let script = "trap 'echo HUP >> got; exit' HUP; echo $$ > pid; while :; do sleep 0.01; done";
    for leader in [false, true] {
        let stage = Fixture::new();
        stage.write("script", script);
        let terminal = if leader {
            Terminal::running(&stage, "exec $R run -k job -- bash script")
        } else {
            let terminal = Terminal::open(&stage);
            terminal.line("$R run -k job -- bash script");
            terminal
        };
        let pid = stage.written("pid");
        drop(terminal);
        dies(&pid);
        stage.freed("job");
        assert!(stage.lines("got").contains(&"HUP".into()), "{:?}", stage.lines("got"));
    }
}

#[test]
fn a_wait_ends_on_ctrl_c_and_survives_ctrl_z() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    let holder = stage.holder("job", &["--", "sh", "-c", "while ! [ -e go ]; do sleep 0.01; done"]);
    terminal.line("$R run -k job -- touch wrong");
    stage.waiting("job", 1);
    terminal.key("C-c");
    stage.waiting("job", 0);
    terminal.line("echo rc=$?");
    terminal.shows("rc=130");
    terminal.line("$R run -k job -- echo it runs");
    stage.waiting("job", 1);
    terminal.key("C-z");
    terminal.shows("rlock: waiting for `job`: stopped; ");
    terminal.shows("[1]+  Stopped");
    stage.go();
    holder.done().code(0);
    let ran = || terminal.screen().lines().any(|line| line == "it runs");
    assert!(!ran());
    terminal.line("fg; echo rc=$?");
    terminal.shows("rc=0");
    assert!(ran());
    assert!(!stage.path("wrong").exists());
}

#[test]
fn a_resize_reaches_the_command_once() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    let (_, rlock) = logger(&terminal, "");
    terminal.resize(60, 20);
    terminal.wrote("got", &["WINCH"]);
    send(&rlock, Signal::SIGUSR1);
    terminal.wrote("got", &["WINCH", "USR1"]);
    end(&terminal, 5);
}

#[test]
fn a_job_in_the_background_runs_and_is_waited_for() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    terminal.line("$R run -k job -- sh -c 'echo ran; exit 3' & wait $!; echo rc=$?");
    terminal.shows("rc=3");
    assert!(terminal.screen().lines().any(|line| line == "ran"), "{}", terminal.screen());
    assert!(!stage.is_held("job"));
}

#[test]
fn a_script_with_job_control_runs_it_in_foreground_and_background() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    // With job control each command has its own group, and the foreground one gets the terminal.
    let script = "set -m; $R run -k job -- sh -c 'exit 4' & wait $!; echo first=$?; \
        $R run -k job -- sh -c 'read -r x; echo got $x; exit 5'; echo second=$?; \
        $R run -k job -- sleep 100 & kill -TERM %%; wait $!; echo third=$?; \
        $R run -k job -- sh -c 'echo $$ > pid; exec sleep 100'; echo again";
    stage.write("script", script);
    terminal.line("bash script; echo rc=$?");
    terminal.shows("first=4");
    terminal.line("typed");
    terminal.shows("got typed");
    terminal.shows("second=5");
    terminal.shows("third=143");
    stage.written("pid");
    // A script aborts only if its child dies of the signal, not for an exit code.
    terminal.key("C-c");
    terminal.shows("rc=130");
    assert!(!terminal.screen().contains("again"), "{}", terminal.screen());
    assert!(!stage.is_held("job"));
}

/// Takes over the terminal like an editor, and prints a marker.
const DRAWS: &str =
    "stty raw -echo; printf '\\033[?1049h\\033[2J\\033[?25l\\033[?1000h\\033[?2004h\\033[3;5Hfull screen';";

/// The terminal's flags: alternate screen, visible cursor, mouse reporting.
fn flags(terminal: &Terminal<impl Place>) -> String {
    let shown = terminal.tmux(&["display-message", "-p", "#{alternate_on} #{cursor_flag} #{mouse_any_flag}"]);
    String::from_utf8({ shown }.output().unwrap().stdout).unwrap().trim_end().to_owned()
}

/// Whether a command finds the terminal in canonical mode with echo.
fn is_sane(terminal: &Terminal<impl Place>) -> bool {
    terminal.line("stty -a > modes; echo >> modes");
    let modes = until("stty has written", || {
        let lines = terminal.stage.lines("modes");
        (lines.last()?.is_empty()).then(|| lines.join(" "))
    });
    let modes: Vec<_> = modes.split_whitespace().collect();
    ["icanon", "echo", "icrnl"].iter().all(|mode| modes.contains(mode))
}

#[test]
fn after_a_kill_the_terminal_is_restored_and_the_message_is_visible() {
    for (args, code, line) in [
        ("", 79, "rlock: `job`: the lease is lost: "),
        ("--max-runtime 1s", 124, "rlock: `job`: the command has run for 1s (--max-runtime)"),
    ] {
        let stage = Fixture::new();
        let terminal = Terminal::open(&stage);
        terminal.line("echo before");
        stage.write("draws", format!("trap '' TERM; {DRAWS} echo $$ > pid; sleep 100"));
        terminal.line(&format!("$R run -k job --kill-after 200ms {args} -- sh draws; echo rc=$?"));
        stage.written("pid");
        if code == 79 {
            terminal.shows("full screen");
            assert_eq!(flags(&terminal), "1 0 1");
            // Run from outside the terminal; --now would show the same there.
            stage.rlock(["force-release", "job", "--yes"]).done().code(0);
        }
        terminal.shows(&format!("rc={code}"));
        terminal.shows(line);
        terminal.shows("before");
        assert!(!terminal.screen().contains("full screen"), "{}", terminal.screen());
        assert_eq!(flags(&terminal), "0 1 0");
        assert!(is_sane(&terminal), "{:?}", stage.lines("modes"));
    }
}

#[test]
fn terminal_settings_survive_a_normal_exit() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    terminal.line("$R run -k job -- stty -echo; stty -a > modes; echo >> modes");
    until("stty has written", || stage.lines("modes").last()?.is_empty().then_some(()));
    assert!(stage.lines("modes").iter().any(|line| line.contains("-echo ")), "{:?}", stage.lines("modes"));
}

#[test]
fn a_background_job_leaves_the_foreground_programs_terminal_alone() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    terminal.line("$R run -k job -- sleep 100 &");
    let holder = stage.held("job").id;
    let line = format!("{DRAWS} echo > up; until [ -e go ]; do sleep 0.01; done; stty -a > at; echo >> at");
    stage.write("draws", line);
    terminal.line("sh draws");
    stage.written("up");
    stage.rlock(["force-release", "job", "--yes"]).done().code(0);
    until("it is gone", || stage.look("job").holders.iter().all(|held| held.id != holder));
    terminal.shows("the lease is lost");
    assert_eq!(flags(&terminal), "1 0 1");
    stage.go();
    until("stty has written", || stage.lines("at").last()?.is_empty().then_some(()));
    assert!(stage.lines("at").iter().any(|line| line.contains("-icanon ")), "{:?}", stage.lines("at"));
}

#[test]
fn the_shell_sees_why_a_background_job_stopped() {
    let stage = Fixture::new();
    let terminal = Terminal::open(&stage);
    for (line, state) in
        [("read -r x; echo got $x", "(tty input)"), ("stty tostop; echo said; read -r x", "(tty output)")]
    {
        terminal.line(&format!("$R run -k job --ttl 60s -- sh -c '{line}' & wait; jobs -l"));
        terminal.shows(&format!(" Stopped {state} "));
        terminal.line("fg; echo rc=$?");
        terminal.line("typed");
        terminal.shows("rc=0");
        assert!(!stage.is_held("job"));
        terminal.line("clear");
    }
}
