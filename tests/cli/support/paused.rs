//! A run with `--on-lost pause`, whose command shows whenever it runs.

use std::os::unix::process::CommandExt as _;

use kit::{Cmd, Fixture, Running, TestStore, dies, state, until};

/// Two processes that log their pids, then beat until `stop` exists. They survive HUP and TERM, and beat at once on CONT.
const BEATER: &str = r#"
    sub now_ms { syscall $gettimeofday, my $at = "\0" x 16, 0; my ($s, $us) = unpack "l!2", $at; $s * 1000 + int $us / 1000 }
    sub note { my ($name, $text) = @_; open my $file, ">>", "$name$ARGV[0]" or die; print $file "$text\n"; }
    $SIG{$_} = sub {} for qw(HUP TERM CONT);
    note("pids", $$);
    fork or note("pids", $$);
    until (-e "stop") { note("beats", now_ms()); select undef, undef, undef, 0.02 }
    wait;"#;
/// The script [`BEATER`]. It makes the system call itself, because a minimal Perl has no finer clock than seconds.
pub(crate) fn beater() -> String {
    format!("my $gettimeofday = {};{BEATER}", libc::SYS_gettimeofday)
}

pub(crate) const OPTIONS: [&str; 3] = ["--on-lost=pause", "--ttl=6s", "--report=report"];

/// The processes of a command.
pub(crate) struct Beating<'a, P> {
    fixture: &'a Fixture<P>,
    pub(crate) pids: Vec<String>,
}

/// `rlock run` with these `args` in front of the command.
pub(crate) fn pausing<P: TestStore>(fixture: &Fixture<P>, args: &[&str]) -> Cmd {
    fixture.write("beater", beater());
    fixture.run("job", &[&OPTIONS, args, &["perl", "beater"]].concat())
}

impl<'a, P: TestStore> Beating<'a, P> {
    /// Starts the run in a process group of its own, as a shell does.
    pub(crate) fn start(fixture: &'a Fixture<P>, mut run: Cmd) -> (Running, Self) {
        run.0.process_group(0);
        (run.start(), Self::of(fixture))
    }

    pub(crate) fn of(fixture: &'a Fixture<P>) -> Self {
        Self { fixture, pids: until("it runs", || Some(fixture.lines("pids")).filter(|pids| pids.len() == 2)) }
    }

    pub(crate) fn beats(&self) -> usize {
        self.fixture.lines("beats").len()
    }

    /// Waits for the lease to expire, by when the command must have stopped. Returns its beats.
    #[track_caller]
    pub(crate) fn outlives_lease(&self) -> usize {
        self.fixture.freed("job");
        let states: Vec<_> = self.pids.iter().map(|pid| state(pid)).collect();
        assert!(states.iter().all(|state| matches!(state, Some('t' | 'T'))), "{states:?}");
        self.beats()
    }

    #[track_caller]
    pub(crate) fn dies_after(&self, beats: usize) {
        self.pids.iter().for_each(|pid| dies(pid));
        assert_eq!(self.beats(), beats, "it ran without its lease");
    }

    /// Lets the command finish, which it must do after one pause.
    #[track_caller]
    pub(crate) fn completes(&self, run: Running) {
        self.fixture.write("stop", "");
        ends(run, 0, "resumed after a pause of ");
        let report = self.fixture.report();
        assert!(report["outcome"] == "ran" && report["pauses"] == 1 && report["paused_ms"] != 0, "{report}");
    }
}

#[track_caller]
pub(crate) fn ends(run: Running, code: i32, printed: &str) {
    let done = run.done().code(code);
    println!("{}", done.stderr);
    assert_eq!(done.stderr.matches(printed).count(), 1, "{done:?}");
}
