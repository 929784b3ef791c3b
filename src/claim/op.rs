//! The operations of the locking rule as values, and their results.

use super::entry::{ClaimId, Entry, Limit};
use super::options::ClaimOptions;
use crate::clock::ms;
use crate::timing;

/// The arguments of an acquire request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AcquireRequest {
    /// The claim's id.
    pub id: ClaimId,
    /// The most holders that the claim allows, itself included.
    pub limit: Limit,
    /// The requested lease.
    pub ttl_ms: u64,
    /// Whether a running rlock will renew the claim, and stop its command if the claim is revoked.
    pub process: bool,
    /// Whether to queue if the key cannot be granted at once.
    pub wait: bool,
    /// The claim's metadata: its options and a description of its owner.
    pub metadata: String,
}

/// The result of an acquire request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcquireResult {
    /// The claim holds the key.
    Granted {
        /// The claim's token: the key's last token at the grant.
        token: u64,
        /// The remaining lease.
        left_ms: u64,
    },
    /// The claim is queued.
    Waiting {
        /// The position in the queue, from 1; 0 in a store that keeps no order.
        position: usize,
        /// Time until the first holder's lease expires unless renewed; `None` if the key never expires.
        next_expiry_ms: Option<u64>,
        /// The number of holders.
        count: usize,
        /// The holders, or the first few of many; empty if another program has stored a value under the key.
        holders: Vec<Entry>,
    },
    /// The key is unavailable and the claim was not queued.
    Busy {
        /// The number of holders.
        count: usize,
        /// The holders, or the first few of many; empty if another program's value or only waiters are in the way.
        holders: Vec<Entry>,
    },
    /// Somebody removed this claim.
    Gone,
}

/// The arguments of a renewal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RenewRequest {
    /// The claim to renew.
    pub id: ClaimId,
    /// The claim's limit on holders, in case the claim must be restored.
    pub limit: Limit,
    /// The requested lease.
    pub ttl_ms: u64,
    /// Whether a running rlock will stop its command if the claim is revoked. A renewal can set this, but not clear it.
    pub process: bool,
    /// The token with which to restore the claim if the store has lost it. A run that adopted the claim passes `None`.
    pub token: Option<u64>,
    /// The claim's metadata, in case the claim must be restored.
    pub metadata: String,
}

impl RenewRequest {
    /// Whether this renewal tells the store that a `--supersede=N` run is about to start its command, so that N is
    /// recorded as the highest build. Such a renewal has a build number and no token.
    pub(crate) fn is_announcement(&self) -> bool {
        self.token.is_none() && ClaimOptions::of(&self.metadata).build.is_some()
    }
}

/// The arguments of an amendment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AmendRequest {
    /// The holder to change.
    pub id: ClaimId,
    /// The metadata that the holder must have.
    pub expected: String,
    /// Its new metadata.
    pub metadata: String,
    /// Its new lease, which is not 0; `None` leaves the lease as it is.
    pub lease_ms: Option<u64>,
}

impl AmendRequest {
    pub(crate) fn applies_to(&self, id: ClaimId, metadata: &str) -> bool {
        id == self.id && metadata == self.expected
    }

    /// The new lease of a holder. If it `has_process`, that may have just renewed it, and relies on its whole ttl.
    pub(crate) fn lease_of(&self, has_process: bool) -> Option<u64> {
        let least_ms = if has_process { ms(timing::FREEZE_STEP_TTL) } else { 0 };
        self.lease_ms.map(|lease_ms| lease_ms.max(least_ms))
    }
}

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewResult {
    /// The claim still holds the key.
    Renewed {
        /// The remaining lease.
        left_ms: u64,
        /// The store had lost the claim and restored it.
        restored: bool,
    },
    /// The claim was revoked; its lease runs until it expires and cannot be extended.
    Revoked,
    /// The claim no longer holds the key.
    Gone,
}

/// The result of a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReleaseResult {
    /// The claim was a holder.
    Held(Box<Entry>),
    /// The claim was a waiter.
    Waited(Box<Entry>),
    /// The store did not know the claim.
    Unknown,
}

/// The result of a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevokeResult {
    /// The claim was revoked, and holds the key for at most `left_ms` more.
    Revoked {
        /// The remaining lease.
        left_ms: u64,
    },
    /// The claim was released at once: it was a waiter, or a holder with no running rlock that must stop a command.
    Released,
    /// The store does not currently know the claim; the revocation is stored anyway.
    Unknown,
}

/// One operation on one claim. All are idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// See [`crate::claim::Transaction::acquire`].
    Acquire(AcquireRequest),
    /// See [`crate::claim::Transaction::renew`].
    Renew(RenewRequest),
    /// See [`crate::claim::Transaction::amend`].
    Amend(AmendRequest),
    /// See [`crate::claim::Transaction::release`].
    Release {
        /// The claim to release.
        id: ClaimId,
        /// The lease that a delayed request of the claim could still obtain, and so how long the store must refuse such
        /// requests. The claim's owner passes 0 if it has no request in flight.
        ttl_ms: u64,
    },
    /// Release after a delay. See [`crate::claim::Transaction::finish`].
    Finish {
        /// The claim to release after a delay.
        id: ClaimId,
        /// Time until the lease should expire.
        left_ms: u64,
        /// The lease that a delayed request of the claim could still obtain, and so how long the store must refuse such
        /// requests. The claim's owner passes 0 if it has no request in flight.
        ttl_ms: u64,
    },
    /// See [`crate::claim::Transaction::revoke`].
    Revoke {
        /// The claim to revoke.
        id: ClaimId,
        /// How long the store must remember the revocation: the claim's lease as the caller saw it, plus its
        /// `--pause-at-most`. The claim's own run passes 0.
        ttl_ms: u64,
    },
}

impl Op {
    /// The claim that the operation applies to.
    pub fn id(&self) -> ClaimId {
        match self {
            Self::Acquire(AcquireRequest { id, .. })
            | Self::Renew(RenewRequest { id, .. })
            | Self::Amend(AmendRequest { id, .. })
            | Self::Release { id, .. }
            | Self::Finish { id, .. }
            | Self::Revoke { id, .. } => *id,
        }
    }
}

/// The result of an [`Op`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// The result of an acquire request.
    Acquire(AcquireResult),
    /// The result of a renewal, of an amendment, or of a release that `--hold-at-least` delays.
    Renew(RenewResult),
    /// The result of a release.
    Release(ReleaseResult),
    /// The result of a revocation.
    Revoke(RevokeResult),
}
