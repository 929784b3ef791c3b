//! A claim from its first acquire request to its release. The decisions are pure state machines; `worker.rs` and
//! `handle.rs` carry them out on the stores, and `claim_file.rs` is the lock file that adopters share with an owner.

pub mod claim_file;
pub mod claimant;
pub(crate) mod handle;
pub mod inherited;
pub mod lease;
pub mod lock_set;
pub mod message;
mod pause;
mod renewal_schedule;
mod store_clock;
mod worker;
