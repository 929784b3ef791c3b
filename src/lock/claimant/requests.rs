//! What a claim's requests may have left in the store, and so what its release must undo.

use crate::store::StoreErrorKind::{Cancelled, Indeterminate, NotReplicated};
use crate::store::{Recovery, StoreError, StoreResult};

/// Tracks whether a claim's requests may have reached the store, or still may.
#[derive(Debug, Default)]
pub(super) struct Requests {
    has_requested: bool,
    /// The store may know this claim: it is queued there, or a request went unanswered.
    may_be_queued: bool,
    /// A request has failed, and may yet reach the store.
    has_failed: bool,
}

impl Requests {
    pub(super) fn has_requested(&self) -> bool {
        self.has_requested
    }

    pub(super) fn may_be_queued(&self) -> bool {
        self.may_be_queued
    }

    /// The ttl to send with a release: `ttl_ms` if the store must remember the release, so as to refuse a failed
    /// request that may still arrive, otherwise 0.
    pub(super) fn tombstone_ms(&self, ttl_ms: u64) -> u64 {
        if self.has_failed { ttl_ms } else { 0 }
    }

    /// Notes whether a request of any kind has failed.
    pub(super) fn note_response<T>(&mut self, response: &StoreResult<T>) {
        self.has_failed |= response.is_err();
    }

    pub(super) fn note_requested(&mut self) {
        self.has_requested = true;
    }

    pub(super) fn note_queued(&mut self) {
        self.may_be_queued = true;
    }

    /// Notes that the store may know the claim if it deferred the acquire request for a recovery grace.
    pub(super) fn note_recovery(&mut self, recovery: Option<Recovery>) {
        self.may_be_queued |= recovery == Some(Recovery::Grace);
    }

    pub(super) fn note_acquire_error(&mut self, error: &StoreError) {
        // A cancelled request may have reached the store too, even if it was cancelled only to deliver a message to
        // another claim.
        self.may_be_queued |= matches!(error.kind, Cancelled | NotReplicated | Indeterminate);
    }

    /// Notes that an interrupted request may have reached the store.
    pub(super) fn note_interruption(&mut self) {
        self.may_be_queued = self.has_requested;
    }

    /// Resets the state after a failed adoption: the requests so far concerned the enclosing claim, not the claimant's
    /// own.
    pub(super) fn start_over(&mut self) {
        self.has_requested = false;
        self.may_be_queued = false;
    }
}
