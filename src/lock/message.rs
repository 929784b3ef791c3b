//! The messages between the main thread and a claimant.

use std::time::Duration;

use super::cycle::{CycleCertainty, KeyWait};
use super::lease::Loss;
use crate::clock::BootInstant;
use crate::store::{KeyStatus, StoreError};
use crate::timing;

/// How long a release may take once the deadline for its retries has passed.
const LATE_RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

/// A command from the main thread to a claimant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimCommand {
    /// Leave the queue or release, retrying until the deadline `by`. If `keep_until` is in the future, the lease ends
    /// then instead. A release that is under way only has its deadline shortened to `by`.
    Release { by: BootInstant, keep_until: Option<BootInstant> },
    /// Stop and leave the key as it is.
    Leave,
    /// Begin to acquire: the claims before this one are held.
    Acquire,
    /// Report every holder once: the result of an acquire request may list only the first few.
    ListHolders,
    /// Renew the lease now, ahead of schedule.
    Renew,
}

impl ClaimCommand {
    /// Returns the command to leave the queue, or to release a grant that arrived meanwhile.
    pub(crate) fn give_up(now: BootInstant) -> Self {
        Self::Release { by: now + timing::BRIEF_RELEASE, keep_until: None }
    }

    /// Returns the command to release. Retries end at `deadline`, but there is always time for one try: the claim may
    /// have been restored after rlock was stopped.
    pub(crate) fn release(deadline: BootInstant, now: BootInstant, keep_until: Option<BootInstant>) -> Self {
        Self::Release { by: deadline.max(now + LATE_RELEASE_TIMEOUT), keep_until }
    }
}

/// An event from a claimant.
#[derive(Clone, Debug)]
pub(crate) enum ClaimEvent {
    /// The claim is queued at `position`, counted from 1, behind the holders in `held`.
    Waiting { position: usize, held: Box<KeyStatus> },
    /// The claim is part of this cycle, and must give up if that is certain to be a deadlock. Its own wait comes first.
    Cycle(CycleCertainty, Vec<KeyWait>),
    /// The store has given no usable reply since the instant `since`. The claimant retries up to `until`.
    Silent { error: String, since: BootInstant, until: BootInstant },
    /// The request sent at `sent` was granted with the fencing token `number` and `left` of a lease of `ttl`.
    Granted { token: u64, sent: BootInstant, left: Duration, ttl: Duration },
    /// The enclosing claim no longer holds, so the claimant acquires one of its own.
    NotAdopted,
    /// The ttl is short for a store whose fastest round trip took this long.
    ShortTtl(Duration),
    /// The wait ended without the key.
    NotObtained(AcquireFailure),
    /// The renewal sent at `sent` succeeded, with `left` of the lease remaining. `restored` is set if the store had
    /// lost the claim.
    Renewed { sent: BootInstant, left: Duration, restored: bool },
    /// A warning from the store.
    Warning(String),
    /// The store's clock jumped by this many milliseconds.
    ClockJumped(i64),
    /// A renewal failed; the lease runs on to its deadline.
    NotRenewed(String),
    /// The store has confirmed the loss of the lease. Includes the key's status, if it could be read.
    Lost(Loss, Option<Box<KeyStatus>>),
    /// The release has ended with this result.
    Released(Release),
}

/// How a wait ends without the key.
#[derive(Clone, Debug)]
pub(crate) enum AcquireFailure {
    /// The store reported that the key is `held`; `waited` is the `--wait` that ran out, `None` with `-n`.
    Busy { held: Box<KeyStatus>, waited: Option<Duration> },
    /// More were `waiting` than `--max-queue` allows.
    QueueFull { held: Box<KeyStatus>, waiting: usize },
    /// Somebody removed this claim from the queue.
    Removed,
    /// One of the run's keys was lost during the wait for another.
    Lost(Loss, Option<Box<KeyStatus>>),
    /// An enclosing claim holds the key and cannot be adopted.
    HeldAround,
    /// The claim that the run must adopt no longer holds.
    ClaimEnded,
    /// There was no usable answer `after` this long; `last` is the last error.
    Silent { after: Duration, last: StoreError },
    /// The store returned a permanent error.
    Failed(StoreError),
    /// The main thread told the claimant to give up.
    GivenUp,
}

/// How a release ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Release {
    /// The claim was released: the key is free, or has passed to the next waiter.
    Done,
    /// The key stays held until `until_ms` of the store's clock, in milliseconds since 1970.
    Kept { until_ms: u64 },
    /// The claim no longer held the key.
    NotOurs,
    /// There was no answer; the lease will expire.
    Unanswered(String),
}
