//! What a wait shows on a terminal.

use kit::{PATIENCE, Running, TestStore, until, within};

use super::Fixture;
use crate::cli::support::tmux::{Terminal, raw};

/// Holds `key` until `go` exists.
fn holder(fixture: &Fixture, key: &str) -> Running {
    fixture.holder(key, &["--", "sh", "-c", "while ! [ -e go ]; do sleep 0.01; done"])
}

/// Lets the holder and the waiter finish, and asserts that none of `words` remains, even in the scrollback.
fn ends_without(words: &[&str], terminal: &Terminal<impl TestStore>, holder: Running) {
    terminal.fixture.go();
    terminal.shows("rc=0");
    let all = terminal.scrollback();
    for word in words {
        assert!(!all.contains(word), "{word:?} is left in\n{all}");
    }
    holder.done().code(0);
}

/// Words of the status line.
const WORDS: &[&str] = &["waiting", "held by", "position", "limit"];

#[test]
#[ignore = "needs tmux"]
fn a_wait_shows_one_line_that_is_gone_when_the_command_runs() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    let holder = holder(&fixture, "job");
    terminal.line(r#""$R" run -k job -- echo it runs; echo rc=$?"#);
    let line = terminal.shows(": held by ");
    for word in ["`job`", "s for ", "(sh) for ", "(--wait sets a limit)"] {
        assert!(line.contains(word), "{word:?} in {line}");
    }
    assert_eq!(line.contains(", position 1"), fixture.features().ordered, "{line}");
    // The line is updated in place.
    until("the line changes", || terminal.shows(": held by ") != line);
    assert_eq!(terminal.screen().matches("rlock:").count(), 1, "{}", terminal.screen());
    ends_without(WORDS, &terminal, holder);
    assert!(terminal.screen().contains("\nit runs\nrc=0"), "{}", terminal.screen());
}

#[test]
#[ignore = "needs tmux"]
fn a_wait_stays_one_line_across_resizes() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    // Wide characters, and one that is shown escaped. It also gets a warning, between the rows and the live line.
    let key = "鍵\u{202e}備份".repeat(8);
    let holder = holder(&fixture, &key);
    // The rows above must stay intact. (tmux scrolls the top rows out of reach when a lower line wraps.)
    let line = format!(r#"clear; seq -f 'row %g' 20; "$R" run -k '{key}' -- echo it runs; echo rc=$?"#);
    fixture.write("wait", line);
    terminal.line("PS1=; . ./wait");
    let line = terminal.shows(": held by ");
    assert!(line.contains(r"`鍵\u{202e}備份鍵"), "{line}");
    for width in [20, 97, 40, 61, 20, 140, 180, 33] {
        terminal.resize(width, 50);
        let mut screen = String::new();
        let found = within(PATIENCE, || {
            screen = terminal.scrollback();
            let lines: Vec<_> = screen.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
            let [above @ .., warning, last] = &lines[..] else { return None };
            let columns = rlock::text::columns(last);
            let full = usize::from(width);
            let fits = columns <= full && (full >= 80 || columns + 1 >= full);
            // Truncation spares the key first, and then the holder's name and holding time.
            let fits = fits && (full < 80 || last.contains("備份") && last.contains(": held by "));
            let fits = fits && (full < 140 || last.contains("(sh) for "));
            let is_whole = above.iter().zip(1..).all(|(line, at)| *line == format!("row {at}")) && above.len() == 20;
            (is_whole && warning.ends_with("it is used as it is") && last.starts_with("rlock: waiting") && fits)
                .then_some(())
        });
        assert!(found.is_some(), "not one line of {width} columns:\n{screen}");
    }
    terminal.resize(180, 50);
    ends_without(WORDS, &terminal, holder);
}

#[test]
#[ignore = "needs tmux"]
fn a_background_wait_prints_plain_lines_and_leaves_the_prompt_alone() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    let holder = holder(&fixture, "job");
    terminal.line(r#""$R" run -k job -- echo it runs &"#);
    terminal.shows("s so far");
    assert!(!terminal.screen().contains(": held by "), "{}", terminal.screen());
    // In the foreground it becomes a status line.
    terminal.line("fg; echo rc=$?");
    terminal.shows(": held by ");
    ends_without(&[": held by "], &terminal, holder);
}

#[test]
#[ignore = "needs tmux"]
fn a_narrow_terminal_shows_the_key() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    terminal.resize(100, 50);
    let key = "deploy:production:eu-west-1:payments";
    let holder = holder(&fixture, key);
    terminal.line(&format!(r#""$R" run -k {key} true; echo rc=$?"#));
    let line = terminal.shows(": held by ");
    assert!(line.contains(&format!("`{key}`")), "{line}");
    ends_without(WORDS, &terminal, holder);
}

#[test]
#[ignore = "slow: takes 14 s"]
fn output_follows_term_and_no_color() {
    let fixture = Fixture::new();
    let _holder = holder(&fixture, "job");
    let wipe = "\x1b[J\r";
    let colour = "\x1b[33mrlock:\x1b[0m ";
    let no_wrap = "\x1b[?7l";
    let wait = |setting: &str, options: &str| {
        let line = format!(r#"{setting} exec "$R" run -k job -w 1900ms {options} -- true"#);
        raw(&fixture, &line, 75)
    };
    let text = wait("TERM=xterm", "");
    for part in [wipe, colour, no_wrap, "held by ", "gave up after 1.9s"] {
        assert!(text.contains(part), "{part:?} in {text:?}");
    }
    // Nothing of the live line is left before the last line.
    assert!(text.contains(&format!("{wipe}{colour}not run: `job` is held by ")), "{text:?}");
    let text = wait("TERM=xterm NO_COLOR=1", "");
    assert!(text.contains(wipe) && text.contains("\x1b[?7lrlock: waiting") && !text.contains("\x1b[3"), "{text:?}");
    let text = wait("TERM=xterm NO_COLOR=", "");
    assert!(text.contains(colour), "{text:?}");
    for setting in ["TERM=dumb", "TERM=", "unset TERM;"] {
        let text = wait(setting, "");
        let lines: Vec<_> = text.lines().collect();
        assert!(
            lines.len() == 2 && lines[0].starts_with("rlock: waiting 1") && lines[0].contains(": `job` is held by "),
            "{setting} {text:?}"
        );
        assert!(!text.contains('\x1b') && lines[1].contains("gave up after"), "{setting} {text:?}");
    }
    assert_eq!(wait("TERM=xterm", "-qq"), "");
}
