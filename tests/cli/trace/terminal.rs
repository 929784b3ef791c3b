//! `run -v` at a terminal, and commands that change the terminal's modes.

use super::{Local, assert_steps, steps};
use crate::cli::support::tmux::{Terminal, raw};

#[test]
#[ignore = "needs Redis and tmux"]
fn verbose_tells_the_story_on_redis() {
    let fixture = kit::Fixture::single();
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run -v --key job:backup --ttl 6s -- sleep 5"#);
    terminal.shows("job:backup: released");
    let story = [
        "; config /dev/null",
        "store redis://",
        "connected to 127.0.0.1:",
        "job:backup: acquired for 6s, token ",
        "started sleep, pid ",
        "job:backup: renewed for 6s",
        "sleep exited with 0",
        "job:backup: released",
    ];
    assert_steps(&terminal.screen(), &story);
}

#[test]
fn verbose_traces_only_a_run_in_the_foreground() {
    let fixture = Local::new();
    fixture.write("config", "verbose = true");
    for (line, is_traced) in [
        (r#""$R" run -v -k job true"#, true),
        (r#""$R" run -v --skip -k job true"#, true),
        (r#""$R" run -v -q -k job true"#, false),
        (r#""$R" run --config config -k job true"#, false),
        (r#""$R" run -v -k job true 2>&1 | cat"#, false),
        (r#"set -m; "$R" run -v -k job true & wait"#, false),
        (r#""$R" inspect -v --json job; true"#, false),
    ] {
        let output = raw(&fixture, line, 0);
        assert_eq!(!steps(&output).is_empty(), is_traced, "{line}: {output}");
    }
}

/// Changes the terminal's modes as an editor does, and has rlock trace a signal meanwhile. Ends each phase on a `go`.
const EDITOR: &str = r#"trap 'echo > got' USR1; read x < go; stty -icanon -echo
    /bin/kill -USR1 "$(cat rlock)"; until [ -e got ]; do sleep 0.05; done; sleep 1; echo editing
    read x < go2; stty icanon echo; read x < go3"#;

/// Whether the process is in the foreground process group of its terminal.
fn is_in_foreground(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<_> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    let (group, foreground_group) = (fields[2], fields[5]);
    group == foreground_group
}

#[test]
#[ignore = "needs tmux"]
fn the_trace_waits_for_an_editor() {
    for ending in ["", "& fg"] {
        let fixture = Local::new();
        fixture.write("editor", EDITOR);
        for name in ["go", "go2", "go3", "fg"] {
            fixture.fifo(name);
        }
        let terminal = Terminal::open(&fixture);
        let ending = ending.replace("fg", "read x < fg; fg");
        terminal.line(&format!(r#"sh -c 'echo $$ > rlock; exec "$R" run --trace -k job sh editor' {ending}"#));
        terminal.shows("started sh");
        if !ending.is_empty() {
            fixture.write("fg", "x\n");
        }
        // In the background, a change of the modes would suspend the editor.
        let rlock = fixture.written("rlock");
        kit::until("rlock is in the foreground", || is_in_foreground(&rlock));
        fixture.go();
        terminal.shows("editing");
        assert!(!terminal.screen().contains("got SIGUSR1"), "{}", terminal.screen());

        fixture.write("go2", "x\n");
        terminal.shows("got SIGUSR1");
        fixture.write("go3", "x\n");
        terminal.shows("job: released");
    }
}

#[test]
fn modes_that_stay_changed_lose_no_line() {
    let output = raw(&Local::new(), r#""$R" run -v -k job stty -echo"#, 0);
    assert_steps(&output, &["started stty", "stty exited with 0", "job: released"]);
}

#[test]
#[ignore = "needs tmux"]
fn in_the_background_it_prints_beside_the_prompt() {
    let fixture = Local::new();
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run --trace -k job --ttl 6s sleep 600"#);
    terminal.shows("started sleep");
    terminal.key("C-z");
    terminal.shows("suspending rlock with SIGTSTP");
    terminal.shows("Stopped");
    terminal.line("bg; clear; echo prompt$?");
    terminal.shows("prompt0");
    terminal.shows("job: renewed for 6s");
}
