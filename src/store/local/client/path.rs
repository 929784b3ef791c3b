//! Safe path resolution. Each component is opened relative to the previous one, so the directory that was checked is
//! the one that is used, even if the path changes meanwhile.
//!
//! Anyone who can write to a directory can replace its entries while a key is held, and the next rlock would lock the
//! replacement. So every ancestor must belong to us or root, and be writable by nobody else unless it is sticky.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, open, openat, readlinkat};
use nix::sys::stat::{FchmodatFlags, FileStat, Mode, SFlag, fchmodat, fstat, fstatat, mkdirat};
use nix::unistd::{AccessFlags, Gid, Group, Uid, User, access, geteuid};

use crate::store::local::url::{LocalUrl, USE_DEDICATED, advice_for, group_name, user_name};
use crate::store::{StoreError, StoreResult};
use crate::sys::fs::chmod;
use crate::{clock, sys};

/// The subdirectory with one directory per key.
pub(in crate::store::local) const KEYS: &str = "keys";
/// The subdirectory with one FIFO per claim.
pub(in crate::store::local) const CLAIMS: &str = "claims";
/// Opens a directory to list or lock it.
pub(in crate::store::local) const READ_DIR: OFlag = OFlag::O_DIRECTORY.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);
/// Opens a directory only to reach its entries.
pub(super) const TRAVERSE: OFlag = READ_DIR.union(sys::fs::PATH_ONLY);
/// The mode of a private directory, whatever the umask.
pub(super) const DIR_MODE: Mode = Mode::S_IRWXU;
/// How many symbolic links are followed in a home's path: the kernel's limit.
const MOST_LINKS: usize = 40;
/// The advice for an unsafe path.
const USE_SAFE: &str = "use a directory that only this user and root can move, as in RLOCK_URL=local:/path";

/// A device and an inode number.
pub(in crate::store::local) type FileId = (u64, u64);

/// Opens the store's directory. If it is missing, creates it or returns `None`, depending on `create`. Components of
/// the home, which the administrator chose, may be symbolic links and are never created.
pub(super) fn walk(url: &LocalUrl, create: bool) -> StoreResult<Option<(OwnedFd, FileStat)>> {
    let home_depth = url.home.iter().count();
    let names = url.path.iter().enumerate().skip(1).map(|(depth, name)| (name.to_owned(), depth < home_depth));
    let mut todo: Vec<(OsString, bool)> = names.collect();
    todo.reverse();
    let root = open("/", TRAVERSE, Mode::empty()).map_err(url.cannot("open /"))?;
    let mut walk = Walk { url, at: root, path: "/".into(), links: 0 };
    let mut stat = walk.stat(&walk.at)?;
    walk.check_ancestor(&stat)?;
    while let Some((name, in_home)) = todo.pop() {
        let Some(next) = walk.open(&name, create && !in_home)? else {
            let why =
                format!("the home {} does not exist; {}", url.home.display(), url.elsewhere(&advice_for(geteuid())));
            return if in_home { Err(url.config(why)) } else { Ok(None) };
        };
        stat = walk.stat(&next)?;
        let refuse = |why: &str| Err(url.config(format!("`{}` {why}", name.display())));
        match kind(&stat) {
            SFlag::S_IFDIR if todo.is_empty() => walk.at = next,
            SFlag::S_IFDIR => {
                walk.at = next;
                walk.path.push(&name);
                walk.check_ancestor(&stat)?;
            }
            SFlag::S_IFLNK if in_home || is_systemds_link(&next, &stat) => {
                todo.extend(walk.follow(&next, stat.st_uid)?.into_iter().rev());
            }
            SFlag::S_IFLNK => return refuse("is a symbolic link, which rlock does not follow; use the real path"),
            _ => return refuse(&format!("is not a directory; {}", url.elsewhere(USE_DEDICATED))),
        }
    }
    Ok(Some((walk.at, stat)))
}

/// Fails as [`walk`] would if the store's directory is missing, and this user may not create it.
pub(in crate::store::local) fn check_creatable(url: &LocalUrl) -> StoreResult<()> {
    let Some(missing) = url.path.ancestors().take_while(|path| !path.exists()).last() else { return Ok(()) };
    let (Some(parent), Some(name)) = (missing.parent(), missing.file_name()) else { return Ok(()) };
    access(parent, AccessFlags::W_OK | AccessFlags::X_OK).map_err(|errno| not_created(url, name, parent, errno))
}

fn not_created(url: &LocalUrl, name: &OsStr, parent: &Path, errno: Errno) -> StoreError {
    url.failed(&format!("create `{}` in {}", name.display(), parent.display()), errno)
}

