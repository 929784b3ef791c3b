//! `--trace`.

/// A stderr that nobody reads, and a host without threads.
mod blocked;
/// Failures of the store, and changes of its master.
mod failures;
/// What `--keep-stderr` stores beside a trace.
mod kept_stderr;
/// What turns the trace on, and what a run says of its settings, its decisions and its signals.
mod runs;
mod secrets;
/// The order of events on every store.
mod stores;
mod terminal;

use std::fs::File;

use kit::{Cmd, Directory, Fixture, Killed, PATIENCE, TestStore, until, within};

type Local = Fixture<Directory>;

/// The lines of the trace in `output`, without their prefix and time.
fn steps(output: &str) -> Vec<String> {
    let step = |line: &str| {
        let (time, text) = line.trim_end().split_once("rlock: ")?.1.split_once(' ')?;
        (time.replace(|c: char| c.is_ascii_digit(), "0") == "00:00:00.000").then(|| text.to_owned())
    };
    output.lines().filter_map(step).collect()
}

/// Asserts that the trace in `output` has a line with each of `parts`, in that order.
#[track_caller]
fn assert_steps(output: &str, parts: &[&str]) {
    let mut steps = steps(output).into_iter();
    for part in parts {
        assert!(steps.any(|step| step.contains(part)), "no {part:?} in its place:\n{output}");
    }
}

/// A running rlock with the trace on, whose stderr can be read meanwhile.
struct Traced {
    process: Killed,
    stderr: tempfile::NamedTempFile,
}

impl Traced {
    fn start(command: Cmd) -> Self {
        let stderr = tempfile::NamedTempFile::new().unwrap();
        let writer = File::options().append(true).open(&stderr).unwrap();
        Self { process: Killed(command.env("RLOCK_TRACE", "1").0.stderr(writer).spawn().unwrap()), stderr }
    }

    /// A holder of `job` whose command has started, and exits on [`Fixture::go`].
    fn holder(fixture: &Fixture<impl TestStore>, options: &[&str]) -> Self {
        fixture.fifo("go");
        let holder = Self::start(fixture.run("job", &[options, &["-c", "read x < go"]].concat()));
        holder.shows("started sh");
        holder
    }

    fn pid(&self) -> String {
        self.process.0.id().to_string()
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.stderr).unwrap()
    }

    /// Waits for a line of the trace that contains `part`.
    #[track_caller]
    fn shows(&self, part: &str) {
        within(PATIENCE, || steps(&self.output()).iter().any(|step| step.contains(part)));
        assert_steps(&self.output(), &[part]);
    }

    /// Waits for the exit with `code`, which is `None` for a signal. Returns all of stderr.
    #[track_caller]
    fn done(mut self, code: Option<i32>) -> String {
        let status = until("rlock exits", || self.process.0.try_wait().unwrap());
        assert_eq!(status.code(), code, "{}", self.output());
        self.output()
    }
}
