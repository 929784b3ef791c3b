//! Words rlock's notices and the report of `run`, and prints its messages. An error is worded where it arises.
//!
//! Text that did not originate in rlock is escaped and cut, and each line is escaped again as a whole when written.

mod append;
pub(crate) mod blocks;
mod command_process;
mod doctor;
pub(crate) mod dry_run;
mod failure;
pub(crate) mod freezes;
pub(crate) mod hosts;
pub(crate) mod job;
mod keyboard;
pub(crate) mod local_time;
pub(crate) mod metrics;
mod notice;
mod once;
mod outcome;
mod owner;
mod paused;
mod phrases;
mod progress;
pub(crate) mod related_keys;
mod screen;
mod servers;
mod stderr;
pub(crate) mod table;
mod terminal;
mod traced;
mod turns;
mod view;

use std::io::{self, ErrorKind, Write as _};
use std::sync::mpsc::channel;
use std::thread::Builder;
use std::time::Duration;

use crate::child::Program;
use crate::exit::{Error, Exit, ExitKind};
use crate::file::output::{Blocking, to_stdout};

pub use doctor::{DoctorView, TimelineView};
pub(crate) use failure::{Explanation, FORCE_RELEASED};
pub(crate) use keyboard::Keyboard;
pub(crate) use notice::claim::cycle_steps;
pub use notice::claim::{ClaimNotice, Deadlock};
pub use notice::force_release::ForceReleaseNotice;
pub(crate) use notice::no_store;
pub use notice::once::{NotRecorded, OnceNotice};
pub use notice::pause::PauseNotice;
pub use notice::run::RunNotice;
pub(crate) use notice::run::tree_stopped;
pub use notice::{BusyIn, Notice, QueuedWait};
pub use once::OnceView;
pub use outcome::{ClaimView, Report, ReportFile, RunOutcome};
pub use paused::PausedView;
pub use phrases::{and_more, revoked_by, ticked};
pub use progress::WaitProgress;
pub use screen::Screen;
pub use servers::ServerView;
pub use stderr::Logger;
pub(crate) use stderr::{end_trace, show_trace};
pub use terminal::Terminal;
pub(crate) use traced::trace_status;
pub use turns::TurnView;
pub use view::{ForeignView, HolderView, KeyView};

/// How long rlock may delay its exit to check a failed program for Windows line endings.
const HINT_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs `work`, which may block for ever, on a thread that is abandoned after `limit`.
pub fn within<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (done, is_done) = channel();
    let thread = Builder::new().spawn(move || {
        let result = work();
        let _ = done.send(());
        result
    })?;
    is_done.recv_timeout(limit).map_err(|_| ErrorKind::TimedOut)?;
    thread.join().map_err(|_| ErrorKind::TimedOut)?
}

/// Returns a hint about Windows line endings if `program` has failed and has them. Gives up if its file system hangs.
pub(crate) fn failure_hint(program: Program, exit: Exit) -> Option<String> {
    if !matches!(exit, Exit::Code(1..)) {
        return None;
    }
    within(HINT_TIMEOUT, move || Ok(program.line_end_warning())).ok()?
}

/// Prints unrequested help to stderr, giving up after `limit`. A failure has nowhere to be reported.
pub fn print_unasked(text: String, limit: Duration) {
    let _ = within(limit, move || Blocking(io::stderr()).write_all(text.as_bytes()));
}

/// Prints requested output to stdout. A closed pipe is not an error.
pub fn print(text: &str) -> Result<(), Error> {
    #[cfg(test)]
    if crate::testing::host::capture(text) {
        return Ok(());
    }
    match to_stdout(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(ExitKind::Os.error(format!("cannot write to stdout: {error}; check whether its disk is full")))
        }
        _ => Ok(()),
    }
}
