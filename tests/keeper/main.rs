//! The keeper, signals and the tree of a command, with real processes.
//!
//! `parent.rs` is the process under test: this program, re-executed as a single-threaded stand-in for rlock that takes
//! commands from `rig.rs` over a socket.

#![allow(clippy::unwrap_used, reason = "clippy does not recognise tests outside the default harness")]

/// Pairs each test function with its name.
macro_rules! named {
    ($($test:ident),* $(,)?) => { &[$((stringify!($test), $test)),*] };
}

mod command;
mod death;
mod large_trees;
mod panics;
mod parent;
mod rig;
mod trees;

use std::env;
use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};

fn main() -> ExitCode {
    let args: Vec<_> = env::args_os().collect();
    if args.get(1).is_some_and(|word| word == parent::ROLE) {
        return parent::main(&args[2..]);
    }
    if args.get(1).is_some_and(|word| word == panics::ROLE) {
        return panics::main(&args[2..]);
    }
    let trials = [command::TESTS, death::TESTS, panics::TESTS, trees::TESTS, large_trees::TESTS].concat();
    let trials = trials.into_iter().map(|(name, test)| {
        Trial::test(name, move || {
            test();
            Ok(())
        })
    });
    let mut arguments = Arguments::from_args();
    // Some tests measure how fast a tree dies.
    arguments.test_threads = Some(1);
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}
