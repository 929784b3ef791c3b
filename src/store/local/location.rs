//! Where the local store is: one directory of this host for each user, theirs alone.
//!
//! The directory is chosen by the user's number alone and never by the environment, so that a run by hand meets the
//! runs of cron. It is looked at afresh for every operation: nothing that happened to it meanwhile goes unnoticed.

use std::fmt;
use std::fs;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{Uid, User, geteuid};

use crate::store::{Reply, StoreError};
use crate::text::decode_path;

/// root's directory.
const OF_ROOT: &str = "/run/rlock";
/// Everybody else's, below their home.
const OF_USER: &str = ".local/state/rlock";

/// A directory, or why there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    path: Result<PathBuf, String>,
    /// The beginning of the path that the administrator has chosen.
    pub(super) home: PathBuf,
    /// It is the user's own, and nobody has named it.
    pub(super) is_own: bool,
}

impl Location {
    /// This user's own directory.
    pub(crate) fn own() -> Self {
        let user = geteuid();
        if user.is_root() {
            return Self { path: Ok(OF_ROOT.into()), home: PathBuf::new(), is_own: true };
        }
        let home = home(user).map_err(|why| format!("local: {why}; {}", way_out(user)));
        Self { path: home.clone().map(|home| home.join(OF_USER)), home: home.unwrap_or_default(), is_own: true }
    }

    /// The directory that `rest`, the URL after `local:`, names; or the rest of a sentence "the URL …".
    pub(crate) fn parse(rest: &str) -> Result<Self, String> {
        if rest.is_empty() {
            return Ok(Self::own());
        }
        if rest.contains(['?', '#']) {
            return Err("has a `?` or a `#`, which mean nothing in local:/path; write %3F or %23 where they are part \
                        of the path"
                .into());
        }
        let path = decode_path(rest)?;
        let is_plain = path.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
        if !is_plain || !path.is_absolute() || path == Path::new("/") {
            return Err("names no directory of its own; write the whole path, as in local:/var/lib/rlock".into());
        }
        Ok(Self { path: Ok(path), home: PathBuf::new(), is_own: false })
    }

    /// Whose it is, for people: a store of one user's has nothing of another's.
    pub(crate) fn whose(&self) -> Reply<String> {
        Ok(format!("{}'s directory {}", user_name(geteuid()), self.path()?.display()))
    }

    /// Whether there is a directory at all.
    pub(crate) fn is_known(&self) -> bool {
        self.path.is_ok()
    }

    /// The path.
    pub(crate) fn path(&self) -> Reply<&Path> {
        self.path.as_deref().map_err(|why| StoreError::Config(why.clone()))
    }

    /// What a failed call means for the operation.
    pub(crate) fn failed(&self, what: &str, errno: Errno) -> StoreError {
        if let Some(trouble) = StoreError::of_os(self, what, errno) {
            return trouble;
        }
        let desc = errno.desc();
        match errno {
            Errno::ENOSPC | Errno::EDQUOT => {
                StoreError::Unavailable(format!("{self}: {what}: the disk is full ({desc}); make room on it"))
            }
            Errno::EROFS => StoreError::Config(format!(
                "{self}: {what}: {desc}; name a directory on a disk that can be written, or see why its mount cannot"
            )),
            Errno::EACCES | Errno::EPERM if self.is_own => {
                StoreError::Config(format!("{self}: {what}: {desc}; {}", way_out(geteuid())))
            }
            Errno::EACCES | Errno::EPERM => StoreError::Config(format!(
                "{self}: {what}: {desc}; name a directory of rlock's own where this user may write"
            )),
            // No waiting would mend these.
            Errno::EFBIG => StoreError::ProcessLimit(format!("{self}: {what}: {desc}; raise `ulimit -f`")),
            Errno::ENAMETOOLONG => StoreError::Config(format!("{self}: {what}: {desc}; name a shorter one")),
            Errno::ELOOP | Errno::ENOTDIR | Errno::EISDIR => StoreError::Config(format!(
                "{self}: {what}: {desc}; what is not rlock's stands in its place, name a directory of rlock's own"
            )),
            Errno::EINVAL | Errno::EMLINK | Errno::ENODEV | Errno::ENOSYS | Errno::EOPNOTSUPP => {
                StoreError::Config(format!("{self}: {what}: {desc}; name a directory of rlock's own on a local disk"))
            }
            _ => StoreError::Unavailable(format!("{self}: {what}: {desc}")),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("local:")?;
        self.path.as_ref().map_or(Ok(()), |path| path.display().fmt(f))
    }
}

/// What a user without a home of use can write. Others cannot move what this user makes in a directory that is sticky.
pub(crate) fn way_out(user: Uid) -> String {
    if user.is_root() {
        return "see to it, or name a server".into();
    }
    format!("name a directory of this user's own, as in RLOCK_URL=local:/var/tmp/rlock-{user}, or a server")
}

pub(super) fn user_name(user: Uid) -> String {
    User::from_uid(user).ok().flatten().map_or_else(|| format!("user {user}"), |user| user.name)
}

/// The home of the password database.
fn home(user: Uid) -> Result<PathBuf, String> {
    let known = User::from_uid(user).map_err(|errno| format!("cannot look up user {user}: {}", errno.desc()))?;
    let home = known.ok_or_else(|| format!("user {user} is in no password database and has no home"))?.dir;
    if home.as_os_str().is_empty() {
        return Err(format!("user {user} has no home in the password database"));
    }
    let is_there = fs::metadata(&home).map_err(|error| format!("the home {} cannot be used: {error}", home.display()));
    is_there.map(|_| home)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read() {
        for (rest, shown) in
            [("/x", "local:/x"), ("/a%20b/c", "local:/a b/c"), ("/x/", "local:/x/"), ("//x", "local:/x")]
        {
            let location = Location::parse(rest).expect(rest);
            assert_eq!(
                location.path(),
                Location::parse(shown.strip_prefix("local:").unwrap()).unwrap().path(),
                "{rest}"
            );
        }
        for rest in ["x", "/", "/x?db=1", "/x#y", "/%zz", "/a/../b", "./x", "/%00"] {
            assert!(Location::parse(rest).is_err(), "{rest}");
        }
        assert_eq!(Location::parse(""), Ok(Location::own()));
    }
}
