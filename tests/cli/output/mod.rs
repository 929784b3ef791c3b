//! What rlock prints, and where.

mod hints;
mod progress;
mod streams;
mod usage_errors;

use super::Fixture;
