//! Opening the store's directory, which must be ours or our group's, and on a local disk.

use std::fs;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};

use nix::sys::stat::{FileStat, lstat};
use nix::sys::statfs::fstatfs;
use nix::unistd::{Gid, Uid, getegid, geteuid, getgroups};

use super::path::{DIR_MODE, TRAVERSE, is_ours_or_roots, repair_umask, walk};
use super::sharing::{GROUP_DIR_MODE, Sharing};
use crate::store::local::url::{LocalUrl, USE_DEDICATED, group_name, user_name};
use crate::store::{StoreError, StoreResult};
use crate::text::quoted;

/// The open directory of a store.
pub(in crate::store::local) struct Root {
    pub(in crate::store::local) fd: OwnedFd,
    pub(in crate::store::local) sharing: Sharing,
    /// As it was when it was checked.
    stat: FileStat,
}

impl Root {
    /// Whether the path still leads to this directory, with the same owner and mode. While the directory is open, no
    /// other can get its inode number.
    pub(in crate::store::local) fn is_at(&self, url: &LocalUrl) -> bool {
        let checked = |stat: &FileStat| (stat.st_dev, stat.st_ino, stat.st_mode, stat.st_uid, stat.st_gid);
        lstat(&url.path).is_ok_and(|now| checked(&now) == checked(&self.stat))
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
            return Err(StoreError::Config(why.clone()));
        }
        let Some((fd, stat)) = walk(self, create)? else { return Ok(None) };
        // Others may list it: its subdirectories are closed to them.
        let is_for_group = !self.is_default && stat.st_mode & 0o2772 == GROUP_DIR_MODE.bits();
        let sharing = if is_for_group { self.check_group(&stat) } else { self.check_private(&stat) }?;
        if !stat.st_mode & DIR_MODE.bits() != 0 {
            // If this fails, the first access that is denied reports the error.
            repair_umask(&fd);
        }
        let magic = fstatfs(&fd).map_err(self.cannot("stat the file system"))?.filesystem_type().0;
        let Some(kind) = shared(i128::from(magic), || mount_type(&fd)) else {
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

    fn check_private(&self, stat: &FileStat) -> StoreResult<Sharing> {
        let mode = stat.st_mode & 0o7777;
        let hint = if self.is_default || mode & 0o020 == 0 { "" } else { " (one for a group needs mode 2770)" };
        if stat.st_uid != geteuid().as_raw() {
            let owner = user_name(Uid::from_raw(stat.st_uid));
            let us = user_name(geteuid());
            return Err(self.config(format!("the directory belongs to {owner}, not to {us}; {USE_DEDICATED}{hint}")));
        }
        if mode & 0o077 != 0 {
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

/// The `statfs` magic numbers of file systems that other hosts can write to.
const SHARED: [(i128, &str); 17] = [
    (0x6969, "NFS"),
    (0x517b, "SMB"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB"),
    (0x0102_1997, "9P"),
    (0x5346_414f, "AFS"),
    (0x6b41_4653, "AFS"),
    (0x7375_7245, "Coda"),
    (0x564c, "NCP"),
    (0x00c3_6400, "Ceph"),
    (0x0bd0_0bd0, "Lustre"),
    (0x4750_4653, "GPFS"),
    (0x1983_0326, "BeeGFS"),
    (0x7461_636f, "OCFS2"),
    (0x0116_1970, "GFS2"),
    (0x786f_4256, "a VirtualBox share"),
    (0xbacb_acbc, "a VMware share"),
];
const FUSE: i128 = 0x6573_5546;
/// A FUSE file system can be backed by anything. These are known to use a local disk.
const OF_THIS_HOST: [&str; 6] =
    ["fuseblk", "fuse.fuse-overlayfs", "fuse.gocryptfs", "fuse.encfs", "fuse.mergerfs", "fuse.bindfs"];

/// The name of the file system, if other hosts may share it.
fn shared(kind: i128, mount_type: impl FnOnce() -> Option<String>) -> Option<String> {
    // The magic number is sign-extended on some architectures.
    let kind = kind & 0xffff_ffff;
    if kind != FUSE {
        return SHARED.iter().find(|(shared, _)| *shared == kind).map(|(_, name)| (*name).to_owned());
    }
    let mount_type = mount_type().unwrap_or_else(|| "fuse".into());
    (!OF_THIS_HOST.contains(&mount_type.as_str())).then_some(mount_type)
}

/// The file system type of the mount that contains `directory`.
fn mount_type(directory: impl AsFd) -> Option<String> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", directory.as_fd().as_raw_fd())).ok()?;
    let mount = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    let line = mounts.lines().find(|line| line.split(' ').next() == Some(mount))?;
    line.split_once(" - ")?.1.split(' ').next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_file_systems_are_recognised_by_magic_number_and_mount_type() {
        let of = |kind, mounted: &str| shared(kind, || Some(mounted.to_owned()));
        assert_eq!(of(0x6969, ""), Some("NFS".into()));
        assert_eq!(of(-11_317_950, ""), Some("CIFS".into()), "as a negative number");
        assert_eq!((of(0xef53, ""), of(0x0102_1994, "")), (None, None), "ext4 and tmpfs");
        assert_eq!((of(FUSE, "fuse.sshfs"), of(FUSE, "fuseblk")), (Some("fuse.sshfs".into()), None));
        assert_eq!(shared(FUSE, || None), Some("fuse".into()));
        assert_eq!(mount_type(fs::File::open("/proc").unwrap()), Some("proc".into()));
    }
}
