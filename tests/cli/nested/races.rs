//! One side is paused before each of its system calls in turn, the other runs as far as it can, and then the first is
//! resumed or killed. By default only calls that lock, write or send count; `RLOCK_EVERY_CALL=1` counts all.

use std::fs::File;
use std::time::Duration;

use kit::{Cmd, Fixture, Killed, Running, TestStore, until, within};
use nix::sys::signal::Signal;

use crate::cli::support::job::Job;

/// How long a side that may rightly be blocked gets to go wrong. A whole run takes about a fifth of this.
const CHANCE: Duration = Duration::from_millis(50);

/// Short, because the key of a killed owner is free only after it.
const TTL: &str = "--ttl=6s";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Paused {
    Adopter,
    Owner,
    Release,
}

/// The end of an owner against the start of an adopter, with a stranger waiting, on a key of their own.
struct Race<'a, P> {
    fixture: &'a Fixture<P>,
    step: usize,
    key: String,
    outer: Job<'a, P>,
    inner: Job<'a, P>,
    stranger: Job<'a, P>,
    /// All that must exit 0.
    survivors: Vec<Running>,
}

impl<'a, P: TestStore> Race<'a, P> {
    fn new(fixture: &'a Fixture<P>, step: usize) -> Self {
        let [outer, inner, stranger] = ["outer", "inner", "stranger"].map(|n| Job::new(fixture, &format!("{n}{step}")));
        Self { fixture, step, key: format!("job{step}"), outer, inner, stranger, survivors: Vec::new() }
    }

    /// The claim, and the process that ends it: a run when its command exits, a release when its stdin closes.
    fn owner(&self, paused: Paused, kills: bool) -> (String, Running, Option<std::io::PipeWriter>) {
        if paused == Paused::Release {
            // Nobody renews this claim, and a release that comes after its lease rightly fails.
            let ttl = if kills { TTL } else { "--ttl=1h" };
            let claim = self.fixture.rlock(["acquire", ttl, "-k", &self.key]).done().code(0).stdout.trim().to_owned();
            let (release, cue) = on_cue(self.fixture.rlock(["release", &claim]));
            return (claim, release, Some(cue));
        }
        let run = self.outer.run(&self.key, &[TTL]).start();
        (self.outer.inside().claim, run, None)
    }

    /// Returns whether the paused side had that many steps.
    fn play(&mut self, paused: Paused, kills: bool) -> bool {
        let (claim, owner, owners_cue) = self.owner(paused, kills);
        self.survivors.push(self.stranger.run(&self.key, &[]).start());
        self.fixture.waiting(&self.key, 1);
        let (adopter, cue) = on_cue(self.inner.run(&self.key, &[]).env("RLOCK_CLAIM", &claim));
        let end = || {
            self.outer.exit(0);
            drop(owners_cue);
        };
        let (mut first, second) = if paused == Paused::Adopter { (adopter, owner) } else { (owner, adopter) };
        let tracer = self.trace(&first);
        let was_paused;
        if paused == Paused::Adopter {
            drop(cue);
            until("it is paused or inside", || self.is_paused() || self.inner.has_started());
            was_paused = self.is_paused();
            end();
            within(CHANCE, || self.stranger.has_started());
        } else {
            end();
            until("it is paused or over", || self.is_paused() || first.is_over());
            was_paused = self.is_paused();
            drop(cue);
            within(CHANCE, || self.inner.has_started());
        }
        if kills && was_paused {
            first.signal(Signal::SIGKILL);
        }
        drop(tracer);
        self.survivors.extend([Some(second), (!kills).then_some(first)].into_iter().flatten());
        // Whoever is inside stays there, so that the witness would see the other join.
        within(CHANCE, || self.inner.has_started() && self.stranger.has_started());
        self.inner.exit(0);
        self.stranger.exit(0);
        was_paused
    }

    fn trace(&self, run: &Running) -> Killed {
        let mut perl = kit::isolated("perl");
        perl.args(["-e", include_str!("pause.pl")]);
        perl.args([libc::SYS_ptrace.to_string(), run.pid().to_string(), self.step.to_string()]);
        perl.arg(counted_calls()).stdout(File::create(self.fixture.path("tracer")).unwrap());
        let tracer = Killed(perl.spawn().unwrap());
        self.fixture.written("tracer");
        tracer
    }

    fn is_paused(&self) -> bool {
        self.fixture.lines("tracer") == ["ready", "paused"]
    }
}

/// A pattern for `pause.pl`.
fn counted_calls() -> String {
    if kit::env_number("RLOCK_EVERY_CALL").is_some() {
        return ".".into();
    }
    let calls = [libc::SYS_ftruncate, libc::SYS_pwrite64, libc::SYS_sendto, libc::SYS_exit_group];
    format!(r"({}|{} \S+ {:#x}) ", calls.map(|call| call.to_string()).join("|"), libc::SYS_fcntl, libc::F_OFD_SETLK)
}

/// Starts a process that becomes `command` when the pipe is closed.
fn on_cue(command: Cmd) -> (Running, std::io::PipeWriter) {
    let (reader, writer) = std::io::pipe().unwrap();
    // Cargo's library path would add a hundred failed lookups to the steps.
    let waiting = command.under(&["sh", "-c", "unset LD_LIBRARY_PATH; read -r x; exec \"$@\"", "sh"]);
    (waiting.stdin(reader).start(), writer)
}

fn at_every_step(paused: Paused, kills: bool) {
    // The traced run is root's, and a claim is adopted only by its own user.
    kit::group::only_root();
    let fixture = super::Fixture::new();
    let mut races = Vec::new();
    for step in 1.. {
        races.push(Race::new(&fixture, step));
        if !races.last_mut().unwrap().play(paused, kills) {
            break;
        }
    }
    let steps = races.len();
    let mut adopted = 0;
    for race in races {
        for run in race.survivors {
            let done = run.done();
            assert!(done.status.success(), "{paused:?} at step {}, killed: {kills}: {done:?}", race.step);
        }
        adopted += usize::from(race.inner.has_started() && race.inner.inside().token < race.stranger.inside().token);
        fixture.freed(&race.key);
    }
    println!("{paused:?}, killed: {kills}: {steps} steps, adopted in {adopted}");
    assert!(steps > 3, "the tracer saw too little");
    assert!(adopted > 0 || !matches!(paused, Paused::Adopter), "even an adopter that ran to its end adopted nothing");
}

fn resumed_and_killed(paused: Paused) {
    std::thread::scope(|scope| {
        for kills in [false, true] {
            scope.spawn(move || at_every_step(paused, kills));
        }
    });
}

#[test]
#[ignore = "needs root"]
fn the_owner_ends_at_every_step_of_an_adopters_start() {
    resumed_and_killed(Paused::Adopter);
}

#[test]
#[ignore = "needs root"]
fn an_adopter_starts_at_every_step_of_the_owners_end() {
    resumed_and_killed(Paused::Owner);
}

#[test]
#[ignore = "needs root"]
fn an_adopter_starts_at_every_step_of_a_release() {
    kit::needs!(super::Fixture::new().features().detached);
    resumed_and_killed(Paused::Release);
}
