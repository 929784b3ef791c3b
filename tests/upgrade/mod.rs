//! Upgrades never break a lock. Most tests load what each release stored into real stores; the long forms run
//! the releases themselves, and `scripts/upgrades.sh` builds those.

/// Fence state and config files.
mod files;
/// The layouts and checksums of a local record.
mod layouts;
/// The releases and the present build on one store at the same time.
mod long_contend;
/// The text format of the fixtures.
mod snapshot;
/// What the releases stored on each kind of store.
mod stored;

use kit::{Cmd, Fixture, TestStore};

/// A build of rlock, oldest first. 0.1.0 is missing, since it may not run beside the present build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
enum Build {
    V0_2_0,
    V0_3_0,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_6_1,
    V0_7_0,
    Present,
}

/// The release whose fixtures `scripts/upgrades.sh --capture` writes.
const LATEST: Build = Build::V0_7_0;

impl Build {
    fn name(self) -> &'static str {
        match self {
            Self::V0_2_0 => "4c7f1f7",
            Self::V0_3_0 => "6ddf7f6",
            Self::V0_4_0 => "0effb77",
            Self::V0_5_0 => "a0ee2a31",
            Self::V0_6_0 => "1bd7dd45",
            Self::V0_6_1 => "880c8290",
            Self::V0_7_0 => "1b0b24e7",
            Self::Present => "present",
        }
    }

    /// The path of this build's binary.
    fn program(self) -> String {
        if self == Self::Present {
            return kit::binary().display().to_string();
        }
        let variable = format!("RLOCK_RELEASE_{}", self.name().to_uppercase());
        std::env::var(&variable).unwrap_or_else(|_| panic!("scripts/upgrades.sh sets {variable}"))
    }

    /// This build with these arguments, on the fixture's store.
    fn with(self, fixture: &Fixture<impl TestStore>, args: &[&str]) -> Cmd {
        if self == Self::Present { fixture.rlock(args) } else { fixture.through(&self.program(), args) }
    }

    /// Like [`Self::with`], for arguments that blanks separate.
    fn on(self, fixture: &Fixture<impl TestStore>, line: &str) -> Cmd {
        self.with(fixture, &line.split(' ').collect::<Vec<_>>())
    }

    /// `run` with these options and a shell command.
    fn run(self, fixture: &Fixture<impl TestStore>, options: &str, script: &str) -> Cmd {
        let args: Vec<_> = ["run"].into_iter().chain(options.split(' ')).chain(["-c", script]).collect();
        self.with(fixture, &args)
    }

    /// Runs a command under `key`, and returns its token.
    #[track_caller]
    fn token(self, fixture: &Fixture<impl TestStore>, key: &str) -> u64 {
        let done = self.run(fixture, &format!("-k {key}"), "echo $RLOCK_TOKEN").done().code(0);
        done.stdout.trim().parse().unwrap()
    }
}
