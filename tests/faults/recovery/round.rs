//! Holders and their rivals, whose commands detect an overlap themselves.

use std::io::{self, PipeWriter};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs, thread};

use kit::{Cmd, Fixture, Running, Server, Starter, TestStore, until};
use rlock::key::Key;
use rlock::store::redis::layout::side_key;

/// Takes one of the files in `$2` with flock(1) in mode `$1`, or records an overlap. Ends with its input.
const DETECTS_OVERLAP: &str = r#"for file in $2; do exec 9>>"judge$file"; flock -n $1 9 && break; done || echo "$2" >> overlaps
    echo >> started; read x; exit 7"#;
/// The exit code of [`DETECTS_OVERLAP`].
const OWN_CODE: i32 = 7;
/// How many rounds of one case run at once.
const AT_ONCE: usize = 3;

/// The outcome of one or more rounds.
#[derive(Debug, Default)]
pub(super) struct Tally {
    holders: usize,
    overlaps: usize,
    /// The runs that did not end with their command's exit code.
    failures: Vec<String>,
}

/// The runs that suffer one fault.
pub(super) struct Round {
    starter: Starter,
    dir: PathBuf,
    /// Each with the input of its command.
    holders: Vec<(Running, PipeWriter)>,
    rivals: Vec<(Key, Running)>,
}

impl Round {
    pub(super) fn new<P: TestStore>(fixture: &Fixture<P>) -> Self {
        Self { starter: fixture.starter(), dir: fixture.path(""), holders: Vec::new(), rivals: Vec::new() }
    }

    fn run(&self, key: &str, options: &[&str], mode: &str, files: &str) -> Cmd {
        self.starter
            .run(key, &[options, &["--", "sh", "-c", DETECTS_OVERLAP, "sh", mode, files]].concat())
            .with_default_grace()
    }

    /// Starts a run whose command lasts until [`Round::finish`].
    pub(super) fn hold(&mut self, key: &str, options: &[&str], mode: &str, files: &str) {
        let (reader, writer) = io::pipe().unwrap();
        self.holders.push((self.run(key, options, mode, files).stdin(reader).start(), writer));
    }

    /// Starts a run whose command ends at once. A key may have only one.
    pub(super) fn contend(&mut self, key: &str, options: &[&str], mode: &str, files: &str) {
        self.rivals.push((Key::parse(key).unwrap(), self.run(key, options, mode, files).start()));
    }

    fn count(&self, name: &str) -> usize {
        fs::read_to_string(self.dir.join(name)).unwrap_or_default().lines().count()
    }

    pub(super) fn await_holders(&self) {
        until("the holders' commands run", || self.count("started") == self.holders.len());
    }

    /// Waits until each rival has been told who holds its key.
    pub(super) fn await_waiters(&self, server: &Server) {
        until("the rivals wait", || self.rivals.iter().all(|(key, _)| is_queued(server, key)));
        await_blocked(server, self.rivals.len());
    }

    /// Waits until each rival has run, or queues on `master` behind holders that have all been heard from. Then ends
    /// the holders' commands.
    pub(super) fn finish(mut self, master: &Server) -> Tally {
        for (key, rival) in &mut self.rivals {
            until("the rival waits behind the holders", || {
                let is_reclaimed = exists(master, key.as_str()) && !exists(master, &side_key(key, "awaited"));
                is_reclaimed && is_queued(master, key) || rival.is_over()
            });
        }
        let holders: Vec<_> = self.holders.drain(..).map(|(run, _input)| run).collect();
        let count = holders.len();
        let runs = holders.into_iter().chain(self.rivals.drain(..).map(|(_, run)| run));
        let failed = runs.map(Running::done).filter(|done| done.status.code() != Some(OWN_CODE));
        let failures = failed.map(|done| format!("{done:?}")).collect();
        Tally { holders: count, overlaps: self.count("overlaps"), failures }
    }
}

/// False also if the server does not answer: a failover closes connections.
fn exists(server: &Server, name: &str) -> bool {
    redis::Cmd::exists(name).query(&mut redis::Client::open(server.unix_url()).unwrap()).unwrap_or(false)
}

pub(super) fn is_queued(server: &Server, key: &Key) -> bool {
    exists(server, &side_key(key, "queue"))
}

/// Waits until `count` clients have sent a BLPOP, which a waiter does once it knows the holders.
pub(super) fn await_blocked(server: &Server, count: usize) {
    until("they block", || server.query::<String>(&["CLIENT", "LIST"]).matches(" cmd=blpop ").count() >= count);
}

/// A name, and one round.
type Case<'a> = (&'a str, &'a (dyn Fn() -> Tally + Sync));

/// Runs all cases side by side, each `RLOCK_ROUNDS` times. None may have an overlap or a failure.
#[expect(clippy::print_stdout, reason = "the long form reports its figures")]
pub(super) fn repeat(cases: &[Case]) {
    let rounds = env::var("RLOCK_ROUNDS").map_or(1, |rounds| rounds.parse().expect("RLOCK_ROUNDS is a number"));
    let tallies: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = cases.iter().map(|case| scope.spawn(move || total(case, rounds))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    for ((name, _), Tally { holders, overlaps, failures }) in cases.iter().zip(&tallies) {
        println!("{name}: {rounds} faults, {holders} holders, {overlaps} overlaps, failures {failures:?}");
    }
    assert!(tallies.iter().all(|tally| tally.holders > 0 && tally.overlaps == 0 && tally.failures.is_empty()));
}

fn total((name, round): &Case, rounds: usize) -> Tally {
    let begun = AtomicUsize::new(0);
    let work = || {
        let mut tallies = Vec::new();
        while begun.fetch_add(1, Ordering::Relaxed) < rounds {
            tallies.push(round());
        }
        tallies
    };
    thread::scope(|scope| {
        let spawn = |()| thread::Builder::new().name((*name).into()).spawn_scoped(scope, work).unwrap();
        let mut sum = Tally::default();
        for one in [(); AT_ONCE].map(spawn).into_iter().flat_map(|thread| thread.join().unwrap()) {
            sum.holders += one.holders;
            sum.overlaps += one.overlaps;
            sum.failures.extend(one.failures);
        }
        sum
    })
}
