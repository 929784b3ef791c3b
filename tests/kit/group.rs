//! A local store that a group shares. With `RLOCK_DEPLOYMENT=group`, which needs root, every [`crate::Directory`] is
//! one, and two members take turns in using it. Looks, and commands behind a wrapper, remain root's.

use std::cell::Cell;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;

use nix::sys::stat::{Mode, umask};
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};

use crate::Cmd;

/// The group `users`, and the users `daemon` and `bin`.
pub const GROUP: u32 = 100;
pub const MEMBERS: [u32; 2] = [1, 2];

thread_local! {
    /// Whose turn it is, and who is next.
    static TURNS: Cell<[u32; 2]> = const { Cell::new(MEMBERS) };
}

fn is_deployed() -> bool {
    std::env::var("RLOCK_DEPLOYMENT").is_ok_and(|name| name == "group")
}

/// Creates a directory for the group, as an administrator would.
pub fn create(path: &Path) {
    fs::create_dir(path).unwrap();
    give(path, 0o2770);
}

/// Calls [`create`] in the group deployment.
pub fn deploy(path: &Path) {
    if is_deployed() {
        // The members' commands append to each other's files.
        umask(Mode::S_IWOTH);
        create(path);
    }
}

/// Ends the turns for this test: a claim is adopted, and a process signalled, only by its own user.
pub fn one_member() {
    TURNS.set([MEMBERS[0]; 2]);
}

/// Ends the turns for this test, which needs root's privileges.
pub fn only_root() {
    TURNS.set([0; 2]);
}

fn give(path: &Path, mode: u32) {
    chown(path, None, Some(GROUP)).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn next_member(url: &str) -> Option<u32> {
    let path = url.strip_prefix("local:").filter(|_| is_deployed())?;
    fs::metadata(path).ok().filter(|stat| stat.gid() == GROUP)?;
    let [now, next] = TURNS.get();
    TURNS.set([next, now]);
    Some(now)
}

/// Gives a command on the store `url` to the next member, and opens its working directory to the group.
pub(crate) fn assign(mut command: Cmd, url: &str) -> Cmd {
    if let Some(member) = next_member(url) {
        give(command.0.get_current_dir().unwrap(), 0o3775);
        command.0.uid(member).gid(GROUP);
    }
    command
}

/// Runs `work` on the store `url` with the next member's file permissions, which are per thread.
pub fn in_turn<T>(url: &str, work: impl FnOnce() -> T) -> T {
    let Some(member) = next_member(url) else { return work() };
    let (group, user) = (setfsgid(Gid::from_raw(GROUP)), setfsuid(Uid::from_raw(member)));
    let result = work();
    setfsuid(user);
    setfsgid(group);
    result
}
