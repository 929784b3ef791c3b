//! The state file of `fence`: one line of fixed length with the highest token seen.
//!
//! The line is overwritten in place, because a rename would leave the lock behind on the old file. It lies within one
//! sector, which disks write whole or not at all. It has the token twice, so a disk that fails to do so produces an
//! error rather than a lower token.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, RawFd};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

use crate::exit::{Error, ExitKind};
use crate::file::open_regular;
use crate::sys;
use crate::text::quoted;

/// The lowest descriptor for the lock: shell scripts reuse 3 to 9.
const FIRST_FD: RawFd = 10;

/// An open state file.
pub(super) struct FenceStateFile<'a> {
    path: &'a Path,
    /// The open file that holds the flock. It is read-only, because the command inherits it.
    file: File,
}

impl<'a> FenceStateFile<'a> {
    /// Opens the file, creating it if it is missing.
    pub(super) fn open(path: &'a Path) -> Result<Self, Error> {
        if matches!(path.try_exists(), Ok(false)) {
            create(path).map_err(failed("create", path))?;
        }
        let file = open_regular(path).and_then(|file| sys::inheritable_copy(file.as_fd(), FIRST_FD));
        Ok(Self { path, file: file.map_err(failed("open", path))?.into() })
    }

    /// The descriptor that carries the lock.
    pub(super) fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// The path, quoted for a shell.
    pub(super) fn name(&self) -> String {
        name(self.path)
    }

    /// Locks the file and syncs `token` to disk. Returns false if another command holds the lock.
    pub(super) fn try_admit(&self, token: u64) -> Result<bool, Error> {
        // nix's `Flock` unlocks on drop, which would release the lock for every process that shares it.
        let is_locked = match flock(&self.file, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) => false,
            result => result.map(|()| true).map_err(io::Error::from).map_err(failed("lock", self.path))?,
        };
        let name = self.name();
        match self.recorded()? {
            // The recorded token only grows, so a refusal does not need the lock.
            Some(seen) if token < seen => Err(ExitKind::Stale.error(format!(
                "not run: token {token} is too old: {name} has seen {seen}, so the lock has passed to another holder"
            ))),
            _ if !is_locked => Ok(false),
            // Write an equal token too: its first writer may have died before the sync.
            Some(_) => self.record(token).map(|()| true),
            None => Err(ExitKind::Config.error(format!(
                "not run: {name} is damaged or is not a state file; check the path, or make sure that no earlier \
                 holder is still alive and remove the file"
            ))),
        }
    }

    /// The highest token seen; `None` if the file is damaged.
    pub(super) fn recorded(&self) -> Result<Option<u64>, Error> {
        // The buffer is longer than a valid line, so that trailing bytes are detected.
        let mut bytes = [0; 128];
        let length = self.file.read_at(&mut bytes, 0).map_err(failed("read", self.path))?;
        Ok(decode(&bytes[..length]))
    }

    fn record(&self, token: u64) -> Result<(), Error> {
        let failed = failed("write", self.path);
        let writer = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(self.path).map_err(&failed)?;
        let identity = |file: &File| file.metadata().map(|meta| (meta.dev(), meta.ino())).map_err(&failed);
        if identity(&writer)? != identity(&self.file)? {
            let text = format!("not run: {} was replaced while rlock waited for it; try again", self.name());
            return Err(ExitKind::Config.error(text));
        }
        // Sync the directory every time: the file's creator may have died before doing so.
        write(&writer, token).and_then(|()| sync_directory(self.path)).map_err(&failed)
    }
}

impl AsFd for FenceStateFile<'_> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

/// Creates the state file atomically, so that an empty file always means damage. Of concurrent creators, the first
/// wins.
fn create(path: &Path) -> io::Result<()> {
    let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let temporary = path.with_file_name(format!(".rlock-fence-{random:016x}"));
    // Use mode 0600, because anyone who can read the file can keep it locked.
    let file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let linked = write(&file, 0).and_then(|()| fs::hard_link(&temporary, path));
    // Ignore errors: a leftover temporary file is harmless.
    let _ = fs::remove_file(&temporary);
    linked.or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}

fn write(file: &File, token: u64) -> io::Result<()> {
    file.write_all_at(encode(token).as_bytes(), 0)?;
    file.sync_all()
}

fn sync_directory(file: &Path) -> io::Result<()> {
    let mut directory = file.canonicalize()?;
    directory.pop();
    File::open(directory)?.sync_all()
}

/// Formats the state file's line: the format's name and version, then the token twice. 20 digits hold any `u64`.
fn encode(token: u64) -> String {
    format!("rlock-fence 1 {token:020} {token:020}\n")
}

fn decode(bytes: &[u8]) -> Option<u64> {
    let token = str::from_utf8(bytes).ok()?.split(' ').nth(2)?.parse().ok()?;
    (encode(token).as_bytes() == bytes).then_some(token)
}

fn name(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

fn failed(verb: &str, path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| ExitKind::Os.error(format!("not run: cannot {verb} the state file {}: {error}", name(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_never_reads_as_another_token() {
        let tokens = [1_799_999_999_999_999, 1_800_000_000_000_000];
        let [old, new] = tokens.map(|token| encode(token).into_bytes());
        for at in 0..new.len() {
            assert_eq!(decode(&new[..at]), None);
            for torn in [[&new[..at], &old[at..]], [&old[..at], &new[at..]]] {
                assert!(decode(&torn.concat()).is_none_or(|token| tokens.contains(&token)));
            }
            for byte in (0..=u8::MAX).filter(|byte| *byte != new[at]) {
                assert_eq!(decode(&[&new[..at], &[byte], &new[at + 1..]].concat()), None);
            }
        }
    }
}
