//! Reads the files that users name, without blocking on a FIFO or a device.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// The largest password file, in bytes.
const LONGEST_PASSWORD: u64 = 4096;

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
