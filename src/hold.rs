//! A claim from its first ask to its release. The decisions are pure state machines; `carrier.rs` and `handle.rs`
//! carry them out on the stores, and `gate.rs` is the lock file that adopters share with an owner.

mod carrier;
pub mod claimant;
pub mod gate;
pub(crate) mod handle;
pub mod lease;
mod pace;
pub mod party;
mod store_clock;
pub mod words;
