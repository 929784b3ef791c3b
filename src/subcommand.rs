//! The subcommands other than `run` and `acquire`.
//!
//! Except for `fence` and `--watch`, they have nothing to clean up, so signals keep their default action, even at a pager.
//! SIGINT is caught only by `force-release`, to report the state it leaves behind, and by a search, to erase its progress.

mod acquired;
mod batches;
pub mod check;
mod claim_result;
mod client;
pub mod completions;
mod damage;
pub mod doctor;
pub mod fence;
pub(crate) mod follow_job;
pub mod force_release;
pub mod history;
pub mod inspect;
mod jobs;
pub mod list;
mod locking_processes;
pub mod metrics;
mod paused;
pub mod release;
pub mod renew;
pub(crate) mod retire;
mod search;
pub mod stats;
pub(crate) mod status;
pub(crate) mod transfer;
pub mod ttl;
pub mod watch;
