//! Keeps the user's variables, umask and ignored signals away from the programs that tests start.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Once;
use std::{env, thread};

use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, umask};

const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The only variables that a program inherits from the test.
const INHERITED: [&str; 5] = ["HOME", "LD_LIBRARY_PATH", "RUST_BACKTRACE", "TMPDIR", "TZDIR"];

/// The variables that choose the seeds of a random test, which [`in_isolation`] passes on.
const SEED_VARIABLES: [&str; 4] = ["RLOCK_FIRST", "RLOCK_FULL", "RLOCK_SEED", "RLOCK_SEEDS"];

/// Marks the process in which [`in_isolation`] runs a test.
const IS_ISOLATED: &str = "RLOCK_TEST_ISOLATED";

/// The PATH for what a test starts. The user's folders follow the system's, for a host that keeps its programs
/// elsewhere. Those that cannot be searched are left out, since they turn "not found" into "permission denied".
pub fn search_path() -> String {
    let users = env::var_os("PATH").unwrap_or_default();
    let is_searchable = |folder: &PathBuf| folder.is_absolute() && folder.join(".").exists();
    let folders = env::split_paths(SYSTEM_PATH).chain(env::split_paths(&users)).filter(is_searchable);
    env::join_paths(folders).unwrap().to_string_lossy().into_owned()
}

/// `program` with the same variables for every user, and with no config file of rlock's.
pub fn isolated(program: impl AsRef<std::ffi::OsStr>) -> Command {
    reset_process();
    let mut command = Command::new(program);
    // Not `env_clear`, which `Cmd::sibling` could not copy.
    for (name, _) in env::vars_os().filter(|(name, _)| !INHERITED.iter().any(|inherited| name == inherited)) {
        command.env_remove(name);
    }
    command.env("PATH", search_path()).env("LANG", "C.UTF-8").env("TZ", "UTC0").env("RLOCK_CONFIG", "/dev/null");
    command
}

/// Runs the body of the current test in an [`isolated`] process, for a test that calls code which reads variables.
pub fn in_isolation(body: impl FnOnce()) {
    if env::var_os(IS_ISOLATED).is_some() {
        return body();
    }
    // The standard harness names each thread after the path of its test.
    let test = thread::current().name().unwrap().to_owned();
    let seeds = SEED_VARIABLES.iter().filter_map(|name| Some((name, env::var_os(name)?)));
    crate::run_alone(isolated(env::current_exe().unwrap()).envs(seeds).env(IS_ISOLATED, "1"), &test);
}

/// A temporary directory that only its owner can write to.
pub fn tempdir() -> tempfile::TempDir {
    reset_process();
    tempfile::tempdir().unwrap()
}

/// Resets the state that every child inherits. `nohup` and background jobs ignore signals, and so would rlock.
fn reset_process() {
    static DONE: Once = Once::new();
    DONE.call_once(|| {
        umask(Mode::S_IWGRP | Mode::S_IWOTH);
        for signal in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT] {
            rlock::sys::set_disposition(signal as i32, false).unwrap();
        }
    });
}
