//! Acquires a claim: requests it until it is granted, or gives up.

use std::mem;
use std::time::Duration;

use super::holders::AfterInspect;
use super::{ClaimAction, Claimant, Phase, Request, Response};
use crate::claim::{AcquireResult, ClaimOptions, Entry, Op};
use crate::clock::{BootInstant, ms};
use crate::lock::lease::Loss;
use crate::lock::message::{AcquireFailure, ClaimEvent};
use crate::store::StoreErrorKind::{Cancelled, Unavailable};
use crate::store::{ConnectionState, StoreError, StoreResult};
use crate::timing;

impl Claimant {
    /// Says whether the claim's run is part of another run, which an unfinished freeze must not make fail.
    #[must_use]
    pub(crate) fn nested(self, is_nested: bool) -> Self {
        Self { is_nested, ..self }
    }

    /// Listens until the next acquire request is due, then sends it unless the wait has timed out.
    pub(super) fn next_acquire(&mut self, now: BootInstant, connection: &ConnectionState) -> ClaimAction {
        if let Some(until) = self.tries.listen_until().filter(|until| now < *until) {
            return ClaimAction::Listen(until);
        }
        self.tries.stop_listening();
        self.tries.end_rest(now, false);
        let busy = |waited| self.holders.busy(waited, connection);
        if let Some(failure) = self.tries.timed_out(now, self.requests.has_requested(), busy) {
            self.leave(failure, now);
            return self.next(now, connection);
        }
        let op = match self.adoption {
            Some(adoption) => Op::Renew(self.renew_request(adoption.token)),
            None => Op::Acquire(self.config.request.clone()),
        };
        ClaimAction::Send(Request::Op(op), self.try_deadline(now, connection))
    }

    pub(super) fn try_deadline(&self, now: BootInstant, connection: &ConnectionState) -> BootInstant {
        self.tries.try_deadline(now, connection, self.requests.may_be_queued())
    }

    pub(super) fn on_acquire_result(
        &mut self,
        sent: BootInstant,
        now: BootInstant,
        connection: &ConnectionState,
        rest: impl Fn(usize, Option<Duration>) -> Duration,
        result: AcquireResult,
    ) {
        self.accept_ttl(connection);
        self.check_arrival(now, &result);
        self.tries.end_sit_out();

        match result {
            AcquireResult::Granted { token, left_ms } => self.granted((sent, now), connection, token, left_ms),
            AcquireResult::Waiting { position, next_expiry_ms, count, holders } => {
                self.requests.note_queued();
                let until = self.tries.queued(now, rest(position, next_expiry_ms.map(Duration::from_millis)));
                self.note_holders(now, connection, count, holders, AfterInspect::Wait { position, until });
            }
            AcquireResult::Busy { count, holders } => {
                self.tries.reset_store_timeout(now);
                self.note_holders(now, connection, count, holders, AfterInspect::Leave);
            }
            // Send a release although the store reports the claim as gone: it may have been revoked after a grant whose
            // reply was lost.
            AcquireResult::Gone => {
                self.requests.note_queued();
                self.leave(AcquireFailure::Removed, now);
            }
        }
    }

    /// Warns if `--supersede` orders this claim by arrival, and the store may have forgotten when it arrived.
    fn check_arrival(&mut self, now: BootInstant, result: &AcquireResult) {
        if self.tries.may_be_forgotten(now)
            && *result != AcquireResult::Gone
            && ClaimOptions::of(&self.config.request.metadata).goes_by_arrival()
        {
            let what = "this run was out of touch for over a minute, so it may pass a newer one; pass --supersede=N";
            self.events.push(ClaimEvent::Warning(what.into()));
        }
    }

    /// Switches to the ttl that the server grants, with a warning, if it differs from `--ttl`.
    fn accept_ttl(&mut self, connection: &ConnectionState) {
        let Some(granted) = connection.ttl.filter(|granted| ms(*granted) != self.config.request.ttl_ms) else { return };
        let requested = self.ttl().as_secs_f64();
        let shown = granted.as_secs_f64();
        let store = &self.config.store;
        let warning =
            format!("{store} grants a lease of {shown}s, not {requested}s; pass --ttl {shown}s to silence this");
        self.events.push(ClaimEvent::Warning(warning));
        self.config.request.ttl_ms = ms(granted);
    }

