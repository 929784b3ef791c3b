//! The connection to a Redis server and what stands on it, against real servers and a proxy that misbehaves.

mod deadlines;
mod foreign;
mod listing;
mod refusals;
mod script;
