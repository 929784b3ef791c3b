//! Sends requests to one server, and keeps or replaces its connections.

pub(super) mod connection;
pub(super) mod connector;
pub(super) mod errors;
pub(super) mod reads;
pub(super) mod round_trips;
