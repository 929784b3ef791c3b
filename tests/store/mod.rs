//! The stores. `suite` runs on every store, and `local`, `postgres`, `etcd`, `zk` and `consul` on the store of that
//! name. `records` runs on the last four, and `crowds` and `neighbours` on the last three. `batches` runs on the stores
//! that have them. The other modules are about Redis, and some about the local store too.

#[macro_use]
mod support;

mod batches;
mod connection;
mod consul;
mod crowds;
mod etcd;
mod history;
mod local;
mod many_jobs;
mod neighbours;
mod once;
mod other_client;
mod postgres;
mod quorum;
mod records;
mod recovery;
mod round_trips;
mod routing;
mod script;
mod suite;
mod tokens;
mod tombstones;
mod transfers;
mod zk;
