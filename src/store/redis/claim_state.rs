//! What a store remembers about each of its claims.

/// The states of a claim that affect how it waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClaimState {
    Holds,
    /// First in the queue, behind another program's lock.
    BehindForeign,
}
