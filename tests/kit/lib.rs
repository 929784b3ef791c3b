//! What the test suites and benchmarks share. A crate, so that it is compiled once and each suite can use any part of it.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a helper fails its test by panicking")]
#![allow(missing_docs, clippy::new_without_default, clippy::return_self_not_must_use, reason = "not a public API")]

mod calls;
mod clock;
mod cluster;
mod consul;
mod consul_cluster;
mod deployed;
mod deployment;
mod distance;
mod ensemble;
mod environment;
mod etcd;
mod fixture;
pub mod group;
pub mod jobs;
mod kvrocks;
mod leftovers;
mod machine;
mod network;
mod ops;
mod postgres;
mod process;
mod proxy;
mod quorum;
mod random;
pub mod record;
mod sentinel;
mod server;
mod skips;
mod tiers;
mod timing;
mod tls;
mod wait;
mod zookeeper;

pub use calls::*;
pub use clock::*;
pub use cluster::*;
pub use consul::*;
pub use consul_cluster::*;
pub use deployed::Deployed;
use deployed::deployment_name;
pub use deployment::*;
pub use distance::*;
pub use ensemble::*;
pub use environment::*;
pub use etcd::*;
pub use fixture::*;
pub use kvrocks::*;
pub use machine::*;
pub use network::*;
pub use ops::*;
pub use postgres::*;
pub use process::*;
pub use proxy::*;
pub use quorum::*;
pub use random::*;
pub use sentinel::*;
pub use server::*;
pub use skips::*;
pub use tiers::*;
pub use timing::*;
pub use tls::*;
pub use wait::*;
pub use zookeeper::*;