    pub(super) fn granted(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        connection: &ConnectionState,
        token: u64,
        left_ms: u64,
    ) {
        // Work out when the lease began. If it began while the claim waited, the first renewal is due sooner.
        let leased = sent.before(self.ttl().saturating_sub(Duration::from_millis(left_ms)));
        // The reply took so long that the first renewal is due: request a fresh lease.
        if now.since(leased) >= timing::renew_every(self.ttl()) {
            self.requests.note_queued();
            self.lengthen_provisional_ttl(now);
            let name = &self.config.store;
            let took = now.since(sent).as_millis();
            let last = Unavailable.error(format!("{name} takes {took} ms to answer, too long for this --ttl"));
            let is_too_slow = self.tries.count_late_grant(last.clone());
            if is_too_slow {
                self.leave(AcquireFailure::Silent { after: self.tries.waited(now), last }, now);
            }
            return;
        }

        self.events.push(ClaimEvent::Granted { token, sent, left: Duration::from_millis(left_ms), ttl: self.ttl() });

        self.phase = Phase::Holding { token };
        self.token = Some(token);
        self.schedule.restart(self.ttl(), leased);
        self.checks.granted(connection);
        self.check_clock(connection);
        self.not_before = self.schedule.due().min(now + timing::LISTEN_AFTER);
    }

    /// Doubles the short ttl that the claim starts with, after a grant that arrived too late. Otherwise raising `--ttl`
    /// would not help with a slow store.
    fn lengthen_provisional_ttl(&mut self, now: BootInstant) {
        let Some(full) = self.full_ttl.filter(|full| self.is_provisional() && self.ttl() < *full) else { return };
        let doubled = self.ttl() * 2;
        self.config.request.ttl_ms = ms(if timing::is_full_lease(doubled, full) { full } else { doubled });
        self.tries.reset_store_timeout(now);
    }

    /// Stores the holders from an acquire reply, and starts an inspection of the key if the reply lacks details.
    fn note_holders(
        &mut self,
        now: BootInstant,
        connection: &ConnectionState,
        count: usize,
        holders: Vec<Entry>,
        then: AfterInspect,
    ) {
        // Give up instead of deadlocking: the enclosing claim has been restored, and its owner waits for this run.
        if self.holders.is_missed_claim_among(&holders) {
            return self.leave(AcquireFailure::Lost(Loss::Gone, None), now);
        }
        let needs_inspection = self.holders.note(now, self.tries.waited(now), count, holders, &then);
        // A wait that times out behind a freeze is no failure.
        let may_time_out = self.config.wait.is_some() && matches!(then, AfterInspect::Wait { position: 2.., .. });
        let needs_queue = may_time_out && self.holders.take_look_at_queue(self.config.request.limit);
        if !needs_inspection && !needs_queue {
            return self.proceed(now, connection, then);
        }
        self.phase = Phase::InspectingHolders { began: now, then };
    }

    pub(super) fn on_holders_inspected(
        &mut self,
        now: BootInstant,
        connection: &ConnectionState,
        response: StoreResult<Response>,
    ) {
        let Phase::InspectingHolders { began, then } = mem::replace(&mut self.phase, Phase::Acquiring) else {
            return;
        };
        let status = if let Ok(Response::Inspect(status)) = response { Some(status) } else { None };
        let then = self.holders.inspected(self.id(), began, status, then);
        self.proceed(now, connection, then);
    }

    fn proceed(&mut self, now: BootInstant, connection: &ConnectionState, then: AfterInspect) {
        if self.is_nested && self.holders.is_freeze_unfinished() {
            // Queue even with `-n`, so that the freeze sees this run and gives way.
            self.is_nested = false;
            self.config.request.wait = true;
            self.holders.set_max_queue(None);
            return self.tries.wait_at_least(now, timing::GIVING_WAY);
        }
        match then {
            AfterInspect::Wait { position, .. } if self.holders.exceeds_max_queue(&then) => {
                let held = self.holders.status(connection);
                self.leave(AcquireFailure::QueueFull { held, waiting: position - 1 }, now);
            }
            AfterInspect::Wait { position, until } => {
                self.holders.set_max_queue(None);
                self.events.push(ClaimEvent::Waiting { position, held: self.holders.status(connection) });
                self.tries.listen(until);
            }
            AfterInspect::Leave => {
                if self.is_nested {
                    // Only a release can now carry the log entry.
                    self.requests.note_queued();
                }
                self.leave(self.holders.busy(None, connection), now);
            }
        }
    }

    pub(super) fn on_acquire_error(&mut self, sent: BootInstant, now: BootInstant, error: StoreError) {
        self.requests.note_acquire_error(&error);
        if error.is_transient() {
            let (silent, next) = self.tries.back_off(sent, now, error);
            self.events.push(silent);
            self.not_before = next;
        } else if error.kind != Cancelled {
            self.leave(AcquireFailure::Failed(error), now);
        }
    }
}
