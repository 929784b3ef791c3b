//! rlock beside flock(1), a C program of its shape and other lock wrappers: `cargo bench --bench speed`.
//! benches/README.md explains the figures.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "it prints, and panics on errors")]
#![allow(clippy::cast_precision_loss, reason = "counts are far below 2^52")]

mod contenders;
mod delay;
mod measure;
mod programs;
mod table;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use contenders::Setup;
use table::Table;

/// Prints the table on stdout, and each copy's own figures on stderr.
#[derive(Parser)]
struct Options {
    /// What to measure [default: all]
    parts: Vec<Part>,
    /// Rows besides flock's, each by some words of its name, as in `--only rlock-local,floor`. The names are
    /// {floor,rlock}-{dynamic,static}-{local,redis}, older-{local,redis}, etcdctl, consul and bash
    #[arg(long, value_delimiter = ',', value_name = "WORDS")]
    only: Vec<String>,
    /// Lengths of the queue for hand-over
    #[arg(long, value_delimiter = ',', default_value = "50,1000", value_name = "N")]
    waiters: Vec<std::num::NonZeroUsize>,
    /// Take this percentage of the usual number of samples
    #[arg(long, default_value = "100", value_name = "PERCENT")]
    samples: usize,
    /// Use this rlock instead of the working tree's. Without --static, leaves out the static rows
    #[arg(long, value_name = "FILE")]
    dynamic: Option<PathBuf>,
    /// Use this rlock instead of running `install.sh --static`. Without --dynamic, leaves out the dynamic rows
    #[arg(long, value_name = "FILE")]
    r#static: Option<PathBuf>,
    /// Add rows for this commit or binary; may be repeated
    #[arg(long, value_name = "COMMIT|FILE")]
    older: Vec<String>,
    /// Cargo passes this
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Part {
    Wrap,
    HandOver,
    Delay,
    Memory,
}

impl Options {
    fn wants(&self, name: &str) -> bool {
        let matches = |words: &String| words.split('-').all(|word| name.split('-').any(|own| own == word));
        self.only.is_empty() || self.only.iter().any(matches)
    }
}

fn main() -> ExitCode {
    let options = Options::parse();
    // Redis inherits the limit, and needs two connections for each waiter.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let setup = Setup::gather(&options);
    let mut table = Table::new(&setup.contenders);
    for part in if options.parts.is_empty() { Part::value_variants() } else { &options.parts } {
        match part {
            Part::Wrap => table.add(measure::wraps(&setup, options.samples)),
            Part::HandOver => {
                for waiters in &options.waiters {
                    table.add(measure::hand_overs(&setup, waiters.get(), options.samples));
                }
            }
            Part::Delay => table.add(measure::delayed_hand_overs(&setup, options.samples)),
            Part::Memory => table.add(measure::memory(&setup)),
        }
    }
    table.print();
    ExitCode::from(u8::from(table.has_failures()))
}
