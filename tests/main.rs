//! The integration tests that use the standard harness. They are one program, so that they are linked once and share one
//! pool of threads. `CONTRIBUTING.md` says which command runs which of them.

#![allow(clippy::unwrap_used, reason = "a test may panic")]
#![allow(clippy::print_stdout, reason = "seeds and measurements")]

mod cli;
mod docs;
mod faults;
mod interface;
mod store;
mod upgrade;
