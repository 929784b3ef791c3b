//! A run with `--on-lost pause`, whose command shows whenever it runs.

use std::os::unix::process::CommandExt as _;

use kit::{Cmd, Fixture, Place, Running, dies, state, until};

/// Two processes that log their pids, then beat until `stop` exists. They survive HUP and TERM, and beat at once on CONT.
pub(crate) const BEATER: &str = r#"
    use Time::HiRes qw(time sleep);
    sub note { my ($name, $text) = @_; open my $file, ">>", "$name$ARGV[0]" or die; print $file "$text\n"; }
    $SIG{$_} = sub {} for qw(HUP TERM CONT);
    note("pids", $$);
    fork or note("pids", $$);
    until (-e "stop") { note("beats", int time * 1000); sleep 0.02 }
    wait;"#;
pub(crate) const OPTIONS: [&str; 3] = ["--on-lost=pause", "--ttl=3s", "--report=report"];

/// The processes of a command.
pub(crate) struct Beating<'a, P> {
    stage: &'a Fixture<P>,
    pub(crate) pids: Vec<String>,
}

/// `rlock run` with these `words` in front of the command.
pub(crate) fn pausing<P: Place>(stage: &Fixture<P>, words: &[&str]) -> Cmd {
    stage.write("beater", BEATER);
    stage.run("job", &[&OPTIONS, words, &["perl", "beater"]].concat())
}

impl<'a, P: Place> Beating<'a, P> {
    /// Starts the run in a process group of its own, as a shell does.
    pub(crate) fn start(stage: &'a Fixture<P>, mut run: Cmd) -> (Running, Self) {
        run.0.process_group(0);
        (run.start(), Self::of(stage))
    }

    pub(crate) fn of(stage: &'a Fixture<P>) -> Self {
        Self { stage, pids: until("it runs", || Some(stage.lines("pids")).filter(|pids| pids.len() == 2)) }
    }

    pub(crate) fn beats(&self) -> usize {
        self.stage.lines("beats").len()
    }

    /// Waits for the lease to expire, by when the command must have stopped. Returns its beats.
    #[track_caller]
    pub(crate) fn outlives_lease(&self) -> usize {
        self.stage.freed("job");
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
        self.stage.write("stop", "");
        ends(run, 0, "resumed after a pause of ");
        let report = self.stage.report();
        assert!(report["outcome"] == "ran" && report["pauses"] == 1 && report["paused_ms"] != 0, "{report}");
    }
}

#[track_caller]
pub(crate) fn ends(run: Running, code: i32, said: &str) {
    let done = run.done().code(code);
    println!("{}", done.stderr);
    assert_eq!(done.stderr.matches(said).count(), 1, "{done:?}");
}
