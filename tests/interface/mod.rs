//! What scripts, dashboards and ACLs that were written for the last release rely on. Its folder of fixtures never
//! changes.
//!
//! To record a new release, create its folder and run these tests with `RLOCK_TEST_BINARY` set to its binary and
//! `RLOCK_RECORD` to the folder's name. Add the output of `--version` and its ACL rules, and name it in `facts.rs`.
//! Then delete the earlier release's fixtures, except for its SQL, which `acl.rs` lists.

mod acl;
mod exit_codes;
mod facts;
mod json;
mod options;
mod text;

use kit::{Cmd, Fixture, Running, TestStore, rlock};

/// rlock with the arguments in `line`.
fn typed<P: TestStore>(fixture: &Fixture<P>, line: &str) -> Cmd {
    fixture.rlock(line.split_whitespace())
}

/// The output of a command line that must succeed.
#[track_caller]
fn output<P: TestStore>(fixture: &Fixture<P>, line: &str) -> String {
    typed(fixture, line).done().code(0).stdout
}

/// Starts `run` and waits until its command runs. The command ends on [`Fixture::go`].
fn started<P: TestStore>(fixture: &Fixture<P>, mut run: Cmd) -> Running {
    fixture.fifo("go");
    fixture.write("started", "");
    run.0.args(["-c", "echo yes > started; read x < go"]);
    let running = run.start();
    fixture.written("started");
    running
}

/// The numbers in the output of `--version`.
fn version(text: &str) -> Vec<u64> {
    text.trim_end().strip_prefix("rlock ").unwrap().split('.').map(|part| part.parse().unwrap()).collect()
}

#[test]
fn the_version_is_above_that_of_the_last_release() {
    let ours = rlock(["--version"]).done().code(0).stdout;
    let released = facts::recorded(facts::RELEASE, "version.txt");
    assert!(version(&ours) > version(&released), "the release printed {released:?}; raise the version in Cargo.toml");
}

#[test]
fn the_debian_changelog_begins_with_this_version() {
    let changelog = include_str!("../../packaging/changelog");
    assert!(changelog.starts_with(concat!("rlock (", env!("CARGO_PKG_VERSION"), "-")), "{changelog}");
}
