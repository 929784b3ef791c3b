//! rlock against each store's own client, in one run: `cargo bench --bench stores`, or with `etcd`, `zk` or `consul`
//! after `--`. The servers are on this host and do not sync to disk, so the ratios show work, not distance. flock(1)
//! shows what it takes to end one command and start the next with no server at all.
//!
//! `postgres` compares with psql, and a long queue with a short one. That server does sync.
//!
//! `growth` shows what runs add to the database of an etcd that is not compacted.
//!
//! Curator is a library, so it hands over between the sessions of one warm JVM. `zk-cold` starts a JVM for each command
//! instead, as a cron entry would; that is slow, and runs only if it is named.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and panics on errors")]

use std::cell::RefCell;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use kit::{Cmd, Etcd, Fixture, Killed, PgServer, TestStore, ZooKeeper, until};
use rlock::clock::BootInstant;

const RUNS: usize = 15;
const WAITERS: usize = 20;
const ROUNDS: usize = 3;
/// Enough to fill a log of 1,000 entries, and then as many are measured.
const GROWTH_RUNS: u64 = 640;
/// A JVM compiles a method after 200 calls.
const WARM_UP: usize = 300;
/// Logs its start and its end, in seconds, without starting another process. The first one holds until `go`.
const SECTION: &str = "echo $EPOCHREALTIME >>times; [ $0 = next ] || read -r <go; echo $EPOCHREALTIME >>times";
/// How long waiters get to fall asleep.
const SETTLING: Duration = Duration::from_millis(300);
/// How long waiters get to arrive where the store cannot show them.
const ARRIVING: Duration = Duration::from_secs(2);

/// Runs these arguments under the lock `job`.
type Wrapper<'a> = &'a dyn Fn(&[&str]) -> Cmd;
/// Waits for a command to succeed.
type Join<'a> = Box<dyn FnOnce() + 'a>;
/// Starts these arguments under the lock `job`.
type Contender<'a> = &'a dyn Fn(&[&str]) -> Join<'a>;

fn main() {
    let named: Vec<_> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let all = ["consul", "etcd", "zk", "growth", "postgres"].map(String::from);
    println!("| median | flock | own client | rlock | ratio |\n|---|---|---|---|---|");
    for name in if named.is_empty() { &all[..] } else { &named } {
        match name.as_str() {
            "consul" => {
                let fixture = Fixture::<kit::ConsulPrefix>::new();
                let lock = ["lock", "-shell=false", &format!("{}/job", fixture.store.prefix)];
                compare(&fixture, "consul lock", &|args| fixture.store.agent.client(&[&lock, args].concat()));
            }
            "etcd" => {
                let fixture = Fixture::<Etcd>::new();
                compare(&fixture, "etcdctl lock", &|args| {
                    fixture.store.client(&[&["lock", "job", "--"], args].concat())
                });
            }
            "zk" | "zk-cold" => curator(name == "zk-cold"),
            "postgres" => postgres(),
            "growth" => growth(),
            _ => panic!("no part is called {name}; name etcd, zk, zk-cold, consul, postgres or growth"),
        }
    }
}

fn growth() {
    println!("\n| log-entries | bytes for a skip | bytes for a run |\n|---|---|---|");
    for entries in [0, 64, 1000] {
        let [skip, run] = [true, false].map(|is_held| {
            let fixture = Fixture::<Etcd>::new();
            if is_held {
                fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0);
            }
            let option = format!("--log-entries={entries}");
            let [before, after] = [(); 2].map(|()| {
                for _ in 0..GROWTH_RUNS {
                    assert!(fixture.run("job", &[&option, "--skip", "true"]).0.status().unwrap().success());
                }
                // The size is that of the last commit, and etcd commits ten times a second.
                thread::sleep(SETTLING);
                fixture.store.database_bytes()
            });
            (after - before) / GROWTH_RUNS
        });
        println!("| {entries} | {skip} | {run} |");
    }
}

/// Both clients log in by SCRAM over TLS.
fn postgres() {
    let fixture = Fixture::at(PgServer::with("fsync = on"));
    let certificates = kit::Certificates::new();
    fixture.store.encrypt(&certificates, "server", "");
    fixture.store.sql("CREATE USER secure IN ROLE app PASSWORD 'secret'");
    rlock(&fixture, &["true"]).done().code(0);
    let url = fixture.url().replace("app@", "secure:secret@");
    let ours = |args: &[&str]| rlock(&fixture, args).env("RLOCK_URL", &url);
    let psql = || fixture.through(kit::postgres_program("psql").to_str().unwrap(), &["-Xc", "select 1", &url]);
    println!("\n| median | flock | baseline | rlock | ratio |\n|---|---|---|---|---|");
    row("`true`, against psql", RUNS, || [flock(&fixture, &["true"]), psql(), ours(&["true"])].map(seconds));
    let queues = || {
        let [short, long] = [WAITERS, 5 * WAITERS].map(|waiters| {
            hand_overs(&fixture, waiters, &|args| start(&fixture, ours(args)), || fixture.waiting("job", waiters))
        });
        [hand_overs(&fixture, WAITERS, &|args| start(&fixture, flock(&fixture, args)), || ()), short, long]
    };
    row("hand-over among 100, against 20", ROUNDS, queues);
    let mean = |gaps: Vec<f64>| vec![gaps.iter().sum::<f64>() / f64::from(u32::try_from(gaps.len()).unwrap())];
    row("the same, by each queue's mean", ROUNDS, || queues().map(mean));
}

