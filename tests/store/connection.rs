//! The connection to a Redis server and the requests over it, against real servers and a faulty proxy.

mod deadlines;
mod foreign;
mod listing;
mod managed;
mod refusals;
mod round_trips;
mod script;
mod tls;
mod waiting;
