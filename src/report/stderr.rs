//! Writes notices and the trace to stderr, without ever blocking the caller.

mod line_writer;

use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::Builder;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, poll};

use self::line_writer::{LineWriter, WriterMessage, has_terminal};
use super::notice::{Level, Notice};
use super::terminal::{StderrModes, Terminal, is_foreground};
use crate::clock::{BootInstant, poll_timeout};
use crate::settings::Output;
use crate::{sys, trace};

/// How many notices are buffered while stderr blocks; further ones are dropped. The trace has a queue of its own.
const MOST_PENDING: usize = 1000;
/// How long the trace may wait for stderr before a flush stops waiting for it.
const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the end of the trace waits for stderr before it tries something else.
const TRACE_END_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the end of the trace waits for room for the count of its dropped lines.
const TRACE_COUNT_TIMEOUT: Duration = Duration::from_secs(2);

/// The writer that all loggers share while the trace is on, so that notices and trace lines keep their order.
static TRACE_WRITER: LazyLock<Arc<Writer>> = LazyLock::new(Writer::new);

/// Starts printing the trace, if it is on. That takes a thread, so call it after blocking signals and the last fork.
pub(crate) fn show_trace() {
    if trace::is_on() {
        TRACE_WRITER.begin();
    }
}

/// Turns the trace off, and prints its rest. What a slow reader has no room for is counted instead.
pub(crate) fn end_trace() {
    if !trace::is_on() {
        return;
    }
    TRACE_WRITER.submit(WriterMessage::Resume(None));
    trace::stop();

    // A larger pipe keeps the lines until its reader comes, however long after the exit.
    let make_room = || sys::fs::enlarge_pipe(std::io::stderr()).is_ok();
    if print_trace(TRACE_END_TIMEOUT) || make_room() && print_trace(TRACE_END_TIMEOUT) {
        return;
    }
    trace::drop_all_but_last();
    make_room();
    print_trace(TRACE_COUNT_TIMEOUT);
}

/// Waits at most `within` for the queued lines of the trace to be printed, and returns whether they were.
fn print_trace(within: Duration) -> bool {
    if TRACE_WRITER.jobs.send(WriterMessage::Trace).is_ok() {
        return TRACE_WRITER.flush(within);
    }
    // The thread could not start.
    let deadline = BootInstant::now() + within;
    while has_room_by(deadline) {
        let Some(lines) = trace::take() else { return true };
        for line in lines {
            LineWriter::on_stderr().trace_line(&line);
        }
    }
    false
}

/// A cheap handle to the thread that writes notices to stderr. Clones share the thread.
#[derive(Clone)]
pub struct Logger {
    output: Output,
    writer: Arc<Writer>,
}

/// The thread that writes. Most runs print nothing, so it starts with the first line.
struct Writer {
    jobs: Sender<WriterMessage>,
    /// The receiving end of the job queue; `None` once the thread has taken it.
    receiver: Mutex<Option<Receiver<WriterMessage>>>,
    /// How many notices are not written yet.
    pending: Arc<AtomicUsize>,
}

impl Logger {
    /// A new logger. Its first line starts a thread, so print nothing before the last fork.
    pub fn new(output: Output) -> Self {
        Self { output, writer: if trace::is_on() { Arc::clone(&TRACE_WRITER) } else { Writer::new() } }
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
        has_terminal() && is_foreground(&std::io::stderr())
    }

    /// Prints `notice` if its level is enabled. Its hint takes a second line on a terminal. Elsewhere an event stays one
    /// line, which has the hint only with `--verbose`.
    pub fn log(&self, notice: &Notice<'_>) {
        let is_enabled = match notice.level() {
            Level::Verbose => self.output.verbose,
            Level::Waiting => self.output.quiet < 1,
            Level::Busy => self.output.quiet < 2,
            Level::Always => true,
        };
        #[cfg(test)]
        if is_enabled && crate::testing::host::capture(&format!("{notice}\n")) {
            return;
        }
        if !is_enabled {
            return;
        }
        let (line, hint) = match (has_terminal(), self.output.verbose) {
            (true, _) => (notice.to_string(), notice.hint()),
            (false, true) => (notice.in_full(), None),
            (false, false) => (notice.to_string(), None),
        };
        // The hint has the prefix too, by which readers of a saved session know rlock's own lines.
        for line in [Some(line), hint].into_iter().flatten() {
            self.writer.submit(WriterMessage::Line(line));
        }
    }

