//! The stores: the local one against its rule, the Redis script on real servers.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod local;
mod same;
mod script;
mod wire;
