//! Kinds of lock, and who gets a key when.

mod freeze;
mod maintenance;
mod multi_key;
mod newer_versions;
mod queue;
mod recipes;
mod shared_and_permits;
pub(crate) mod slots;
mod supersede;

use super::Fixture;
