//! Files and file systems: locks, flags and modes that only Linux has, and where a directory is stored.

use std::ffi::CString;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, FallocateFlags, FcntlArg, OFlag, fallocate, fcntl, posix_fallocate};
use nix::sys::stat::{FchmodatFlags, Mode, fchmodat, makedev};
use nix::sys::statfs::fstatfs;
use rustix::fs::{AtFlags, StatxFlags, statx};

/// A directory in memory in which every user may create files.
pub(crate) const MEMORY_DIR: &str = "/dev/shm";
/// The device number of `/dev/null`.
pub(crate) const NULL_DEVICE: u64 = makedev(1, 3);
/// Opens a file only to refer to it, which needs no permission on the file itself.
pub(crate) const PATH_ONLY: OFlag = OFlag::O_PATH;
/// Reads leave the access time alone. Only the file's owner may use it.
pub(crate) const NO_ATIME: OFlag = OFlag::O_NOATIME;

/// Sets or removes an open file description lock on a whole file, without blocking. Returns whether that succeeded.
pub fn set_file_lock(fd: RawFd, kind: i32) -> bool {
    let Ok(l_type) = kind.try_into() else { return false };
    let lock = libc::flock { l_type, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    // SAFETY: the call only reads `lock`, and fails if `fd` is not open.
    unsafe { libc::fcntl(fd, libc::F_OFD_SETLK, &raw const lock) == 0 }
}

/// Renames an entry of `directory`; fails with `EEXIST` instead of replacing `to`. nix has this call only for glibc.
pub fn rename_new(directory: &OwnedFd, from: &str, to: &str) -> nix::Result<()> {
    let from = CString::new(from).map_err(|_| Errno::EINVAL)?;
    let to = CString::new(to).map_err(|_| Errno::EINVAL)?;
    let fd = directory.as_raw_fd();
    let flags = libc::RENAME_NOREPLACE;
    // SAFETY: the call only reads the two strings, which outlive it.
    Errno::result(unsafe { libc::syscall(libc::SYS_renameat2, fd, from.as_ptr(), fd, to.as_ptr(), flags) })?;
    Ok(())
}

/// Like `fchmod`, which does not accept a descriptor that was opened with [`PATH_ONLY`].
pub(crate) fn chmod(fd: &OwnedFd, mode: Mode) -> nix::Result<()> {
    fchmodat(AT_FDCWD, format!("/proc/self/fd/{}", fd.as_raw_fd()).as_str(), mode, FchmodatFlags::FollowSymlink)
}

/// Like `fchmod`, for a descriptor of which only the number is known.
pub(crate) fn chmod_raw(fd: RawFd, mode: u32) -> io::Result<()> {
    fs::set_permissions(format!("/proc/self/fd/{fd}"), Permissions::from_mode(mode))
}

/// Opens the same file anew, even if it was renamed or `file` is only for writing.
pub(crate) fn reopen_for_reading(file: &File) -> io::Result<File> {
    File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Doubles the capacity of a pipe. Fails for anything else, and at the user's limit.
pub(crate) fn enlarge_pipe(pipe: impl AsFd) -> nix::Result<()> {
    let capacity = fcntl(&pipe, FcntlArg::F_GETPIPE_SZ)?;
    fcntl(&pipe, FcntlArg::F_SETPIPE_SZ(capacity.saturating_mul(2))).map(drop)
}

/// Reserves disk space for the first `length` bytes of `file`.
pub(crate) fn allocate(file: impl AsFd, length: i64) -> nix::Result<()> {
    posix_fallocate(file, 0, length)
}

/// Like [`allocate`], but the file keeps its size. Not every file system can do that.
pub(crate) fn reserve(file: impl AsFd, length: i64) -> nix::Result<()> {
    fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length)
}

/// How much of a file system's blocks or inodes is left.
pub(crate) struct FileSystemUsage {
    pub(crate) free: u128,
    pub(crate) total: u128,
}

/// Returns the usage of blocks and of inodes on `directory`'s file system. Blocks reserved for root are not free.
pub(crate) fn disk_usage(directory: &OwnedFd) -> nix::Result<[FileSystemUsage; 2]> {
    let disk = fstatfs(directory)?;
    let blocks = FileSystemUsage { free: disk.blocks_available().into(), total: disk.blocks().into() };
    let inodes = FileSystemUsage { free: disk.files_free().into(), total: disk.files().into() };
    Ok([blocks, inodes])
}

/// Returns the total size of `directory`'s file system, in bytes and in inodes.
pub(crate) fn disk_size(directory: &OwnedFd) -> nix::Result<[u128; 2]> {
    let disk = fstatfs(directory)?;
    let block_size = u128::try_from(i128::from(disk.block_size())).unwrap_or_default();
    Ok([u128::from(disk.blocks()) * block_size, disk.files().into()])
}

/// The name of the file system that contains `directory`, if other hosts may share it.
pub(crate) fn shared_file_system(directory: &OwnedFd) -> nix::Result<Option<String>> {
    let magic = fstatfs(directory)?.filesystem_type().0;
    Ok(shared_type(i128::from(magic), || mount_type(directory)))
}

/// The `statfs` magic numbers of file systems that other hosts can write to.
const SHARED_TYPES: [(i128, &str); 17] = [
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
/// The FUSE file systems that are known to use a local disk. Any other may be shared with other hosts.
const LOCAL_FUSE: [&str; 6] =
    ["fuseblk", "fuse.fuse-overlayfs", "fuse.gocryptfs", "fuse.encfs", "fuse.mergerfs", "fuse.bindfs"];

/// The name of the file system, if other hosts may share it.
fn shared_type(kind: i128, mount_type: impl FnOnce() -> Option<String>) -> Option<String> {
    // The magic number is sign-extended on some architectures.
    let kind = kind & 0xffff_ffff;
    if kind != FUSE {
        return SHARED_TYPES.iter().find(|(shared, _)| *shared == kind).map(|(_, name)| (*name).to_owned());
    }
    let mount_type = mount_type().unwrap_or_else(|| "fuse".into());
    (!LOCAL_FUSE.contains(&mount_type.as_str())).then_some(mount_type)
}

/// The file system type of the mount that contains `directory`.
fn mount_type(directory: impl AsFd) -> Option<String> {
    mount_of(directory)?.split_once(" - ")?.1.split(' ').next().map(str::to_owned)
}

/// Whether `directory` is in the image of a container, as opposed to a volume.
pub(crate) fn is_overlay(directory: &OwnedFd) -> bool {
    mount_type(directory).is_some_and(|kind| kind == "overlay")
}

/// Whether `directory`, at `path`, is in a systemd service's `PrivateTmp`, which lasts for one start of the service.
/// That is a subdirectory of the host's temporary directory, or since systemd 257 a tmpfs.
pub(crate) fn is_private_tmp(path: &Path, directory: &OwnedFd) -> bool {
    let is_var_tmp = path.starts_with("/var/tmp");
    let is_private = |mount: String| mount.contains("/systemd-private-") || is_var_tmp && mount.contains(" - tmpfs ");
    (is_var_tmp || path.starts_with("/tmp")) && mount_of(directory).is_some_and(is_private)
}

/// Whether the file system of `directory` is read-only, as after a disk error. A read-only mount of a writable file
/// system, as in a container or under systemd's `ProtectSystem`, does not count.
pub(crate) fn is_read_only_for_all(directory: &OwnedFd) -> bool {
    mount_of(directory).is_some_and(|mount| has_read_only_file_system(&mount))
}

/// Reads the last field of a line of mountinfo, which has the options of the file system. After an error, newer kernels
/// leave ext4 `rw` and add `emergency_ro`.
fn has_read_only_file_system(mount: &str) -> bool {
    let options = mount.rsplit(' ').next().unwrap_or_default();
    options.split(',').any(|option| matches!(option, "ro" | "emergency_ro"))
}

/// Returns the line of /proc/self/mountinfo for the mount that contains `directory`.
fn mount_of(directory: impl AsFd) -> Option<String> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", directory.as_fd().as_raw_fd())).ok()?;
    let mount = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    mounts.lines().find(|line| line.split(' ').next() == Some(mount)).map(str::to_owned)
}

/// When `file` was created, if its file system knows. With musl, the standard library never tells.
pub(crate) fn birth_time(file: &File) -> Option<SystemTime> {
    let stat = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
    let born = StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::BTIME).then_some(stat.stx_btime)?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::new(born.tv_sec.try_into().ok()?, born.tv_nsec))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_systems_own_options_make_it_read_only() {
        let is = |own, shared| has_read_only_file_system(&format!("7 5 8:1 / /a {own} - ext4 /dev/sda1 {shared}"));
        assert!(is("ro", "ro") && is("rw", "rw,errors=remount-ro,emergency_ro"));
        assert!(!is("ro", "rw,errors=remount-ro"));
    }

    #[test]
    fn shared_file_systems_are_recognised_by_magic_number_and_mount_type() {
        let of = |kind, mounted: &str| shared_type(kind, || Some(mounted.to_owned()));
        assert_eq!(of(0x6969, ""), Some("NFS".into()));
        assert_eq!(of(-11_317_950, ""), Some("CIFS".into()), "as a negative number");
        assert_eq!(of(0xef53, ""), None, "ext4");
        assert_eq!(of(0x0102_1994, ""), None, "tmpfs");
        assert_eq!(of(FUSE, "fuse.sshfs"), Some("fuse.sshfs".into()));
        assert_eq!(of(FUSE, "fuseblk"), None);
        assert_eq!(shared_type(FUSE, || None), Some("fuse".into()));
        assert_eq!(mount_type(fs::File::open("/proc").unwrap()), Some("proc".into()));
    }
}
