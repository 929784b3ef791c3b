//! A run inside a run.

pub(crate) mod adoption;
mod races;

use super::Fixture;
