//! A shell on a real terminal, which tmux draws.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use kit::{Cmd, Done, Fixture, PATIENCE, TestStore, until, within};

/// A shell on its own terminal, in which `"$R"` is rlock on the fixture's store.
pub(crate) struct Terminal<'a, P> {
    pub(crate) fixture: &'a Fixture<P>,
    socket: PathBuf,
}

impl<'a, P: TestStore> Terminal<'a, P> {
    pub(crate) fn open(fixture: &'a Fixture<P>) -> Self {
        Self::running(fixture, "exec bash --norc --noprofile")
    }

    /// Runs `line` instead of an interactive shell.
    pub(crate) fn running(fixture: &'a Fixture<P>, line: &str) -> Self {
        let terminal = Self { fixture, socket: fixture.path("tmux") };
        terminal
            .command(&["-f", "/dev/null", "new-session", "-d", "-x", "180", "-y", "50", line])
            .env("TERM", "screen")
            .done()
            .code(0);
        terminal
    }

    fn command(&self, args: &[&str]) -> Cmd {
        let mut tmux = self.fixture.through("tmux", &["-S"]);
        tmux.0.arg(&self.socket).args(args);
        tmux
    }

    #[track_caller]
    pub(crate) fn tmux(&self, args: &[&str]) -> Done {
        self.command(args).done()
    }

    #[track_caller]
    pub(crate) fn key(&self, key: &str) {
        self.tmux(&["send-keys", key]).code(0);
    }

    #[track_caller]
    pub(crate) fn line(&self, text: &str) {
        self.text(text);
        self.key("Enter");
    }

    #[track_caller]
    pub(crate) fn text(&self, text: &str) {
        self.tmux(&["send-keys", "-l", text]).code(0);
    }

    pub(crate) fn screen(&self) -> String {
        self.tmux(&["capture-pane", "-p", "-J"]).stdout
    }

    /// The screen and its scrollback.
    pub(crate) fn scrollback(&self) -> String {
        self.tmux(&["capture-pane", "-p", "-J", "-S", "-"]).stdout
    }

    #[track_caller]
    pub(crate) fn resize(&self, columns: u16, lines: u16) {
        let columns = columns.to_string();
        let lines = lines.to_string();
        self.tmux(&["resize-window", "-x", &columns, "-y", &lines]).code(0);
        // tmux holds back a resize that closely follows another.
        let device = self.tmux(&["display-message", "-p", "#{pane_tty}"]).stdout;
        let size = || self.fixture.through("stty", &["-F", device.trim(), "size"]).done().stdout;
        until("the terminal has its new width", || size().ends_with(&format!(" {columns}\n")));
    }

    /// Waits for a screen line that contains `text`, and returns it.
    #[track_caller]
    pub(crate) fn shows(&self, text: &str) -> String {
        let mut screen = String::new();
        let found = within(PATIENCE, || {
            screen = self.screen();
            screen.lines().find(|line| line.contains(text)).map(str::to_owned)
        });
        found.unwrap_or_else(|| panic!("never shown: {text:?} on\n{screen}"))
    }

    /// Waits until `name` has enough lines, and asserts that they equal `lines`.
    #[track_caller]
    pub(crate) fn wrote(&self, name: &str, lines: &[&str]) {
        until(&format!("{name} has {lines:?}"), || self.fixture.lines(name).len() >= lines.len());
        assert_eq!(self.fixture.lines(name), lines);
    }
}

/// The raw terminal output of a shell line, which must exit with `code`; `"$R"` is rlock.
#[track_caller]
pub(crate) fn raw<P: TestStore>(fixture: &Fixture<P>, line: &str, code: i32) -> String {
    let script = fixture.through("script", &["-qec", line, "typescript"]);
    script.env("SHELL", "/bin/sh").env("TERM", "xterm").done().code(code);
    let text = std::fs::read(fixture.path("typescript")).unwrap();
    let text = String::from_utf8_lossy(&text).into_owned();
    let (_, text) = text.split_once("]\n").expect("script's own first line");
    text.rsplit_once("\nScript done").expect("its last").0.to_owned()
}

impl<P> Drop for Terminal<'_, P> {
    fn drop(&mut self) {
        let mut tmux = Command::new("timeout");
        let _ = tmux.args(["60", "tmux", "-S"]).arg(&self.socket).arg("kill-server").stderr(Stdio::null()).status();
    }
}
