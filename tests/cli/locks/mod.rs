//! Kinds of lock, and who gets a key when.

mod multi_key;
mod newer_versions;
mod queue;
mod shared_and_permits;

use super::Fixture;
