//! The way from / to a directory, one name at a time, each opened in the directory that was opened before it: what was
//! checked is what is used, whatever happens to the path meanwhile.
//!
//! Who may write a directory may move away what stands in it, under a held lock, and put something else in its place;
//! the next one would lock there. So every directory on the way is ours or root's, and writable by nobody else unless it
//! is sticky, where only the owner of a thing moves it.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, open, openat, readlinkat};
use nix::sys::stat::{FchmodatFlags, FileStat, Mode, SFlag, fchmodat, fstat, fstatat, mkdirat};
use nix::unistd::{Gid, Group, Uid, User, geteuid};

use super::location::{Location, user_name, way_out};
use crate::store::{Reply, StoreError};

/// How a directory is opened that only stands in a path.
pub(super) const STEP: OFlag = OFlag::O_PATH.union(OFlag::O_DIRECTORY).union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);
/// What is ours is nobody else's.
pub(super) const OURS: Mode = Mode::S_IRWXU;
/// So many links in a home's path are followed, as the kernel does.
const MOST_LINKS: usize = 40;
/// What stands in a directory that rlock has used.
const CONTENT: [&str; 2] = ["keys", "claims"];

/// Opens the directory at `path`, made where it is missing if `make` says so; none where it is missing and not made. The
/// names of `home`, the beginning of the path that the administrator has chosen, may be links, and are not made.
pub(super) fn walk(location: &Location, path: &Path, home: &Path, make: bool) -> Reply<Option<OwnedFd>> {
    let homes = home.components().count();
    let names = path.components().enumerate().skip(1).map(|(at, name)| (name.as_os_str().to_owned(), at < homes));
    let mut todo: Vec<(OsString, bool)> = names.collect();
    todo.reverse();
    let root = open("/", STEP, Mode::empty()).map_err(|errno| location.failed("cannot open /", errno))?;
    let mut walk = Walk { location, at: root, path: "/".into(), links: 0 };
    walk.guard(&walk.stat(&walk.at)?)?;
    while let Some((name, is_homes)) = todo.pop() {
        let is_last = todo.is_empty();
        match walk.step(&name, make && !is_homes)? {
            None if is_homes => {
                return Err(walk.wrong(&format!("the home {} is not there; {}", home.display(), way_out(geteuid()))));
            }
            None => return Ok(None),
            Some(Next::Directory(_)) if is_last => {}
            Some(Next::Directory(stat)) => walk.guard(&stat)?,
            Some(Next::Link(link)) if is_homes => todo.extend(walk.follow(&link)?.into_iter().rev()),
            Some(Next::Link(_)) => {
                let name = name.display();
                return Err(walk.wrong(&format!(
                    "`{name}` is a symbolic link, and rlock follows none; write the path that it leads to"
                )));
            }
            Some(Next::Else) => {
                let name = name.display();
                return Err(walk.wrong(&format!("`{name}` is not a directory; name a directory of rlock's own")));
            }
        }
    }
    Ok(Some(walk.at))
}

/// What stands at a name; a directory was entered.
enum Next {
    Directory(FileStat),
    Link(OwnedFd),
    Else,
}

struct Walk<'a> {
    location: &'a Location,
    at: OwnedFd,
    /// Where that is.
    path: PathBuf,
    links: usize,
}

