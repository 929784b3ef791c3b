//! What rlock prints, and where.

mod hints;
mod lengths;
mod progress;
mod streams;
mod usage_errors;

use super::Fixture;
