//! Helpers that several folders use.

pub(crate) mod github_job;
pub(crate) mod job;
pub(crate) mod manual;
pub(crate) mod metrics;
pub(crate) mod overlap;
pub(crate) mod paused;
pub(crate) mod pipeline;
pub(crate) mod runner;
pub(crate) mod sandbox;
pub(crate) mod socket_server;
pub(crate) mod stall;
pub(crate) mod suspend;
pub(crate) mod tmux;
