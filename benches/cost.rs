//! Redis's time for a run, and the round trips for 100 jobs: `cargo bench --bench cost`. Append `-- PATH` to measure
//! another build of rlock beside this one, and `script` or `jobs` to measure only that. It needs every store's server.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and panics on errors")]

use std::path::{Path, PathBuf};

use kit::{Cluster, Cmd, ConsulPrefix, Distance, Etcd, PgServer, Quorum, Redis, Server, TestStore, ZooKeeper};

const PARTS: [&str; 2] = ["script", "jobs"];
const RUNS: usize = 1000;
/// Keys to rotate through: a key acquired a hundred times a second has an unusually long record.
const KEYS: usize = 20;
/// Enough to fill the default log.
const RUNS_OF_A_JOB: u128 = 63;

fn main() {
    let words = std::env::args().skip(1).filter(|word| !word.starts_with("--"));
    let (parts, others): (Vec<_>, Vec<_>) = words.partition(|word| PARTS.contains(&word.as_str()));
    let builds: Vec<_> = [kit::binary()].into_iter().chain(others.into_iter().map(PathBuf::from)).collect();
    let wants = |part: &str| parts.is_empty() || parts.iter().any(|wanted| wanted == part);
    if wants("script") {
        script_times(&builds);
    }
    if wants("jobs") {
        println!(
            "\n| store | build | round trips of `status` | of `metrics` | × the last build's |\n|---|---|---|---|---|"
        );
        round_trips::<Redis>("Redis", &builds);
        round_trips::<Cluster>("Cluster", &builds);
        round_trips::<Quorum<3>>("quorum", &builds);
        round_trips::<PgServer>("PostgreSQL", &builds);
        round_trips::<Etcd>("etcd", &builds);
        round_trips::<ZooKeeper>("ZooKeeper", &builds);
        round_trips::<ConsulPrefix>("Consul", &builds);
    }
}

fn rlock(build: &Path, url: &str, args: &[&str]) -> Cmd {
    let mut command = kit::rlock(["run"]).sibling(build.to_str().unwrap()).env("RLOCK_URL", url);
    command.0.args(args);
    command
}

/// Each build has a server of its own, since the scripts of one server share their garbage collector.
fn script_times(builds: &[PathBuf]) {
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

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
fn round_trips<P: TestStore>(name: &str, builds: &[PathBuf]) {
    let store = P::start();
    kit::log_runs(&store.url(), |_| RUNS_OF_A_JOB);
    let distance = Distance::to(&store.url());
    let count = |build: &Path, subcommand| distance.round_trips(rlock(build, &store.url(), &[subcommand]));
    let counts: Vec<_> = builds.iter().map(|build| (count(build, "status"), count(build, "metrics"))).collect();
    let (last, _) = counts[counts.len() - 1];
    for (build, (status, metrics)) in builds.iter().zip(counts) {
        println!("| {name} | {} | {status} | {metrics} | {:.2} |", build.display(), status as f64 / last as f64);
    }
}
