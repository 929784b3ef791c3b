//! One claim, from its first acquire request to its release, as a pure state machine.
//!
//! [`Claimant::next`] returns the next action, [`Claimant::on_outcome`] and [`Claimant::listened`] take the result,
//! and [`Claimant::interrupted`] takes the main thread's commands. The worker drives the machine, and so does the
//! simulator.

mod acquire;
mod acquire_schedule;
mod admission;
mod adopt;
mod extended_wait;
mod holders;
mod lease_checks;
mod leave;
mod log_entry;
mod outcome;
mod release;
mod renew;
mod requests;

use std::mem;
use std::time::Duration;

use self::acquire_schedule::AcquireSchedule;
pub(crate) use self::admission::PrecheckResult;
pub(crate) use self::adopt::Adoption;
pub(super) use self::extended_wait::RequestKind;
use self::holders::{AfterInspect, Holders};
use self::lease_checks::LeaseChecks;
use self::leave::Leaving;
use self::requests::Requests;
use super::lease::Loss;
use super::message::{AcquireFailure, ClaimCommand, ClaimEvent};
use super::renewal_schedule::RenewalSchedule;
use crate::claim::metadata::without_kept;
use crate::claim::{AcquireRequest, ClaimId, Detail, Op, OpResult, with_slot};
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::store::StoreErrorKind::Cancelled;
use crate::store::{ConnectionState, KeyStatus, StoreError, StoreResult};
use crate::timing;

/// What a claim requests, and its timeouts.
#[derive(Clone, Debug)]
pub(crate) struct ClaimConfig {
    /// The acquire request.
    pub request: AcquireRequest,
    /// How long to wait for the key; `None` for no limit. Zero if `request.wait` is false.
    pub wait: Option<Duration>,
    /// How long to retry without a reply from the store (`--store-timeout`).
    pub store_timeout: Duration,
    /// The store's name.
    pub store: String,
}

/// A request to the store, about the claim's key.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    /// An operation on the lock, such as acquiring, renewing or releasing it.
    Op(Op),
    /// Inspect the key.
    Inspect,
}

/// The response to a [`Request`].
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "passed on once, never stored")]
pub(crate) enum Response {
    /// The result of an operation.
    Op(OpResult),
    /// The status of the key.
    Inspect(KeyStatus),
}

/// The next thing that a worker must do for a claim.
#[derive(Debug)]
pub(crate) enum ClaimAction {
    /// Sleep until this instant.
    Rest(BootInstant),
    /// Send this request, and time out at this instant.
    Send(Request, BootInstant),
    /// Listen for a wake-up until this instant.
    Listen(BootInstant),
    /// Wait for a [`ClaimCommand`].
    Await,
    /// The claim is finished.
    Over,
}

#[derive(Debug)]
enum Phase {
    /// The run's earlier claims, on other keys or stores, must be granted first.
    Pending,
    Acquiring,
    InspectingHolders {
        began: BootInstant,
        then: AfterInspect,
    },
    Leaving(Leaving),
    Holding {
        token: u64,
    },
    InspectingLoss(Loss),
    Lost,
    Releasing {
        deadline: BootInstant,
        keep_until: Option<BootInstant>,
        may_be_done: bool,
        /// When the lease ends, if it was still valid when the release began.
        lease_ends: Option<BootInstant>,
    },
    Over,
}

/// The state of one claim.
#[derive(Debug)]
pub(crate) struct Claimant {
    config: ClaimConfig,
    adoption: Option<Adoption>,
    phase: Phase,
    /// Whether acquire requests are suspended until the `--once` check has decided whether the run needs the lock. See
    /// [`Self::held_back`].
    is_held_back: bool,
    /// Whether the run is part of another run, and has not yet asked a freeze to give way.
    is_nested: bool,
    /// The ttl to extend the lease to, while the claim has only a short provisional lease.
    full_ttl: Option<Duration>,
    /// The exit code to log if the key is busy.
    busy_code: u8,
    token: Option<u64>,
    /// The claim's slot, or the claim that superseded it, as the store reported for the last acquire request.
    detail: Option<Detail>,
    /// The claimant sleeps until this instant before its next action.
    not_before: BootInstant,
    tries: AcquireSchedule,
    requests: Requests,
    holders: Holders,
    schedule: RenewalSchedule,
    checks: LeaseChecks,
    events: Vec<ClaimEvent>,
}

impl Claimant {
    /// Creates a claimant that starts acquiring at `began`.
    pub(crate) fn new(config: ClaimConfig, began: BootInstant) -> Self {
        Self {
            tries: AcquireSchedule::new(&config, began),
            schedule: RenewalSchedule::new(Duration::from_millis(config.request.ttl_ms), began),
            adoption: None,
            busy_code: ExitKind::Busy.number(),
            token: None,
            detail: None,
            config,
            phase: Phase::Acquiring,
            is_held_back: false,
            is_nested: false,
            full_ttl: None,
            not_before: began,
            requests: Requests::default(),
            holders: Holders::default(),
            checks: LeaseChecks::default(),
            events: Vec::new(),
        }
    }

    /// Creates a claimant that waits for [`ClaimCommand::Acquire`] before its first request. Its `--wait` still counts
    /// from `began`.
    pub(crate) fn ahead(config: ClaimConfig, began: BootInstant) -> Self {
        Self { phase: Phase::Pending, ..Self::new(config, began) }
    }

    /// The id of the adopted claim, or of the claimant's own.
    pub(crate) fn id(&self) -> ClaimId {
        self.adoption.map_or(self.config.request.id, |adoption| adoption.id)
    }

