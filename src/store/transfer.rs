//! The data that `export` reads from one store, and that `import` merges into another.

use serde::{Deserialize, Serialize};

use super::StoreResult;
use crate::claim::ClaimOptions;
use crate::clock::BootInstant;
use crate::history::Totals;
use crate::key::Key;
use crate::once::OnceRecord;

/// A key's `--once` records and highest build, which decide whether a run still has work to do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Work {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) once: Vec<OnceRecord>,
    /// The metadata of the claim with the highest build.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) build: Option<String>,
}

/// A store's support for `export` and `import`. A merge never rolls data back, so it may be repeated, and runs may use
/// the key meanwhile.
pub trait Transfers {
    /// Reads the key's `--once` records and build. Needs no write permission. Fails rather than skip unreadable data.
    fn read_work(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Work>;

    /// Merges `records` into the key's `--once` records, by the rules of `once::merge`.
    fn merge_once(&mut self, key: &Key, records: &[OnceRecord], deadline: BootInstant) -> StoreResult<()>;

    /// Stores the build in the claim metadata `metadata` if it `is_higher`. Only for a store that has `--supersede`.
    fn merge_build(&mut self, key: &Key, metadata: &str, deadline: BootInstant) -> StoreResult<()>;

    /// Merges the imported run counters and job states in `totals` into those of `key`, using `Totals::merge`.
    fn merge_totals(&mut self, key: &Key, totals: &Totals, deadline: BootInstant) -> StoreResult<()>;

    /// Whether a token is at least the store's time in microseconds. Otherwise tokens count the store's writes.
    fn has_clock_tokens(&self) -> bool;
}

/// Whether the claim metadata `metadata` has a higher build number than the `stored` metadata.
pub(super) fn is_higher(metadata: &str, stored: Option<&str>) -> bool {
    ClaimOptions::of(metadata).build > stored.and_then(|stored| ClaimOptions::of(stored).build)
}
