//! The identifier of one claim in a lock set.

/// A member's position in the run's list of members, which is also its index in the
/// [`LockSet`](super::lock_set::LockSet).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberId(usize);

impl MemberId {
    pub(crate) fn from_index(index: usize) -> Self {
        Self(index)
    }

    pub(crate) fn index(self) -> usize {
        self.0
    }
}
