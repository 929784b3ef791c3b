//! Opening and creating the entries of a store, which belong to one user or to a group.
//!
//! A group's members can replace any entry at any moment, and root may be the next to use it. So no symbolic link is
//! followed, an entry is used only if the group can write to it anyway, and only a new entry has its mode set, through
//! a descriptor. Files and directories get their mode before their name: a kill must not lock the other members out.

use std::fs::File;
use std::os::fd::OwnedFd;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{FchmodatFlags, FileStat, Mode, SFlag, fchmod, fchmodat, fstat, mkdirat};
use nix::unistd::{Gid, UnlinkatFlags, geteuid, mkfifoat, unlinkat};

use super::path::{self, DIR_MODE, TRAVERSE, kind, lstat, names_in};
use crate::clock::BootInstant;
use crate::store::local::url::{NOT_A_FILE, NOT_SHARED};
use crate::sys;
use crate::sys::fs::chmod;

/// The sticky bit keeps systemd-tmpfiles from removing an old file.
const FILE_MODE: Mode = Mode::from_bits_truncate(0o1600);
const GROUP_FILE_MODE: Mode = Mode::from_bits_truncate(0o1660);
/// The mode of a group's directories. The set-group-ID bit makes new entries belong to the directory's group.
pub(super) const GROUP_DIR_MODE: Mode = Mode::from_bits_truncate(0o2770);
/// Opens a file or FIFO without following a link or blocking.
const SAFE_OPEN: OFlag = OFlag::O_NOFOLLOW.union(OFlag::O_CLOEXEC).union(OFlag::O_NONBLOCK).union(OFlag::O_NOCTTY);

/// Who may use a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::store::local) enum Sharing {
    /// Only the store's owner. Entries with a wrong mode are repaired.
    #[default]
    Private,
    /// Root and the members of this group. Entries with a wrong mode are refused with [`NOT_SHARED`].
    Group(Gid),
}

impl Sharing {
    pub(in crate::store::local) fn open_dir(
        self,
        parent: &OwnedFd,
        name: &str,
        flags: OFlag,
    ) -> nix::Result<(OwnedFd, FileStat)> {
        if let Self::Group(group) = self {
            return open_shared(group, parent, name, SFlag::S_IFDIR, flags);
        }
        let open = || openat(parent, name, flags, Mode::empty()).and_then(|fd| fstat(&fd).map(|stat| (fd, stat)));
        let opened = open();
        let needs_repair = match &opened {
            Ok((_, stat)) => !stat.st_mode & DIR_MODE.bits() != 0,
            Err(errno) => *errno == Errno::EACCES,
        };
        if !needs_repair {
            return opened;
        }
        let is_repaired = repair(parent, name, SFlag::S_IFDIR, DIR_MODE);
        if is_repaired { open() } else { opened }
    }

    pub(in crate::store::local) fn open_fifo(
        self,
        parent: &OwnedFd,
        name: &str,
        access: OFlag,
    ) -> nix::Result<OwnedFd> {
        let Self::Group(group) = self else { return open_private(parent, name, SFlag::S_IFIFO, access) };
        open_shared(group, parent, name, SFlag::S_IFIFO, access | SAFE_OPEN).map(|(fd, _)| fd)
    }

    /// Opens a regular file, and returns its size in bytes too; anything else is [`NOT_A_FILE`]. `O_CREAT` needs the
    /// key's exclusive lock.
    pub(in crate::store::local) fn open_file(
        self,
        parent: &OwnedFd,
        name: &str,
        access: OFlag,
    ) -> nix::Result<(File, u64)> {
        debug_assert!(!access.contains(OFlag::O_TRUNC), "that would happen before the file is checked");
        if let Self::Group(group) = self {
            return match open_shared(group, parent, name, SFlag::S_IFREG, (access - OFlag::O_CREAT) | SAFE_OPEN) {
                Ok(_) if access.contains(OFlag::O_EXCL) => Err(Errno::EEXIST),
                Err(Errno::ENOENT) if access.contains(OFlag::O_CREAT) => {
                    Ok((create_shared_file(parent, name, access)?, 0))
                }
                opened => opened.map(|(fd, stat)| (fd.into(), stat.st_size.unsigned_abs())),
            };
        }
        // Skip atime updates: every read follows a write, so even `relatime` would update the inode each time. Only the
        // file's owner may use this flag.
        let fd = match open_private(parent, name, SFlag::S_IFREG, access | sys::fs::NO_ATIME) {
            Err(Errno::EPERM) => open_private(parent, name, SFlag::S_IFREG, access),
            // A socket, or a device node without a device.
            Err(Errno::ENXIO) => Err(NOT_A_FILE),
            opened => opened,
        }?;
        check_private(&fd, SFlag::S_IFREG).map(|stat| (fd.into(), stat.st_size.unsigned_abs()))
    }

    /// Creates a directory, unless it exists.
    pub(in crate::store::local) fn create_dir(self, parent: &OwnedFd, name: &str) -> nix::Result<()> {
        let Self::Group(group) = self else { return path::create_dir(parent, name) };
        if lstat(parent, name).is_some() {
            return Ok(());
        }
        let draft = temporary_name();
        mkdirat(parent, draft.as_str(), GROUP_DIR_MODE)?;
        let named = share_new_dir(group, parent, &draft).and_then(|()| sys::rename_new(parent, &draft, name));
        named.or_else(|errno| {
            let _ = unlinkat(parent, draft.as_str(), UnlinkatFlags::RemoveDir);
            if errno == Errno::EEXIST { Ok(()) } else { Err(errno) }
        })
    }

