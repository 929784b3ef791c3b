//! Writes notices to stderr without ever blocking the caller.

use std::io::{IsTerminal as _, Stderr, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::Builder;
use std::time::Duration;

use nix::unistd::{getpgrp, tcgetpgrp};

use super::notice::{Level, Notice};
use super::terminal::{Terminal, has_escapes};
use crate::settings::Output;
use crate::text::{escape, fitted};

/// How many lines are buffered while stderr blocks; further ones are dropped.
const MOST_PENDING: usize = 1000;

/// A cheap handle to the thread that writes notices to stderr. Clones share the thread.
#[derive(Clone)]
pub struct Logger {
    output: Output,
    writer: Arc<Writer>,
}

/// The thread that writes. Most runs print nothing, so it starts with the first line.
struct Writer {
    jobs: Sender<Job>,
    /// The receiving end of the job queue; `None` once the thread has taken it.
    receiver: Mutex<Option<Receiver<Job>>>,
    pending: Arc<AtomicUsize>,
}

enum Job {
    Line(String),
    Live(String),
    Flush(Sender<()>),
    Hold,
    Resume(Option<Terminal>),
}

impl Logger {
    /// A new logger. Its first line starts a thread, so print nothing before the last fork.
    pub fn new(output: Output) -> Self {
        let (jobs, receiver) = mpsc::channel();
        let writer = Writer { jobs, receiver: Mutex::new(Some(receiver)), pending: Arc::default() };
        Self { output, writer: Arc::new(writer) }
    }

    /// The output options.
    pub fn output(&self) -> Output {
        self.output
    }

    /// Whether stderr is a terminal on which a progress line could be redrawn in place.
    pub fn has_terminal(&self) -> bool {
        has_terminal()
    }

    /// Whether a progress line can be redrawn in place now: stderr is a terminal, and rlock is in its foreground.
    pub fn can_be_live(&self) -> bool {
        has_terminal() && tcgetpgrp(std::io::stderr()).is_ok_and(|front| front == getpgrp())
    }

    /// Prints `notice` if its level is enabled.
    pub fn log(&self, notice: &Notice<'_>) {
        let is_enabled = match notice.level() {
            Level::Verbose => self.output.verbose,
            Level::Waiting => self.output.quiet < 1,
            Level::Busy => self.output.quiet < 2,
            Level::Always => true,
        };
        if is_enabled {
            self.writer.submit(Job::Line(notice.to_string()));
        }
    }

    /// Shows a line that the next one replaces; only on a terminal and without `-q`.
    pub fn live(&self, notice: &Notice<'_>) {
        if self.output.quiet < 1 && self.can_be_live() {
            self.writer.submit(Job::Live(notice.to_string()));
        }
    }

    /// Buffers further messages until `resume`, because a full-screen command would wipe them from the terminal.
    pub fn hold(&self) {
        self.writer.submit(Job::Hold);
    }

    /// Restores `terminal`, then prints the lines that were held back.
    pub fn resume(&self, terminal: Option<Terminal>) {
        self.writer.submit(Job::Resume(terminal));
    }

    /// Waits at most `within` for all messages to be written, and erases the progress line from the terminal.
    pub fn finish(&self, within: Duration) {
        if !self.writer.has_begun() {
            return;
        }
        let (done, flushed) = mpsc::channel();
        self.writer.submit(Job::Flush(done));
        // Give up on a blocked stderr.
        let _ = flushed.recv_timeout(within);
    }
}

impl Writer {
    fn receiver(&self) -> MutexGuard<'_, Option<Receiver<Job>>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has_begun(&self) -> bool {
        self.receiver().is_none()
    }

    fn submit(&self, job: Job) {
        if let Some(receiver) = self.receiver().take() {
            self.begin(receiver);
        }
        let is_flush = matches!(job, Job::Flush(_) | Job::Resume(_));
        let pending = self.pending.fetch_add(1, Ordering::Relaxed);
        if pending >= MOST_PENDING && !is_flush {
            self.pending.fetch_sub(1, Ordering::Relaxed);
            return;
        }
        // Without the writer thread, write directly. If stderr blocks, the keeper still stops the command in time.
        if let Err(unsent) = self.jobs.send(job) {
            self.pending.fetch_sub(1, Ordering::Relaxed);
            LineWriter::on_stderr().perform(unsent.0);
        }
    }

    /// Starts the writer thread. If that fails, the receiver is dropped and every send fails.
    fn begin(&self, receiver: Receiver<Job>) {
        let written = Arc::clone(&self.pending);
        let write = move || {
            let mut lines = LineWriter::on_stderr();
            for job in receiver {
                lines.perform(job);
                written.fetch_sub(1, Ordering::Relaxed);
            }
        };
        let _ = Builder::new().name("logger".into()).spawn(write);
    }
}

/// Whether stderr is a terminal known to understand escape sequences.
fn has_terminal() -> bool {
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
struct LineWriter<W> {
    to: W,
    columns: fn() -> usize,
    has_colour: bool,
    is_live: bool,
    /// The lines held back since [`Logger::hold`].
    held: Option<Vec<String>>,
}

impl LineWriter<Stderr> {
    fn on_stderr() -> Self {
        Self { to: std::io::stderr(), columns, has_colour: has_colour(), is_live: false, held: None }
    }
}

impl<W: Write> LineWriter<W> {
    fn perform(&mut self, job: Job) {
        match job {
            Job::Hold => self.held = Some(Vec::new()),
            Job::Resume(terminal) => {
                if let Some(terminal) = terminal {
                    terminal.restore();
                }
                self.held.take().into_iter().flatten().for_each(|line| self.line(&line));
            }
            Job::Line(line) => match &mut self.held {
                Some(held) => held.push(line),
                None => self.line(&line),
            },
            Job::Live(line) => self.live(&line),
            Job::Flush(done) => {
                self.clear();
                // Ignore a failed send: the thread that waits for this flush may have timed out.
                let _ = done.send(());
            }
        }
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
        LineWriter { to: Vec::new(), columns, has_colour, is_live: false, held: None }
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
