//! Decides whether a run has anything to do, before its lock and again under it, and records its success. No clock, no
//! I/O.
//!
//! The worker sends one query at a time, between its renewals. Each is retried within `--store-timeout`, and a success
//! while the lease lasts. The main thread owns that deadline as it does every other.

use std::time::Duration;

use crate::clock::BootInstant;
use crate::lock::claimant::PrecheckResult;
use crate::lock::query::{Answer, Query};
use crate::once::JobRecord;
use crate::once::ambiguity::Ambiguity;
use crate::once::attempt::{Attempt, Request, Step};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// A check ends after this many times `--store-timeout`, even if every query has an answer.
const MOST_TIMEOUTS: u32 = 4;

/// What is due. A `usize` is the index of a key.
#[derive(Debug)]
pub(super) enum AdmissionAction {
    /// [`Admission::on_answer`] follows.
    Send(usize, Query),
    /// Request the lock.
    Clear(PrecheckResult),
    /// Start the command, as this attempt.
    Admit(Option<u32>),
    /// The ID is done, or has no attempts left.
    Refuse(usize, JobRecord),
    /// The record is that of a higher build.
    GiveWay(usize, String),
    /// The run begins to wait for this attempt, which has adopted the same claim.
    Await(usize, JobRecord),
    /// That wait has run out.
    Busy(usize, JobRecord),
    /// The store has not said whether the command may start, after this long.
    Undecided(StoreError, Duration),
    Recorded,
    /// The store has refused the success, because another attempt has begun.
    Overtaken,
    /// The store has not confirmed the success.
    Unconfirmed(StoreError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    BeforeLock,
    UnderLock,
    Recording,
    /// The run waits for its lock, its command runs, or it is ending.
    Idle,
}

/// What a run's options ask for.
pub(super) struct WaitLimits {
    /// With `--once`.
    pub(super) attempt: Option<Attempt>,
    pub(super) supersedes: bool,
    /// With `--supersede=N`: the run's record, once for each key.
    pub(super) announcements: Vec<String>,
    /// When the wait for the lock began, and how long it may last.
    pub(super) wait: (BootInstant, Option<Duration>),
    pub(super) store: String,
    pub(super) store_timeout: Duration,
}

pub(super) struct Admission {
    terms: WaitLimits,
    phase: Phase,
    /// How many keys have accepted the build, and the higher one that the next has.
    announced: usize,
    successor: Option<String>,
    has_awaited: bool,
    /// When the phase began, and when it fails.
    began: BootInstant,
    deadline: BootInstant,
    /// The query that is under way.
    sent: Option<(usize, Query)>,
    not_before: BootInstant,
    pause: Duration,
    /// When the lease is due for renewal, and the time between two renewals.
    renewal: Option<(BootInstant, Duration)>,
    last_error: StoreError,
}

impl Admission {
    /// Begins a check `at` this time.
    pub(super) fn new(terms: WaitLimits, phase: Phase, at: BootInstant) -> Self {
        Self {
            phase,
            announced: 0,
            successor: None,
            has_awaited: false,
            began: at,
            deadline: at + terms.store_timeout,
            sent: None,
            not_before: at,
            pause: timing::FIRST_PAUSE,
            renewal: None,
            last_error: StoreError::Indeterminate(format!("{} did not answer", terms.store)),
            terms,
        }
    }

    /// Begins to record the success. Returns false if there is no ID, or if that is up to an enclosing run.
    pub(super) fn begin_recording(&mut self, now: BootInstant, deadline: BootInstant) -> bool {
        if self.terms.attempt.as_ref().and_then(Attempt::success).is_none() {
            return false;
        }
        self.phase = Phase::Recording;
        self.began = now;
        self.deadline = deadline;
        self.not_before = now;
        self.pause = timing::FIRST_PAUSE;
        true
    }

    /// See [`Attempt::ambiguities`].
    pub(super) fn ambiguities(&self, refused: Option<&JobRecord>) -> Vec<Ambiguity> {
        self.terms.attempt.as_ref().map(|attempt| attempt.ambiguities(refused)).unwrap_or_default()
    }

