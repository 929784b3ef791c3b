//! Acquires a claim: requests it until it is granted, or gives up.

use std::mem;
use std::time::Duration;

use super::{AfterInspect, ClaimAction, Claimant, Phase, Request, Response};
use crate::claim::{AcquireResult, ClaimOptions, Entry, Op};
use crate::clock::{BootInstant, ms};
use crate::lock::lease::Loss;
use crate::lock::message::{AcquireFailure, ClaimEvent};
use crate::lock::renewal_schedule::RenewalSchedule;
use crate::store::{ConnectionState, KeyStatus, Recovery, StoreError, StoreResult};
use crate::timing;

/// How many grants in a row may arrive too late. A stall of this host explains one or two; more mean a slow network.
const MOST_LATE_GRANTS: u32 = 5;
/// How often a foreign holder is inspected again, since it may have changed.
const INSPECT_EVERY: Duration = Duration::from_secs(10);
/// The same after [`timing::LONG_WAIT`]. On Redis an inspection takes a dozen commands.
const INSPECT_IN_LONG_WAIT: Duration = Duration::from_secs(60);

impl Claimant {
    /// Listens until the next acquire request is due, then sends it unless the wait has timed out.
    pub(super) fn next_acquire(&mut self, now: BootInstant, connection: &ConnectionState) -> ClaimAction {
        if let Some(until) = self.listen_until.filter(|until| now < *until) {
            return ClaimAction::Listen(until);
        }
        self.listen_until = None;
        if let Some(failure) = self.timed_out(now, connection) {
            self.leave(failure, now);
            return self.next(now, connection);
        }
        let op = match self.adoption {
            Some(adoption) => Op::Renew(self.renew_request(adoption.number)),
            None => Op::Ask(self.config.ask.clone()),
        };
        ClaimAction::Send(Request::Op(op), self.try_deadline(now, connection))
    }

    /// `instant`, or the end of the wait if that is earlier.
    fn within_wait(&self, instant: BootInstant) -> BootInstant {
        self.wait_ends_at().map_or(instant, |wait_end| instant.min(wait_end))
    }

    /// When the wait ends.
    fn wait_ends_at(&self) -> Option<BootInstant> {
        if self.is_in_grace { None } else { self.config.wait.map(|wait| self.began + wait) }
    }

    /// Decides which of the two timeouts the time of a recovery counts against.
    pub(super) fn note_recovery(&mut self, recovery: Option<Recovery>, now: BootInstant) {
        self.is_in_grace = recovery == Some(Recovery::Grace);
        self.may_be_queued |= self.is_in_grace;
        if recovery == Some(Recovery::SitOut) && self.config.ask.wait {
            self.sit_out_since.get_or_insert(self.responded_at);
            self.responded_at = now;
        }
    }

    /// Since when the acquire requests have failed, for messages.
    fn failing_since(&self) -> BootInstant {
        self.sit_out_since.unwrap_or(self.responded_at)
    }

    /// When `--store-timeout` expires.
    fn store_timeout_at(&self) -> BootInstant {
        self.responded_at + self.config.store_timeout
    }

    /// Checks both timeouts. Only `--store-timeout` applies to a claim that does not wait.
    fn timed_out(&self, now: BootInstant, connection: &ConnectionState) -> Option<AcquireFailure> {
        let silent =
            || AcquireFailure::Silent { after: now.since(self.failing_since()), last: self.last_error.clone() };
        if now >= self.store_timeout_at() {
            return Some(silent());
        }
        // A later member of a lock set sends one request even if `--wait` has run out before its turn.
        if !self.config.ask.wait || !self.has_requested || now < self.wait_ends_at()? {
            return None;
        }
        // Report busy only if the store did.
        Some(if self.was_busy { self.busy(self.config.wait, connection) } else { silent() })
    }

    fn busy(&self, waited: Option<Duration>, connection: &ConnectionState) -> AcquireFailure {
        AcquireFailure::Busy { held: Box::new(self.held.at(connection.now_ms)), waited }
    }

