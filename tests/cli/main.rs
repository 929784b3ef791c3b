//! The binary as users run it, on real stores. Each test has its own store and directory, and waits for facts rather
//! than sleeping.
//!
//! The folders `locks`, `nested`, `output`, `run`, `signals` and `subcommands` hold what every store must do. They are
//! compiled twice, as parts of `redis` and of `local`, so their tests have names like `local::run::lease::…`.

#![allow(clippy::unwrap_used, reason = "a test may panic")]
#![allow(clippy::print_stdout, reason = "seeds and measurements")]
#![allow(clippy::duplicate_mod, reason = "the same tests run on each store")]

mod doctor;
mod local;
mod redis;
mod standalone;
mod support;

/// [`kit::binary`] as a constant. Cargo rebuilds this suite when the variable changes.
const RLOCK: &str = match option_env!("RLOCK_TEST_BINARY") {
    Some(path) => path,
    None => env!("CARGO_BIN_EXE_rlock"),
};
