//! The first half of a claim's life: until it is granted, or gives up and sends its drop.

use std::mem;
use std::time::Duration;

use super::{Claimant, Phase, Response, Then};
use crate::claim::{AcquireResult, Entry};
use crate::clock::{BootInstant, ms};
use crate::lock::lease::Loss;
use crate::lock::message::{AcquireFailure, ClaimEvent};
use crate::lock::schedule::RenewalSchedule;
use crate::store::{ConnectionState, KeyStatus, Recovery, StoreError, StoreResult};
use crate::timing;

/// How many grants in a row may arrive too late. A stall of this host explains one or two; more mean a slow network.
const MOST_LATE: u32 = 5;
/// How often a foreign holder is looked at again, since it may have changed.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

impl Claimant {
    /// When the wait ends.
    pub(super) fn until(&self) -> Option<BootInstant> {
        if self.is_in_grace { None } else { self.terms.wait.map(|wait| self.began + wait) }
    }

    /// Decides which of the two timeouts the time of a recovery counts against.
    pub(super) fn note_recovery(&mut self, recovery: Option<Recovery>, now: BootInstant) {
        self.is_in_grace = recovery == Some(Recovery::Grace);
        self.may_be_queued |= self.is_in_grace;
        if recovery == Some(Recovery::SitOut) && self.terms.ask.wait {
            self.sit_out_since.get_or_insert(self.answered);
            self.answered = now;
        }
    }

    /// Since when the asks have failed, for messages.
    fn failing_since(&self) -> BootInstant {
        self.sit_out_since.unwrap_or(self.answered)
    }

    /// When `--store-timeout` expires.
    pub(super) fn silent_at(&self) -> BootInstant {
        self.answered + self.terms.store_timeout
    }

    /// Checks both timeouts. Only `--store-timeout` applies to a claim that does not wait.
    pub(super) fn timed_out(&self, now: BootInstant, line: &ConnectionState) -> Option<AcquireFailure> {
        let silent = || AcquireFailure::Silent { after: now.since(self.failing_since()), last: self.last.clone() };
        if now >= self.silent_at() {
            return Some(silent());
        }
        // A later member of a party asks once even if `--wait` has run out before its turn.
        let until = self.until().filter(|_| self.terms.ask.wait && self.has_asked)?;
        // Report busy only if the store said so.
        (now >= until).then(|| if self.heard_busy { self.busy(self.terms.wait, line) } else { silent() })
    }

    pub(super) fn busy(&self, waited: Option<Duration>, line: &ConnectionState) -> AcquireFailure {
        AcquireFailure::Busy { held: Box::new(self.held.at(line.now_ms)), waited }
    }

    pub(super) fn try_ends(&self, now: BootInstant, line: &ConnectionState) -> BootInstant {
        let limit = match line.round_trip {
            None => self.first_try_limit,
            measured => timing::waiter_try_limit(measured, line.is_up),
        };
        let ends = (now + limit).min(self.silent_at());
        // The first try gets its full time however short the wait, so that a slow store can name the holder.
        let until = self.until().filter(|_| self.terms.ask.wait && self.may_be_queued);
        until.map_or(ends, |until| ends.min(until))
    }

    pub(super) fn answered(
        &mut self,
        sent: BootInstant,
        now: BootInstant,
        line: &ConnectionState,
        rest: impl Fn(usize, Option<Duration>) -> Duration,
        answer: AcquireResult,
    ) {
        self.accept_ttl(line);
        self.sit_out_since = None;
        match answer {
            AcquireResult::Granted { number, left_ms } => self.granted((sent, now), line, number, left_ms),
            AcquireResult::Waiting { position, lapse_ms, count, holders } => {
                self.answered = now;
                self.heard_busy = true;
                self.may_be_queued = true;
                self.pause = timing::FIRST_PAUSE;
                // Ask again early enough for the store to answer within `--store-timeout`.
                let rest = rest(position, lapse_ms.map(Duration::from_millis)).min(self.silent_at().since(now) / 2);
                // The store counts whole milliseconds; without one more, the ask would come just before the expiry.
                let until = now + rest + Duration::from_millis(1);
                let until = self.until().map_or(until, |end| until.min(end));
                self.note_holders(now, line, count, holders, Then::Wait { position, until });
            }
            AcquireResult::Busy { count, holders } => {
                self.answered = now;
                self.note_holders(now, line, count, holders, Then::Leave);
            }
            // The claim may have been condemned after a grant whose reply was lost.
            AcquireResult::Gone => {
                self.may_be_queued = true;
                self.leave(AcquireFailure::Removed, now);
            }
        }
    }

