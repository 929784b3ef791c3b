//! Mount namespaces that stand in for other hosts. They need root.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use kit::{Cmd, PATIENCE, copied};

use crate::cli::program;

/// A wrapper under which no claim file is visible, as on another host.
pub(crate) const ELSEWHERE: [&str; 6] =
    ["unshare", "--mount", "sh", "-c", "mount -t tmpfs none /dev/shm && exec \"$@\"", "sh"];

/// A wrapper under which every access below `hung/` blocks: it is a FUSE mount that no program serves.
pub(crate) const HUNG: [&str; 6] = [
    "unshare",
    "--mount",
    "sh",
    "-c",
    "mkdir -p hung && exec 9<> /dev/fuse && \
     mount -i -t fuse -o fd=9,rootmode=40000,user_id=0,group_id=0 none hung && exec \"$@\"",
    "sh",
];

/// Runs a script as root in a new mount namespace, with a private /run and /var/lib, and a user tom who has a home.
/// Returns the exit code, stdout and stderr.
#[track_caller]
pub(crate) fn in_sandbox(script: &str) -> (i32, String, String) {
    let dir = kit::tempdir();
    let at = dir.path().display();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    copied(program(), &dir.path().join("rlock"));
    let mut users = fs::read_to_string("/etc/passwd").unwrap();
    let _ = writeln!(users, "tom:x:54321:54321::{at}/tom:/bin/sh");
    fs::write(dir.path().join("passwd"), users).unwrap();
    let set_up = format!(
        "set -e; mount -t tmpfs -o mode=755 none /run; mount -t tmpfs -o mode=755 none /var/lib; \
         cd {}; mount --bind passwd /etc/passwd; mkdir tom; chown 54321:54321 tom; echo ready > ready; set +e; \
         as_tom() {{ setpriv --reuid=54321 --regid=54321 --clear-groups -- \"$@\"; }}; ",
        kit::quoted(dir.path())
    );
    // timeout(1) kills the whole process group, and does so before the wait below gives up.
    let limit = (PATIENCE.as_secs() - 5).to_string();
    let mut command = kit::isolated("timeout");
    command.args(["--signal=KILL", &limit, "unshare", "--mount", "--propagation", "private"]);
    command.args(["sh", "-c", &(set_up + script)]);
    command.stdin(Stdio::null());
    let done = Cmd(command).done();
    assert!(dir.path().join("ready").exists(), "only root can mount another /run: {done:?}");
    let code = done.status.code().unwrap_or_else(|| panic!("the script did not end: {done:?}"));
    let relative = |text: &str| text.replace(&at.to_string(), "");
    (code, relative(&done.stdout), relative(&done.stderr))
}