    /// Takes a grant or a renewal for `ttl`, whose request was `sent` then.
    pub(super) fn on_lease(&mut self, sent: BootInstant, ttl: Duration, now: BootInstant) {
        if self.phase == Phase::UnderLock {
            let interval = timing::renew_every(ttl);
            self.renewal = Some((sent + interval, interval));
            self.not_before = self.not_before.min(now);
        }
    }

    /// Brings the deadline forward.
    pub(super) fn hurry(&mut self, deadline: BootInstant) {
        self.deadline = self.deadline.min(deadline);
    }

    /// The run is ending for another reason.
    pub(super) fn abandon(&mut self) {
        self.phase = Phase::Idle;
    }

    /// When [`Self::next`] is due, if no answer arrives.
    pub(super) fn wake_at(&self) -> Option<BootInstant> {
        let at = if self.sent.is_some() { self.deadline } else { self.not_before.min(self.deadline) };
        (self.phase != Phase::Idle).then_some(at)
    }

    /// Takes the answer to a query. If that will be retried, returns the error, and since and until when.
    pub(super) fn on_answer(
        &mut self,
        answer: StoreResult<Answer>,
        now: BootInstant,
    ) -> Option<(String, BootInstant, BootInstant)> {
        let (index, query) = self.sent.take().filter(|_| self.phase != Phase::Idle)?;
        if self.phase != Phase::Recording && answer.is_ok() {
            self.plan_after_answer(now);
        }
        match (query, answer, &mut self.terms.attempt) {
            (Query::Once(request), Err(_), Some(attempt)) if request.is_about_mark() => attempt.forgo_marks(),
            (_, Err(error), _) if error != StoreError::Cancelled => return self.on_error(error, now),
            (_, Ok(Answer::Successor(None)), _) => self.announced += 1,
            (_, Ok(Answer::Successor(successor)), _) => self.successor = successor,
            (Query::Once(Request::Read(id)), Ok(Answer::Record(record)), Some(attempt)) => {
                attempt.on_record(index, id, record);
            }
            (Query::Once(Request::Offer(offer)), Ok(Answer::Record(record)), Some(attempt)) => {
                attempt.on_record(index, offer.record.id, record);
            }
            (_, Ok(Answer::Records(records)), Some(attempt)) => attempt.on_list(records),
            (Query::Once(Request::Probe(record)), Ok(Answer::Presence(presence)), Some(attempt)) => {
                attempt.on_presence(record.claim, presence);
            }
            _ => {}
        }
        None
    }

    /// A query interrupts a renewal. On a slow store a series of them would use up the lease, and the command would be
    /// stopped as soon as it has started. So a renewal that is due comes first.
    fn plan_after_answer(&mut self, now: BootInstant) {
        let renewal = self.renewal.filter(|(due, _)| now >= *due);
        let latest = self.began + self.terms.store_timeout * MOST_TIMEOUTS;
        self.not_before = renewal.map_or(now, |(_, interval)| now + interval).min(latest);
        self.deadline = (self.not_before + self.terms.store_timeout).min(latest);
    }

    /// Takes the reason why the query has no answer yet. Returns as [`Self::on_answer`] does.
    pub(super) fn on_overdue(&mut self, error: StoreError) -> Option<(String, BootInstant, BootInstant)> {
        self.sent.as_ref().filter(|_| self.phase != Phase::Idle)?;
        self.last_error = error;
        Some(self.note_silence())
    }

    fn on_error(&mut self, error: StoreError, now: BootInstant) -> Option<(String, BootInstant, BootInstant)> {
        // Before the command, failing costs nothing. After it, even a refused login may be a password rotation.
        let is_final = self.phase != Phase::Recording && !error.is_transient();
        // No outage explains a missing right, so that is not worth a whole lease.
        if matches!(error, StoreError::Refused(_) | StoreError::Config(_) | StoreError::ProcessLimit(_)) {
            self.hurry(self.began + self.terms.store_timeout);
        }
        self.last_error = error;
        if is_final {
            self.deadline = now;
            return None;
        }
        self.not_before = now + self.pause;
        self.pause = timing::backoff(self.pause, timing::LONGEST_BACKOFF);
        Some(self.note_silence())
    }