fn seconds(mut command: Cmd) -> Vec<f64> {
    let began = BootInstant::now();
    assert!(command.0.output().unwrap().status.success());
    vec![BootInstant::now().since(began).as_secs_f64()]
}

fn compare<P: TestStore>(fixture: &Fixture<P>, name: &str, theirs: Wrapper<'_>) {
    uncontended(fixture, name, RUNS, theirs);
    contended(fixture, name, ROUNDS, &|args| start(fixture, theirs(args)));
}

fn curator(is_cold: bool) {
    let fixture = Fixture::<ZooKeeper>::new();
    let mut lock = ZooKeeper::curator(fixture.dir.path());
    lock.extend([format!("127.0.0.1:{}", fixture.store.port), format!("{}/job", fixture.store.chroot)]);
    let lock: Vec<_> = lock.iter().map(String::as_str).collect();
    let cold = |args: &[&str]| fixture.through("java", &[&lock, args].concat());
    let mut java = Command::new("java");
    java.args(&lock).current_dir(fixture.dir.path()).env("LC_ALL", "C").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut java = Killed(java.spawn().unwrap());
    let codes = RefCell::new(BufReader::new(java.0.stdout.take().unwrap()).lines());
    let warm: Contender<'_> = &|args| {
        writeln!(java.0.stdin.as_ref().unwrap(), "{}", args.join("\t")).unwrap();
        Box::new(|| assert_eq!(codes.borrow_mut().next().unwrap().unwrap(), "0"))
    };
    // The server is a JVM too, and the two send it different requests.
    for _ in 0..WARM_UP / WAITERS {
        let both = (0..WAITERS).flat_map(|_| [warm(&["true"]), start(&fixture, rlock(&fixture, &["true"]))]);
        both.collect::<Vec<_>>().into_iter().for_each(|join| join());
    }
    if is_cold {
        contended(&fixture, "Curator, a JVM each", 1, &|args| start(&fixture, cold(args)));
    } else {
        uncontended(&fixture, "Curator, a JVM each", ROUNDS, &cold);
        contended(&fixture, "Curator, one warm JVM", ROUNDS, warm);
    }
}

fn rlock<P: TestStore>(fixture: &Fixture<P>, args: &[&str]) -> Cmd {
    fixture.run("job", &[&["-q", "--"], args].concat())
}

fn flock<P: TestStore>(fixture: &Fixture<P>, args: &[&str]) -> Cmd {
    fixture.through("flock", &[&["job"], args].concat())
}

fn start<P: TestStore>(fixture: &Fixture<P>, mut command: Cmd) -> Join<'static> {
    command.0.current_dir(fixture.dir.path());
    let run = command.env("LC_ALL", "C").start();
    Box::new(|| {
        run.done().code(0);
    })
}

fn uncontended<P: TestStore>(fixture: &Fixture<P>, name: &str, runs: usize, theirs: Wrapper<'_>) {
    row(&format!("{name}: `true`"), runs, || {
        [flock(fixture, &["true"]), theirs(&["true"]), rlock(fixture, &["true"])].map(seconds)
    });
}

fn contended<P: TestStore>(fixture: &Fixture<P>, name: &str, rounds: usize, theirs: Contender<'_>) {
    let arrive = || {
        if !fixture.features().ordered {
            return thread::sleep(ARRIVING);
        }
        until("all wait", || {
            let status = fixture.inspect("job");
            status.queue.len() + status.foreign_queue.len() == WAITERS
        });
    };
    row(&format!("{name}: hand-over, {WAITERS} waiters"), rounds, || {
        [
            hand_overs(fixture, WAITERS, &|args| start(fixture, flock(fixture, args)), || ()),
            hand_overs(fixture, WAITERS, theirs, arrive),
            hand_overs(fixture, WAITERS, &|args| start(fixture, rlock(fixture, args)), arrive),
        ]
    });
}

/// Prints the medians of the seconds that flock, the store's client and rlock take, which take turns in each round.
fn row(title: &str, rounds: usize, round: impl Fn() -> [Vec<f64>; 3]) {
    let rounds: Vec<_> = (0..rounds).map(|_| round()).collect();
    let [floor, theirs, ours] = [0, 1, 2].map(|at| {
        let mut times: Vec<_> = rounds.iter().flat_map(|round| &round[at]).copied().collect();
        times.sort_by(f64::total_cmp);
        times[times.len() / 2] * 1000.0
    });
    println!("| {title} | {floor:.1} ms | {theirs:.1} ms | {ours:.1} ms | {:.2} |", ours / theirs);
}

/// The seconds from the end of each command to the start of the next.
fn hand_overs<P: TestStore>(
    fixture: &Fixture<P>,
    waiters: usize,
    contender: Contender<'_>,
    arrive: impl Fn(),
) -> Vec<f64> {
    let start = |role| contender(&["bash", "-c", SECTION, role]);
    fixture.fifo("go");
    fixture.write("times", "");
    let mut runs = vec![start("first")];
    fixture.written("times");
    runs.extend((0..waiters).map(|_| start("next")));
    arrive();
    thread::sleep(SETTLING);
    fixture.go();
    for join in runs {
        join();
    }
    let times: Vec<f64> = fixture.lines("times").iter().map(|line| line.parse().unwrap()).collect();
    times[1..].chunks_exact(2).map(|gap| gap[1] - gap[0]).collect()
}
