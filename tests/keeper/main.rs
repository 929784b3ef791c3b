//! The keeper, signals and the tree of a command, with real processes.
//!
//! `parent.rs` is the process under test: this program, re-executed as a single-threaded stand-in for rlock that takes
//! commands from `rig.rs` over a socket.

#![allow(clippy::unwrap_used, reason = "clippy does not recognise tests outside the default harness")]

/// Lists tests by their functions. One that is ignored is followed by `=> "the reason"`.
macro_rules! named {
    ($($test:ident $(=> $reason:literal)?),* $(,)?) => {
        &[$(crate::Test { name: stringify!($test), run: $test, ignored_because: concat!($($reason)?) }),*]
    };
}

mod busy_trees;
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

#[derive(Clone, Copy)]
struct Test {
    name: &'static str,
    run: fn(),
    /// Empty for a test that runs by default.
    ignored_because: &'static str,
}

fn trial(test: Test) -> Trial {
    let trial = Trial::test(test.name, move || {
        (test.run)();
        Ok(())
    });
    trial.with_kind(test.ignored_because).with_ignored_flag(!test.ignored_because.is_empty())
}

fn long_form(test: Test) -> Trial {
    let trial = Trial::test(format!("long_timed::{}", test.name), move || {
        kit::timed(test.run);
        Ok(())
    });
    trial.with_kind("long: asserts speed").with_ignored_flag(true)
}

fn main() -> ExitCode {
    let args: Vec<_> = env::args_os().collect();
    if args.get(1).is_some_and(|word| word == parent::ROLE) {
        return parent::main(&args[2..]);
    }
    if args.get(1).is_some_and(|word| word == panics::ROLE) {
        return panics::main(&args[2..]);
    }
    let tests =
        [command::TESTS, death::TESTS, panics::TESTS, trees::TESTS, large_trees::TESTS, busy_trees::TESTS].concat();
    let timed = [death::TESTS, large_trees::TESTS, busy_trees::TESTS].concat();
    let trials = tests.into_iter().map(trial).chain(timed.into_iter().map(long_form));
    let mut arguments = Arguments::from_args();
    // The ignored tests measure how fast a tree dies. The others mostly wait.
    arguments.test_threads = Some(if arguments.ignored || arguments.include_ignored { 1 } else { 8 });
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}
