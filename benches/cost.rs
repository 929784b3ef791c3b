//! Redis's time for a run: `cargo bench --bench cost`. Append `-- PATH` to measure another build of rlock beside
//! this one.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and panics on errors")]

use std::path::{Path, PathBuf};

use kit::{Cmd, Server};

const RUNS: usize = 1000;
/// Keys to rotate through: a key acquired a hundred times a second has an unusually long record.
const KEYS: usize = 20;

fn rlock(build: &Path, url: &str, args: &[&str]) -> Cmd {
    let mut command = kit::rlock(["run"]).sibling(build.to_str().unwrap()).env("RLOCK_URL", url);
    command.0.args(args);
    command
}

/// Each build has a server of its own, since the scripts of one server share their garbage collector.
fn main() {
    let others = std::env::args().skip(1).filter(|word| !word.starts_with("--")).map(PathBuf::from);
    let builds: Vec<_> = [kit::binary()].into_iter().chain(others).collect();
    let servers: Vec<_> = builds.iter().map(|_| Server::start()).collect();
    let mut samples = vec![Vec::new(); builds.len()];
    for (round, at) in kit::interleaved(RUNS, builds.len()) {
        let server = &servers[at];
        server.query::<()>(&["CONFIG", "RESETSTAT"]);
        // Without a grace, the script would leave out its checks for a restart and a promotion.
        let run = ["run", "--recovery-grace=1ms", "-k", &format!("job-{}", round % KEYS), "true"];
        rlock(&builds[at], &server.unix_url(), &run).done().code(0);
        samples[at].push(server.query::<String>(&["INFO", "commandstats"]));
    }
    let script_us = |samples: &[String]| median(samples, |name| name == "evalsha");
    let last_us = script_us(samples.last().unwrap());
    println!("| build | script, µs | its commands, µs | × the last build's |\n|---|---|---|---|");
    for (build, samples) in builds.iter().zip(&samples) {
        let own_us = script_us(samples);
        let commands_us = median(samples, |name| !name.starts_with("eval") && !name.starts_with("config"));
        println!("| {} | {own_us} | {commands_us} | {:.2} |", build.display(), own_us / last_us);
    }
}

/// The microseconds that the `wanted` commands take together, from replies to INFO commandstats.
fn median(samples: &[String], wanted: impl Fn(&str) -> bool) -> f64 {
    let micros = |line: &str| {
        let (name, fields) = line.strip_prefix("cmdstat_")?.split_once(':')?;
        fields.split(',').find_map(|field| field.strip_prefix("usec="))?.parse::<f64>().ok().filter(|_| wanted(name))
    };
    let mut sums: Vec<f64> = samples.iter().map(|stats| stats.lines().filter_map(micros).sum()).collect();
    sums.sort_by(f64::total_cmp);
    sums[sums.len() / 2]
}
