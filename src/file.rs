//! Reads the files that users name, without blocking on a FIFO, a device or a hung file system.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use crate::sys;
use crate::sys::proc::ThreadEntry;

/// The largest password file, in bytes.
const LONGEST_PASSWORD: u64 = 4096;
/// A time limit is counted in these steps, so that a stop of the whole process uses up only one.
const STEP: Duration = Duration::from_millis(100);

/// The advice for a file that was not read in time.
pub(crate) const HUNG: &str = "check whether its file system hangs";

/// Runs `read` on a thread, since no flag keeps a file system from blocking; `None` if it takes longer than `limit`.
/// After any other result the thread is gone, so the process can still fork. If no thread can start, there is no limit.
pub(crate) fn read_within<T: Send + 'static>(
    limit: Duration,
    read: impl FnOnce() -> T + Clone + Send + 'static,
) -> Option<T> {
    sys::prepare_heap();
    let (running, ended) = channel::<()>();
    let copy = read.clone();
    let work = move || {
        let _running = running;
        (copy(), ThreadEntry::of_this_thread())
    };
    let Ok(reader) = thread::Builder::new().name("file".into()).spawn(work) else { return Some(read()) };
    let mut waited = Duration::ZERO;
    while ended.recv_timeout(STEP) == Err(RecvTimeoutError::Timeout) {
        waited += STEP;
        if waited >= limit {
            return None;
        }
    }
    let (result, task) = reader.join().unwrap_or_else(|panic| resume_unwind(panic));
    // The kernel counts a thread for a moment after it was joined.
    while task.as_ref().is_ok_and(ThreadEntry::exists) {
        thread::yield_now();
    }
    Some(result)
}

/// Opens a regular file for reading. Anything else is an error: a FIFO may have no writer, and a device no end.
pub(crate) fn open_regular(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path)?;
    match file.metadata()?.file_type() {
        kind if kind.is_file() => Ok(file),
        kind if kind.is_dir() => Err(io::Error::other("it is a directory")),
        _ => Err(io::Error::other("it is not a regular file")),
    }
}

/// Returns the contents of a password file without the trailing newline, or a message that says what to fix.
pub(crate) fn read_password(path: &Path) -> Result<String, String> {
    let text = open_regular(path).and_then(|file| io::read_to_string(file.take(LONGEST_PASSWORD + 1)));
    let text = text.map_err(|error| unreadable_password(path, &error))?;
    let problem = match text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(&text) {
        _ if text.len() as u64 > LONGEST_PASSWORD => &format!("has more than {LONGEST_PASSWORD} bytes"),
        "" if text.is_empty() => "is empty; write the password into it",
        "" => "has an empty line and no password; write the password into it",
        password => return Ok(password.to_owned()),
    };
    Err(format!("the password file {} {problem}", path.display()))
}

/// The message for a password file that cannot be opened or read.
pub(crate) fn unreadable_password(path: &Path, error: &io::Error) -> String {
    format!("cannot read the password file {}: {error}", path.display())
}
