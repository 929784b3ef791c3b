//! What each way of running Redis costs, as ratios within one run: `cargo bench --bench deployments`. A number after
//! `--` sets the runs per row. All servers are on this host, so the ratios show work, not distance.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and panics on errors")]

use std::io::Read as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use kit::{Cluster, Quorum, Sentinel, Server, TestStore as _, Tls};
use rlock::clock::BootInstant;

const RUNS: usize = 200;
/// Keys to rotate through: a key acquired a hundred times a second has an unusually long record.
const KEYS: usize = 20;

fn main() {
    let runs = std::env::args().find_map(|word| word.parse().ok()).unwrap_or(RUNS).max(1);
    deployments(runs);
    frozen_servers(runs);
}

fn deployments(runs: usize) {
    let plain = Server::start();
    let tls = Tls::start();
    let sentinel = Sentinel::start();
    let cluster = Cluster::start();
    let three = Quorum::<3>::start();
    let five = Quorum::<5>::start();
    let names = ["one server", "TLS, client certificate", "Sentinel", "Cluster", "quorum of 3", "quorum of 5"];
    let urls = [plain.url(), tls.url(), sentinel.url(), cluster.url(), three.url(), five.url()];
    for url in &urls {
        warm(url);
    }
    let times = interleaved(urls.len(), runs, |row, round| run(&urls[row], round, "true").1);
    table(&format!("`run -- true`, {runs} each in turn"), &names, &times, |whole| *whole);
}

/// All rows use the same servers, which take turns to freeze.
fn frozen_servers(runs: usize) {
    let quorum = Quorum::<5>::start();
    warm(&quorum.url());
    let names = ["healthy", "one frozen", "two frozen"];
    let times = interleaved(names.len(), runs, |count, round| {
        let frozen = quorum.servers().iter().cycle().skip(round).take(count);
        frozen.clone().for_each(Server::freeze);
        let times = run(&quorum.url(), round, "echo");
        frozen.for_each(Server::thaw);
        // Their backlog must not count against the next row.
        for server in quorum.servers() {
            redis::cmd("PING").exec(&mut server.connect()).unwrap();
        }
        times
    });
    table("Quorum of 5: until the command starts", &names, &times, |(started, _)| *started);
    table("Quorum of 5: the whole run", &names, &times, |(_, whole)| *whole);
}

/// Loads the script into every server that has one of the keys.
fn warm(url: &str) {
    for round in 0..KEYS {
        run(url, round, "true");
    }
}

/// The times until the command's first output, if it has any, and until rlock has exited.
fn run(url: &str, round: usize, program: &str) -> (Duration, Duration) {
    let mut command = Command::new(kit::binary());
    command.args(["run", "-q", "-k", &format!("job-{}", round % KEYS), "--", program]);
    command.env("RLOCK_URL", url).env("RLOCK_CONFIG", "/dev/null").stdin(Stdio::null()).stdout(Stdio::piped());
    let began = BootInstant::now();
    let mut child = command.spawn().unwrap();
    child.stdout.as_mut().unwrap().take(1).read_to_end(&mut Vec::new()).unwrap();
    let started = BootInstant::now().since(began);
    assert!(child.wait().unwrap().success(), "{url}");
    (started, BootInstant::now().since(began))
}

/// Calls `measure(row, round)` for all rows in each round, in random order.
fn interleaved<T: Clone>(rows: usize, runs: usize, measure: impl Fn(usize, usize) -> T) -> Vec<Vec<T>> {
    let mut results = vec![Vec::new(); rows];
    kit::interleaved(runs, rows).for_each(|(round, row)| results[row].push(measure(row, round)));
    results
}

/// Prints each row's times with their ratios to the first row's.
fn table<T>(title: &str, names: &[&str], results: &[Vec<T>], time: impl Fn(&T) -> Duration) {
    let percentiles_ms = |row: &[T]| {
        let mut times: Vec<_> = row.iter().map(&time).collect();
        times.sort_unstable();
        [0, 50, 90].map(|percent| times[times.len() * percent / 100].as_secs_f64() * 1000.0)
    };
    println!("{title}\n\n| | minimum | median | 90th percentile |\n|---|---|---|---|");
    for (name, row) in names.iter().zip(results) {
        let pairs = percentiles_ms(row).into_iter().zip(percentiles_ms(&results[0]));
        let cells: Vec<_> = pairs.map(|(ms, base)| format!("{:.2}× ({ms:.1} ms)", ms / base)).collect();
        println!("| {name} | {} |", cells.join(" | "));
    }
    println!();
}
