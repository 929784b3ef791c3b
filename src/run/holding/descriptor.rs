//! The script's descriptor: marks it, and refuses one with which the script could not be guarded.

use std::fs::File;
use std::iter;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::sys::stat::fstat;
use nix::unistd::getppid;

use crate::child::Process;
use crate::child::mark::Mark;
use crate::exit::{Error, ExitKind};
use crate::keeper;
use crate::run::setup;
use crate::sys::descriptors::Descriptor;
use crate::sys::{self, proc};

/// Our copy of the script's descriptor.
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
    ExitKind::Usage.error(format!("descriptor {number} {why}; open a file for it first: exec {number}>/run/lock/NAME"))
}

fn cannot_lock(number: RawFd, errno: Errno) -> Error {
    match errno {
        Errno::EAGAIN | Errno::EACCES => unusable(number, "is on a file that another program has locked with fcntl"),
        _ => unusable(number, &format!("cannot be locked ({})", errno.desc())),
    }
}

impl MarkedDescriptor {
    pub(super) fn new(number: RawFd) -> Result<Self, Error> {
        let copy = take(number)?;
        let stat = fstat(&copy).map_err(|errno| cannot_lock(number, errno))?;
        // Opening a pipe or a device once more has effects.
        if !matches!(stat.st_mode & libc::S_IFMT, libc::S_IFREG | libc::S_IFDIR) && stat.st_rdev != sys::fs::NULL_DEVICE
        {
            return Err(unusable(number, "is a pipe, a socket or a device"));
        }
        if let Ok(Some(name)) = sys::fs::shared_file_system(&copy) {
            return Err(unusable(number, &format!("is on {name}, whose server can hang or lose track of it")));
        }
        let mark = Mark::new(i64::from_ne_bytes(setup::random()?));
        mark.set(&copy).map_err(|errno| cannot_lock(number, errno))?;
        Ok(Self { number, copy, mark })
    }

    pub(super) fn unmark(&self) {
        self.mark.remove(self);
    }

    /// Our ancestors that have the descriptor, outermost first.
    pub(super) fn callers(&self) -> Vec<Process> {
        let ancestors: Vec<_> = iter::successors(Some(getppid()), |pid| proc::parent_of(*pid)).collect();
        ancestors.into_iter().rev().filter(|pid| self.mark.is_in(*pid)).filter_map(Process::of).collect()
    }

    /// [`Self::callers`], if they can and may be stopped.
    pub(super) fn checked_callers(&self) -> Result<Vec<Process>, Error> {
        // Whoever has started the script may have these too.
        if (0..=libc::STDERR_FILENO).any(|standard| Mark::all_on(Descriptor::own(standard)).contains(&self.mark)) {
            return Err(unusable(self.number, "is a copy of stdin, stdout or stderr"));
        }
        let callers = self.callers();
        match callers.first() {
            None => Err(unusable(self.number, "is not open in a calling script of this user")),
            Some(outermost) if outermost.pid.as_raw() == 1 && !outermost.is_interactive_shell() => Err(ExitKind::Usage.error(
                "the script is PID 1, which rlock cannot kill; lock in a subshell, or start the script with `rlock run`",
            )),
            Some(_) => Ok(callers),
        }
    }

    /// The background process's own description of the file.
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