    pub(super) fn try_deadline(&self, now: BootInstant, connection: &ConnectionState) -> BootInstant {
        let limit = match connection.round_trip {
            None => self.first_try_limit,
            measured => timing::waiter_try_limit(measured, connection.is_up),
        };
        let deadline = (now + limit).min(self.store_timeout_at());
        // The first try gets its full time however short the wait, so that a slow store can name the holder.
        if self.config.ask.wait && self.may_be_queued { self.within_wait(deadline) } else { deadline }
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
        self.sit_out_since = None;
        match result {
            AcquireResult::Granted { number: token, left_ms } => self.granted((sent, now), connection, token, left_ms),
            AcquireResult::Waiting { position, lapse_ms, count, holders } => {
                self.responded_at = now;
                self.was_busy = true;
                self.may_be_queued = true;
                self.backoff = timing::FIRST_PAUSE;
                // Repeat the request early enough for the store to answer within `--store-timeout`.
                let rest =
                    rest(position, lapse_ms.map(Duration::from_millis)).min(self.store_timeout_at().since(now) / 2);
                // The store counts whole milliseconds; without one more, the request would come just before the expiry.
                let until = self.within_wait(now + rest + Duration::from_millis(1));
                self.note_holders(now, connection, count, holders, AfterInspect::Wait { position, until });
            }
            AcquireResult::Busy { count, holders } => {
                self.responded_at = now;
                self.note_holders(now, connection, count, holders, AfterInspect::Leave);
            }
            // The claim may have been revoked after a grant whose reply was lost.
            AcquireResult::Gone => {
                self.may_be_queued = true;
                self.leave(AcquireFailure::Removed, now);
            }
        }
    }

    /// A store need not remember for longer than a tombstone that a claim has arrived.
    fn check_arrival(&mut self, now: BootInstant, result: &AcquireResult) {
        let may_be_forgotten = self.was_busy && now.since(self.responded_at) > timing::TOMBSTONE;
        if may_be_forgotten
            && *result != AcquireResult::Gone
            && ClaimOptions::of(&self.config.ask.record).goes_by_arrival()
        {
            let what = "this run was out of touch for over a minute, so it may pass a newer one; give --supersede=N";
            self.events.push(ClaimEvent::Warning(what.into()));
        }
    }

    /// Works with the lease that the server grants, where that differs from `--ttl`.
    fn accept_ttl(&mut self, connection: &ConnectionState) {
        let Some(granted) = connection.ttl.filter(|granted| ms(*granted) != self.config.ask.ttl_ms) else { return };
        let requested = self.ttl().as_secs_f64();
        let shown = granted.as_secs_f64();
        let store = &self.config.store;
        let warning =
            format!("{store} grants a lease of {shown}s, not {requested}s; give --ttl {shown}s to silence this");
        self.events.push(ClaimEvent::Warning(warning));
        self.config.ask.ttl_ms = ms(granted);
    }

    pub(super) fn granted(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        connection: &ConnectionState,
        token: u64,
        left_ms: u64,
    ) {
        // A lease that began while the claim waited is renewed that much sooner.
        let leased = sent.before(self.ttl().saturating_sub(Duration::from_millis(left_ms)));
        // The reply took so long that the first renewal is due: request a fresh lease.
        if now.since(leased) >= timing::renew_every(self.ttl()) {
            self.may_be_queued = true;
            self.late_grants += 1;
            if self.late_grants == MOST_LATE_GRANTS {
                let name = &self.config.store;
                let took = now.since(sent).as_millis();
                let last =
                    StoreError::Unavailable(format!("{name} takes {took} ms to answer, too long for this --ttl"));
                self.leave(AcquireFailure::Silent { after: now.since(self.began), last }, now);
            }
            return;
        }
        self.events.push(ClaimEvent::Granted {
            number: token,
            sent,
            left: Duration::from_millis(left_ms),
            ttl: self.ttl(),
        });
        self.phase = Phase::Holding { token };
        self.token = Some(token);
        self.schedule = RenewalSchedule::new(self.ttl(), leased);
        self.round_trips = vec![connection.round_trip];
        self.check_clock(connection);
        self.not_before = self.schedule.due().min(now + timing::LISTEN_AFTER);
    }

