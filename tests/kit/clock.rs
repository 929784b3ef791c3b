//! A wall clock of a process's own, through the library in `clock.c`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Cmd;

/// Builds the library in `dir`. A C compiler is always present: rustc links with it.
pub fn clock_library(dir: &Path) -> PathBuf {
    let library = dir.join("clock.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/clock.c");
    let built = Command::new("cc").args(["-shared", "-fPIC", "-O1", "-Wall", "-o"]).arg(&library).arg(source).status();
    assert!(built.expect("cc is installed").success(), "{source} does not compile");
    library
}

/// Gives commands any time of day. It has no effect on a static binary.
pub struct Clocks {
    dir: tempfile::TempDir,
    library: PathBuf,
}

impl Clocks {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        // Some tests run rlock as another user.
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        Self { library: clock_library(dir.path()), dir }
    }

    /// `command`, with a clock that shows `now_ms` since 1970 at this moment.
    pub fn at(&self, now_ms: u64, command: Cmd) -> Cmd {
        let ahead_ns = (now_ms.cast_signed() - rlock::clock::wall_ms().cast_signed()) * 1_000_000;
        let (_, path) = tempfile::NamedTempFile::new_in(&self.dir).unwrap().keep().unwrap();
        fs::write(&path, ahead_ns.to_ne_bytes()).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        command.env("LD_PRELOAD", &self.library).env("RLOCK_TEST_CLOCK", path)
    }
}