    /// Creates a FIFO and opens it read-write. It needs no temporary name, since no other process knows its claim yet.
    pub(in crate::store::local) fn create_fifo(self, parent: &OwnedFd, name: &str) -> nix::Result<OwnedFd> {
        mkfifoat(parent, name, FILE_MODE)?;
        let open = || self.open_fifo(parent, name, OFlag::O_RDWR);
        let Self::Group(group) = self else {
            // Keep the FIFO open even if checking its type and mode fails:
            // a FIFO without a reader means that the claim is dead.
            return open().inspect(|fd| _ = check_private(fd, SFlag::S_IFIFO));
        };
        let fd = openat(parent, name, TRAVERSE - OFlag::O_DIRECTORY, Mode::empty())?;
        let stat = fstat(&fd)?;
        let is_new = kind(&stat) == SFlag::S_IFIFO && stat.st_gid == group.as_raw() && stat.st_nlink == 1;
        if is_new { chmod(&fd, GROUP_FILE_MODE).and_then(|()| open()) } else { Err(NOT_SHARED) }
    }
}

/// Returns a unique temporary file name. Its leading dot keeps it from colliding with a key.
pub(super) fn temporary_name() -> String {
    format!(".{}.{}", sys::process::thread_id(), BootInstant::now().since_boot().as_nanos())
}

fn open_private(parent: &OwnedFd, name: &str, expected: SFlag, access: OFlag) -> nix::Result<OwnedFd> {
    let open = || openat(parent, name, access | SAFE_OPEN, FILE_MODE);
    match open() {
        Err(Errno::EACCES) => {
            let is_repaired = repair(parent, name, expected, FILE_MODE);
            if is_repaired { open() } else { Err(Errno::EACCES) }
        }
        opened => opened,
    }
}

/// Checks the type of a file or FIFO of a private store, and repairs its mode.
fn check_private(fd: &OwnedFd, expected: SFlag) -> nix::Result<FileStat> {
    let stat = fstat(fd)?;
    if kind(&stat) != expected {
        return Err(NOT_A_FILE);
    }
    if stat.st_mode & 0o7777 != FILE_MODE.bits() {
        // Fails only if the file is not ours.
        let _ = fchmod(fd, FILE_MODE);
    }
    Ok(stat)
}

/// Opens an entry of a group's store, and checks its type, group, mode and link count. Checks before opening, because
/// opening a FIFO or a device has side effects, and again afterwards, because the entry may have been replaced.
fn open_shared(
    group: Gid,
    parent: &OwnedFd,
    name: &str,
    expected: SFlag,
    flags: OFlag,
) -> nix::Result<(OwnedFd, FileStat)> {
    let check = |stat: FileStat| {
        let is_dir = expected == SFlag::S_IFDIR;
        // A file of 0.8.0 or earlier may lack the sticky bit.
        let (mode, checked) = if is_dir { (GROUP_DIR_MODE, 0o7772) } else { (GROUP_FILE_MODE, 0o6772) };
        // The link count alone proves nothing: a member can remove a hard link as soon as we have opened it.
        let is_shared = stat.st_gid == group.as_raw() && stat.st_mode & checked == mode.bits() & checked;
        if kind(&stat) != expected {
            Err(NOT_A_FILE)
        } else if is_shared && (is_dir || stat.st_nlink <= 1) {
            Ok(())
        } else {
            Err(NOT_SHARED)
        }
    };
    lstat(parent, name).map_or(Ok(()), check)?;
    let fd = openat(parent, name, flags, Mode::empty())?;
    let stat = fstat(&fd)?;
    check(stat).map(|()| (fd, stat))
}

fn create_shared_file(parent: &OwnedFd, name: &str, access: OFlag) -> nix::Result<File> {
    let draft = temporary_name();
    let fd = openat(parent, draft.as_str(), access | OFlag::O_EXCL | SAFE_OPEN, FILE_MODE)?;
    let named = fchmod(&fd, GROUP_FILE_MODE).and_then(|()| sys::rename_new(parent, &draft, name));
    named.map(|()| fd.into()).inspect_err(|_| {
        let _ = unlinkat(parent, draft.as_str(), UnlinkatFlags::NoRemoveDir);
    })
}

/// Gives the group access to a new directory. Refuses a non-empty directory, which a member may have swapped in.
fn share_new_dir(group: Gid, parent: &OwnedFd, name: &str) -> nix::Result<()> {
    let fd = openat(parent, name, TRAVERSE, Mode::empty())?;
    let stat = fstat(&fd)?;
    if stat.st_gid != group.as_raw() {
        return Err(NOT_SHARED);
    }
    // Add the owner's permissions first: under a strict umask, even the owner cannot list the directory.
    chmod(&fd, Mode::from_bits_truncate(stat.st_mode) | DIR_MODE)?;
    if names_in(&fd, ".")?.is_empty() { chmod(&fd, GROUP_DIR_MODE) } else { Err(NOT_SHARED) }
}

/// Sets the mode of an entry of a private store. Returns false unless the entry is ours and of the `expected` type.
fn repair(parent: &OwnedFd, name: &str, expected: SFlag, mode: Mode) -> bool {
    lstat(parent, name).is_some_and(|stat| kind(&stat) == expected && stat.st_uid == geteuid().as_raw())
        && fchmodat(parent, name, mode, FchmodatFlags::FollowSymlink).is_ok()
}
