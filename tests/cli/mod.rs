//! The binary as users run it, on real stores. Each test has its own store and directory, and waits for facts rather
//! than sleeping.
//!
//! The folders `locks`, `nested`, `output`, `run`, `signals` and `subcommands` hold what every store must do. They run
//! on the store that `RLOCK_DEPLOYMENT` names, by default the local one.

mod act;
mod doctor;
mod hosted;
mod input;
mod local;
mod locks;
mod logins;
mod nested;
mod output;
mod programs;
mod redis;
mod run;
mod signals;
pub(crate) mod standalone;
mod subcommands;
pub(crate) mod support;
mod trace;

use std::sync::LazyLock;

type Fixture = kit::Fixture<kit::Deployed>;

/// [`kit::binary`] as a string.
fn program() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| kit::binary().into_os_string().into_string().unwrap());
    &PATH
}
