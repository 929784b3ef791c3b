//! Helpers that several folders use.

pub(crate) mod job;
pub(crate) mod paused;
pub(crate) mod socket_server;
pub(crate) mod tmux;
