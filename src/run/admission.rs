//! The checks of `--once` and `--supersede=N`, as a state machine without a clock or I/O. It decides whether the
//! command should run, before the lock and again under it, and afterwards records the success.
//!
//! The worker sends one query at a time, between its renewals. A query is retried for `--store-timeout`, counted from
//! the last reply, and the write of a success while the lease lasts. The main thread enforces these deadlines.

use std::time::Duration;

use crate::clock::BootInstant;
use crate::job::History;
use crate::job::once::OnceRecord;
use crate::job::once::ambiguity::Ambiguity;
use crate::job::once::attempt::{Attempt, Objection, OnceRequest, Step};
use crate::lock::claimant::PrecheckResult;
use crate::lock::query::{Answer, Query};
use crate::report::job::RECENT_ENTRIES;
use crate::store::StoreErrorKind::{Cancelled, Config, Indeterminate, ProcessLimit, Refused};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// The total time limit of one `--once` or `--supersede=N` check, as a multiple of `--store-timeout`. It applies even
/// if every query gets a reply.
const MOST_TIMEOUTS: u32 = 4;

/// What the event loop must do next for `--once` or `--supersede=N`. Each `usize` is an index into the run's keys.
#[derive(Debug)]
pub(super) enum AdmissionAction {
    /// Send this query to the store, and pass the reply to [`Admission::on_answer`].
    Send(usize, Query),
    /// Request the lock: the `--once` check that precedes it has found no reason to skip the run.
    Clear(PrecheckResult),
    /// Start the command. The field is the attempt's number under `--once`.
    Admit(Option<u32>),
    /// Skip the run: this record shows that its `--once` ID is done, or has no attempts left.
    Refuse(usize, OnceRecord),
    /// Fail without starting the command.
    Object(usize, Objection),
    /// Skip the run: a higher build has superseded it. The string is that build's claim metadata.
    GiveWay(usize, String),
    /// Start waiting for the result of another attempt, which runs under the same adopted claim.
    Await(usize, OnceRecord),
    /// Give up: `--wait` has expired while another attempt is still running.
    Busy(usize, OnceRecord),
    /// The `--once` or `--supersede=N` check failed or timed out. The fields are the store's last error and the time
    /// spent.
    Undecided(StoreError, Duration),
    Recorded,
    /// The store has refused the success, because another attempt has begun.
    Overtaken,
    /// The store has not confirmed that it recorded the `--once` ID as done.
    Unconfirmed(StoreError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AdmissionPhase {
    BeforeLock,
    UnderLock,
    Recording,
    /// No query is needed: the run is waiting for its lock, running its command, or ending.
    Idle,
}

/// The options of a run that the checks of `--once` and `--supersede=N` need.
pub(super) struct AdmissionConfig {
    /// The state machine of `--once`; `None` without that option.
    pub(super) attempt: Option<Attempt>,
    pub(super) supersedes: bool,
    /// The claim metadata that announces the build of `--supersede=N`, once per key. Empty without a build number.
    pub(super) announcements: Vec<String>,
    /// For how many of the keys to read the log just before the start. The command starts even if that fails.
    pub(super) logs_to_read: usize,
    /// When the wait for the lock began, and how long it may last.
    pub(super) wait: (BootInstant, Option<Duration>),
    pub(super) store: String,
    pub(super) store_timeout: Duration,
}

pub(super) struct Admission {
    config: AdmissionConfig,
    phase: AdmissionPhase,
    /// How many keys have accepted the run's build number so far.
    announced: usize,
    /// The claim metadata of a higher build that has superseded this run.
    successor: Option<String>,
    logs: Vec<History>,
    has_awaited: bool,
    /// When the current `--once` or `--supersede=N` check, or the recording of a success, began.
    began: BootInstant,
    /// When the current `--once` or `--supersede=N` check, or the recording of a success, times out.
    deadline: BootInstant,
    /// The query in flight, with the index of its key.
    sent: Option<(usize, Query)>,
    not_before: BootInstant,
    pause: Duration,
    /// When the lease is due for renewal, and the time between two renewals.
    renewal: Option<(BootInstant, Duration)>,
    last_error: StoreError,
}

impl Admission {
    /// Creates the state machine that checks `--once` and `--supersede=N`. It begins `phase` at the instant `at`.
    pub(super) fn new(config: AdmissionConfig, phase: AdmissionPhase, at: BootInstant) -> Self {
        Self {
            phase,
            announced: 0,
            successor: None,
            logs: Vec::new(),
            has_awaited: false,
            began: at,
            deadline: at + config.store_timeout,
            sent: None,
            not_before: at,
            pause: timing::FIRST_PAUSE,
            renewal: None,
            last_error: Indeterminate.error(format!("{} did not answer", config.store)),
            config,
        }
    }

    /// Starts recording the success. Returns false if the run has no `--once` ID, or an enclosing run records it.
    pub(super) fn begin_recording(&mut self, now: BootInstant, deadline: BootInstant) -> bool {
        if self.config.attempt.as_ref().and_then(Attempt::success).is_none() {
            return false;
        }
        self.phase = AdmissionPhase::Recording;
        self.began = now;
        self.deadline = deadline;
        self.not_before = now;
        self.pause = timing::FIRST_PAUSE;
        true
    }

    /// Returns the reasons why the decision to run or skip may be wrong. See [`Attempt::ambiguities`].
    pub(super) fn ambiguities(&self, refused: Option<&OnceRecord>) -> Vec<Ambiguity> {
        self.config.attempt.as_ref().map(|attempt| attempt.ambiguities(refused)).unwrap_or_default()
    }

    /// Returns the logs that were read, in the order of the run's keys.
    pub(super) fn take_logs(&mut self) -> Vec<History> {
        std::mem::take(&mut self.logs)
    }

    /// Handles a grant or renewal whose request went out at `sent`, and notes when the next renewal is due.
    pub(super) fn on_lease(&mut self, sent: BootInstant, ttl: Duration, now: BootInstant) {
        if self.phase == AdmissionPhase::UnderLock {
            let interval = timing::renew_every(ttl);
            self.renewal = Some((sent + interval, interval));
            self.not_before = self.not_before.min(now);
        }
    }

    /// Makes the pending store queries of `--once` or `--supersede=N` give up by `deadline` at the latest.
    pub(super) fn hurry(&mut self, deadline: BootInstant) {
        self.deadline = self.deadline.min(deadline);
    }

    /// Cancels the store queries of `--once` or `--supersede=N`, because the run is ending for another reason.
    pub(super) fn abandon(&mut self) {
        self.phase = AdmissionPhase::Idle;
    }

    /// Returns when to call [`Self::next`] if no reply arrives first.
    pub(super) fn wake_at(&self) -> Option<BootInstant> {
        let at = if self.sent.is_some() { self.deadline } else { self.not_before.min(self.deadline) };
        (self.phase != AdmissionPhase::Idle).then_some(at)
    }

    /// Handles the reply to the query in flight. If the query failed and will be retried, returns the error message and
    /// the start and end of the retry period.
    pub(super) fn on_answer(
        &mut self,
        answer: StoreResult<Answer>,
        now: BootInstant,
    ) -> Option<(String, BootInstant, BootInstant)> {
        let (index, query) = self.sent.take().filter(|_| self.phase != AdmissionPhase::Idle)?;
        if self.phase != AdmissionPhase::Recording && answer.is_ok() {
            self.plan_after_answer(now);
        }

        match (query, answer, &mut self.config.attempt) {
            (Query::Once(request), Err(_), Some(attempt)) if request.is_about_warning() => {
                attempt.disable_warning_records();
            }
            (Query::Log(_), Err(error), _) if error.kind != Cancelled => self.config.logs_to_read = 0,
            (_, Ok(Answer::Log(log)), _) => self.logs.push(*log),
            (_, Err(error), _) if error.kind != Cancelled => return self.on_error(error, now),
            (_, Ok(Answer::Successor(None)), _) => self.announced += 1,
            (_, Ok(Answer::Successor(successor)), _) => self.successor = successor,
            (
                Query::Once(OnceRequest::Read(id) | OnceRequest::Offer(OnceRecord { id, .. })),
                Ok(Answer::Record(record, clocks)),
                Some(attempt),
            ) => {
                attempt.on_record(index, id, record);
                attempt.on_clocks(clocks);
            }
            (_, Ok(Answer::Records(records)), Some(attempt)) => attempt.on_list(records),
            (_, Ok(Answer::Totals(totals)), Some(attempt)) => attempt.on_totals(*totals),
            (Query::Once(OnceRequest::Probe(record)), Ok(Answer::Presence(presence)), Some(attempt)) => {
                attempt.on_presence(record.claim, presence);
            }
            _ => {}
        }
        None
    }

    /// Schedules the next query or the command's start. If a renewal is due, both wait for it, for at most a third of
    /// the ttl. Queries interrupt renewals, so on a slow store a series of them would otherwise use up the lease.
    fn plan_after_answer(&mut self, now: BootInstant) {
        let renewal = self.renewal.filter(|(due, _)| now >= *due);
        let latest = self.began + self.config.store_timeout * MOST_TIMEOUTS;
        self.not_before = renewal.map_or(now, |(_, interval)| now + interval).min(latest);
        self.deadline = (self.not_before + self.config.store_timeout).min(latest);
    }

    /// Notes that the query in flight is overdue. Returns the error message and the start and end of the retry period.
    pub(super) fn on_overdue(&mut self, error: StoreError) -> Option<(String, BootInstant, BootInstant)> {
        self.sent.as_ref().filter(|_| self.phase != AdmissionPhase::Idle)?;
        self.last_error = error;
        Some(self.limit_retries())
    }

    fn on_error(&mut self, error: StoreError, now: BootInstant) -> Option<(String, BootInstant, BootInstant)> {
        // Fail at once on a permanent error only before the command. When recording a success, retry even a refused
        // login, which may be a password rotation.
        let is_final = self.phase != AdmissionPhase::Recording && !error.is_transient();
        // Retry permission and configuration errors only for `--store-timeout`, not for the whole lease.
        if matches!(error.kind, Refused | Config | ProcessLimit) {
            self.hurry(self.began + self.config.store_timeout);
        }
        self.last_error = error;
        if is_final {
            self.deadline = now;
            return None;
        }
        self.not_before = now + self.pause;
        self.pause = timing::backoff(self.pause, timing::LONGEST_BACKOFF);
        Some(self.limit_retries())
    }

    fn limit_retries(&mut self) -> (String, BootInstant, BootInstant) {
        // `--wait` also limits the retries of the `--once` check before the lock. It does not if it is zero, or if the
        // store has replied and has only failed to confirm that the data is safely stored.
        let (began, wait) = self.config.wait;
        let wait = if self.last_error.is_unconfirmed() { None } else { wait };
        if let Some(wait) = wait.filter(|wait| self.phase == AdmissionPhase::BeforeLock && !wait.is_zero()) {
            self.hurry(began + wait);
        }
        (self.last_error.to_string(), self.began, self.deadline)
    }

    /// Advances the state machine, and returns the action that is due at `now`, if any.
    pub(super) fn next(&mut self, now: BootInstant) -> Option<AdmissionAction> {
        if now >= self.deadline {
            self.config.logs_to_read = 0;
        }

        let last = match self.decide()? {
            AdmissionAction::Send(..) if now >= self.deadline => match self.phase {
                AdmissionPhase::Recording => AdmissionAction::Unconfirmed(self.last_error.clone()),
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

        self.phase = AdmissionPhase::Idle;
        Some(last)
    }

    fn is_wait_over(&self, now: BootInstant) -> bool {
        let (began, wait) = self.config.wait;
        wait.is_some_and(|wait| now >= began + wait)
    }

    /// Restarts the `--once` check at `at`, while waiting for another attempt. That wait does not count towards
    /// `--store-timeout`. The build of `--supersede=N` is sent again, since a higher build may have started meanwhile.
    fn start_over(&mut self, at: BootInstant) {
        self.config.attempt.iter_mut().for_each(Attempt::resume);
        self.has_awaited = true;
        self.announced = 0;
        self.began = at;
        self.not_before = at;
        self.deadline = at + self.config.store_timeout;
    }

    fn decide(&self) -> Option<AdmissionAction> {
        let attempt = self.config.attempt.as_ref();
        let is_locked = self.phase == AdmissionPhase::UnderLock;
        let step = match self.phase {
            AdmissionPhase::Idle => return None,
            AdmissionPhase::BeforeLock => attempt?.before_lock(self.config.supersedes),
            AdmissionPhase::UnderLock => attempt.map_or(Step::Proceed, Attempt::under_lock),
            AdmissionPhase::Recording => match attempt?.success() {
                Some((index, offer)) => Step::Send(index, OnceRequest::Offer(offer)),
                None if attempt?.is_overtaken() => return Some(AdmissionAction::Overtaken),
                None => return Some(AdmissionAction::Recorded),
            },
        };

        // Announce the build after the ID is known not to be done, but before counting the attempt. A skipped run must
        // not raise the highest build, and a superseded run must not use an attempt.
        let is_start = matches!(&step, Step::Send(_, OnceRequest::Offer(offer)) if !offer.done);
        let has_work = is_locked && (is_start || step == Step::Proceed);
        if let Some(record) = self.config.announcements.get(self.announced)
            && has_work
        {
            return Some(match self.successor.clone() {
                Some(successor) => AdmissionAction::GiveWay(self.announced, successor),
                None => AdmissionAction::Send(self.announced, Query::Announce(record.clone())),
            });
        }

        Some(match step {
            Step::Send(index, request) => AdmissionAction::Send(index, Query::Once(request)),
            Step::Refuse(index, record) => AdmissionAction::Refuse(index, record),
            Step::Object(index, objection) => AdmissionAction::Object(index, objection),
            Step::Proceed if is_locked && self.logs.len() < self.config.logs_to_read => {
                AdmissionAction::Send(self.logs.len(), Query::Log(RECENT_ENTRIES))
            }
            Step::Proceed if is_locked => AdmissionAction::Admit(attempt.and_then(Attempt::number)),
            Step::Proceed => AdmissionAction::Clear(PrecheckResult::Acquire),
            Step::Await(index, record) if is_locked => AdmissionAction::Await(index, record),
            Step::Await(..) => AdmissionAction::Clear(PrecheckResult::WaitInTurn),
        })
    }
}