    /// Works with the lease that the server grants, where that differs from `--ttl`.
    fn accept_ttl(&mut self, line: &ConnectionState) {
        let Some(granted) = line.ttl.filter(|granted| ms(*granted) != self.terms.ask.ttl_ms) else { return };
        let [asked, shown] = [self.ttl(), granted].map(|ttl| ttl.as_secs_f64());
        let store = &self.terms.store;
        let warning = format!("{store} grants a lease of {shown}s, not {asked}s; give --ttl {shown}s to silence this");
        self.news.push(ClaimEvent::Warning(warning));
        self.terms.ask.ttl_ms = ms(granted);
    }

    pub(super) fn granted(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        line: &ConnectionState,
        number: u64,
        left_ms: u64,
    ) {
        // A lease that began while the claim waited is renewed that much sooner.
        let leased = sent.before(self.ttl().saturating_sub(Duration::from_millis(left_ms)));
        // The reply took so long that the first renewal is due: ask again for a fresh lease.
        if now.since(leased) >= timing::renew_every(self.ttl()) {
            self.may_be_queued = true;
            self.late += 1;
            if self.late == MOST_LATE {
                let name = &self.terms.store;
                let took = now.since(sent).as_millis();
                let last =
                    StoreError::Unavailable(format!("{name} takes {took} ms to answer, too long for this --ttl"));
                self.leave(AcquireFailure::Silent { after: now.since(self.began), last }, now);
            }
            return;
        }
        self.news.push(ClaimEvent::Granted { number, sent, left: Duration::from_millis(left_ms), ttl: self.ttl() });
        self.phase = Phase::Holding { number };
        self.token = Some(number);
        self.pace = RenewalSchedule::new(self.ttl(), leased);
        self.round_trips = vec![line.round_trip];
        self.check_clock(line);
        self.not_before = self.pace.due().min(now + timing::LISTEN_AFTER);
    }

    /// Records the holders. The reply to an ask does not describe a foreign holder, and its position may count dead
    /// waiters behind a live one. Both take a look.
    pub(super) fn note_holders(
        &mut self,
        now: BootInstant,
        line: &ConnectionState,
        count: usize,
        holders: Vec<Entry>,
        then: Then,
    ) {
        // The owner has restored the claim that could not be adopted, and is waiting for this run.
        if holders.iter().any(|held| held.process && Some(held.id) == self.missed) {
            return self.leave(AcquireFailure::Lost(Loss::Gone, None), now);
        }
        if !holders.is_empty() && (count <= holders.len() || !mem::take(&mut self.lists_holders)) {
            let more = count.saturating_sub(holders.len());
            self.held = KeyStatus { holders, more, ..KeyStatus::default() };
            self.looked = None;
            if !self.exceeds_max_queue(&then) {
                return self.proceed(now, line, then);
            }
        }
        let left = self.held.foreign.as_ref().and_then(|foreign| foreign.left).unwrap_or(LOOK_AGAIN);
        if self.looked.is_some_and(|looked| now.since(looked) < left.min(LOOK_AGAIN)) {
            return self.proceed(now, line, then);
        }
        self.phase = Phase::LookingAtHolders { began: now, then };
    }

    /// A failed look only makes the message less specific.
    pub(super) fn looked(&mut self, now: BootInstant, line: &ConnectionState, reply: StoreResult<Response>) {
        let Phase::LookingAtHolders { began, mut then } = mem::replace(&mut self.phase, Phase::Asking) else { return };
        let is_recount = self.exceeds_max_queue(&then);
        if let Ok(Response::Look(look)) = reply {
            if is_recount && let Then::Wait { position, .. } = &mut then {
                // A claim that is missing has been granted meanwhile.
                let ahead = look.queue.iter().position(|waiter| waiter.id == self.id());
                *position = ahead.map_or(1, |ahead| ahead + look.foreign_queue.len() + 1).min(*position);
            }
            self.held = look;
        } else if !is_recount {
            self.held = KeyStatus::default();
        }
        self.looked = Some(began);
        self.proceed(now, line, then);
    }

