//! Upgrades never break a lock. Most tests load what each release stored into real stores; the long forms run
//! the latest release itself, which `scripts/upgrades.sh` builds.

/// Fence state and config files.
mod files;
/// The layouts and checksums of a local record.
mod layouts;
/// The latest release and the present build on one store at the same time.
mod long_contend;
/// The text format of the fixtures.
mod snapshot;
/// What the releases stored on each kind of store.
mod stored;

use kit::{Cmd, Fixture, TestStore};

/// A build of rlock. Only the latest release must be able to run beside the present build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Build {
    Latest,
    Present,
}

impl Build {
    /// The release's name is its commit, with which the names of its fixtures begin.
    fn name(self) -> &'static str {
        match self {
            Self::Latest => "1aa683d7",
            Self::Present => "present",
        }
    }

    /// The path of this build's binary.
    fn program(self) -> String {
        if self == Self::Present {
            return kit::binary().display().to_string();
        }
        std::env::var("RLOCK_LATEST_RELEASE").expect("scripts/upgrades.sh sets RLOCK_LATEST_RELEASE")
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
