//! The logger's thread: draws notices, the progress line and the trace, and holds them back for a full-screen command.

use std::io::{IsTerminal as _, Stderr, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use crate::file::output::Blocking;
use crate::report::terminal::{StderrModes, Terminal, has_escapes};
use crate::text::{escape, fitted};
use crate::trace;

/// How often the terminal's modes are checked while they hold the trace back.
const CHECK_MODES_EVERY: Duration = Duration::from_millis(100);

pub(super) enum WriterMessage {
    Line(String),
    Live(String),
    Flush(Sender<()>),
    Hold,
    Resume(Option<Terminal>),
    /// Print the next line of the trace.
    Trace,
}

impl WriterMessage {
    pub(super) fn is_notice(&self) -> bool {
        matches!(self, Self::Line(_) | Self::Live(_))
    }
}

/// Whether stderr is a terminal known to understand escape sequences.
pub(super) fn has_terminal() -> bool {
    std::io::stderr().is_terminal() && has_escapes()
}

fn has_colour() -> bool {
    has_terminal() && std::env::var_os("NO_COLOR").is_none_or(|no| no.is_empty())
}

fn columns() -> usize {
    terminal_size::terminal_size_of(std::io::stderr()).map_or(80, |(width, _)| usize::from(width.0))
}

const PREFIX: &str = "rlock: ";

/// Clears the line, then the screen below, starting from the second column: some terminals save the screen to the
/// scrollback if it is cleared from the top left corner.
const WIPE: &str = "\r\x1b[K\x1b[C\x1b[J\r";

/// Writes messages, and remembers whether the screen shows a progress line that must be erased first.
pub(super) struct LineWriter<W> {
    to: W,
    columns: fn() -> usize,
    has_colour: bool,
    is_live: bool,
    /// The lines held back since [`WriterMessage::Hold`].
    held: Option<Vec<String>>,
    /// How many lines of the trace are due, but held back.
    due: usize,
    /// The terminal's modes before the command. While they are changed, the trace is held back.
    modes: Option<StderrModes>,
}

impl LineWriter<Blocking<Stderr>> {
    pub(super) fn on_stderr() -> Self {
        Self::new(Blocking(std::io::stderr()), columns, has_colour())
    }
}

impl<W: Write> LineWriter<W> {
    fn new(to: W, columns: fn() -> usize, has_colour: bool) -> Self {
        Self { to, columns, has_colour, is_live: false, held: None, due: 0, modes: None }
    }

    /// Performs the `jobs` until their channel closes, and counts each written notice off `pending`. `modes` is a
    /// snapshot from before the command, if the trace is on.
    pub(super) fn serve(mut self, jobs: &Receiver<WriterMessage>, pending: &AtomicUsize, modes: Option<StderrModes>) {
        self.modes = modes;
        loop {
            match jobs.recv_timeout(if self.due > 0 { CHECK_MODES_EVERY } else { Duration::MAX }) {
                Ok(job) => {
                    let count = usize::from(job.is_notice());
                    self.perform(job);
                    pending.fetch_sub(count, Ordering::Relaxed);
                }
                Err(RecvTimeoutError::Timeout) => self.print_trace(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    pub(super) fn perform(&mut self, job: WriterMessage) {
        match job {
            WriterMessage::Trace => {
                self.due += 1;
                self.print_trace();
            }
            WriterMessage::Hold => self.held = Some(Vec::new()),
            WriterMessage::Resume(terminal) => {
                if let Some(terminal) = terminal {
                    terminal.restore();
                }
                let held = self.held.take();
                self.modes = None;
                self.print_trace();
                held.into_iter().flatten().for_each(|line| self.line(&line));
            }
            WriterMessage::Line(line) => match &mut self.held {
                Some(held) => held.push(line),
                None => self.line(&line),
            },
            WriterMessage::Live(line) => self.live(&line),
            WriterMessage::Flush(done) => {
                self.clear();
                // Ignore a failed send: the thread that waits for this flush may have timed out.
                let _ = done.send(());
            }
        }
    }

    /// Prints the lines of the trace that are due, unless a full-screen command has the terminal.
    fn print_trace(&mut self) {
        while self.due > 0 && self.held.is_none() && !self.modes.as_ref().is_some_and(StderrModes::are_changed) {
            self.due -= 1;
            trace::take().into_iter().flatten().for_each(|line| self.trace_line(&line));
        }
    }

    /// Prints a line of the trace. It has no colour, so that `--keep-stderr` knows it whichever terminal it has passed.
    pub(super) fn trace_line(&mut self, line: &str) {
        self.write(&format!("{PREFIX}{line}\n"));
        self.is_live = false;
    }

    fn line(&mut self, line: &str) {
        let line = self.painted(&(PREFIX.to_owned() + &escape(line)));
        self.write(&format!("{line}\n"));
        self.is_live = false;
    }

    /// Redraws the progress line, and returns the cursor to its start, so that any rows wrapped by a resize lie below
    /// the cursor. Auto-wrap is off in case the terminal measures widths differently.
    fn live(&mut self, line: &str) {
        let line = self.painted(&fitted(&(PREFIX.to_owned() + &escape(line)), (self.columns)()));
        self.write(&format!("\x1b[?7l{line}\x1b[?7h\r"));
        self.is_live = true;
    }

    fn clear(&mut self) {
        if self.is_live {
            self.write("");
            self.is_live = false;
        }
    }

    /// Colours the prefix to set it apart from the command's output.
    fn painted(&self, line: &str) -> String {
        match line.strip_prefix(PREFIX) {
            Some(line) if self.has_colour => format!("\x1b[33m{}\x1b[0m {line}", PREFIX.trim_end()),
            _ => line.to_owned(),
        }
    }

    fn write(&mut self, text: &str) {
        let wipe = if self.is_live { WIPE } else { "" };
        // One write, so that lines of several processes do not mix. A failure has nowhere to be reported.
        let _ = self.to.write_all(format!("{wipe}{text}").as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line_writer(columns: fn() -> usize, has_colour: bool) -> LineWriter<Vec<u8>> {
        LineWriter::new(Vec::new(), columns, has_colour)
    }

    fn text(lines: LineWriter<Vec<u8>>) -> String {
        String::from_utf8(lines.to).unwrap()
    }

    #[test]
    fn a_live_line_is_replaced_by_the_next_line() {
        let mut lines = line_writer(|| 80, false);
        lines.line("a");
        lines.live("b\n");
        lines.live("c");
        lines.line("d");
        lines.live("e");
        lines.clear();
        lines.clear();
        let off = "\x1b[?7l";
        let on = "\x1b[?7h\r";
        let wipe = WIPE;
        assert_eq!(
            text(lines),
            format!("rlock: a\n{off}rlock: b\\n{on}{wipe}{off}rlock: c{on}{wipe}rlock: d\n{off}rlock: e{on}{wipe}")
        );
    }

    #[test]
    fn a_live_line_fits_on_one_line() {
        for key in ["x".repeat(100), "鍵".repeat(100)] {
            let mut lines = line_writer(|| 20, false);
            lines.live(&key);
            let text = text(lines);
            let line = text.strip_prefix("\x1b[?7l").unwrap().strip_suffix("\x1b[?7h\r").unwrap();
            assert!((19..=20).contains(&crate::text::columns(line)) && line.ends_with('…'), "{line}");
        }
    }

    #[test]
    fn colour_is_the_prefixs_alone_and_does_not_count() {
        let mut lines = line_writer(|| 20, true);
        lines.line("a");
        lines.live(&"x".repeat(100));
        let begin = "\x1b[33mrlock:\x1b[0m ";
        let end = "x".repeat(12);
        assert_eq!(text(lines), format!("{begin}a\n\x1b[?7l{begin}{end}…\x1b[?7h\r"));
    }
}