    fn exceeds_max_queue(&self, then: &Then) -> bool {
        matches!((then, self.max_queue), (Then::Wait { position, .. }, Some(most)) if position.saturating_sub(1) > most)
    }

    pub(super) fn proceed(&mut self, now: BootInstant, line: &ConnectionState, then: Then) {
        match then {
            Then::Wait { position, .. } if self.exceeds_max_queue(&then) => {
                self.leave(
                    AcquireFailure::QueueFull { held: Box::new(self.held.at(line.now_ms)), waiting: position - 1 },
                    now,
                );
            }
            Then::Wait { position, until } => {
                self.max_queue = None;
                self.news.push(ClaimEvent::Waiting { position, held: Box::new(self.held.at(line.now_ms)) });
                self.listen = Some(until);
            }
            Then::Leave => self.leave(self.busy(None, line), now),
        }
    }

    pub(super) fn not_answered(&mut self, sent: BootInstant, now: BootInstant, error: StoreError) {
        // A cancelled request may have reached the store, and the order behind the cancel may be for another claim.
        self.may_be_queued |=
            matches!(error, StoreError::Cancelled | StoreError::NotReplicated(_) | StoreError::Indeterminate(_));
        if error.is_transient() {
            self.back_off(sent, now, error);
        } else if error != StoreError::Cancelled {
            self.leave(AcquireFailure::Failed(error), now);
        }
    }

    pub(super) fn back_off(&mut self, sent: BootInstant, now: BootInstant, error: StoreError) {
        // A quick failure says nothing about how slow the store is.
        if now.since(sent) >= self.first_try_limit {
            self.first_try_limit = timing::backoff(self.first_try_limit, timing::LONGEST_WAITERS_TRY);
        }
        let since = self.failing_since();
        let until = self.silent_at();
        // A sit-out ends only with the wait, which may have no end to show.
        let shown = if self.sit_out_since.is_some() { self.until().unwrap_or(now) } else { until };
        self.news.push(ClaimEvent::Silent { error: error.to_string(), since, until: shown });
        self.last = error;
        let next = (sent + self.pause).min(until);
        self.not_before = self.until().filter(|_| self.terms.ask.wait).map_or(next, |end| next.min(end));
        self.pause = timing::backoff(self.pause, timing::waiter_try_limit(None, true));
    }

    /// The end of a wait sends the `drop`: a frozen store must not run the ask later and leave a ghost.
    pub(super) fn leave(&mut self, end: AcquireFailure, now: BootInstant) {
        if !self.may_be_queued || self.adoption.is_some() {
            return self.end(end);
        }
        // A store that has timed out still gets the drop, but rlock does not wait for the reply.
        let limit = if matches!(end, AcquireFailure::Silent { .. }) { Duration::ZERO } else { timing::LAST_WORD };
        self.listen = None;
        self.not_before = now;
        self.phase = Phase::Leaving { end, by: now + limit, is_repeated: false };
    }

    /// If the drop after `--wait` goes unanswered, the result is not *busy*: the key may be free by now.
    pub(super) fn dropped(&mut self, now: BootInstant, error: Option<StoreError>) {
        let Phase::Leaving { end, .. } = mem::replace(&mut self.phase, Phase::Over) else { return };
        let silence = now.since(self.answered);
        self.end(match (end, error) {
            (AcquireFailure::Busy { waited: Some(_), .. }, Some(error @ StoreError::Config(_))) => {
                AcquireFailure::Failed(error)
            }
            (AcquireFailure::Busy { waited: Some(_), .. }, Some(last)) => {
                AcquireFailure::Silent { after: silence, last }
            }
            (AcquireFailure::Silent { after, last }, Some(_)) => {
                AcquireFailure::Silent { after: after.max(silence), last }
            }
            (end, _) => end,
        });
    }

    pub(super) fn end(&mut self, end: AcquireFailure) {
        self.news.push(ClaimEvent::NotObtained(end));
        self.phase = Phase::Over;
    }
}