impl Walk<'_> {
    fn step(&mut self, name: &OsStr, make: bool) -> Reply<Option<Next>> {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let next = match self.with_rights(|at| openat(at, name, flags, Mode::empty())) {
            Err(Errno::ENOENT) if !make => return Ok(None),
            Err(Errno::ENOENT) => {
                match self.with_rights(|at| make_in(at, name)) {
                    Ok(()) => {}
                    // A living directory in which nothing can be made, as in /proc; else it was removed just now.
                    Err(Errno::ENOENT) if self.stat(&self.at)?.st_nlink > 0 => {
                        let at = self.path.display();
                        return Err(self.wrong(&format!(
                            "no directory can be made in {at}; name a directory of rlock's own on a disk"
                        )));
                    }
                    Err(errno) => {
                        let what = format!("cannot make the directory `{}` in {}", name.display(), self.path.display());
                        return Err(self.location.failed(&what, errno));
                    }
                }
                openat(&self.at, name, flags, Mode::empty())
            }
            opened => opened,
        };
        let next = next.map_err(|errno| self.location.failed("cannot open the directory", errno))?;
        let stat = self.stat(&next)?;
        Ok(Some(match kind(&stat) {
            SFlag::S_IFDIR => {
                self.at = next;
                self.path.push(name);
                Next::Directory(stat)
            }
            SFlag::S_IFLNK => Next::Link(next),
            _ => Next::Else,
        }))
    }

    /// The names that a link leads over. In a sticky directory its owner could change it.
    fn follow(&mut self, link: &OwnedFd) -> Reply<Vec<(OsString, bool)>> {
        let failed = |errno| self.location.failed("cannot read a link of the home's path", errno);
        let owner = self.stat(link)?.st_uid;
        if !is_ours_or_roots(owner) {
            let (at, owner) = (self.path.display(), user_name(Uid::from_raw(owner)));
            return Err(self
                .wrong(&format!("a link in {at} belongs to {owner}, who may change where the home is; {ELSEWHERE}")));
        }
        self.links += 1;
        if self.links > MOST_LINKS {
            return Err(failed(Errno::ELOOP));
        }
        let target = PathBuf::from(readlinkat(link, "").map_err(failed)?);
        if target.is_absolute() {
            self.at = open("/", STEP, Mode::empty()).map_err(failed)?;
            self.path = "/".into();
        }
        let names = target.components().filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
        Ok(names.map(|part| (part.as_os_str().to_owned(), true)).collect())
    }

    /// Whether nobody else may change what stands here.
    fn guard(&self, stat: &FileStat) -> Reply<()> {
        let mode = Mode::from_bits_truncate(stat.st_mode);
        let is_open_to = |others: Mode| mode.intersects(others) && !mode.contains(Mode::S_ISVTX);
        let who = if !is_ours_or_roots(stat.st_uid) {
            format!("{}, whose it is,", user_name(Uid::from_raw(stat.st_uid)))
        } else if is_open_to(Mode::S_IWOTH) {
            "everybody".into()
        } else if is_open_to(Mode::S_IWGRP) && !is_private(Gid::from_raw(stat.st_gid)) {
            format!("the group {}", group_name(Gid::from_raw(stat.st_gid)))
        } else {
            return Ok(());
        };
        let (at, mode) = (self.path.display(), mode.bits());
        Err(self.wrong(&format!(
            "{who} may write {at} (mode {mode:o}) and so move the directory away under a held lock; {ELSEWHERE}"
        )))
    }

    /// Does it, and once more with the rights that a directory lacks which rlock made under a strict umask.
    fn with_rights<T>(&self, act: impl Fn(&OwnedFd) -> Result<T, Errno>) -> Result<T, Errno> {
        match act(&self.at) {
            Err(Errno::EACCES) if give_rights(&self.at) => act(&self.at),
            done => done,
        }
    }

    fn stat(&self, fd: &OwnedFd) -> Reply<FileStat> {
        fstat(fd).map_err(|errno| self.location.failed("cannot look at the directory", errno))
    }

    fn wrong(&self, text: &str) -> StoreError {
        StoreError::Config(format!("{}: {text}", self.location))
    }
}

/// The way out where a path is not safe.
const ELSEWHERE: &str = "name one that only this user and root may move, as in RLOCK_URL=local:/path";

fn kind(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits())
}

fn is_ours_or_roots(user: u32) -> bool {
    user == 0 || user == geteuid().as_raw()
}

fn group_name(group: Gid) -> String {
    Group::from_gid(group).ok().flatten().map_or_else(|| group.to_string(), |group| group.name)
}

