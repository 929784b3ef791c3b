//! The file descriptor that a shell script passes to `rlock hold`. It is tagged with a byte lock, so that its copies
//! can be found, or refused if rlock could not follow the script by it.

use std::fs::File;
use std::iter;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::sys::stat::fstat;
use nix::unistd::getppid;

use crate::child::mark::Mark;
use crate::child::{Process, ScriptOrigin};
use crate::exit::{Error, ExitKind};
use crate::keeper;
use crate::run::setup;
use crate::sys::descriptors::{Depth, Descriptor};
use crate::sys::{self, proc};

/// A copy of the file descriptor that a shell script passed to `rlock hold`, with the byte lock that identifies it.
pub(super) struct MarkedDescriptor {
    number: RawFd,
    copy: OwnedFd,
    pub(super) mark: Mark,
}

/// A copy of the inherited descriptor `number`.
pub(super) fn take(number: RawFd) -> Result<OwnedFd, Error> {
    keeper::check_proc()?;
    sys::take_fd(number).map_err(|error| match sys::errno_of(&error) {
        Errno::EBADF => unusable(number, "is not open"),
        _ => ExitKind::Os.error(format!("cannot copy descriptor {number}: {error} (see ulimit -n)")),
    })
}

fn unusable(number: RawFd, why: &str) -> Error {
    let free = if number > libc::STDERR_FILENO { number } else { 9 };
    ExitKind::Usage.error(format!("descriptor {number} {why}; open a file for it first: exec {free}>/run/lock/NAME"))
}

fn cannot_lock(number: RawFd, errno: Errno) -> Error {
    match errno {
        Errno::EAGAIN | Errno::EACCES => {
            unusable(number, "is on a file that the script or another program has locked with fcntl")
        }
        _ => unusable(number, &format!("cannot be locked ({})", errno.desc())),
    }
}

impl MarkedDescriptor {
    pub(super) fn new(number: RawFd) -> Result<Self, Error> {
        let copy = take(number)?;
        let stat = fstat(&copy).map_err(|errno| cannot_lock(number, errno))?;
        let is_null = stat.st_rdev == sys::fs::NULL_DEVICE;
        // Refuse pipes and devices: rlock reopens the file, which has side effects on them.
        if !matches!(stat.st_mode & libc::S_IFMT, libc::S_IFREG | libc::S_IFDIR) && !is_null {
            return Err(unusable(number, "is a pipe, a socket or a device"));
        }
        // Refuse a standard stream on /dev/null, which unrelated processes often share.
        if is_null && number <= libc::STDERR_FILENO {
            return Err(unusable(number, "is a standard stream on /dev/null"));
        }
        if let Ok(Some(name)) = sys::fs::shared_file_system(&copy) {
            return Err(unusable(number, &format!("is on {name}, whose server can hang or lose track of it")));
        }

        let mark = Mark::new(i64::from_ne_bytes(setup::random()?));
        mark.set(&copy).map_err(|errno| cannot_lock(number, errno))?;

        let own = Descriptor::own(number);
        if !mark.is_at(own) && !own.is_unreadable() {
            // The kernel has merged the mark into the script's own lock. Removing it would leave a hole in that lock.
            if own.has_locks() {
                return Err(cannot_lock(number, Errno::EAGAIN));
            }
            mark.remove(&copy);
            return Err(ExitKind::Usage.error(format!(
                "/proc does not show the locks of descriptor {number}, as under gVisor, so `hold` could not stop the \
                 script; not locked: start the script with `rlock run` instead"
            )));
        }
        Ok(Self { number, copy, mark })
    }

    pub(super) fn unmark(&self) {
        self.mark.remove(self);
    }

    /// Returns the byte locks with which other calls of `rlock hold` have tagged this file descriptor.
    pub(super) fn other_marks(&self) -> Vec<Mark> {
        Mark::all_on(Descriptor::own(self.number)).into_iter().filter(|mark| *mark != self.mark).collect()
    }

    pub(super) fn origin(&self) -> ScriptOrigin {
        let ancestors = iter::successors(Some(getppid()), |pid| proc::parent_of(*pid));
        let mut ancestors: Vec<_> = ancestors.filter_map(Process::of).collect();
        ancestors.reverse();
        let callers = ancestors.iter().copied().filter(|ancestor| self.is_in(*ancestor)).collect();
        ScriptOrigin { mark: self.mark, number: self.number, ancestors, callers }
    }

    pub(super) fn is_in(&self, process: Process) -> bool {
        self.mark.is_at(Descriptor { pid: process.pid, number: self.number })
            || self.mark.is_in(process.pid, Depth::All)
    }

    /// Reopens this descriptor's file for the background process of `hold`, and locks a byte in it to show other
    /// processes that this `hold` is active.
    pub(super) fn reopen_to_serve(&self) -> Result<File, Error> {
        let failed = |error| ExitKind::Os.error(format!("cannot open the file of descriptor {}: {error}", self.number));
        let file = Descriptor::own(self.number).reopen().map_err(failed)?;
        self.mark.begin_serving(&file).map_err(|errno| cannot_lock(self.number, errno))?;
        Ok(file)
    }
}

impl AsFd for MarkedDescriptor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.copy.as_fd()
    }
}
