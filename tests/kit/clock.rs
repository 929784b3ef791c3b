//! A wall clock or a slow lease clock of a process's own, through the library in `clock.c`.

use std::env;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rlock::clock::BootInstant;

use crate::Cmd;

/// Builds the library in `dir`. A C compiler is always present: rustc links with it.
pub fn clock_library(dir: &Path) -> PathBuf {
    let library = dir.join("clock.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/clock.c");
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-Wall", "-o"])
        .arg(&library)
        .args([source, "-ldl"])
        .status();
    assert!(built.expect("cc is installed").success(), "{source} does not compile");
    library
}

/// The variables that preload `library`. `LD_PRELOAD` has only its name, since a blank would split its path.
pub fn preloading(library: &Path) -> [(&'static str, OsString); 2] {
    let mut folders = vec![library.parent().unwrap().to_owned()];
    folders.extend(env::var_os("LD_LIBRARY_PATH").iter().flat_map(env::split_paths));
    [("LD_PRELOAD", library.file_name().unwrap().into()), ("LD_LIBRARY_PATH", env::join_paths(folders).unwrap())]
}

/// Gives commands any time of day. It has no effect on a static binary.
pub struct Clocks {
    dir: tempfile::TempDir,
    library: PathBuf,
}

impl Clocks {
    pub fn new() -> Self {
        let dir = crate::tempdir();
        // Some tests run rlock as another user.
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        Self { library: clock_library(dir.path()), dir }
    }

    /// `command`, with a clock that shows `now_ms` since 1970 at this moment.
    pub fn at(&self, now_ms: u64, command: Cmd) -> Cmd {
        let (_, path) = tempfile::NamedTempFile::new_in(&self.dir).unwrap().keep().unwrap();
        set(&path, now_ms);
        self.with_clock(&path, command)
    }

    /// `command`, with timeouts that last 50 times as long. A stall of 2 s is then 40 ms to rlock, too short to make it
    /// repeat a request or give up on a server. A long form keeps the real clock.
    pub fn slow(&self, command: Cmd) -> Cmd {
        if crate::is_timed() {
            return command;
        }
        let now_ns = BootInstant::now().since_boot().as_nanos();
        self.at(rlock::clock::wall_ms(), command).env("RLOCK_TEST_SLOW_FROM", now_ns.to_string())
    }

    /// `command`, with the clock that [`Self::set_shared`] has set, and may set again while it runs.
    pub fn shared(&self, command: Cmd) -> Cmd {
        self.with_clock(&self.dir.path().join("shared"), command)
    }

    pub fn set_shared(&self, now_ms: u64) {
        set(&self.dir.path().join("shared"), now_ms);
    }

    /// Moves the shared wall clock and boot clock to `time` ahead of the real ones, as a sleep of the host does.
    pub fn sleep_shared(&self, time: Duration) {
        let ahead_ns = i64::try_from(time.as_nanos()).unwrap().to_ne_bytes();
        let file = File::options().write(true).open(self.dir.path().join("shared")).unwrap();
        file.write_all_at(&[ahead_ns, ahead_ns].concat(), 0).unwrap();
    }

    fn with_clock(&self, clock: &Path, mut command: Cmd) -> Cmd {
        command.0.envs(preloading(&self.library));
        command.env("RLOCK_TEST_CLOCK", clock)
    }
}

/// Writes in place, since a process may have the file mapped.
fn set(clock: &Path, now_ms: u64) {
    let ahead_ns = (now_ms.cast_signed() - rlock::clock::wall_ms().cast_signed()) * 1_000_000;
    let file = File::options().create(true).truncate(false).write(true).open(clock).unwrap();
    file.write_all_at(&ahead_ns.to_ne_bytes(), 0).unwrap();
    file.set_permissions(Permissions::from_mode(0o644)).unwrap();
}
