//! Detects overlaps with a file lock, which the kernel keeps for exactly as long as the work lives.

use kit::Running;

use crate::cli::Fixture;

/// Work that writes `pid` once it has the file `busy` locked, and runs until `end` exists.
const WORK: &str = r#"
    use Fcntl ":flock";
    open my $busy, ">", "busy";
    flock $busy, LOCK_EX | LOCK_NB or `echo overlap >> overlaps`;
    $SIG{TERM} = sub { `echo TERM >> got`; exit 1 unless -e "stubborn" };
    `echo $$ > pid`;
    select $_, $_, $_, 0.02 until -e "end" or not -e "work";"#;

/// A line that waits until the work has begun.
pub(crate) const BEGUN: &str = "until [ -s pid ]; do sleep 0.02; done";

/// A command that prints whether the work still lives.
pub(crate) const PROBE: &str = "flock -n busy echo alone || echo overlap";

/// A fixture in which `perl work` starts the work.
pub(crate) fn with_work() -> Fixture {
    let fixture = Fixture::new();
    fixture.write("work", WORK);
    fixture
}

/// Starts the next run on `job`, which prints `alone` unless it overlaps with the work.
pub(crate) fn next_run(fixture: &Fixture) -> Running {
    fixture.run("job", &["-q", "-c", PROBE]).start()
}
