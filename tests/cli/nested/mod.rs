//! A run inside a run.

pub(crate) mod adoption;
mod cramped;
mod cycles;
mod races;
mod turns;

use super::Fixture;
