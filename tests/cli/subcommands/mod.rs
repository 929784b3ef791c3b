//! The subcommands beside `run` that use a store.

pub(crate) mod acquire_release;
mod agreement;
mod cancelled_jobs;
mod ci_pipelines;
mod claims;
mod command_pid;
mod explained_alarms;
mod failures;
mod follow_action;
mod follow_containers;
mod follow_github;
mod follow_gitlab;
mod follow_sudo;
mod followed_locks;
mod force_release;
mod hold;
mod inspect;
mod jenkins;
mod killed_steps;
mod lost_steps;
mod monitoring;
mod patterns;
mod retire;
mod rows;
mod status;

use super::Fixture;
