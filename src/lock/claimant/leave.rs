//! Ends a claim that was not obtained. Its release leaves the queue, and carries the run's log entry.

use std::mem;
use std::time::Duration;

use super::{Claimant, Phase};
use crate::clock::BootInstant;
use crate::lock::message::{AcquireFailure, ClaimEvent};
use crate::store::StoreError;
use crate::store::StoreErrorKind::{Cancelled, Config};
use crate::timing;

#[derive(Debug)]
pub(super) struct Leaving {
    failure: AcquireFailure,
    /// When the current try to release times out.
    deadline: BootInstant,
    /// Whether the release went to a master that may have been replaced. If so, it is retried until `retry_until`.
    is_unconfirmed: bool,
    retry_until: BootInstant,
    pause: Duration,
    was_interrupted: bool,
}

impl Leaving {
    pub(super) fn failure(&self) -> &AcquireFailure {
        &self.failure
    }

    pub(super) fn deadline(&self) -> BootInstant {
        self.deadline
    }

    pub(super) fn end_retries_by(&mut self, sooner: BootInstant) {
        self.retry_until = sooner.min(self.retry_until);
    }
}

impl Claimant {
    pub(super) fn leave(&mut self, failure: AcquireFailure, now: BootInstant) {
        let has_store_failed = matches!(failure, AcquireFailure::Silent { .. } | AcquireFailure::Failed(_));
        self.leave_by(failure, now, if has_store_failed { now } else { now + self.config.store_timeout });
    }

    /// Ends the wait with `failure`, and sends a release if the store may know the claim. Otherwise a frozen store
    /// could run the acquire request later and leave a claim that nobody owns.
    pub(super) fn leave_by(&mut self, failure: AcquireFailure, now: BootInstant, retry_until: BootInstant) {
        if !self.requests.may_be_queued() || self.adoption.is_some() {
            return self.fail(failure);
        }
        // A store that has timed out still gets the release, but rlock does not wait for the reply.
        let limit = match failure {
            AcquireFailure::Silent { .. } => Duration::ZERO,
            AcquireFailure::GivenUp => timing::SIGNALLED_RELEASE_TIMEOUT,
            _ => timing::FINAL_RELEASE_TIMEOUT,
        };
        self.tries.stop_listening();
        self.not_before = now;
        let deadline = now + limit;
        self.phase = Phase::Leaving(Leaving {
            failure,
            deadline,
            is_unconfirmed: false,
            retry_until,
            pause: timing::FIRST_PAUSE,
            was_interrupted: false,
        });
    }

    pub(super) fn on_leave_response(&mut self, now: BootInstant, error: Option<StoreError>) {
        let Phase::Leaving(leaving) = &mut self.phase else { return };
        leaving.is_unconfirmed |= error.as_ref().is_some_and(StoreError::is_unconfirmed);
        let next = now + leaving.pause;
        match error {
            // If a message from the main thread interrupts the release, send it once more.
            Some(StoreError { kind: Cancelled, .. }) if !leaving.was_interrupted => leaving.was_interrupted = true,
            Some(error) if error.is_transient() && leaving.is_unconfirmed && next < leaving.retry_until => {
                let until = leaving.retry_until;
                leaving.deadline = until.min(next + timing::SIGNALLED_RELEASE_TIMEOUT);
                leaving.pause = timing::backoff(leaving.pause, timing::REFRESH);
                self.not_before = next;
                let since = self.tries.responded_at();
                self.events.push(ClaimEvent::Silent { error: error.to_string(), since, until });
            }
            error => self.end_leaving(now, error),
        }
    }

    /// Reports why the claim was not obtained. If the release after `--wait` got no reply, that is a store error rather
    /// than *busy*, since the key may be free by now.
    fn end_leaving(&mut self, now: BootInstant, error: Option<StoreError>) {
        let Phase::Leaving(leaving) = mem::replace(&mut self.phase, Phase::Over) else { return };
        let silence = now.since(self.tries.responded_at());
        self.fail(match (leaving.failure, error) {
            (AcquireFailure::Busy { waited: Some(_), .. }, Some(error @ StoreError { kind: Config, .. })) => {
                AcquireFailure::Failed(error)
            }
            (AcquireFailure::Busy { waited: Some(_), .. }, Some(last)) => {
                AcquireFailure::Silent { after: silence, last }
            }
            (AcquireFailure::Silent { after, last }, Some(_)) => {
                AcquireFailure::Silent { after: after.max(silence), last }
            }
            (failure, _) => failure,
        });
    }

    pub(super) fn fail(&mut self, failure: AcquireFailure) {
        self.events.push(ClaimEvent::NotObtained(failure));
        self.phase = Phase::Over;
    }
}
