//! A claim from its first acquire request to its release.
//!
//! The decisions are pure state machines: `claimant` acquires, renews and releases one claim, `lock_set` holds several
//! together, and `lease` says when the command must be signalled and killed. `worker` sends a claimant's requests to
//! its store, and `handle` is the main thread's link to the workers. `claim_file` is the lock file that adopters share
//! with an owner, and `turns` makes them take turns. `cycle` finds a deadlock among waiters.

pub(crate) mod boot;
pub mod claim_file;
pub(crate) mod claimant;
pub(crate) mod cycle;
pub(crate) mod handle;
pub mod inherited;
pub(crate) mod lease;
pub(crate) mod lock_set;
pub(crate) mod member;
pub(crate) mod message;
mod pause;
pub(crate) mod query;
mod renewal_schedule;
pub(crate) mod running_step;
mod slowness;
pub(crate) mod traced;
pub(crate) mod turns;
pub(crate) mod worker;
