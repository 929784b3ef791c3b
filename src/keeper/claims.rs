//! What the keeper asks of the run's claims. It knows no store itself.

use std::time::Duration;

use crate::clock::BootInstant;

/// The run's claims, for a keeper whose rlock is dead or stopped. `()` stands for none.
pub trait GuardedClaims {
    /// Asks the store whether a claim has ended. `None` if all hold, or if there is no answer.
    fn loss(&self) -> Option<ClaimLoss> {
        None
    }

    /// Logs and releases the claims, once the command is dead. `reason` is `None` if rlock is dead too. Returns false
    /// if it is worth trying again.
    fn release(&self, _started: Option<BootInstant>, _reason: Option<StopReason>) -> bool {
        true
    }
}

impl GuardedClaims for () {}

/// What the store says about a claim that no longer simply holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimLoss {
    /// Somebody has run `force-release`.
    Revoked {
        /// The index of the key among the run's.
        key: u32,
        /// How long the claim still holds.
        left: Duration,
    },
    /// The store has lost a claim, which rlock may yet restore.
    Missing,
}

/// Why the keeper ends the command of a stopped rlock whose lease is lasting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// Somebody has run `force-release` on the run's key with this index.
    Revoked(u32),
    /// `--max-runtime` has expired.
    Overrun,
}
