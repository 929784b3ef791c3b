//! The stores. `suite` runs on every store, and `local`, `etcd`, `zk` and `consul` on the store of that name. The other
//! modules are about Redis, and some about the local store too.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[macro_use]
mod support;

mod connection;
mod consul;
mod etcd;
mod history;
mod local;
mod lua_parity;
mod once;
mod quorum;
mod recovery;
mod routing;
mod script;
mod suite;
mod tokens;
mod tombstones;
mod zk;
