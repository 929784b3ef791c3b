//! `list` on a server with many keys.

use std::os::unix::process::CommandExt as _;

use kit::{Calls as _, PATIENCE};
use nix::sys::signal::Signal;
use rlock::claim::AcquireRequest;
use rlock::clock::BootInstant;

use super::Fixture;
use crate::cli::support::tmux::{Terminal, raw};

/// A server with a million unrelated keys.
fn many() -> Fixture {
    let fixture = Fixture::new();
    for part in 0..4 {
        let fill = "for n = 1, 250000 do redis.call('SET', KEYS[1] .. ':' .. n, '') end";
        fixture.redis::<()>(&["EVAL", fill, "1", &format!("{{job}}{part}")]);
    }
    fixture
}

#[test]
#[ignore = "needs Redis"]
fn a_long_search_shows_progress_only_on_a_terminal() {
    let fixture = many();
    let _holder = fixture.holder("job", &["--", "sleep", "1000"]);
    let text = raw(&fixture, r#"exec "$R" list"#, 0);
    let (progress, table) = text.rsplit_once("\x1b[J\r").expect("a line that is wiped");
    // A cluster is searched node by node, so its total is unknown.
    let counted = if fixture.url().contains("+cluster") { "0 keys, found " } else { " of 100000" };
    assert!(progress.contains(counted), "{progress:?}");
    assert!(table.starts_with("KEY  ") && table.contains("\njob  ") && !table.contains('\x1b'), "{table:?}");
    assert!(!raw(&fixture, r#"TERM=dumb exec "$R" list"#, 0).contains("searched"));
    let done = fixture.rlock(["list", "job*"]).done().code(0);
    assert!(done.stderr.is_empty() && done.stdout.contains("\njob  "), "{done:?}");
}

#[test]
#[ignore = "needs tmux"]
fn ctrl_c_ends_a_long_search_at_once_and_erases_its_progress() {
    let fixture = many();
    let terminal = Terminal::open(&fixture);
    // A shell leaves its loop only if the child dies of the signal, not for an exit code.
    terminal.line(r#"for i in 1 2; do "$R" list; echo again; done"#);
    terminal.shows("rlock: searched ");
    terminal.key("C-c");
    terminal.line("echo rc=$?");
    terminal.shows("rc=130");
    let all = terminal.scrollback();
    assert!(!all.contains("searched") && !all.lines().any(|line| line == "again"), "{all}");
}

#[test]
#[ignore = "needs Redis"]
fn a_reader_that_has_seen_enough_ends_a_list_quietly() {
    let fixture = Fixture::new();
    let (mut store, _) = kit::open(&fixture.url());
    // More than a pipe holds.
    for number in 0..300 {
        let request = AcquireRequest { ttl_ms: 600_000, ..kit::acquire_request(number, false) };
        store.send_acquire(&kit::key(&format!("{number:0500}")), &request, BootInstant::now() + PATIENCE).unwrap();
    }
    for line in [r#""$R" list | head -1"#, r#""$R" list --json | head -1 | cut -c 1-6"#] {
        let done = fixture.through("bash", &["-c", &format!("{line}; echo ${{PIPESTATUS[0]}}")]).done().code(0);
        let lines: Vec<_> = done.stdout.lines().collect();
        assert!(lines.len() == 2 && matches!(lines[1], "0" | "141") && done.stderr.is_empty(), "{done:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_search_without_a_terminal_dies_of_its_signals() {
    let fixture = many();
    let mut list = fixture.rlock(["list"]);
    list.0.process_group(0);
    let list = list.start();
    list.signal(Signal::SIGINT);
    let done = list.done().died(Signal::SIGINT);
    assert!(done.stdout.is_empty() && done.stderr.is_empty(), "{done:?}");
}
