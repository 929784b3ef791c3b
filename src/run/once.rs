//! Drives a run's [`Attempt`]: one offer at a time, each retried within `--store-timeout`. No clock, no I/O.
//!
//! The worker sends the offers between its renewals. The main thread owns their deadline, as it does every other.

use std::time::Duration;

use super::context::RunContext;
use super::members::Level;
use crate::clock::BootInstant;
use crate::lock::member::MemberId;
use crate::once::attempt::{Admission, Attempt};
use crate::once::{Once, OnceRecord};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// What is due.
#[derive(Debug)]
pub(super) enum OnceAction {
    /// Have the worker offer this record for this member's key; [`OnceDriver::on_response`] follows.
    Offer(MemberId, OnceRecord),
    /// Start the command, as this attempt.
    Admit(Option<u32>),
    AlreadyDone(OnceRecord),
    NoAttemptsLeft(MemberId, OnceRecord),
    /// The store has not said whether the command may start, after this long.
    Undecided(StoreError, Duration),
    Recorded,
    /// The store has refused the success, because another attempt has begun.
    Overtaken,
    /// The store has not confirmed the success.
    Unconfirmed(StoreError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing is to be done: the lock is not held yet, the command runs, or the run is ending.
    Idle,
    Checking,
    Recording,
}

/// The requests of a run with `--once`.
pub(super) struct OnceDriver {
    attempt: Attempt,
    /// The member of each of the attempt's keys.
    members: Vec<MemberId>,
    phase: Phase,
    /// When the phase began, and when it fails.
    began: BootInstant,
    deadline: BootInstant,
    /// The index of the key whose offer is under way.
    sent: Option<usize>,
    not_before: BootInstant,
    pause: Duration,
    last_error: StoreError,
}

impl OnceDriver {
    /// Begins the check. Call it at the grant, when it is known which claims are adopted.
    pub(super) fn checking(context: &RunContext<'_>, once: &Once, now: BootInstant) -> Self {
        let members: Vec<_> = context.members.ids_at(Level::Configured).collect();
        let claims = members.iter().map(|id| &context.members[*id]);
        let claims = claims.map(|member| (member.claim, member.outer.as_ref().map(|outer| outer.id)));
        let store = &context.settings.store;
        Self {
            attempt: Attempt::new(once.clone(), context.owner.host.clone().unwrap_or_default(), claims),
            members,
            phase: Phase::Checking,
            began: now,
            deadline: now + store.timeout,
            sent: None,
            not_before: now,
            pause: timing::FIRST_PAUSE,
            last_error: StoreError::Indeterminate(format!("{} did not answer", store.url.name())),
        }
    }

    /// Begins to record the success. Returns false if that is up to an enclosing run.
    pub(super) fn begin_recording(&mut self, now: BootInstant, deadline: BootInstant) -> bool {
        if self.attempt.success().is_none() {
            return false;
        }
        self.phase = Phase::Recording;
        self.began = now;
        self.deadline = deadline;
        self.pause = timing::FIRST_PAUSE;
        true
    }

    /// Brings the deadline forward.
    pub(super) fn hurry(&mut self, deadline: BootInstant) {
        self.deadline = self.deadline.min(deadline);
    }

    /// The run is ending for another reason.
    pub(super) fn abandon(&mut self) {
        self.phase = Phase::Idle;
    }

    /// When [`Self::next`] is due, if no response arrives.
    pub(super) fn wake_at(&self) -> Option<BootInstant> {
        let at = if self.sent.is_some() { self.deadline } else { self.not_before.min(self.deadline) };
        (self.phase != Phase::Idle).then_some(at)
    }

    /// Takes the response to an offer. If it will be retried, returns the error, and since and until when.
    pub(super) fn on_response(
        &mut self,
        response: StoreResult<OnceRecord>,
        now: BootInstant,
    ) -> Option<(String, BootInstant, BootInstant)> {
        let index = self.sent.take()?;
        if self.phase == Phase::Idle {
            return None;
        }
        let error = match response {
            Ok(record) => {
                self.attempt.on_stored(index, record);
                return None;
            }
            Err(StoreError::Cancelled) => return None,
            Err(error) => error,
        };
        // Before the command, failing costs nothing. After it, even a refused login may be a password rotation.
        let is_final = self.phase == Phase::Checking && !error.is_transient();
        self.last_error = error;
        if is_final {
            self.deadline = now;
            return None;
        }
        self.not_before = now + self.pause;
        self.pause = timing::backoff(self.pause, timing::LONGEST_BACKOFF);
        Some((self.last_error.to_string(), self.began, self.deadline))
    }

    /// What is due at `now`.
    pub(super) fn next(&mut self, now: BootInstant) -> Option<OnceAction> {
        let (index, offer) = match self.phase {
            Phase::Idle => return None,
            Phase::Checking => match self.attempt.admission() {
                Admission::Offer(offer) => offer,
                Admission::Run => return Some(self.end(OnceAction::Admit(self.attempt.number()))),
                Admission::AlreadyDone(record) => return Some(self.end(OnceAction::AlreadyDone(record))),
                Admission::NoAttemptsLeft(index, record) => {
                    return Some(self.end(OnceAction::NoAttemptsLeft(self.members[index], record)));
                }
            },
            Phase::Recording => match self.attempt.success() {
                Some(offer) => offer,
                None if self.attempt.is_overtaken() => return Some(self.end(OnceAction::Overtaken)),
                None => return Some(self.end(OnceAction::Recorded)),
            },
        };
        if now >= self.deadline {
            let error = self.last_error.clone();
            return Some(self.end(match self.phase {
                Phase::Recording => OnceAction::Unconfirmed(error),
                _ => OnceAction::Undecided(error, now.since(self.began)),
            }));
        }
        if self.sent.is_some() || now < self.not_before {
            return None;
        }
        self.sent = Some(index);
        Some(OnceAction::Offer(self.members[index], offer))
    }

    fn end(&mut self, action: OnceAction) -> OnceAction {
        self.phase = Phase::Idle;
        action
    }
}
