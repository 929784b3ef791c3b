//! Reads user-supplied files in UTF-8 or UTF-16, without blocking on a FIFO, a device or a hung file system.

pub(crate) mod output;

use std::env;
use std::fmt::Display;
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

/// The longest password, in bytes: the most that Redis reads before a login. An access token that lists groups can
/// reach half of this.
pub(crate) const LONGEST_PASSWORD: u64 = 16 << 10;
/// The step in which a read timeout is counted, so that time spent stopped (SIGSTOP) uses up only one step.
const STEP: Duration = Duration::from_millis(100);

/// The name of an output file that means stdout.
pub(crate) const STDOUT: &str = "-";
/// The advice for a file that was not read in time.
pub(crate) const HUNG: &str = "check whether its file system hangs";

/// Why a file or a command's output could not be read. The text says what to fix.
#[derive(Debug)]
pub(crate) enum LoadError {
    /// The user must correct the file or command, or the setting that names it.
    Unusable(String),
    /// This host has run out of descriptors, memory or processes.
    HostExhausted(String),
}

impl LoadError {
    /// Builds the error for a failed read of the file `what`. Appends `advice`, unless the host ran out of resources.
    pub(crate) fn unreadable(what: impl Display, error: &io::Error, advice: &str) -> Self {
        match sys::limits_behind(sys::errno_of(error)) {
            Some(limits) => Self::HostExhausted(format!("cannot read {what}: {error} (see {limits})")),
            None => Self::Unusable(format!("cannot read {what}: {error}; {advice}")),
        }
    }
}

impl From<String> for LoadError {
    fn from(why: String) -> Self {
        Self::Unusable(why)
    }
}

impl From<LoadError> for io::Error {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Unusable(why) => Self::new(io::ErrorKind::InvalidInput, why),
            LoadError::HostExhausted(why) => Self::new(io::ErrorKind::QuotaExceeded, why),
        }
    }
}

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
    // Wait until the thread has left /proc: the kernel still counts it for a moment after the join.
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

/// The content of a text file, with U+FFFD in place of any bytes that could not be decoded.
#[derive(Clone, Default)]
pub(crate) struct Text {
    pub(crate) content: String,
    has_errors: bool,
}

impl Text {
    /// Whether `part` of the content has lost bytes. It must then not be used: it would be another name or password.
    pub(crate) fn is_garbled(&self, part: &str) -> bool {
        self.has_errors && part.contains(char::REPLACEMENT_CHARACTER)
    }
}

/// Reads a text file of at most `most` bytes: in UTF-8, or in UTF-16 with a byte order mark.
pub(crate) fn read_text(path: &Path, most: u64) -> io::Result<Text> {
    let mut bytes = Vec::new();
    open_regular(path)?.take(most + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > most {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it has more than {most} bytes")));
    }
    let (content, _, has_errors) = encoding_rs::UTF_8.decode(&bytes);
    Ok(Text { content: content.into_owned(), has_errors })
}

/// Returns the password in a file.
pub(crate) fn read_password(path: &Path) -> Result<String, LoadError> {
    let text = read_text(path, LONGEST_PASSWORD).map_err(|error| unreadable_password(path, &error))?;
    let problem = match without_blank_lines(&text.content) {
        "" if text.content.is_empty() => "is empty; write the password into it",
        "" => "has an empty line and no password; write the password into it",
        password if text.is_garbled(password) => "is not in UTF-8; save it as that",
        password => return Ok(password.to_owned()),
    };
    Err(format!("the password file {} {problem}", path.display()).into())
}

/// Strips the line ending and the blank lines around a password. Keeps spaces on its own line, which may be part of it.
pub(crate) fn without_blank_lines(text: &str) -> &str {
    const LINE_ENDS: [char; 2] = ['\r', '\n'];
    let first = text.len() - text.trim_start().len();
    let start = text[..first].rfind(LINE_ENDS).map_or(0, |at| at + 1);
    let last = text.trim_end().len().max(start);
    let end = text[last..].find(LINE_ENDS).map_or(text.len(), |at| last + at);
    &text[start..end]
}

/// The error for a password file that cannot be opened or read.
pub(crate) fn unreadable_password(path: &Path, error: &io::Error) -> LoadError {
    let setting = variable_naming(path).unwrap_or("--password-file".into());
    LoadError::unreadable(format_args!("the password file {}", path.display()), error, &format!("correct {setting}"))
}

/// Returns the `ETCDCTL_*` or `CONSUL_*` variable whose value is `path`. Errors name the variable, since the user may
/// not expect rlock to read it.
pub(crate) fn variable_naming(path: &Path) -> Option<String> {
    let names = env::vars_os().filter(|(_, value)| value == path).filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| name.starts_with("ETCDCTL_") || name.starts_with("CONSUL_")).min()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn saved_as(bytes: &[u8]) -> Text {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read_text(file.path(), u32::MAX.into()).unwrap()
    }

    #[test]
    fn only_lines_with_lost_bytes_are_garbled() {
        // Latin-1, half a surrogate pair, and UTF-16 that is cut.
        for bytes in [&b"a\n\xe4"[..], b"\xff\xfea\0\n\0\0\xd8", b"\xfe\xff\0a\0\n\0"] {
            let text = saved_as(bytes);
            assert_eq!(text.content.lines().map(|line| text.is_garbled(line)).collect::<Vec<_>>(), [false, true]);
        }
        let text = saved_as("\u{fffd}".as_bytes());
        assert!(!text.is_garbled(&text.content));
    }

    proptest! {
        #[test]
        fn every_encoding_reads_the_same(text: String) {
            let marked = format!("\u{feff}{text}");
            let little = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for saved in [little, big, marked.into_bytes()] {
                let read = saved_as(&saved);
                prop_assert!(read.content == text && !read.is_garbled(&read.content));
            }
        }

        #[test]
        fn a_password_keeps_its_blanks_and_loses_the_lines_around_it(
            before in "([ \t]{0,2}(\r\n|\n|\r)){0,2}",
            password in " ?[!-~ü]([ -~\n]{0,6}[!-~])? ?",
            after in "((\r\n|\n|\r)[ \t]{0,2}){0,3}",
        ) {
            let text = format!("{before}{password}{after}");
            prop_assert_eq!(without_blank_lines(&text), password);
        }

        #[test]
        fn any_text_has_a_password_or_none(text in "[ \r\n\u{a0}a]{0,6}") {
            prop_assert_eq!(without_blank_lines(&text).trim(), text.trim());
        }
    }
}
