//! The location of the local store, by default one private directory per user, and the errors that name it.
//!
//! The default depends only on the uid, never on the environment, so a manual run uses the same directory as cron.

use std::fmt::{self, Display};
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::unistd::{Gid, Group, Uid, User, geteuid};

use super::Local;
use crate::net::cancel::Cancel;
use crate::net::servers::Server;
use crate::net::tls::TlsFiles;
use crate::net::url::check_parameters;
use crate::store::StoreErrorKind::{Config, ProcessLimit, Unavailable};
use crate::store::{Access, Backend, BackendUrl, Options, Reason, StoreError};
use crate::text::{decode_path, quoted};
use crate::{suggestion, sys};

/// Root's default store directory.
const FOR_ROOT: &str = "/run/rlock";
/// The directory that keeps the records of root's default store across a reboot. It is not `/var/lib/rlock`, which may
/// be a store of its own.
const MIRROR_FOR_ROOT: &str = "/var/lib/rlock-root";
/// The default store directory of other users, relative to their home.
const FOR_USER: &str = ".local/state/rlock";
/// The advice for an unusable directory.
pub(super) const USE_DEDICATED: &str = "use a dedicated directory";

// The store's own errors, as numbers that none of its system calls returns.
/// An entry has the wrong file type.
pub(super) const NOT_A_FILE: Errno = Errno::ENOTBLK;
/// An entry of a group's store has the wrong group, the wrong mode or a second hard link.
pub(super) const NOT_SHARED: Errno = sys::errno::ENOTUNIQ;
/// The queue file cannot take a waiter.
pub(super) const QUEUE_FULL: Errno = sys::errno::EXFULL;

/// The directory of a local store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalUrl {
    pub(super) path: PathBuf,
    /// The user's home if `path` was derived from it, else empty.
    pub(super) home: PathBuf,
    /// The URL named no path.
    pub(super) is_default: bool,
    /// Whether this store is the per-host queue of `--local-first`, whose directory no URL can change.
    pub(super) is_first_level: bool,
    /// The directory that keeps a copy of the records and logs, if a reboot empties this one.
    pub(super) mirror: Option<Box<Self>>,
    pub(super) store_timeout: Option<Duration>,
    /// The error for a user who has no home, and so no `path`. It is reported on first use, like any other store error.
    pub(crate) no_home: Option<String>,
}

impl LocalUrl {
    /// This user's default directory.
    pub(crate) fn own() -> Self {
        Self::of_user(false)
    }

    /// Returns this user's default directory, as the per-host queue of `--local-first`.
    pub(crate) fn first_level() -> Self {
        Self::of_user(true)
    }

    fn of_user(is_first_level: bool) -> Self {
        let user = geteuid();
        let default = Self { is_default: true, is_first_level, ..Self::default() };
        if user.is_root() {
            return Self { path: FOR_ROOT.into(), ..default }.with_mirror();
        }
        match home(user) {
            Ok(home) => Self { path: home.join(FOR_USER), home, ..default },
            Err(why) => {
                let first = suggestion::for_missing_url().map(|advice| advice + "; otherwise ").unwrap_or_default();
                let advice = first + &advice_for(user);
                Self { no_home: Some(format!("local: {why}; {}", default.elsewhere(&advice))), ..default }
            }
        }
    }

    /// Parses the part of a URL after `local:`. An error completes the sentence "the URL …".
    pub(crate) fn parse(rest: &str) -> Result<Self, String> {
        if rest.is_empty() {
            return Ok(Self::own());
        }
        if rest.contains(['?', '#']) {
            return Err("has a `?` or a `#`, which local:/path does not take; in a path, write %3F or %23".into());
        }
        check_parameters(&[rest], "", "")?;
        let path = decode_path(rest)?;
        let is_plain = path.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
        if !is_plain || !path.is_absolute() || path == Path::new("/") {
            return Err("names no dedicated directory; write the whole path, as in local:/var/lib/rlock".into());
        }
        Ok(Self { path, ..Self::default() }.with_mirror())
    }

    /// Adds the directory that keeps the records across a reboot, if this is root's default directory, even if the URL
    /// spells out its path. The queue of `--local-first` gets none, since it has no records.
    fn with_mirror(self) -> Self {
        let is_roots = self.path == Path::new(FOR_ROOT) && geteuid().is_root() && !self.is_first_level;
        Self { mirror: is_roots.then(|| Box::new(Self { path: MIRROR_FOR_ROOT.into(), ..Self::default() })), ..self }
    }

    /// The full path of an entry in the store, quoted for a shell.
    pub(super) fn quoted(&self, entry: &str) -> String {
        quoted(&self.path.join(entry).to_string_lossy())
    }

