//! The schedule of acquire requests and their retries, within `--wait` and `--store-timeout`.
//!
//! Each try gets twice the time that the previous try took, from 0.6 to 3 s. A waiter that was queued and then finds
//! the server at its connection limit keeps trying for its `--wait`, though it may lose its place.

use std::mem;
use std::time::Duration;

use super::ClaimConfig;
use crate::clock::BootInstant;
use crate::lock::message::{AcquireFailure, ClaimEvent};
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::{ConnectionState, Pace, Recovery, StoreError};
use crate::timing;

/// The number of grants in a row that arrive too late to be used, after which the claim gives up. A stall of this host
/// explains one or two; more mean a slow network.
const MOST_LATE_GRANTS: u32 = 5;

/// Decides when one claim sends its next acquire request, and when it times out.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct AcquireSchedule {
    /// Whether the claim queues for a busy key. Copied from [`ClaimConfig`], like the two timeouts below.
    may_wait: bool,
    wait: Option<Duration>,
    store_timeout: Duration,
    began: BootInstant,
    /// When the store last responded to an acquire request; the start of the wait if it never did.
    responded_at: BootInstant,
    /// When listening ends and the next acquire request is due.
    listen_until: Option<BootInstant>,
    backoff: Duration,
    /// The timeout for the next try: twice the duration of the last try, answered or not. A store still processes
    /// abandoned requests, so many waiters that retry faster than it replies would get no reply at all.
    next_limit: Duration,
    /// The timeout of the next `--once` query before acquiring. It doubles with each query, so that a slow store can
    /// reply in time.
    query_limit: Duration,
    /// Whether the store has ever reported that the key is held.
    was_busy: bool,
    /// Whether the claim has only rested since the store's last reply.
    is_resting: bool,
    /// Whether the store deferred the last request for its recovery grace, during which `--wait` does not expire.
    is_in_grace: bool,
    /// When acquire requests began to fail because restarted servers of a quorum may not vote yet.
    sit_out_since: Option<BootInstant>,
    /// When the store last deferred the claim because it was at its connection limit or in a long recovery grace.
    /// Neither counts as an outage. While a waiter rests without a connection, this is the end of that rest.
    deferred_at: BootInstant,
    pace: Option<Pace>,
    /// How many grants arrived too late to be used.
    late_grants: u32,
    last_error: StoreError,
    /// The error for the last grant that came too late. It is reported in preference to a later try's timeout.
    too_slow: Option<StoreError>,
}

impl AcquireSchedule {
    pub(super) fn new(config: &ClaimConfig, began: BootInstant) -> Self {
        Self {
            may_wait: config.request.wait,
            wait: config.wait,
            store_timeout: config.store_timeout,
            began,
            responded_at: began,
            listen_until: None,
            backoff: timing::FIRST_PAUSE,
            next_limit: Duration::ZERO,
            query_limit: timing::waiter_try_limit(None, false),
            was_busy: false,
            is_resting: false,
            is_in_grace: false,
            sit_out_since: None,
            deferred_at: began,
            pace: None,
            late_grants: 0,
            last_error: Indeterminate.error(format!("{} did not answer", config.store)),
            too_slow: None,
        }
    }

    /// `instant`, or the end of the wait if that is earlier.
    fn within_wait(&self, instant: BootInstant) -> BootInstant {
        self.wait_ends_at().map_or(instant, |wait_end| instant.min(wait_end))
    }

    /// When `--wait` expires; `None` without a limit or during a recovery grace.
    fn wait_ends_at(&self) -> Option<BootInstant> {
        if self.is_in_grace { None } else { self.wait.map(|wait| self.began + wait) }
    }

    /// Lets the claim wait for at least `more` from `now`, even if it was not to wait at all.
    pub(super) fn wait_at_least(&mut self, now: BootInstant, more: Duration) {
        self.may_wait = true;
        self.wait = self.wait.map(|wait| wait.max(self.waited(now) + more));
    }

    /// When acquire requests began to fail, as shown in messages.
    fn failing_since(&self) -> BootInstant {
        self.sit_out_since.unwrap_or(self.responded_at)
    }

    /// When `--store-timeout` expires.
    pub(super) fn store_timeout_at(&self) -> BootInstant {
        self.responded_at.max(self.deferred_at) + self.store_timeout
    }

    /// When the claim stops waiting for a store that is silent.
    pub(super) fn gives_up_at(&self) -> BootInstant {
        if self.may_wait { self.within_wait(self.store_timeout_at()) } else { self.store_timeout_at() }
    }

    /// How long the claim has waited by `now`.
    pub(super) fn waited(&self, now: BootInstant) -> Duration {
        now.since(self.began)
    }

    pub(super) fn responded_at(&self) -> BootInstant {
        self.responded_at
    }

    /// Restarts `--store-timeout` at `now`, after a reply or before the first request.
    pub(super) fn reset_store_timeout(&mut self, now: BootInstant) {
        self.responded_at = now;
    }

    pub(super) fn listen_until(&self) -> Option<BootInstant> {
        self.listen_until
    }