    fn note_silence(&mut self) -> (String, BootInstant, BootInstant) {
        // As for an acquire request, only `--store-timeout` applies to a run that does not wait, or whose store
        // answers but has yet to be confirmed.
        let (began, wait) = self.terms.wait;
        let wait = wait.filter(|_| !self.last_error.is_unconfirmed());
        if let Some(wait) = wait.filter(|wait| self.phase == Phase::BeforeLock && !wait.is_zero()) {
            self.hurry(began + wait);
        }
        (self.last_error.to_string(), self.began, self.deadline)
    }

    /// What is due at `now`.
    pub(super) fn next(&mut self, now: BootInstant) -> Option<AdmissionAction> {
        let last = match self.decide()? {
            AdmissionAction::Send(..) if now >= self.deadline => match self.phase {
                Phase::Recording => AdmissionAction::Unconfirmed(self.last_error.clone()),
                _ => AdmissionAction::Undecided(self.last_error.clone(), now.since(self.began)),
            },
            AdmissionAction::Send(..) if self.sent.is_some() || now < self.not_before => return None,
            AdmissionAction::Admit(_) if now < self.not_before => return None,
            AdmissionAction::Send(index, query) => {
                self.sent = Some((index, query.clone()));
                return Some(AdmissionAction::Send(index, query));
            }
            AdmissionAction::Await(index, record) if self.is_wait_over(now) => AdmissionAction::Busy(index, record),
            awaiting @ AdmissionAction::Await(..) => {
                let is_first = !self.has_awaited;
                self.start_over(now + timing::LINGER);
                return is_first.then_some(awaiting);
            }
            last => last,
        };
        self.phase = Phase::Idle;
        Some(last)
    }

    fn is_wait_over(&self, now: BootInstant) -> bool {
        let (began, wait) = self.terms.wait;
        wait.is_some_and(|wait| now >= began + wait)
    }

    /// While another attempt runs, the store's time does not, and a higher build may start.
    fn start_over(&mut self, at: BootInstant) {
        self.terms.attempt.iter_mut().for_each(Attempt::resume);
        self.has_awaited = true;
        self.announced = 0;
        self.began = at;
        self.not_before = at;
        self.deadline = at + self.terms.store_timeout;
    }

    fn decide(&self) -> Option<AdmissionAction> {
        let attempt = self.terms.attempt.as_ref();
        let is_locked = self.phase == Phase::UnderLock;
        let step = match self.phase {
            Phase::Idle => return None,
            Phase::BeforeLock => attempt?.before_lock(self.terms.supersedes),
            Phase::UnderLock => attempt.map_or(Step::Proceed, Attempt::under_lock),
            Phase::Recording => match attempt?.success() {
                Some((index, offer)) => Step::Ask(index, Request::Offer(offer)),
                None if attempt?.is_overtaken() => return Some(AdmissionAction::Overtaken),
                None => return Some(AdmissionAction::Recorded),
            },
        };
        // A run that is done raises no build, and one that gives way uses no attempt.
        let is_start = matches!(&step, Step::Ask(_, Request::Offer(offer)) if !offer.done);
        let has_work = is_locked && (is_start || step == Step::Proceed);
        if let Some(record) = self.terms.announcements.get(self.announced).filter(|_| has_work) {
            return Some(match self.successor.clone() {
                Some(successor) => AdmissionAction::GiveWay(self.announced, successor),
                None => AdmissionAction::Send(self.announced, Query::Announce(record.clone())),
            });
        }
        Some(match step {
            Step::Ask(index, request) => AdmissionAction::Send(index, Query::Once(request)),
            Step::Refuse(index, record) => AdmissionAction::Refuse(index, record),
            Step::Proceed if is_locked => AdmissionAction::Admit(attempt.and_then(Attempt::number)),
            Step::Proceed => AdmissionAction::Clear(PrecheckResult::Acquire),
            Step::Await(index, record) if is_locked => AdmissionAction::Await(index, record),
            Step::Await(..) => AdmissionAction::Clear(PrecheckResult::WaitInTurn),
        })
    }
}
