//! A key's directory: found by the key's name, locked for one operation, removed when nothing is left to keep.
//!
//! It is made under another name and gets its own when its first record stands in it. So there is none without a record
//! but one that was damaged, and that is told from a key that nobody has used.

use std::fmt::Write as _;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, Flock, FlockArg, OFlag, renameat};
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::stat::{Mode, fstat, fstatat};
use nix::sys::time::TimeSpec;
use nix::unistd::{UnlinkatFlags, gettid, unlinkat};

use super::location::Location;
use super::path::{STEP, make_in, open_own};
use super::record::Record;
use super::resume;
use crate::clock::{self, Boot};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::store::{Reply, StoreError};
use crate::text::quoted;

/// Where they are.
const FOLDERS: &str = "keys";
/// How one is opened to be locked.
const FOLDER: OFlag = OFlag::O_RDONLY.union(OFlag::O_DIRECTORY).union(OFlag::O_NOFOLLOW);
/// One that never got its name is swept when it is so old, in seconds.
const SWEPT_AFTER: i64 = 60;
/// A longer name ends in a sum of the key instead: file systems take 255 bytes.
const LONGEST_NAME: usize = 200;

/// The pauses while another's operation is waited for, which takes a fraction of a millisecond.
const FIRST_PAUSE: Duration = Duration::from_micros(20);
const LONGEST_PAUSE: Duration = Duration::from_micros(640);
/// In a longer wait, when it is first looked whether anything goes on, and the longest time between two looks.
const FIRST_LOOK: Duration = Duration::from_millis(20);
const LONGEST_LOOK: Duration = Duration::from_secs(1);
/// What a thread that only waits needs.
const STACK: usize = 64 * 1024;

const CANNOT_LOCK: &str = "cannot lock a key's directory";

/// What a directory is wanted for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// To look.
    Look,
    /// To change what it holds.
    Change,
}

/// A locked directory.
pub(super) struct Folder {
    pub(super) root: OwnedFd,
    parent: OwnedFd,
    name: String,
    fd: Flock<OwnedFd>,
    /// Its device and number.
    pub(super) identity: (u64, u64),
}

impl Folder {
    /// Finds and locks the directory called `name`, if there is one.
    pub(super) fn lock(at: &Location, name: &str, want: Access, by: Boot, cancel: &Cancel) -> Reply<Option<Self>> {
        pause(cancel, Duration::ZERO)?;
        loop {
            let Some(root) = at.open(false)? else { return Ok(None) };
            let found = open_own(&root, FOLDERS, STEP).and_then(|parent| {
                let fd = open_own(&parent, name, FOLDER)?;
                Ok((parent, fd))
            });
            match found {
                Ok((parent, fd)) => {
                    let stat = fstat(&fd).map_err(|errno| at.failed("cannot look at a key's directory", errno))?;
                    let identity = (stat.st_dev, stat.st_ino);
                    let fd = lock(at, fd, identity, want, by, cancel)?;
                    // It may have been removed while it was waited for, and another stands in its place.
                    let there = fstatat(&parent, name, AtFlags::AT_SYMLINK_NOFOLLOW);
                    if there.is_ok_and(|there| (there.st_dev, there.st_ino) == identity) {
                        return Ok(Some(Self { root, parent, name: name.to_owned(), fd, identity }));
                    }
                }
                Err(Errno::ENOENT) => return Ok(None),
                Err(errno) => return Err(at.failed("cannot open a key's directory", errno)),
            }
        }
    }

