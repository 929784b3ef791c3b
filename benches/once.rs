//! What `--once` costs beside an ordinary run: `cargo bench --bench once`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and panics on errors")]

use std::process::Command;
use std::time::Duration;

use kit::{Directory, Server, TestStore as _};
use rlock::clock::BootInstant;

const RUNS: usize = 500;
/// Keys to rotate through: a key acquired a hundred times a second has an unusually long record.
const KEYS: usize = 5;
/// How many IDs each key has on record.
const IDS: usize = 1000;

fn main() {
    let directory = Directory::start();
    let server = Server::start();
    println!("| store | ordinary run of `true` | already done | first run of an ID |\n|---|---|---|---|");
    for (name, url) in [("local", directory.url()), ("Redis", server.unix_url())] {
        for round in 0..KEYS * IDS {
            run(&url, round, Some(&format!("old-{round}")));
        }
        let mut times = [const { Vec::new() }; 3];
        for (round, column) in kit::interleaved(RUNS, times.len()) {
            let done = format!("old-{}", KEYS * (IDS - 1) + round % KEYS);
            let new = format!("new-{round}");
            times[column].push(run(&url, round, [None, Some(&*done), Some(&*new)][column]));
        }
        let [ordinary, done, first] = times.map(median_ms);
        println!("| {name} | {ordinary:.2} ms | {:.2}× | {:.2}× |", done / ordinary, first / ordinary);
    }
}

fn run(url: &str, round: usize, id: Option<&str>) -> Duration {
    let mut command = Command::new(kit::binary());
    command.args(["run", "--url", url, "--recovery-grace=0", "-k", &format!("job-{}", round % KEYS)]);
    // Cargo's LD_LIBRARY_PATH would slow the start of `true`, which only some columns pay for.
    command.args(id.map(|id| format!("--once={id}"))).arg("/bin/true").env_clear().env("RLOCK_CONFIG", "/dev/null");
    let began = BootInstant::now();
    assert!(command.status().unwrap().success(), "{command:?}");
    BootInstant::now().since(began)
}

fn median_ms(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1000.0
}