    /// Records the holders. The result of an acquire request does not describe a foreign holder, and its position may
    /// count dead waiters behind a live one. Both need an inspection.
    fn note_holders(
        &mut self,
        now: BootInstant,
        connection: &ConnectionState,
        count: usize,
        holders: Vec<Entry>,
        then: AfterInspect,
    ) {
        // The owner has restored the claim that could not be adopted, and is waiting for this run.
        if holders.iter().any(|held| held.process && Some(held.id) == self.missed_claim) {
            return self.leave(AcquireFailure::Lost(Loss::Gone, None), now);
        }
        let is_partial = !holders.is_empty() && count > holders.len();
        if is_partial && self.lists_holders {
            self.lists_holders = false;
        } else if !holders.is_empty() {
            let more = count.saturating_sub(holders.len());
            self.held = KeyStatus { holders, more, ..KeyStatus::default() };
            self.inspected_at = None;
            if !self.exceeds_max_queue(&then) {
                return self.proceed(now, connection, then);
            }
        }
        let every = if now.since(self.began) < timing::LONG_WAIT { INSPECT_EVERY } else { INSPECT_IN_LONG_WAIT };
        let left = self.held.foreign.as_ref().and_then(|foreign| foreign.left).unwrap_or(every);
        if self.inspected_at.is_some_and(|inspected_at| now.since(inspected_at) < left.min(every)) {
            return self.proceed(now, connection, then);
        }
        self.phase = Phase::InspectingHolders { began: now, then };
    }

    /// A failed inspection only makes the message less specific.
    pub(super) fn on_holders_inspected(
        &mut self,
        now: BootInstant,
        connection: &ConnectionState,
        response: StoreResult<Response>,
    ) {
        let Phase::InspectingHolders { began, mut then } = mem::replace(&mut self.phase, Phase::Acquiring) else {
            return;
        };
        let is_recount = self.exceeds_max_queue(&then);
        if let Ok(Response::Look(status)) = response {
            if is_recount && let AfterInspect::Wait { position, .. } = &mut then {
                // A claim that is missing has been granted meanwhile.
                let ahead = status.queue.iter().position(|waiter| waiter.id == self.id());
                *position = ahead.map_or(1, |ahead| ahead + status.foreign_queue.len() + 1).min(*position);
            }
            self.held = status;
        } else if !is_recount {
            self.held = KeyStatus::default();
        }
        self.inspected_at = Some(began);
        self.proceed(now, connection, then);
    }

    fn exceeds_max_queue(&self, then: &AfterInspect) -> bool {
        let AfterInspect::Wait { position, .. } = then else { return false };
        self.max_queue.is_some_and(|most| position.saturating_sub(1) > most)
    }

    fn proceed(&mut self, now: BootInstant, connection: &ConnectionState, then: AfterInspect) {
        match then {
            AfterInspect::Wait { position, .. } if self.exceeds_max_queue(&then) => {
                let held = Box::new(self.held.at(connection.now_ms));
                self.leave(AcquireFailure::QueueFull { held, waiting: position - 1 }, now);
            }
            AfterInspect::Wait { position, until } => {
                self.max_queue = None;
                self.events.push(ClaimEvent::Waiting { position, held: Box::new(self.held.at(connection.now_ms)) });
                self.listen_until = Some(until);
            }
            AfterInspect::Leave => self.leave(self.busy(None, connection), now),
        }
    }

    pub(super) fn on_acquire_error(&mut self, sent: BootInstant, now: BootInstant, error: StoreError) {
        // A cancelled request may have reached the store, and the command behind the cancel may be for another claim.
        self.may_be_queued |=
            matches!(error, StoreError::Cancelled | StoreError::NotReplicated(_) | StoreError::Indeterminate(_));
        if error.is_transient() {
            self.back_off(sent, now, error);
        } else if error != StoreError::Cancelled {
            self.leave(AcquireFailure::Failed(error), now);
        }
    }

    fn back_off(&mut self, sent: BootInstant, now: BootInstant, error: StoreError) {
        // A quick failure says nothing about how slow the store is.
        if now.since(sent) >= self.first_try_limit {
            self.first_try_limit = timing::backoff(self.first_try_limit, timing::LONGEST_WAITERS_TRY);
        }
        let since = self.failing_since();
        let until = self.store_timeout_at();
        // A sit-out ends only with the wait, which may have no end to show.
        let shown = if self.sit_out_since.is_some() { self.wait_ends_at().unwrap_or(now) } else { until };
        self.events.push(ClaimEvent::Silent { error: error.to_string(), since, until: shown });
        self.last_error = error;
        let next = (sent + self.backoff).min(until);
        self.not_before = if self.config.ask.wait { self.within_wait(next) } else { next };
        self.backoff = timing::backoff(self.backoff, timing::waiter_try_limit(None, true));
    }
}