/// Whether nobody is in the group but us or root. Where each user has a group of their own, homes and what is made in
/// them under umask 002 are writable by that group, and by no other user.
fn is_private(group: Gid) -> bool {
    static GROUPS: OnceLock<Vec<Gid>> = OnceLock::new();
    // Asked for once: a directory service may be slow.
    GROUPS.get_or_init(|| [geteuid(), Uid::from_raw(0)].into_iter().filter_map(own_group).collect()).contains(&group)
}

/// The group that has a user's name and nobody else in it.
fn own_group(user: Uid) -> Option<Gid> {
    let user = User::from_uid(user).ok()??;
    let group = Group::from_gid(user.gid).ok()??;
    let is_another = |line: &str| {
        let mut words = line.split(':');
        words.next() != Some(&user.name) && words.nth(2) == Some(&group.gid.to_string())
    };
    let others = fs::read_to_string("/etc/passwd").is_ok_and(|users| users.lines().any(is_another));
    let is_own = group.name == user.name && group.mem.iter().all(|member| *member == user.name);
    (is_own && !others).then_some(group.gid)
}

/// Makes a directory of ours, whatever the umask.
pub(super) fn make_in(parent: &OwnedFd, name: &(impl nix::NixPath + ?Sized)) -> Result<(), Errno> {
    match mkdirat(parent, name, OURS) {
        // Nobody else can have put something in its place: the parent was checked.
        Ok(()) => fchmodat(parent, name, OURS, FchmodatFlags::FollowSymlink),
        // Another may have been faster.
        Err(Errno::EEXIST) => Ok(()),
        Err(errno) => Err(errno),
    }
}

/// Gives a thing of rlock's in a directory of rlock's the mode that it should have; false where it is not ours.
pub(super) fn mend(parent: &OwnedFd, name: &str, is: SFlag, mode: Mode) -> bool {
    let stat = fstatat(parent, name, AtFlags::AT_SYMLINK_NOFOLLOW);
    stat.is_ok_and(|stat| kind(&stat) == is && stat.st_uid == geteuid().as_raw())
        && fchmodat(parent, name, mode, FchmodatFlags::FollowSymlink).is_ok()
}

/// Opens a directory of rlock's in one of rlock's.
pub(super) fn open_own(parent: &OwnedFd, name: &str, flags: OFlag) -> Result<OwnedFd, Errno> {
    let open = || openat(parent, name, flags | OFlag::O_CLOEXEC, Mode::empty());
    let is_mended = || mend(parent, name, SFlag::S_IFDIR, OURS);
    match open() {
        Err(Errno::EACCES) if is_mended() => open(),
        Ok(fd) if !fstat(&fd)?.st_mode & OURS.bits() != 0 && is_mended() => open(),
        opened => opened,
    }
}

/// Gives us our rights to a directory that is ours alone and lacks some: one that rlock has made under a strict umask.
/// So it has nothing in it, or what rlock puts there; any other is left as it is.
pub(super) fn give_rights(fd: &OwnedFd) -> bool {
    let Ok(stat) = fstat(fd) else { return false };
    let mode = Mode::from_bits_truncate(stat.st_mode);
    let is_strict = !mode.contains(OURS) && !mode.intersects(Mode::S_IRWXG | Mode::S_IRWXO);
    if stat.st_uid != geteuid().as_raw() || !is_strict {
        return false;
    }
    // A descriptor that only stands in a path takes no mode itself.
    let at = format!("/proc/self/fd/{}", fd.as_raw_fd());
    let set = |mode| fchmodat(AT_FDCWD, at.as_str(), mode, FchmodatFlags::FollowSymlink).is_ok();
    let is_rlocks = |dir: &mut Dir| {
        let names: Vec<_> = dir.iter().flatten().map(|entry| entry.file_name().to_owned()).collect();
        let is_used = CONTENT.iter().any(|name| names.iter().any(|found| found.to_bytes() == name.as_bytes()));
        is_used || names.iter().all(|name| matches!(name.to_bytes(), b"." | b".."))
    };
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    set(OURS) && (Dir::openat(fd, ".", flags, Mode::empty()).is_ok_and(|mut dir| is_rlocks(&mut dir)) || !set(mode))
}