struct Walk<'a> {
    url: &'a LocalUrl,
    /// The current directory, and its path for messages.
    at: OwnedFd,
    path: PathBuf,
    links: usize,
}

impl Walk<'_> {
    fn open(&self, name: &OsStr, create: bool) -> StoreResult<Option<OwnedFd>> {
        let open = |at: &OwnedFd| openat(at, name, TRAVERSE - OFlag::O_DIRECTORY, Mode::empty());
        let url = self.url;
        let path = self.path.display();
        let next = match self.with_repair(open) {
            Err(Errno::ENOENT) if !create => return Ok(None),
            Err(Errno::ENOENT) => match self.with_repair(|at| create_dir(at, name)) {
                Ok(()) => open(&self.at),
                // `ENOENT` from a parent that still exists means that the parent accepts no new entries, like /proc.
                Err(Errno::ENOENT) if self.stat(&self.at)?.st_nlink > 0 => {
                    let why = format!(
                        "no directory can be made in {path}; {}",
                        url.elsewhere(&format!("{USE_DEDICATED} on a disk"))
                    );
                    return Err(url.config(why));
                }
                Err(errno) => return Err(not_created(url, name, &self.path, errno)),
            },
            opened => opened,
        };
        next.map(Some).map_err(url.cannot("open the directory"))
    }

    /// Returns the components of a symbolic link's target. Refuses a link whose `owner` is neither this user nor root,
    /// since the owner can replace it even in a sticky directory.
    fn follow(&mut self, link: &OwnedFd, owner: u32) -> StoreResult<Vec<(OsString, bool)>> {
        let failed = self.url.cannot("read a link in the home's path");
        if !is_ours_or_roots(owner) {
            let at = self.path.display();
            let owner = user_name(Uid::from_raw(owner));
            let why = format!(
                "a link in {at} belongs to {owner}, who could redirect the home; {}",
                self.url.elsewhere(USE_SAFE)
            );
            return Err(self.url.config(why));
        }
        self.links += 1;
        if self.links > MOST_LINKS {
            return Err(failed(Errno::ELOOP));
        }
        let target = PathBuf::from(readlinkat(link, "").map_err(&failed)?);
        if target.is_absolute() {
            self.at = open("/", TRAVERSE, Mode::empty()).map_err(failed)?;
            self.path = "/".into();
        }
        let names = target.components().filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
        Ok(names.map(|part| (part.as_os_str().to_owned(), true)).collect())
    }

    /// Refuses the current directory if another user can replace its entries.
    fn check_ancestor(&self, stat: &FileStat) -> StoreResult<()> {
        let mode = Mode::from_bits_truncate(stat.st_mode);
        let gid = Gid::from_raw(stat.st_gid);
        let is_open_to = |others: Mode| mode.intersects(others) && !mode.contains(Mode::S_ISVTX);
        let who = if !is_ours_or_roots(stat.st_uid) {
            format!("{}, the owner,", user_name(Uid::from_raw(stat.st_uid)))
        } else if is_open_to(Mode::S_IWOTH) {
            "everybody".into()
        } else if is_open_to(Mode::S_IWGRP) && !is_private(gid) {
            format!("the group {}", group_name(gid))
        } else {
            return Ok(());
        };
        let at = self.path.display();
        let mode = mode.bits();
        let why = format!("{who} may write {at} (mode {mode:o}) and could move the directory while a lock is held");
        Err(self.url.config(format!("{why}; {}{}", self.url.elsewhere(USE_SAFE), self.url.advice_for_pod(mode))))
    }

    /// Runs `act` on the current directory, and retries after [`repair_umask`] if access is denied.
    fn with_repair<T>(&self, act: impl Fn(&OwnedFd) -> nix::Result<T>) -> nix::Result<T> {
        match act(&self.at) {
            Err(Errno::EACCES) => {
                let is_repaired = repair_umask(&self.at);
                if is_repaired { act(&self.at) } else { Err(Errno::EACCES) }
            }
            done => done,
        }
    }

    fn stat(&self, fd: &OwnedFd) -> StoreResult<FileStat> {
        fstat(fd).map_err(self.url.cannot("stat the directory"))
    }
}

/// Whether `link` is systemd's link to the `StateDirectory` of a dynamic user. Other links are unsafe to follow: a
/// deploy may redirect them, which would free every lock.
fn is_systemds_link(link: &OwnedFd, stat: &FileStat) -> bool {
    let is_private =
        |target: OsString| Path::new(&target).iter().find(|name| *name != "..") == Some("private".as_ref());
    stat.st_uid == 0 && readlinkat(link, "").is_ok_and(is_private)
}

pub(in crate::store::local) fn kind(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits())
}