    /// Shows a line that the next one replaces; only on a terminal and without `-q`.
    pub fn live(&self, notice: &Notice<'_>) {
        if self.output.quiet < 1 && self.can_be_live() {
            self.writer.submit(WriterMessage::Live(notice.to_string()));
        }
    }

    /// Buffers further messages until `resume`, because a full-screen command would wipe them from the terminal.
    pub fn hold(&self) {
        self.writer.submit(WriterMessage::Hold);
    }

    /// Restores `terminal`, then prints the lines that were held back.
    pub fn resume(&self, terminal: Option<Terminal>) {
        self.writer.submit(WriterMessage::Resume(terminal));
    }

    /// Waits at most `within` for all messages to be written, and erases the progress line from the terminal.
    pub fn finish(&self, within: Duration) {
        if !self.writer.has_begun() {
            return;
        }
        // A renewal or a release may come next, which the trace must not delay.
        let has_only_trace = trace::is_on() && self.writer.pending.load(Ordering::Relaxed) == 0;
        let limit = if has_only_trace { TRACE_FLUSH_TIMEOUT.saturating_sub(trace::longest_wait()) } else { within };
        self.writer.flush(within.min(limit));
    }
}

impl Writer {
    fn new() -> Arc<Self> {
        let (jobs, receiver) = mpsc::channel();
        Arc::new(Self { jobs, receiver: Mutex::new(Some(receiver)), pending: Arc::default() })
    }

    fn receiver(&self) -> MutexGuard<'_, Option<Receiver<WriterMessage>>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has_begun(&self) -> bool {
        self.receiver().is_none()
    }

    fn submit(&self, job: WriterMessage) {
        self.begin();
        let count = usize::from(job.is_notice());
        let pending = self.pending.fetch_add(count, Ordering::Relaxed);
        if pending >= MOST_PENDING && job.is_notice() {
            self.pending.fetch_sub(count, Ordering::Relaxed);
            return;
        }
        // Without the writer thread, write directly. If stderr blocks, the keeper still stops the command in time.
        if let Err(unsent) = self.jobs.send(job) {
            self.pending.fetch_sub(count, Ordering::Relaxed);
            LineWriter::on_stderr().perform(unsent.0);
        }
    }

    /// Returns whether everything was written in time.
    fn flush(&self, within: Duration) -> bool {
        let (done, flushed) = mpsc::channel();
        self.submit(WriterMessage::Flush(done));
        flushed.recv_timeout(within).is_ok()
    }

    /// Starts the writer thread on the first call. If that fails, the receiver is dropped and every send fails.
    fn begin(&self) {
        let mut unclaimed = self.receiver();
        let Some(receiver) = unclaimed.take() else { return };
        let mut modes = None;
        if trace::is_on() {
            modes = Some(StderrModes::now());
            let jobs = self.jobs.clone();
            // Without the thread, a line stays in the trace's queue: writing it directly could block a renewal.
            trace::subscribe(Box::new(move || drop(jobs.send(WriterMessage::Trace))));
        }

        let pending = Arc::clone(&self.pending);
        let write = move || LineWriter::on_stderr().serve(&receiver, &pending, modes);
        let _ = Builder::new().name("logger".into()).spawn(write);
    }
}

/// Waits until a line can be written to stderr without blocking. Returns false if the `deadline` comes first.
fn has_room_by(deadline: BootInstant) -> bool {
    poll(&mut [PollFd::new(std::io::stderr().as_fd(), PollFlags::POLLOUT)], poll_timeout(deadline.left())) == Ok(1)
}