    pub(super) fn listen(&mut self, until: BootInstant) {
        self.listen_until = Some(until);
    }

    pub(super) fn stop_listening(&mut self) {
        self.listen_until = None;
    }

    /// Suspends `--wait` during a recovery grace, and a waiter's `--store-timeout` while restarted servers of a quorum
    /// do not count towards its majority yet.
    pub(super) fn note_recovery(&mut self, recovery: Option<Recovery>, now: BootInstant) {
        self.is_in_grace = recovery == Some(Recovery::Grace);
        if recovery == Some(Recovery::SitOut) && self.may_wait {
            self.sit_out_since.get_or_insert(self.responded_at);
            self.responded_at = now;
        }
    }

    /// Stores a reply's hint about when to send the next request. Restarts `--store-timeout` if a claim that has queued
    /// finds the store at its connection limit, or if the store is in a grace longer than `--recovery-grace`.
    pub(super) fn note_pace(&mut self, pace: Option<Pace>, now: BootInstant) {
        self.pace = pace;
        if self.waits_for_room() || pace == Some(Pace::LongGrace) {
            self.deferred_at = now;
        }
    }

    fn waits_for_room(&self) -> bool {
        self.was_busy && self.pace == Some(Pace::Full)
    }

    pub(super) fn end_sit_out(&mut self) {
        self.sit_out_since = None;
    }

    /// Ends the rest after a reply. If it has outlasted `--store-timeout` although the store has not `failed`, this run
    /// was asleep or stopped, and the timeout begins anew.
    pub(super) fn end_rest(&mut self, now: BootInstant, failed: bool) {
        self.deferred_at = self.deferred_at.min(now);
        if mem::take(&mut self.is_resting) && !failed && now >= self.store_timeout_at() {
            self.deferred_at = now;
        }
    }

    /// Returns the failure if `--wait` or `--store-timeout` has expired. A claim that does not wait has only the
    /// latter.
    pub(super) fn timed_out(
        &self,
        now: BootInstant,
        has_requested: bool,
        busy: impl FnOnce(Option<Duration>) -> AcquireFailure,
    ) -> Option<AcquireFailure> {
        let last = self.too_slow.as_ref().unwrap_or(&self.last_error);
        let silent = || AcquireFailure::Silent { after: now.since(self.failing_since()), last: last.clone() };
        if now >= self.store_timeout_at() {
            return Some(silent());
        }
        // Each of a run's later claims sends one request even if `--wait` has run out before its turn.
        if !self.may_wait || !has_requested || now < self.wait_ends_at()? {
            return None;
        }
        // Report the key as busy only if the store has said so.
        Some(if self.was_busy { busy(self.wait) } else { silent() })
    }

    pub(super) fn try_deadline(
        &self,
        now: BootInstant,
        connection: &ConnectionState,
        may_be_queued: bool,
    ) -> BootInstant {
        let least = timing::waiter_try_limit(connection.round_trip, connection.is_up);
        // Leave time for a retry before the claim's place in the queue expires, in case this try is lost.
        let last_try = (self.responded_at + timing::HEARTBEAT).before(least);
        let longer = if now < last_try { self.next_limit.min(last_try.since(now)) } else { self.next_limit };
        let deadline = (now + least.max(longer)).min(self.store_timeout_at());
        // The first try gets its full time however short the wait, so that a slow store can name the holder.
        if self.may_wait && may_be_queued { self.within_wait(deadline) } else { deadline }
    }

    /// Returns the timeout for a `--once` query before acquiring, and doubles it for the next query.
    pub(super) fn begin_query(&mut self) -> Duration {
        let limit = self.query_limit;
        self.query_limit = timing::backoff(limit, timing::LONGEST_WAITERS_TRY);
        limit
    }

    /// Derives the next try's timeout from how long the last try `took`, answered or not.
    pub(super) fn note_try(&mut self, took: Duration) {
        self.next_limit = timing::backoff(took, timing::LONGEST_WAITERS_TRY);
    }

    /// Notes that the claim is queued, and returns when to repeat the request. `rest` is the store's usual time between
    /// repeats.
    pub(super) fn queued(&mut self, now: BootInstant, rest: Duration) -> BootInstant {
        self.responded_at = now;
        self.was_busy = true;
        self.is_resting = true;
        self.too_slow = None;
        self.backoff = timing::FIRST_PAUSE;
        let rest = if self.pace == Some(Pace::Absent) {
            // Nothing wakes this waiter, so it asks once more just before `--wait` ends. It may have the key by then.
            let last = self.wait_ends_at().map(|end| end.before(timing::REFRESH)).filter(|last| *last > now);
            let rest = last.map_or(rest, |last| rest.min(last.since(now)));
            self.deferred_at = now + rest;
            rest
        } else {
            // Repeat the request early enough for the store to answer within `--store-timeout`.
            rest.min(self.store_timeout_at().since(now) / 2)
        };
        // Add 1 ms because the store counts whole milliseconds. Otherwise the request could arrive just before the
        // holder's lease expires.
        self.within_wait(now + rest + Duration::from_millis(1))
    }