    /// Returns the `advice` to use another directory. Under `--local-first` it returns different advice, since changing
    /// the URL would replace the store that the hosts share.
    pub(super) fn elsewhere<'a>(&self, advice: &'a str) -> &'a str {
        if self.is_first_level {
            "fix that, or omit --local-first, which only shortens the server's queue"
        } else {
            advice
        }
    }

    /// The end of the advice on a directory with this `mode`, if it may be a pod's volume, whose mode a pod cannot set.
    pub(super) fn advice_for_pod(&self, mode: u32) -> &'static str {
        if mode & 0o1777 == 0o777 && !self.is_first_level {
            "; instead of a pod's emptyDir, use local:/dev/shm/rlock, which the pod's containers share, or a server"
        } else {
            ""
        }
    }

    /// An error that retrying will not fix.
    pub(super) fn config(&self, text: impl Display) -> StoreError {
        Config.error(format!("{self}: {text}"))
    }

    /// An error that is worth a retry.
    pub(super) fn unavailable(&self, text: impl Display) -> StoreError {
        Unavailable.error(format!("{self}: {text}"))
    }

    /// Returns a closure for `map_err` that converts an errno with [`Self::failed`].
    pub(super) fn cannot(&self, action: &str) -> impl Fn(Errno) -> StoreError {
        move |errno| self.failed(action, errno)
    }

    /// Classifies a failed system call and adds advice. `action` follows the word "cannot".
    pub(super) fn failed(&self, action: &str, errno: Errno) -> StoreError {
        let what = format!("cannot {action}");
        let desc = errno.desc();
        let config = |advice: &str| self.config(format!("{what}: {desc}; {}", self.elsewhere(advice)));
        match errno {
            NOT_A_FILE => self.config(format!("{what}: it is not rlock's, {}", self.elsewhere(USE_DEDICATED))),
            NOT_SHARED => self.config(format!(
                "{what}: an entry is a hard link, or not the group's with mode 2770 or 660; remove it when nobody \
                 holds a lock (see: ls -lR {})",
                self.quoted("")
            )),
            QUEUE_FULL => self.unavailable(format!("{what}: it has no room for this claim; start fewer waiters")),
            Errno::ENOSPC | Errno::EDQUOT => {
                self.unavailable(format!("{what}: the disk is full ({desc}); free space")).because(Reason::DiskFull)
            }
            Errno::EROFS if self.is_default && !geteuid().is_root() => config(&advice_for(geteuid())),
            Errno::EROFS => config("use a directory on a writable disk, or check why its mount is read-only"),
            Errno::EACCES | Errno::EPERM if self.is_default => config(&advice_for(geteuid())),
            Errno::EACCES | Errno::EPERM => config(&format!("{USE_DEDICATED} that this user can write to")),
            Errno::EFBIG => ProcessLimit.error(format!("{self}: {what}: {desc}; raise `ulimit -f`")),
            Errno::ENAMETOOLONG => config("use a shorter path"),
            Errno::ELOOP | Errno::ENOTDIR | Errno::EISDIR => config(&format!("it is not rlock's, {USE_DEDICATED}")),
            Errno::EINVAL | Errno::EMLINK | Errno::ENODEV | Errno::ENOSYS | Errno::EOPNOTSUPP => {
                config(&format!("{USE_DEDICATED} on a local disk"))
            }
            _ => StoreError::of_os(self, &what, errno).unwrap_or_else(|| self.unavailable(format!("{what}: {desc}"))),
        }
    }
}

impl Display for LocalUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "local:{}", self.path.display())
    }
}

/// Returns the advice for a user whose directory is unusable or not durable. It does not suggest /var/tmp, which needs
/// no root but is cleaned, and may be empty at each start of a service.
pub(super) fn advice_for(user: Uid) -> String {
    if user.is_root() {
        return "fix that, or use a server".into();
    }
    // Prefer the user's name for the directory: the uid of a systemd dynamic user may change.
    let is_plain = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let name = User::from_uid(user).ok().flatten().map(|user| user.name).filter(is_plain);
    let directory = format!("rlock-{}", name.unwrap_or_else(|| user.to_string()));
    format!(
        "use a server, or RLOCK_URL=local:/var/lib/{directory} with StateDirectory={directory} in a systemd unit, or \
         else after: sudo install -d -o {user} /var/lib/{directory}"
    )
}

pub(super) fn user_name(user: Uid) -> String {
    User::from_uid(user).ok().flatten().map_or_else(|| format!("user {user}"), |user| user.name)
}

pub(super) fn group_name(group: Gid) -> String {
    Group::from_gid(group).ok().flatten().map_or_else(|| group.to_string(), |group| group.name)
}

/// The user's home according to the password database.
fn home(user: Uid) -> Result<PathBuf, String> {
    let known = User::from_uid(user).map_err(|errno| format!("cannot look up user {user}: {}", errno.desc()))?;
    let home = known.ok_or_else(|| format!("user {user} is in no password database and has no home"))?.dir;
    if home.as_os_str().is_empty() {
        return Err(format!("user {user} has no home in the password database"));
    }
    fs::metadata(&home).map_err(|error| format!("the home {} cannot be used: {error}", home.display()))?;
    Ok(home)
}

impl BackendUrl for LocalUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend> {
        Box::new(Local::new(self.clone(), options.log, cancel.clone()))
    }

    fn login(&self) -> Option<String> {
        None
    }

    fn servers(&self) -> Vec<Server> {
        Vec::new()
    }

    fn has_password(&self) -> bool {
        false
    }

    fn tls(&self) -> Vec<TlsFiles> {
        Vec::new()
    }

    fn tls_access(&self) -> Vec<Access> {
        Vec::new()
    }

    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn BackendUrl>> {
        Some(Arc::new(Self { store_timeout: defaults.store_timeout, ..self.clone() }))
    }

    fn advice(&self, _error: &StoreError) -> Option<&'static str> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_parsed() {
        for (rest, path) in [("/x", "/x"), ("/a%20b/c", "/a b/c"), ("/x/", "/x/"), ("//x", "/x")] {
            assert_eq!(LocalUrl::parse(rest).expect(rest).path, Path::new(path));
        }
        for rest in ["x", "/", "/x?db=1", "/x#y", "/%zz", "/a/../b", "./x", "/%00"] {
            assert!(LocalUrl::parse(rest).is_err(), "{rest}");
        }
        assert_eq!(LocalUrl::parse(""), Ok(LocalUrl::own()));
    }
}
