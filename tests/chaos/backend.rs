//! The kinds of store that a world runs on.

use rlock::store::{Features, Limits};

use crate::history::SHARED;

/// The limits that a world's runs pick from: exclusive, everything, permits, readers and writers.
const MIXTURES: [&[usize]; 4] = [&[1], &[1, 1, 2, 3, SHARED, SHARED], &[2, 2, 3], &[1, SHARED, SHARED]];
/// For a store without shared locks, whose holders must agree on the number of permits.
const UNMIXED: [&[usize]; 4] = [&[1], &[2], &[1], &[3]];

/// Where a world keeps its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    /// One Redis server whose writes survive a restart, with a proxy per host.
    Server,
    /// The same with a stepped wall clock: back by any amount, forward by less than the margin.
    Stepped,
    /// The local store.
    Directory,
    /// A cluster of three of the store with this scheme.
    Ensemble(&'static str),
}

impl Backend {
    pub(crate) fn features(self) -> Features {
        let scheme = if let Self::Ensemble(scheme) = self { scheme } else { "redis" };
        kit::open(&format!("{scheme}://localhost")).0.features()
    }

    pub(crate) fn limits(self, world: u64) -> &'static [usize] {
        let mixtures = if self.features().limits == Limits::Any { MIXTURES } else { UNMIXED };
        mixtures[usize::try_from(world).unwrap() % mixtures.len()]
    }
}
