//! The identifier of one of the claims that a run holds together.

/// A claim's position in the run's list of claims, which is also its index in the
/// [`LockSet`](super::lock_set::LockSet).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct MemberId(usize);

impl MemberId {
    pub(crate) fn from_index(index: usize) -> Self {
        Self(index)
    }

    pub(crate) fn index(self) -> usize {
        self.0
    }
}
