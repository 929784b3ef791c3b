//! A claim from its first ask to its last word. Everything here is a pure state machine, except `carrier.rs`, the
//! thread that performs the requests on a store.

pub(crate) mod carrier;
pub mod claimant;
pub mod lease;
mod pace;
pub mod party;
mod store_clock;
pub mod words;
