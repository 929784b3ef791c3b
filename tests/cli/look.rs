//! inspect, list, ttl and force-release against a real server. The holders here are claims made through the library.
//!
//! `server.rs` is the fixture, `looking.rs` covers inspect, list and ttl, `clearing.rs` force-release, and `failing.rs`
//! rlock's own exit codes.

mod clearing;
mod failing;
mod looking;
mod server;
