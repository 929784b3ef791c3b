//! The data that `export` reads from one store, and that `import` merges into another.

use serde::{Deserialize, Serialize};

use super::StoreResult;
use crate::claim::ClaimOptions;
use crate::clock::BootInstant;
use crate::job::Totals;
use crate::job::once::OnceRecord;
use crate::key::Key;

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

/// Imported data of one kind, for one key.
#[derive(Clone, Debug)]
pub enum Merge {
    /// `--once` records, which are merged by the rules of `once::merge`.
    Once(Vec<OnceRecord>),
    /// Claim metadata, whose build is stored if it `is_higher`. Only for a store that has `--supersede`.
    Build(String),
    /// Totals with the jobs' states, which are merged by `Totals::merge`.
    Totals(Box<Totals>),
}

/// A store's support for `export` and `import`. A merge never rolls data back, so it may be repeated, and runs may use
/// the key meanwhile. A key that cannot be handled in bulk gets a new timeout of the same length.
pub trait Transfers {
    /// Reads the `--once` records and the build of up to 64 keys. Needs no write permission. Fails rather than skip
    /// unreadable data.
    fn read_work(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<Vec<Work>>;

    /// Applies the `merges` of up to 64 keys. After an error, any of them may have been applied.
    fn merge(&mut self, merges: &[(Key, Merge)], deadline: BootInstant) -> StoreResult<()>;

    /// Whether a token is at least the store's time in microseconds. Otherwise tokens count the store's writes.
    fn has_clock_tokens(&self) -> bool;
}

/// Whether the claim metadata `metadata` has a higher build number than the `stored` metadata.
pub(super) fn is_higher(metadata: &str, stored: Option<&str>) -> bool {
    ClaimOptions::of(metadata).build > stored.and_then(|stored| ClaimOptions::of(stored).build)
}
