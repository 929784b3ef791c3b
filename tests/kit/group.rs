//! A local store that a group shares. With `RLOCK_DEPLOYMENT=group`, which needs root, every [`crate::Directory`] is
//! one, and two members take turns in using it. Inspections, and commands behind a wrapper, remain root's.

use std::cell::Cell;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use nix::unistd::{Gid, Uid, setfsgid, setfsuid};

use crate::Cmd;

/// The group `users`, and the users `daemon` and `bin`.
pub const GROUP: u32 = 100;
const MEMBERS: [u32; 2] = [1, 2];

/// Parts of the names of the tests in which one member has every turn.
const ONE_MEMBER: &[&str] = &[
    // A claim file is open only to its own user.
    "::nested::",
    "::killed_steps::",
    "::acquire_release::",
    "::hold::",
    "::freeze::a_fix_under",
    "::supersede::a_fix_that_adopts",
    "::once::nested_runs_side_by_side",
    "a_freeze_that_a_fix_has_used",
    "the_keeper_pauses_and_a_reader",
];
/// Likewise for root.
const ONLY_ROOT: &[&str] = &[
    // These use no store, or a private one.
    "::fence::",
    "::eviction::",
    "::hold_callers::",
    "a_command_that_cannot_run",
    "a_directory_that_rlock_may_not_use",
    "a_full_disk",
    "a_network_file_system",
    "a_read_only_remount",
    "the_suggested_fuser_commands",
    // This asks, behind a wrapper, what root is permitted.
    "real_time_priority",
    // A member cannot create the group's directory again.
    "a_directory_that_is_removed",
    // These share a claim with a command behind a wrapper, or resume one.
    "a_release_that_may_not_wait",
    "a_step_does_not_go_on_once",
    "freezing_again_keeps_the_claims",
    "every_format_carries",
    "stopped_in_the_middle",
    "stopped_during_a_renewal",
];

thread_local! {
    /// Whose turn it is, and who is next.
    static TURNS: Cell<[u32; 2]> = Cell::new(first_turns());
}

fn first_turns() -> [u32; 2] {
    static WORKERS: AtomicUsize = AtomicUsize::new(0);
    match std::thread::current().name() {
        Some(test) if ONLY_ROOT.iter().any(|part| test.contains(part)) => [0; 2],
        Some(test) if ONE_MEMBER.iter().any(|part| test.contains(part)) => [MEMBERS[0]; 2],
        Some(_) => MEMBERS,
        // Each thread that a test starts plays one member.
        None => [MEMBERS[WORKERS.fetch_add(1, Ordering::Relaxed) % 2]; 2],
    }
}

/// Gives root every turn in a thread that a test has started.
pub fn only_root() {
    TURNS.set([0; 2]);
}

fn is_deployed() -> bool {
    crate::deployment_name() == "group"
}

/// Creates a directory for the group, as an administrator would.
pub fn create(path: &Path) {
    fs::create_dir(path).unwrap();
    give(path, 0o2770);
}

/// Calls [`create`] in the group deployment.
pub fn deploy(path: &Path) {
    if is_deployed() {
        create(path);
    }
}

/// A working directory. In the group deployment, all members can write to the files in it.
pub(crate) fn working_directory() -> tempfile::TempDir {
    let dir = crate::tempdir();
    if is_deployed() {
        give(dir.path(), 0o3775);
        assert!(Command::new("setfacl").args(["-dm", "g::rwx"]).arg(dir.path()).status().unwrap().success());
    }
    dir
}

fn give(path: &Path, mode: u32) {
    chown(path, None, Some(GROUP)).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn next_member(url: &str) -> Option<u32> {
    if !is_deployed() {
        return None;
    }
    let path = url.strip_prefix("local:")?;
    fs::metadata(path).ok().filter(|stat| stat.gid() == GROUP)?;
    let [now, next] = TURNS.get();
    TURNS.set([next, now]);
    Some(now).filter(|user| *user != 0)
}

/// Gives a command on the store `url` to the next member.
pub(crate) fn assign(mut command: Cmd, url: &str) -> Cmd {
    if let Some(member) = next_member(url) {
        command.0.uid(member).gid(GROUP);
    }
    command
}

/// Runs `work` on the store `url` with the next member's file permissions, which are per thread.
pub fn in_turn<T>(url: &str, work: impl FnOnce() -> T) -> T {
    let Some(member) = next_member(url) else { return work() };
    let group = setfsgid(Gid::from_raw(GROUP));
    let user = setfsuid(Uid::from_raw(member));
    let result = work();
    setfsuid(user);
    setfsgid(group);
    result
}