    fn ttl(&self) -> Duration {
        Duration::from_millis(self.adoption.map_or(self.config.request.ttl_ms, |adoption| adoption.ttl_ms))
    }

    /// Takes the pending events.
    pub(crate) fn take_events(&mut self) -> Vec<ClaimEvent> {
        mem::take(&mut self.events)
    }

    /// Returns the action that is due at `now`.
    pub(crate) fn next(&mut self, now: BootInstant, connection: &ConnectionState) -> ClaimAction {
        if now < self.not_before {
            return ClaimAction::Rest(self.not_before);
        }
        match self.phase {
            Phase::Acquiring if self.is_held_back => ClaimAction::Await,
            Phase::Acquiring => self.next_acquire(now, connection),
            Phase::InspectingHolders { .. } => ClaimAction::Send(Request::Inspect, self.try_deadline(now, connection)),
            Phase::Leaving(ref leaving) => ClaimAction::Send(Request::Op(self.release_op(None)), leaving.deadline()),
            Phase::Holding { token } => self.next_renewal(token, now, connection),
            Phase::InspectingLoss(_) => {
                ClaimAction::Send(Request::Inspect, now + self.try_limit(connection).min(timing::FIRST_PAUSE * 4))
            }
            Phase::Pending | Phase::Lost => ClaimAction::Await,
            Phase::Releasing { deadline, keep_until, .. } => self.next_release(deadline, keep_until, now, connection),
            Phase::Over => ClaimAction::Over,
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Over)
    }

    /// The claim's slot once it is granted, or the metadata of the claim that has superseded it.
    pub(crate) fn detail(&self) -> Option<&Detail> {
        self.detail.as_ref()
    }

    /// The metadata with which the claim asks for the key.
    pub(super) fn waiters_metadata(&self) -> &str {
        &self.config.request.metadata
    }

    /// The metadata for renewals and the log, including the claim's assigned slot.
    fn metadata(&self) -> String {
        let metadata = without_kept(self.waiters_metadata());
        match self.detail {
            Some(Detail::Slot(slot)) => with_slot(metadata, slot),
            _ => metadata.into(),
        }
    }

    /// Handles the end of a wait for a wake-up that was to time out at `until`. `woken` is whether this claim was
    /// woken.
    pub(crate) fn listened(&mut self, now: BootInstant, until: BootInstant, woken: StoreResult<bool>) {
        let is_acquiring = matches!(self.phase, Phase::Acquiring);
        let listened_to = self.tries.listen_until().unwrap_or(until);
        self.tries.stop_listening();
        match woken {
            Ok(true) if !is_acquiring => self.schedule.renew_now(now),
            // The wake-up or the timeout was another claim's: keep listening.
            Ok(false) if is_acquiring && now < listened_to => self.tries.listen(listened_to),
            Ok(_) | Err(StoreError { kind: Cancelled, .. }) => {}
            Err(error) if is_acquiring && !error.is_transient() => self.leave(AcquireFailure::Failed(error), now),
            Err(_) if is_acquiring => {
                self.tries.end_rest(now, true);
                self.not_before = listened_to.min(now + timing::LONGEST_REFRESH);
            }
            // If the store cannot deliver wake-ups, sleep until the next renewal, which also reveals a revocation.
            Err(error) if !error.is_transient() => self.not_before = self.schedule.due(),
            // Renew soon after losing the connection for wake-ups: a wake-up may be lost, or the server may have
            // restarted without its data.
            Err(_) => {
                self.schedule.listener_lost(now);
                self.not_before = self.schedule.due();
            }
        }
    }

    /// Called when the main thread has interrupted the worker's request or wait. Applies the main thread's order to
    /// this claim, such as to release or renew. With `None`, the claim carries on with what it was doing.
    pub(crate) fn interrupted(&mut self, command: Option<ClaimCommand>, now: BootInstant) {
        let is_delayed = matches!(self.phase, Phase::Acquiring) && !self.requests.has_requested();
        let Some(command) = command else {
            if !is_delayed {
                self.not_before = now;
            }
            return;
        };
        self.not_before = now;

        match (&mut self.phase, command) {
            (_, ClaimCommand::Renew) => self.schedule.renew_now(now),
            (_, ClaimCommand::ListHolders) => {
                self.holders.list_all();
                self.tries.stop_listening();
            }
            (Phase::Pending, ClaimCommand::Acquire) => {
                self.phase = Phase::Acquiring;
                self.tries.reset_store_timeout(now);
            }
            (Phase::Acquiring | Phase::InspectingHolders { .. }, ClaimCommand::Leave) => {
                self.fail(AcquireFailure::GivenUp);
            }
            (Phase::Acquiring | Phase::InspectingHolders { .. }, ClaimCommand::Release { by, .. }) => {
                self.requests.note_interruption();
                self.leave_by(AcquireFailure::GivenUp, now, by);
            }
            (Phase::Pending, _)
            | (Phase::Holding { .. } | Phase::InspectingLoss(_) | Phase::Lost, ClaimCommand::Leave) => {
                self.phase = Phase::Over;
            }
            (
                Phase::Holding { .. } | Phase::InspectingLoss(_) | Phase::Lost,
                ClaimCommand::Release { by: deadline, keep_until },
            ) => self.begin_release(deadline, keep_until, now),
            (Phase::Releasing { deadline, .. }, ClaimCommand::Release { by: sooner, .. }) => {
                *deadline = sooner.min(*deadline);
            }
            (Phase::Leaving(leaving), ClaimCommand::Release { by: sooner, .. }) => leaving.end_retries_by(sooner),
            (Phase::Leaving(_) | Phase::Releasing { .. } | Phase::Over, _) | (_, ClaimCommand::Acquire) => {}
        }
    }
}
