//! Resource limits, from too low to sufficient: a run either works or fails with one line and its code, and leaves no
//! claim or process behind.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

use kit::{Cmd, Done, copied, is_alive, until};
use nix::unistd::geteuid;

use super::Fixture;
use crate::cli::program;

/// `rlock run` of a command that creates `ran`, started by the wrapper command `through`.
fn run(fixture: &Fixture, through: &[&str], rlock: &str) -> Cmd {
    let run = [rlock, "run", "-k", "job", "--ttl", "6s", "--store-timeout", "0.4", "--", "touch", "ran"];
    fixture.through(through[0], &[&through[1..], &run].concat())
}

/// The processes that work in the fixture's directory: rlock, its keeper and its command.
fn processes(fixture: &Fixture) -> Vec<String> {
    let all = fs::read_dir("/proc").unwrap().flatten().filter_map(|name| name.file_name().into_string().ok());
    let here = |pid: &String| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == fixture.dir.path());
    all.filter(|pid| here(pid) && is_alive(pid)).collect()
}

/// Asserts that nothing is left and that the exit status matches what happened. Returns whether the command ran.
#[track_caller]
fn is_clean(fixture: &Fixture, done: &Done, limit: u64) -> bool {
    until("all its processes end", || processes(fixture).is_empty());
    let status = fixture.inspect("job");
    assert!(status.is_free() && status.queue.is_empty(), "{limit}: {status:?} is left by {done:?}");
    let ran = fs::remove_file(fixture.path("ran")).is_ok();
    assert_eq!(ran, done.status.success(), "{limit}: {done:?}");
    ran
}

/// The run works, or names the missing resource in one line.
#[track_caller]
fn works_or_says(fixture: &Fixture, done: Done, limit: u64) -> bool {
    // The dynamic loader may hit the limit before rlock starts.
    let is_ours = !done.stderr.contains("shared libraries");
    let worked = is_clean(fixture, &done, limit);
    if worked {
        done.is(0, "");
    } else if is_ours {
        done.assert_message(71, &["(os error "]);
    }
    worked
}

#[test]
fn out_of_descriptors() {
    let fixture = Fixture::new();
    let works = |limit: &u64| works_or_says(&fixture, under(&fixture, "nofile", *limit), *limit);
    // Each server of a quorum has two connections and an eventfd.
    let most = 20 + 3 * fixture.quorum_size();
    let worked: Vec<u64> = (3..=most).filter(works).collect();
    // Every sufficient limit is above every insufficient one.
    assert!(worked.windows(2).all(|pair| pair[0] + 1 == pair[1]) && worked.ends_with(&[most]), "{worked:?}");
    assert!(worked[0] > 8, "the limit had no effect: {worked:?}");
}

#[test]
#[ignore = "needs root"]
fn out_of_processes() {
    assert!(geteuid().is_root(), "this test must run as root: it limits another user");
    // Each server of a quorum has a thread.
    let most = 8 + Fixture::new().quorum_size();
    let worked: Vec<u64> = (1..=most)
        .filter(|limit| {
            // A fresh user for each run: the kernel counts dead processes a little longer.
            let user = 64_400 + u32::try_from(*limit).unwrap() + if Fixture::detects_death() { 20 } else { 0 };
            let fixture = Fixture::new();
            fs::set_permissions(fixture.dir.path(), Permissions::from_mode(0o777)).unwrap();
            copied(program(), &fixture.path("rlock"));
            give_store(&fixture, user);
            let id = format!("--reuid={user}");
            let limits = format!("--nproc={limit}");
            let groups = format!("--groups={}", kit::group::GROUP);
            let args = ["setpriv", &id, &groups, "prlimit", &limits];
            let done = run(&fixture, &args, "./rlock").done();
            give_store(&fixture, 0);
            works_or_says(&fixture, done, *limit)
        })
        .collect();
    // rlock, its one thread, the keeper, the command; and for a moment a thread that looks up the user's name.
    assert!(worked.iter().all(|limit| *limit > 3) && worked.ends_with(&[most]), "{worked:?}");
}

/// Gives a local store's directory to this user.
fn give_store(fixture: &Fixture, user: u32) {
    let url = fixture.url();
    let Some(directory) = url.strip_prefix("local:").map(Path::new) else { return };
    if !directory.exists() {
        DirBuilder::new().mode(0o700).create(directory).unwrap();
    }
    fs::set_permissions(directory.parent().unwrap(), Permissions::from_mode(0o755)).unwrap();
    chown(directory, Some(user), None).unwrap();
}

/// Address randomisation decides where a memory limit strikes. That may be in libc or Rust's runtime, before `main` or
/// while a thread starts, and then rlock prints nothing.
#[test]
#[ignore = "slow: takes 4 s"]
fn out_of_memory() {
    let fixture = Fixture::new();
    let kib = 1 << 10;
    // Find a sufficient limit, then cross the threshold in small steps.
    let enough = (1..200)
        .map(|at| at * 1024 * kib)
        .find(|limit| is_clean(&fixture, &under(&fixture, "as", *limit), *limit))
        .unwrap();
    let mut told = 0;
    for step in 0..60 {
        let limit = enough - 4096 * kib + step * 100 * kib;
        for kind in ["as", "data"] {
            let limit = if kind == "as" { limit } else { step * 128 * kib };
            let done = under(&fixture, kind, limit);
            if !is_clean(&fixture, &done, limit) && done.status.code() == Some(71) {
                assert!(done.stderr.starts_with("rlock: ") && done.stderr.contains("ulimit"), "{done:?}");
                told += 1;
            } else {
                let is_early = done.status.code() == Some(127) || done.status.signal().is_some();
                assert!(done.status.success() || is_early, "{limit}: {done:?}");
            }
        }
    }
    assert!(told > 10, "too few limits had an effect: {told}");
}

fn under(fixture: &Fixture, kind: &str, limit: u64) -> Done {
    run(fixture, &["prlimit", &format!("--{kind}={limit}")], program()).done()
}
