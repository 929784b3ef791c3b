//! The subcommands other than `run` and `acquire`.
//!
//! Except for `fence`, they have nothing to clean up, so signals keep their default action, even at a pager or a prompt.
//! SIGINT is caught only by `force-release`, to report the state it leaves behind, and by `list`, to erase its progress.

mod acquired;
mod client;
pub mod completions;
pub mod doctor;
pub mod fence;
pub mod force_release;
pub mod inspect;
pub mod list;
mod paused;
pub mod release;
pub mod renew;
pub mod ttl;
