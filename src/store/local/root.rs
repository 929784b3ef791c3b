//! The store's directory, opened: ours, closed to others, and on a disk of this host.

use std::fs;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use nix::sys::stat::fstat;
use nix::sys::statfs::fstatfs;
use nix::unistd::{Uid, geteuid};

use super::location::{Location, user_name};
use super::path::{OURS, give_rights, walk};
use crate::store::{Reply, StoreError};
use crate::text::quoted;

impl Location {
    /// The directory, made where it is missing if `make` says so; none where it is missing and not made.
    pub(crate) fn open(&self, make: bool) -> Reply<Option<OwnedFd>> {
        let Some(root) = walk(self, self.path()?, &self.home, make)? else { return Ok(None) };
        self.check(&root)?;
        Ok(Some(root))
    }

    /// Ours, closed to others, and on a disk of this host.
    fn check(&self, root: &OwnedFd) -> Reply<()> {
        let stat = fstat(root).map_err(|errno| self.failed("cannot look at the directory", errno))?;
        let wrong = |text: String| Err(StoreError::Config(format!("{self}: {text}")));
        if stat.st_uid != geteuid().as_raw() {
            let (owner, us) = (user_name(Uid::from_raw(stat.st_uid)), user_name(geteuid()));
            return wrong(format!("the directory belongs to {owner}, not to {us}; name a directory of rlock's own"));
        }
        if stat.st_mode & 0o077 != 0 {
            let (mode, path) = (stat.st_mode & 0o7777, self.path()?.display());
            let todo = if self.is_own {
                format!("chmod 700 {}", quoted(&path.to_string()))
            } else if stat.st_mode & 0o022 != 0 {
                "name a directory of rlock's own elsewhere".into()
            } else {
                format!("name a directory of rlock's own in it, as in local:{path}/rlock")
            };
            return wrong(format!("the directory is open to others (mode {mode:o}); {todo}"));
        }
        if !stat.st_mode & OURS.bits() != 0 {
            // Where that fails, what cannot be done in it says why.
            give_rights(root);
        }
        let kind = fstatfs(root).map_err(|errno| self.failed("cannot look at the file system", errno))?;
        match shared(i128::from(kind.filesystem_type().0), || mount_type(root)) {
            Some(kind) => wrong(format!(
                "the directory is on {kind}, whose locks reach beyond this host or not even there; name a directory on \
                 a local disk, or a server"
            )),
            None => Ok(()),
        }
    }
}

/// File systems that other hosts write too, or that a program may bring from anywhere.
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
/// Of those that programs bring, the ones that keep their files on a disk of this host.
const OF_THIS_HOST: [&str; 6] =
    ["fuseblk", "fuse.fuse-overlayfs", "fuse.gocryptfs", "fuse.encfs", "fuse.mergerfs", "fuse.bindfs"];

/// The name of a file system that is not this host's alone.
fn shared(kind: i128, mount_type: impl FnOnce() -> Option<String>) -> Option<String> {
    // Some machines know these numbers as negative ones.
    let kind = kind & 0xffff_ffff;
    if kind != FUSE {
        return SHARED.iter().find(|(shared, _)| *shared == kind).map(|(_, name)| (*name).to_owned());
    }
    let mount_type = mount_type().unwrap_or_else(|| "fuse".into());
    (!OF_THIS_HOST.contains(&mount_type.as_str())).then_some(mount_type)
}

/// The type that an open directory is mounted with.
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
    fn what_is_not_this_hosts_alone_is_known_by_its_number_and_its_type() {
        let of = |kind, mounted: &str| shared(kind, || Some(mounted.to_owned()));
        assert_eq!(of(0x6969, ""), Some("NFS".into()));
        assert_eq!(of(-11_317_950, ""), Some("CIFS".into()), "as a negative number");
        assert_eq!((of(0xef53, ""), of(0x0102_1994, "")), (None, None), "ext4 and tmpfs");
        assert_eq!((of(FUSE, "fuse.sshfs"), of(FUSE, "fuseblk")), (Some("fuse.sshfs".into()), None));
        assert_eq!(shared(FUSE, || None), Some("fuse".into()));
        assert_eq!(mount_type(fs::File::open("/proc").unwrap()), Some("proc".into()));
    }
}
