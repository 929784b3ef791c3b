//! Renews the lease of a claim that holds.
//!
//! A claim with a long ttl starts on a short *provisional* lease, so that a grant whose reply is lost blocks the key
//! only briefly. If the extension gets no reply, the next successful renewal extends the lease.

use std::time::Duration;

use super::{ClaimAction, Claimant, Phase, Request, Response};
use crate::claim::{AcquireRequest, Op, RenewRequest, RenewResult, without_supersede};
use crate::clock::{BootInstant, ms};
use crate::lock::lease::Loss;
use crate::lock::message::{ClaimCommand, ClaimEvent};
use crate::store::{ConnectionState, StoreError, StoreResult};
use crate::timing;

impl Claimant {
    /// Sends the renewal if it is due, and otherwise listens for a revocation until then.
    pub(super) fn next_renewal(&mut self, token: u64, now: BootInstant, connection: &ConnectionState) -> ClaimAction {
        if now >= self.schedule.due() {
            let try_ends = self.schedule.begin_try(now, self.try_limit(connection));
            return ClaimAction::Send(Request::Op(Op::Renew(self.renew_request(token))), try_ends);
        }
        // Renew more often where the store's wake-ups are unreliable: they reach only one of a claim's processes, and
        // never a claim of `rlock acquire`. While the connection is down they may be lost, and a restarted server may
        // have lost the claim.
        if self.adoption.is_some() || !self.config.request.process || !connection.is_up {
            self.schedule.listener_lost(now);
        }
        if self.adoption.is_some_and(|adoption| adoption.has_owner) {
            return ClaimAction::Rest(self.schedule.due());
        }
        ClaimAction::Listen(self.schedule.due().min(now + timing::LONGEST_LISTEN))
    }

    /// Whether the claim holds, and its next renewal is due.
    pub(in crate::lock) fn is_renewal_due(&self, now: BootInstant) -> bool {
        matches!(self.phase, Phase::Holding { .. }) && now >= self.schedule.due()
    }

    /// Makes a renewal due if it is in the second half of its interval, so that it can be batched with another claim's.
    pub(in crate::lock) fn renew_early(&mut self, now: BootInstant) {
        if self.is_renewal_due(now + timing::renew_every(self.ttl()) / 2) {
            self.schedule.renew_now(now);
            self.not_before = self.not_before.min(now);
        }
    }

    /// If `full_ttl` is given, uses the configured ttl only at first, until [`Self::extend`] switches to the full ttl.
    pub(crate) fn provisional(self, full_ttl: Option<Duration>) -> Self {
        Self { full_ttl, ..self }
    }

    pub(in crate::lock) fn is_provisional(&self) -> bool {
        self.full_ttl.is_some() && self.adoption.is_none()
    }

    /// Replaces the short initial ttl with `ttl`, and renews at once.
    pub(in crate::lock) fn extend(&mut self, ttl: Duration, now: BootInstant) {
        self.full_ttl = None;
        self.config.request.ttl_ms = ms(ttl);
        self.interrupted(Some(ClaimCommand::Renew), now);
    }

    /// The timeout of one try to renew or release.
    pub(in crate::lock) fn try_limit(&self, connection: &ConnectionState) -> Duration {
        timing::try_limit(self.ttl(), connection.round_trip, connection.is_up)
    }

    pub(super) fn renew_request(&self, token: u64) -> RenewRequest {
        let AcquireRequest { limit, process, .. } = self.config.request;
        let process = process && self.adoption.is_none_or(|adoption| adoption.is_enough);
        let token = self.adoption.is_none().then_some(token);
        // Strip `--supersede` from an adopter's renewal, or the store would take it to mean that the build is about to
        // start.
        let metadata = if token.is_some() { self.metadata() } else { without_supersede(&self.metadata()) };
        RenewRequest { id: self.id(), limit, ttl_ms: ms(self.ttl()), process, token, metadata }
    }

    pub(super) fn on_renew_result(&mut self, sent: BootInstant, connection: &ConnectionState, result: RenewResult) {
        let loss = match result {
            RenewResult::Renewed { left_ms, restored } => {
                if timing::is_full_lease(Duration::from_millis(left_ms), self.ttl()) {
                    self.schedule.restart(self.ttl(), sent);
                } else {
                    self.schedule.succeeded(sent);
                }
                self.events.push(ClaimEvent::Renewed { sent, left: Duration::from_millis(left_ms), restored });
                self.check_round_trips(connection);
                return self.check_clock(connection);
            }
            RenewResult::Revoked => Loss::Revoked,
            RenewResult::Gone => Loss::Gone,
        };
        self.phase = Phase::InspectingLoss(loss);
    }

    /// Schedules a retry of a failed renewal. No error ends the lease before its deadline: even a refused login may be
    /// only a password rotation.
    pub(super) fn on_renew_error(
        &mut self,
        sent: BootInstant,
        now: BootInstant,
        connection: &ConnectionState,
        error: &StoreError,
    ) {
        self.schedule.renewal_failed(sent, now);
        self.events.push(ClaimEvent::NotRenewed(error.to_string()));
        self.check_round_trips(connection);
        self.check_clock(connection);
    }

    /// Reports the loss with the key's status, if that could be read.
    pub(super) fn on_loss_inspected(
        &mut self,
        loss: Loss,
        sent: BootInstant,
        now: BootInstant,
        response: StoreResult<Response>,
    ) {
        let status = if let Ok(Response::Inspect(status)) = response { Some(Box::new(status)) } else { None };
        if loss == Loss::Gone
            && let Some(status) = &status
            && let Some(adoption) = self.adoption
            && adoption.may_be_restored(status)
        {
            self.await_restore(adoption, sent, now);
            return;
        }
        self.events.push(ClaimEvent::Lost(loss, status));
        self.phase = Phase::Lost;
    }

    fn check_round_trips(&mut self, connection: &ConnectionState) {
        if self.is_provisional() {
            return;
        }
        let warning = self.checks.round_trips(connection, self.ttl());
        self.events.extend(warning);
    }

    pub(super) fn check_clock(&mut self, connection: &ConnectionState) {
        let warning = self.checks.clock(connection, self.schedule.sent(), self.ttl());
        self.events.extend(warning);
    }
}
