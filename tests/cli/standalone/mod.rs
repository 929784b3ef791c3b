//! Tests that set up their own servers and directories, whatever the deployment.

mod alerts;
mod blocked_keys;
mod damaged_keys;
mod descriptors;
mod dry_run;
mod errors;
mod evictions;
mod force_release;
mod freezes;
mod full_server;
mod history;
mod incidents;
mod inspect;
mod network;
mod once_edits;
mod once_faults;
mod once_periods;
mod once_refusals;
mod provisional;
pub(crate) mod recovery;
mod shifts;
mod suggestions;
mod supersede_faults;
mod tables;
mod tls;
mod unlogged;
mod unwritable;