    /// Makes the directory called `name`, with a first record in it, unless another is faster or removes it meanwhile.
    pub(super) fn make(at: &Location, name: &str, first: &[u8]) -> Reply<()> {
        let Some(root) = at.open(true)? else { return Ok(()) };
        let made = make_in(&root, FOLDERS).and_then(|()| open_own(&root, FOLDERS, STEP)).and_then(|parent| {
            let unnamed = format!(".{}.{}", gettid(), Boot::now().since_boot().as_nanos());
            make_in(&parent, unnamed.as_str())?;
            let fd = open_own(&parent, &unnamed, FOLDER)?;
            let named =
                Record::default().write(&fd, first).and_then(|()| renameat(&parent, unnamed.as_str(), &parent, name));
            named.inspect_err(|_| empty(&parent, &unnamed, &fd))
        });
        match made {
            Ok(()) | Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOENT) => Ok(()),
            Err(errno) => Err(at.failed("cannot make a key's directory", errno)),
        }
    }

    pub(super) fn fd(&self) -> &OwnedFd {
        &self.fd
    }

    /// Removes it with what it holds. Who waits for its lock finds it gone and looks for it anew.
    pub(super) fn remove(self) {
        empty(&self.parent, &self.name, &self.fd);
    }

    /// Where it is, to be shown.
    pub(super) fn shown(&self, at: &Location) -> Reply<String> {
        Ok(at.path()?.join(FOLDERS).join(&self.name).display().to_string())
    }

    /// Removes what was left by those that were killed before it had its name.
    pub(super) fn sweep(at: &Location) {
        let Some(parent) = at.open(false).ok().flatten().and_then(|root| open_own(&root, FOLDERS, STEP).ok()) else {
            return;
        };
        for name in Self::all_names(at).unwrap_or_default().iter().filter(|name| name.starts_with('.')) {
            let made =
                fstatat(&parent, name.as_str(), AtFlags::AT_SYMLINK_NOFOLLOW).map_or(i64::MAX, |stat| stat.st_ctime);
            if made.saturating_add(SWEPT_AFTER) < i64::try_from(clock::wall_ms() / 1000).unwrap_or(0)
                && let Ok(fd) = open_own(&parent, name, FOLDER)
            {
                empty(&parent, name, &fd);
            }
        }
    }

    /// The names of all directories.
    pub(super) fn names(at: &Location) -> Reply<Vec<String>> {
        let mut names = Self::all_names(at)?;
        names.retain(|name| !name.starts_with('.'));
        Ok(names)
    }

    fn all_names(at: &Location) -> Reply<Vec<String>> {
        let failed = |errno| at.failed("cannot list the keys", errno);
        let Some(root) = at.open(false)? else { return Ok(Vec::new()) };
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let mut entries = match Dir::openat(&root, FOLDERS, flags, Mode::empty()) {
            Err(Errno::ENOENT) => return Ok(Vec::new()),
            opened => opened.map_err(failed)?,
        };
        let mut names = Vec::new();
        for entry in entries.iter() {
            let entry = entry.map_err(failed)?;
            names
                .extend(entry.file_name().to_str().ok().filter(|name| !matches!(*name, "." | "..")).map(str::to_owned));
        }
        Ok(names)
    }

    /// The device and number of the directory that now stands at a name.
    pub(super) fn identity_at(at: &Location, name: &str) -> Option<(u64, u64)> {
        let parent = open_own(&at.open(false).ok()??, FOLDERS, STEP).ok()?;
        let stat = fstatat(&parent, name, AtFlags::AT_SYMLINK_NOFOLLOW).ok()?;
        Some((stat.st_dev, stat.st_ino))
    }
}

fn empty(parent: &OwnedFd, name: &str, fd: &OwnedFd) {
    Record::remove(fd);
    // It stays where something else lies in it.
    let _ = unlinkat(parent, name, UnlinkatFlags::RemoveDir);
}

/// A lock that is waited for with an end: a process that is frozen in the middle of its operation keeps it.
///
/// Most are free at once or in a moment. For a longer wait a thread stands in the kernel's queue, which is fair and
/// wakes one at a time: a thousand waiters that looked again and again would leave nothing of the processors to the one
/// that has the lock.
fn lock(
    at: &Location,
    mut fd: OwnedFd,
    identity: (u64, u64),
    want: Access,
    by: Boot,
    cancel: &Cancel,
) -> Reply<Flock<OwnedFd>> {
    let (soon, queued) = match want {
        Access::Look => (FlockArg::LockSharedNonblock, FlockArg::LockShared),
        Access::Change => (FlockArg::LockExclusiveNonblock, FlockArg::LockExclusive),
    };
    let mut rest = FIRST_PAUSE;
    while rest <= LONGEST_PAUSE {
        match Flock::lock(fd, soon) {
            Ok(locked) => return Ok(locked),
            Err((back, Errno::EWOULDBLOCK | Errno::EINTR)) => fd = back,
            Err((_, errno)) => return Err(at.failed(CANNOT_LOCK, errno)),
        }
        pause(cancel, rest.min(by.left()))?;
        rest *= 2;
    }
    let mut progress = Record::written_at(&fd);
    let mut look = FIRST_LOOK;
    let standing = QueuedLock::start(&fd, queued).map_err(|errno| at.failed(CANNOT_LOCK, errno))?;
    loop {
        if let Some(locked) = standing.wait(look.min(by.left()), cancel)? {
            return locked.map_err(|errno| at.failed(CANNOT_LOCK, errno));
        }
        if by.left().is_zero() {
            let path = quoted(&at.path()?.join(FOLDERS).display().to_string());
            return Err(StoreError::Unavailable(format!(
                "{at}: another rlock is in the middle of an operation and does not go on; was it stopped or frozen? \
                 (fuser -v {path}/*)"
            )));
        }
        let written = Record::written_at(&fd);
        if written == progress {
            resume::holders_of(identity);
        }
        progress = written;
        look = (look * 2).min(LONGEST_LOOK);
    }
}

