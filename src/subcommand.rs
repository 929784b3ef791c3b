//! The subcommands other than `run` and `acquire`.
//!
//! Except for `fence`, `freeze` and `--watch`, they have nothing to clean up, so signals keep their default action,
//! even at a pager. SIGINT is caught only by `force-release`, to report the state it leaves behind, and by a search, to
//! erase its progress.

mod acquired;
mod batches;
pub(crate) mod check;
mod claim_result;
mod client;
pub mod completions;
mod damage;
pub(crate) mod doctor;
pub(crate) mod fence;
pub(crate) mod follow_job;
pub(crate) mod force_release;
pub(crate) mod freeze;
pub(crate) mod history;
pub(crate) mod init;
pub(crate) mod inspect;
mod jobs;
pub(crate) mod list;
mod locking_processes;
pub(crate) mod metrics;
mod operands;
mod paused;
mod read_ahead;
pub(crate) mod release;
pub(crate) mod renew;
pub(crate) mod retire;
mod search;
pub(crate) mod stats;
pub(crate) mod status;
mod store_fault;
pub(crate) mod transfer;
pub(crate) mod ttl;
pub(crate) mod unfreeze;
pub(crate) mod watch;
