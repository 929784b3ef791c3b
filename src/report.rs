//! Every line rlock prints, and the report of `run`.
//!
//! What did not originate in rlock is escaped and cut before anybody sees it, and every line is escaped once more as
//! a whole when it is written.

mod lines;
mod outcome;
mod run_lines;
mod silence;
mod terminal;
mod view;
mod voice;
mod who;

use std::io::{ErrorKind, Write as _};
use std::sync::mpsc::channel;
use std::thread::Builder;
use std::time::Duration;

use crate::exit::{Code, Error};

pub use lines::{Waiting, busy, held, inspect_hint, list_hint, stopping, store_error, unconfigured};
pub use outcome::{Report, ReportFile};
pub use run_lines::{
    at_risk, cannot_stop, clock_jumped, delayed, hopeless, keeper_gone, kept, lost, not_kept, not_passed_on,
    not_renewed, obtained, outlived, overran, removed, restored, short_ttl, silent, stopped, thread_gone, unreleased,
    was_not_ours,
};
pub use silence::Silence;
pub use terminal::Terminal;
pub use view::{ForeignView, HolderView, KeyView, WaiterView, aligned};
pub use voice::Voice;
pub use who::Who;

/// Prints help that nobody asked for to stderr, and leaves a stderr behind that does not take it `within` that time.
/// There is nobody to tell where that fails.
pub fn print_unasked(text: String, within: Duration) {
    let (done, written) = channel();
    let write = move || {
        let _ = std::io::stderr().write_all(text.as_bytes());
        let _ = done.send(());
    };
    if Builder::new().spawn(write).is_ok() {
        let _ = written.recv_timeout(within);
    }
}

/// Prints what was asked for to stdout. A reader that went away is no error.
pub fn print(text: &str) -> Result<(), Error> {
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Code::Os.error(format!("cannot write to stdout: {error}; see whether its disk is full")))
        }
        _ => Ok(()),
    }
}
