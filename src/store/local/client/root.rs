//! Opening the store's directory, which must be ours or our group's, and on a local disk.

use std::os::fd::OwnedFd;

use nix::sys::stat::{FileStat, fstat, lstat};
use nix::unistd::{Gid, Uid, getegid, geteuid, getgroups};

use super::path::{DIR_MODE, TRAVERSE, is_dedicated, is_ours_or_roots, repair_umask, walk};
use super::sharing::{GROUP_DIR_MODE, Sharing};
use crate::store::StoreErrorKind::Config;
use crate::store::StoreResult;
use crate::store::local::url::{LocalUrl, USE_DEDICATED, group_name, user_name};
use crate::sys;
use crate::sys::fs::chmod;
use crate::text::quoted;

/// The cap on the tenth of the disk's blocks and inodes that is reserved for locks: 64 MiB in blocks of 4 KiB.
const RESERVE: u128 = 16_384;
/// An upper bound on the blocks, and on the inodes, that the first run on a key takes.
const ONE_KEY: u128 = 8;

/// The open directory of a store.
pub(in crate::store::local) struct Root {
    pub(in crate::store::local) fd: OwnedFd,
    pub(in crate::store::local) sharing: Sharing,
    /// The directory's status at the time when its owner and mode were checked.
    stat: FileStat,
}

impl Root {
    /// Whether the path still leads to this directory, with the same owner and mode. While the directory is open, no
    /// other can get its inode number.
    pub(in crate::store::local) fn is_at(&self, url: &LocalUrl) -> bool {
        let checked = |stat: &FileStat| (stat.st_dev, stat.st_ino, stat.st_mode, stat.st_uid, stat.st_gid);
        lstat(&url.path).is_ok_and(|now| checked(&now) == checked(&self.stat))
    }

    /// Whether the disk's free blocks and inodes still cover the reserve for locks and other programs.
    pub(in crate::store::local) fn has_room(&self) -> bool {
        self.has_spare(0)
    }

    /// Whether the disk will still [have room](Self::has_room) after a run on a new key.
    pub(in crate::store::local) fn has_room_for_key(&self) -> bool {
        self.has_spare(ONE_KEY)
    }

    fn has_spare(&self, spare: u128) -> bool {
        // A file system without a limit reports 0.
        let has_reserve =
            |usage: &sys::fs::FileSystemUsage| usage.total == 0 || usage.free >= RESERVE.min(usage.total / 10) + spare;
        sys::fs::disk_usage(&self.fd).is_ok_and(|usages| usages.iter().all(has_reserve))
    }

    /// Opens a subdirectory to reach its entries.
    pub(in crate::store::local) fn dir(&self, name: &str) -> nix::Result<OwnedFd> {
        self.sharing.open_dir(&self.fd, name, TRAVERSE).map(|(fd, _)| fd)
    }

    /// Like [`Self::dir`], but creates the subdirectory if it is missing.
    pub(in crate::store::local) fn create_dir(&self, name: &str) -> nix::Result<OwnedFd> {
        self.dir(name).or_else(|_| self.sharing.create_dir(&self.fd, name).and_then(|()| self.dir(name)))
    }
}

impl LocalUrl {
    /// Opens and checks the directory. If it is missing, creates it or returns `None`, depending on `create`.
    pub(in crate::store::local) fn open(&self, create: bool) -> StoreResult<Option<Root>> {
        if let Some(why) = &self.no_home {
            return Err(Config.error(why.clone()));
        }
        let Some((fd, mut stat)) = walk(self, create)? else { return Ok(None) };
        // A group's directory may be readable by others, since its subdirectories are not.
        let is_for_group = !self.is_default && stat.st_mode & 0o2772 == GROUP_DIR_MODE.bits();
        let sharing = if is_for_group { self.check_group(&stat) } else { self.check_private(&fd, &mut stat) }?;
        if !stat.st_mode & DIR_MODE.bits() != 0 {
            // If this fails, the first access that is denied reports the error.
            repair_umask(&fd);
        }
        let Some(kind) = sys::fs::shared_file_system(&fd).map_err(self.cannot("stat the file system"))? else {
            return Ok(Some(Root { fd, sharing, stat }));
        };
        let why = format!("the directory is on {kind}, where file locks are unreliable or shared with other hosts");
        Err(self.config(format!("{why}; use a directory on a local disk, or a server")))
    }

    /// The owner and the path, for display: one user's store does not show another user's keys.
    pub(in crate::store::local) fn whose(&self) -> String {
        let owner = match self.open(false) {
            Ok(Some(Root { sharing: Sharing::Group(group), .. })) => format!("group {}", group_name(group)),
            _ => user_name(geteuid()),
        };
        format!("{owner}'s directory {}", self.path.display())
    }

    fn check_private(&self, fd: &OwnedFd, stat: &mut FileStat) -> StoreResult<Sharing> {
        let mode = stat.st_mode & 0o7777;
        let hint = if self.is_default || mode & 0o020 == 0 { "" } else { " (one for a group needs mode 2770)" };
        let hint = [hint, self.advice_for_pod(mode)].concat();
        if stat.st_uid != geteuid().as_raw() {
            let owner = user_name(Uid::from_raw(stat.st_uid));
            let us = user_name(geteuid());
            let advice = self.elsewhere(USE_DEDICATED);
            return Err(self.config(format!("the directory belongs to {owner}, not to {us}; {advice}{hint}")));
        }
        // Docker and systemd create directories with mode 755, so restrict the mode. If that fails, other users can
        // list the directory, but not its subdirectories.
        if mode & 0o077 != 0 && mode & 0o022 == 0 && is_dedicated(fd) {
            *stat = chmod(fd, DIR_MODE).and_then(|()| fstat(fd)).unwrap_or(*stat);
        } else if mode & 0o077 != 0 {
            let advice = match (self.is_default, mode & 0o022) {
                (true, _) => format!("chmod 700 {}", quoted(&self.path.to_string_lossy())),
                (false, 0) => format!("{USE_DEDICATED} in it, as in {self}/rlock"),
                (false, _) => format!("{USE_DEDICATED} elsewhere{hint}"),
            };
            return Err(self.config(format!("the directory is open to others (mode {mode:o}); {advice}")));
        }
        Ok(Sharing::Private)
    }

    fn check_group(&self, stat: &FileStat) -> StoreResult<Sharing> {
        let user = geteuid();
        let group = Gid::from_raw(stat.st_gid);
        if !is_ours_or_roots(stat.st_uid) {
            let owner = user_name(Uid::from_raw(stat.st_uid));
            let why = format!("the directory belongs to {owner}, who could open it to anybody");
            return Err(self.config(format!("{why}; for a group, use one that belongs to root")));
        }
        if user.is_root() || getegid() == group || getgroups().is_ok_and(|groups| groups.contains(&group)) {
            return Ok(Sharing::Group(group));
        }
        let why = format!("the directory is for the group {}, which this process is not in", group_name(group));
        Err(self.config(format!("{why}; add {} to it and log in again", user_name(user))))
    }
}