/// A thread that waits in the kernel's queue for a lock. If nobody waits for it any more it lets the lock go at once.
struct QueuedLock {
    bell: Arc<EventFd>,
    locked: Receiver<Result<Flock<OwnedFd>, Errno>>,
}

impl QueuedLock {
    fn start(fd: &OwnedFd, kind: FlockArg) -> Result<Self, Errno> {
        let code = |error: io::Error| Errno::from_raw(error.raw_os_error().unwrap_or(libc::EAGAIN));
        let fd = fd.try_clone().map_err(code)?;
        let bell = Arc::new(EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?);
        let (sender, locked) = mpsc::channel();
        let ringer = Arc::clone(&bell);
        let stand = move || {
            let locked = Flock::lock(fd, kind).map_err(|(_, errno)| errno);
            // It comes back where it was given up, and is unlocked.
            let _ = sender.send(locked);
            // It only counts: it cannot be full.
            let _ = ringer.write(1);
        };
        thread::Builder::new().name("lock".into()).stack_size(STACK).spawn(stand).map_err(code)?;
        Ok(Self { bell, locked })
    }

    fn wait(&self, time: Duration, cancel: &Cancel) -> Reply<Option<Result<Flock<OwnedFd>, Errno>>> {
        let (cancel, bell) = (cancel.as_fd(), self.bell.as_fd());
        let mut fds = [PollFd::new(cancel, PollFlags::POLLIN), PollFd::new(bell, PollFlags::POLLIN)];
        // A failure is a turn for nothing.
        let _ = ppoll(&mut fds, Some(TimeSpec::from_duration(time)), None);
        if fds[0].any() == Some(true) {
            return Err(StoreError::Cancelled);
        }
        Ok(self.locked.try_recv().ok())
    }
}

fn pause(cancel: &Cancel, time: Duration) -> Reply<()> {
    let mut fds = [PollFd::new(cancel.as_fd(), PollFlags::POLLIN)];
    match ppoll(&mut fds, Some(TimeSpec::from_duration(time)), None) {
        Ok(1..) => Err(StoreError::Cancelled),
        _ => Ok(()),
    }
}

/// The name of a key's directory: the key itself as far as it is plain, everything else percent-encoded.
pub(super) fn name_of(key: &Key) -> String {
    let mut name = String::new();
    for byte in key.as_str().bytes() {
        let is_plain =
            byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b':') || byte == b'.' && !name.is_empty();
        if is_plain {
            name.push(char::from(byte));
        } else {
            let _ = write!(name, "%{byte:02x}");
        }
    }
    if name.len() > LONGEST_NAME {
        name.truncate(LONGEST_NAME - 17);
        // No other name has a tilde.
        let _ = write!(name, "~{:016x}", sum_of(key));
    }
    name
}

/// FNV-1a.
fn sum_of(key: &Key) -> u64 {
    key.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> String {
        name_of(&Key::parse(text).unwrap())
    }

    #[test]
    fn every_key_has_a_name_of_its_own_that_a_file_may_have() {
        for (key, wanted) in [
            ("job:backup", "job:backup"),
            ("a b/c", "a%20b%2fc"),
            (".", "%2e"),
            ("..", "%2e."),
            ("ü~%", "%c3%bc%7e%25"),
        ] {
            assert_eq!(name(key), wanted);
        }
        let long = ["x".repeat(512), "x".repeat(511), "ü".repeat(256), format!("{}y", "x".repeat(511))];
        let mut names: Vec<_> = long.iter().map(|key| name(key)).collect();
        assert!(names.iter().all(|name| name.len() == LONGEST_NAME), "{names:?}");
        names.dedup();
        assert_eq!(names.len(), long.len());
    }
}
