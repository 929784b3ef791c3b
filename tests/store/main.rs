//! The stores. `suite` runs on every store; `local` is about the local one; `same`, `script` and `wire` about Redis.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[macro_use]
mod steps;

mod consul;
mod etcd;
mod local;
mod log;
mod quorum;
mod recovery;
mod routing;
mod same;
mod script;
mod suite;
mod tokens;
mod tombstones;
mod wire;
mod zk;
