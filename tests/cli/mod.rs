//! The binary as users run it, on real stores. Each test has its own store and directory, and waits for facts rather
//! than sleeping.
//!
//! The folders `locks`, `nested`, `output`, `run`, `signals` and `subcommands` hold what every store must do. They are
//! compiled twice, as parts of `redis` and of `local`, so their tests have names like `local::run::lease::…`.

#![allow(clippy::duplicate_mod, reason = "the same tests run on each store")]

mod doctor;
mod hosted;
mod input;
mod local;
mod logins;
mod redis;
mod standalone;
mod support;

use std::sync::LazyLock;

/// [`kit::binary`] as a string.
fn program() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| kit::binary().into_os_string().into_string().unwrap());
    &PATH
}