    /// Whether the claim has had no reply for so long that the store may have forgotten its arrival.
    pub(super) fn may_be_forgotten(&self, now: BootInstant) -> bool {
        self.was_busy && now.since(self.responded_at) > timing::TOMBSTONE
    }

    /// Counts a grant that arrived too late to be used, and returns whether to give up.
    pub(super) fn count_late_grant(&mut self, why: StoreError) -> bool {
        self.too_slow = Some(why);
        self.late_grants += 1;
        self.late_grants == MOST_LATE_GRANTS
    }

    /// Handles a transient error. Returns the event that reports it, and when the next try is due.
    pub(super) fn back_off(
        &mut self,
        sent: BootInstant,
        now: BootInstant,
        error: StoreError,
    ) -> (ClaimEvent, BootInstant) {
        let since = self.failing_since();
        let until = self.store_timeout_at();
        // Waiting for restarted or full servers is limited at most by `--wait`, which may have no deadline to show.
        let is_wait = self.sit_out_since.is_some() || self.waits_for_room() || self.pace == Some(Pace::LongGrace);
        let shown = if is_wait { self.wait_ends_at().unwrap_or(now) } else { until };
        let silent = ClaimEvent::Silent { error: error.to_string(), since, until: shown };
        self.last_error = error;
        // Retry a server at its connection limit no more often than a queued waiter repeats its request.
        let pause = if self.waits_for_room() { timing::REFRESH.min(self.store_timeout / 2) } else { self.backoff };
        let next = (sent + pause).min(until);
        let not_before = if self.may_wait { self.within_wait(next) } else { next };
        self.backoff = timing::backoff(self.backoff, timing::waiter_try_limit(None, true));
        (silent, not_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{AcquireRequest, ClaimId, Limit};

    const MS: fn(u64) -> Duration = Duration::from_millis;

    /// Returns the schedule of a waiter that was queued at `now` and has seen no slow reply.
    fn waiter(now: BootInstant) -> AcquireSchedule {
        let id = ClaimId::from_bits(1);
        let request = AcquireRequest {
            id,
            limit: Limit::of(1),
            ttl_ms: 30_000,
            process: true,
            wait: true,
            metadata: String::new(),
        };
        let config = ClaimConfig { request, wait: None, store_timeout: MS(600_000), store: "the store".into() };
        let mut schedule = AcquireSchedule::new(&config, now);
        schedule.queued(now, timing::REFRESH);
        schedule
    }

    fn try_deadline(schedule: &AcquireSchedule, now: BootInstant) -> BootInstant {
        let quick = ConnectionState { round_trip: Some(MS(1)), is_up: true, clock: None, now_ms: 0, ttl: None };
        schedule.try_deadline(now, &quick, true)
    }

    #[test]
    fn a_crowd_keeps_its_places_at_a_store_that_cannot_keep_up_with_its_refreshes() {
        let began = BootInstant::at(MS(0));
        let mut waiters: Vec<_> = (0..200).map(|at| (began + MS(at * 5), waiter(began))).collect();
        let mut idle_at = began;
        while idle_at < began + MS(120_000) {
            let (due, schedule) = waiters.iter_mut().min_by_key(|(due, _)| *due).unwrap();
            assert!(due.since(schedule.responded_at()) < timing::HEARTBEAT, "at {:?}", due.since(began));
            idle_at = idle_at.max(*due) + MS(8);
            let deadline = try_deadline(schedule, *due);
            schedule.note_try(idle_at.min(deadline).since(*due));
            *due = if idle_at <= deadline { schedule.queued(idle_at, timing::REFRESH) } else { deadline };
        }
    }

    #[test]
    fn an_absence_is_not_shortened_by_the_store_timeout_which_begins_at_its_end() {
        let began = BootInstant::at(MS(0));
        let mut schedule = AcquireSchedule { store_timeout: MS(30_000), ..waiter(began) };
        assert_eq!(schedule.queued(began, MS(45_000)), began + MS(15_001));
        schedule.note_pace(Some(Pace::Absent), began);
        assert_eq!(schedule.queued(began, MS(45_000)), began + MS(45_001));
        assert_eq!(schedule.store_timeout_at(), began + MS(75_000));
        schedule.end_rest(began + MS(1000), true);
        assert_eq!(schedule.store_timeout_at(), began + MS(31_000));
    }

    #[test]
    fn however_tries_are_lost_one_begins_just_before_the_place_expires() {
        for rest_ms in (0..=6500).step_by(100) {
            let began = BootInstant::at(MS(0));
            let mut schedule = waiter(began);
            let mut sent = began + MS(rest_ms);
            while try_deadline(&schedule, sent) < began + timing::HEARTBEAT {
                let deadline = try_deadline(&schedule, sent);
                schedule.note_try(deadline.since(sent));
                sent = deadline;
            }
            assert!(sent.since(began) + MS(600) >= timing::HEARTBEAT, "after a rest of {rest_ms} ms");
        }
    }
}