pub(super) fn is_ours_or_roots(user: u32) -> bool {
    user == 0 || user == geteuid().as_raw()
}

/// Whether the group's only member is us or root. With per-user groups and umask 002, homes and their contents are
/// group-writable although no other user can write to them.
fn is_private(group: Gid) -> bool {
    static GROUPS: OnceLock<Vec<Gid>> = OnceLock::new();
    // Cache the lookup, because a directory service such as LDAP may be slow.
    GROUPS.get_or_init(|| [geteuid(), Uid::from_raw(0)].into_iter().filter_map(own_group).collect()).contains(&group)
}

/// The user's primary group, if it has the user's name and no other member.
fn own_group(user: Uid) -> Option<Gid> {
    let user = User::from_uid(user).ok()??;
    let group = Group::from_gid(user.gid).ok()??;
    let is_another = |line: &str| {
        let mut fields = line.split(':');
        fields.next() != Some(&user.name) && fields.nth(2) == Some(&group.gid.to_string())
    };
    let others = fs::read_to_string("/etc/passwd").is_ok_and(|users| users.lines().any(is_another));
    let is_own = group.name == user.name && group.mem.iter().all(|member| *member == user.name);
    (is_own && !others).then_some(group.gid)
}

/// Creates a directory with [`DIR_MODE`], unless it exists. Not for use inside a group's store.
pub(in crate::store::local) fn create_dir(parent: &OwnedFd, name: &(impl nix::NixPath + ?Sized)) -> nix::Result<()> {
    match mkdirat(parent, name, DIR_MODE) {
        // No other user can have swapped in a link: the parent was checked.
        Ok(()) => fchmodat(parent, name, DIR_MODE, FchmodatFlags::FollowSymlink),
        Err(Errno::EEXIST) => Ok(()),
        Err(errno) => Err(errno),
    }
}

/// Adds the owner's missing permissions to a directory that rlock created under a strict umask: one that is ours,
/// private, and either empty or in use as a store. Any other keeps its mode. Returns whether the mode changed.
pub(super) fn repair_umask(fd: &OwnedFd) -> bool {
    let Ok(stat) = fstat(fd) else { return false };
    let mode = Mode::from_bits_truncate(stat.st_mode);
    let is_strict = !mode.contains(DIR_MODE) && !mode.intersects(Mode::S_IRWXG | Mode::S_IRWXO);

    if stat.st_uid != geteuid().as_raw() || !is_strict {
        return false;
    }
    let Ok(()) = chmod(fd, DIR_MODE) else { return false };
    // The directory can only be listed now, so undo the change if it turns out not to be rlock's.
    let is_rlocks = |names: Vec<String>| names.is_empty() || names.iter().any(|name| name == KEYS || name == CLAIMS);
    if names_in(fd, ".").is_ok_and(is_rlocks) {
        return true;
    }
    chmod(fd, mode).is_err()
}

/// Whether a directory is empty or in use as a store or its mirror, so that rlock may restrict its mode. Names
/// alone are no proof: other programs have `keys` and `logs` too, and their directory must keep its mode.
pub(super) fn is_dedicated(fd: &OwnedFd) -> bool {
    let is_closed = |name: &str| lstat(fd, name).is_some_and(|stat| stat.st_mode & 0o777 == DIR_MODE.bits());
    let is_rlocks = |name: &String| [KEYS, "builds", "logs", "once"].contains(&name.as_str()) && is_closed(name);
    is_closed(CLAIMS) || names_in(fd, ".").is_ok_and(|names| names.iter().all(is_rlocks))
}

/// The entries of a directory, without `.` and `..`.
pub(in crate::store::local) fn names_in(parent: &OwnedFd, name: &str) -> nix::Result<Vec<String>> {
    let entries = Dir::openat(parent, name, READ_DIR, Mode::empty())?.into_iter();
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names.filter(|name| !matches!(name.as_deref(), Ok("." | ".."))).collect()
}

pub(in crate::store::local) fn lstat(parent: &OwnedFd, name: &str) -> Option<FileStat> {
    fstatat(parent, name, AtFlags::AT_SYMLINK_NOFOLLOW).ok()
}

pub(in crate::store::local) fn file_id(parent: &OwnedFd, name: &str) -> Option<FileId> {
    lstat(parent, name).map(|stat| (stat.st_dev, stat.st_ino))
}

/// Whether an entry is over a minute old, so that its creator cannot still be about to open or rename it.
pub(in crate::store::local) fn is_stale(parent: &OwnedFd, name: &str) -> bool {
    lstat(parent, name).is_some_and(|stat| stat.st_ctime.saturating_add(60) < clock::wall().as_secs().cast_signed())
}
