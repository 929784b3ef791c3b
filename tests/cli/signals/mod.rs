//! Signals and job control.

mod bursts;
mod forwarding;
pub(crate) mod kill_and_stop;
mod once_each;
mod stopped_command;
mod stopped_services;
mod terminal;
mod unrelated_processes;

use super::Fixture;
