//! What outlasts a store: `export` reads it, and `import` merges it into another.

use serde::{Deserialize, Serialize};

use super::StoreResult;
use crate::claim::ClaimOptions;
use crate::clock::BootInstant;
use crate::history::Totals;
use crate::key::Key;
use crate::once::JobRecord;

/// What decides whether a run on a key still has work to do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Work {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) once: Vec<JobRecord>,
    /// The record of the claim with the highest build.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) build: Option<String>,
}

/// A merge moves nothing back, so it may be repeated, and runs may use the key meanwhile.
pub(crate) trait Transfers {
    /// Needs no write permission. Unlike a report, it fails rather than leave out what it cannot read.
    fn read_work(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Work>;

    /// As [`once::merge`](crate::once::merge) decides.
    fn merge_once(&mut self, key: &Key, records: &[JobRecord], deadline: BootInstant) -> StoreResult<()>;

    /// Keeps the build with this `record` if it [`is_higher`]. Only for a store that has `--supersede`.
    fn merge_build(&mut self, key: &Key, record: &str, deadline: BootInstant) -> StoreResult<()>;

    /// As [`Totals::merge`] decides.
    fn merge_totals(&mut self, key: &Key, totals: &Totals, deadline: BootInstant) -> StoreResult<()>;

    /// Whether a token is at least the store's time in microseconds. Otherwise tokens count the store's writes.
    fn has_clock_tokens(&self) -> bool;
}

/// Compares the builds in the records of two claims.
pub(super) fn is_higher(record: &str, stored: Option<&str>) -> bool {
    ClaimOptions::of(record).build > stored.and_then(|stored| ClaimOptions::of(stored).build)
}
