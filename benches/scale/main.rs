//! What each subcommand costs on each store, with 100 jobs and with 1,000: `cargo bench --bench scale`.
//! benches/README.md explains the figures. It needs bash, GNU time and the servers of the stores.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "it prints, and panics on errors")]
#![allow(clippy::cast_precision_loss, reason = "counts are far below 2^52")]

mod copies;
mod site;
mod works;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use kit::{Cluster, ConsulPrefix, Directory, Etcd, PgServer, Quorum, Redis, TestStore as _, ZooKeeper};

use copies::Copies;
use site::{Cost, Site};
use works::{WORKS, Work};

/// Prints a table for each store.
#[derive(Parser)]
struct Options {
    /// The works whose names begin like this [default: all, unless --line is given]
    works: Vec<String>,
    /// Also measure this line of bash; benches/scale/works.rs has examples. May be repeated
    #[arg(long)]
    line: Vec<String>,
    /// The stores [default: all]
    #[arg(long, value_delimiter = ',')]
    stores: Vec<Store>,
    /// The numbers of jobs
    #[arg(long, value_delimiter = ',', default_value = "100,1000", value_name = "N")]
    sizes: Vec<NonZeroUsize>,
    /// What each round trip takes. On a busy machine, a short one may count twice
    #[arg(long, default_value = "2ms", value_parser = humantime::parse_duration, value_name = "DUR")]
    delay: Duration,
    /// Use this rlock instead of the working tree's
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Cargo passes this
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Store {
    Local,
    Redis,
    Cluster,
    Quorum,
    Postgres,
    Etcd,
    Zk,
    Consul,
}

impl Store {
    fn start(self) -> Box<dyn Copies> {
        match self {
            Self::Local => Box::new(Directory::start()),
            Self::Redis => Box::new(Redis::start()),
            Self::Cluster => Box::new(Cluster::start()),
            Self::Quorum => Box::new(Quorum::<3>::start()),
            Self::Postgres => Box::new(PgServer::start()),
            Self::Etcd => Box::new(Etcd::start()),
            Self::Zk => Box::new(ZooKeeper::alone()),
            Self::Consul => Box::new(ConsulPrefix::alone()),
        }
    }
}

fn main() {
    let options = Options::parse();
    let binary = options.binary.clone().unwrap_or_else(kit::binary).canonicalize().expect("the binary exists");
    let works = chosen_works(&options);
    let counts: Vec<_> = options.sizes.iter().map(ToString::to_string).collect();
    for store in if options.stores.is_empty() { Store::value_variants() } else { &options.stores } {
        println!("\n{}, with {} jobs:\n", store.to_possible_value().unwrap().get_name(), counts.join(" → "));
        println!("| work | round trips | kB | processor time, ms | peak memory, MB | time, ms | exit code |");
        println!("|---|---|---|---|---|---|---|");
        let sites: Vec<_> = options.sizes.iter().map(|jobs| Site::filled(*store, &binary, jobs.get())).collect();
        for work in &works {
            let costs: Vec<_> = sites.iter().map(|site| site.measure(work, options.delay)).collect();
            println!("| {} | {} |", work.name, row(&costs));
        }
    }
}

fn chosen_works(options: &Options) -> Vec<Work<'_>> {
    for start in &options.works {
        let names: Vec<_> = WORKS.iter().map(|work| work.name).collect();
        assert!(names.iter().any(|name| name.starts_with(start)), "the works are {names:?}");
    }
    let wants_all = options.works.is_empty() && options.line.is_empty();
    let is_chosen = |work: &&Work| wants_all || options.works.iter().any(|start| work.name.starts_with(start));
    WORKS.iter().filter(is_chosen).copied().chain(options.line.iter().map(|line| Work::new(line, line))).collect()
}

/// The cells of a work's row, each with a figure for every size.
fn row(costs: &[Cost]) -> String {
    let figures: [fn(&Cost) -> String; 6] = [
        |cost| cost.traffic.round_trips.to_string(),
        |cost| format!("{:.0}", cost.traffic.bytes as f64 / 1e3),
        |cost| cost.processor_time.as_millis().to_string(),
        |cost| format!("{:.0}", cost.peak_bytes as f64 / 1e6),
        |cost| cost.time.as_millis().to_string(),
        |cost| cost.code.to_string(),
    ];
    figures.map(|figure| costs.iter().map(figure).collect::<Vec<_>>().join(" → ")).join(" | ")
}
