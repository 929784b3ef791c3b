//! The thread of one server of a quorum. It carries out jobs in order, so that a slow server delays only itself.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::{io, thread};

use super::health::ServerHealth;
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::store::StoreErrorKind::Cancelled;
use crate::store::{Backend, BackendUrl, ConnectionState, Options, Outcome, Pace, Recovery, StoreError, StoreResult};
use crate::trace;

/// The kind of a worker's job, which decides which earlier jobs it cancels.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JobKind {
    /// Waits for wake-ups. Any later job interrupts it.
    Listen,
    /// Asks the server to vote for a claim, by briefly reserving the key for it.
    Vote(ClaimId),
    /// Stores a claim that has won a majority, or renews it. Either may leave a full lease on the server.
    Lease(ClaimId),
    /// Withdraws a claim after a failed try for a majority, and discards its queued requests for a vote or a lease.
    Undo(ClaimId),
    /// Ends a claim, and discards its obsolete jobs. Runs even when overdue, to follow any unanswered requests.
    Release(ClaimId),
    Other,
}

/// A callback that passes a reply to the requesting thread. It runs after the worker's state has been updated.
pub(super) type Delivery = Box<dyn FnOnce()>;
/// A closure that sends a request with a deadline. Returns the outcome, and the callback that delivers the reply.
type ServerWork = Box<dyn FnOnce(&mut dyn Backend, BootInstant) -> (Outcome<()>, Delivery) + Send>;

/// A queued request for one server. Unless it is a release, it is skipped if it has not started by `deadline`.
pub(super) struct WorkerJob {
    pub(super) kind: JobKind,
    pub(super) deadline: BootInstant,
    pub(super) work: ServerWork,
}

/// A server's job queue and status, shared between its worker and the requesting thread.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct WorkerState {
    queue: VecDeque<WorkerJob>,
    current: Option<JobKind>,
    is_closed: bool,
    /// The connection after the last job.
    pub(super) connection: ConnectionState,
    /// Whether the last request to the server failed.
    pub(super) has_failed: bool,
    /// Whether the server was at its client limit during the last vote or renewal.
    pub(super) is_full: bool,
    /// The start of the first request since the server's last reply.
    pub(super) silent_since: Option<BootInstant>,
    /// The claims that may have a lease on the server: a lease was requested, and no release is confirmed.
    pub(super) may_hold: HashSet<ClaimId>,
    pub(super) warning: Option<String>,
    pub(super) health: ServerHealth,
    /// Whether the server's store has something to write when its thread ends.
    pub(super) writes_on_close: bool,
}

/// One server's thread.
pub(super) struct Worker {
    state: Mutex<WorkerState>,
    has_work: Condvar,
    /// Interrupts the current job. Fired and cleared only with the state locked, so that it never hits a later job.
    cancel: Cancel,
}

impl Worker {
    pub(super) fn start(url: &dyn BackendUrl, options: &Options) -> io::Result<Arc<Self>> {
        let worker = Arc::new(Self { state: Mutex::default(), has_work: Condvar::new(), cancel: Cancel::new()? });
        let own = Arc::clone(&worker);
        let mut store = url.open(options, &worker.cancel);
        thread::Builder::new().name("quorum".into()).spawn(move || {
            own.serve(store.as_mut());
            own.cancel.clear();
            drop(store);
            own.state().writes_on_close = false;
            own.has_work.notify_all();
        })?;
        Ok(worker)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, WorkerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a job, and discards those that it makes pointless.
    pub(super) fn push(&self, job: WorkerJob) {
        use JobKind::{Lease, Listen, Release, Undo, Vote};
        let mut state = self.state();
        // A server that merely lags still gets the queued lease before the release, or its log would miss the run.
        if let Release(id) = job.kind
            && state.connection.is_up
            && state.queue.iter().any(|old| old.kind == Lease(id))
        {
            state.may_hold.insert(id);
        }
        let is_up = state.connection.is_up;
        state.queue.retain(|old| match (old.kind, job.kind) {
            (Lease(_), Release(_)) if is_up => true,
            (Vote(id) | Lease(id) | Undo(id), Undo(ended) | Release(ended)) | (Vote(id), Vote(ended)) => id != ended,
            (kind, _) => kind != Listen,
        });
        if state.current == Some(Listen) {
            self.cancel.fire();
        }
        state.queue.push_back(job);
        drop(state);
        self.has_work.notify_one();
    }

    /// Aborts the worker's current request, and sets the deadlines of its queued requests to now.
    pub(super) fn interrupt(&self) {
        let mut state = self.state();
        state.queue.iter_mut().for_each(|job| job.deadline = BootInstant::now());
        self.cancel.fire();
    }

    /// Makes the thread end once its queue is empty.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        if state.current == Some(JobKind::Listen) {
            self.cancel.fire();
        }
        self.has_work.notify_one();
    }

    /// Waits until a closed worker has written what its store has left, or until `deadline`.
    pub(super) fn await_closing(&self, deadline: BootInstant) {
        drop(self.has_work.wait_timeout_while(self.state(), deadline.left(), |state| state.writes_on_close));
    }

    fn serve(&self, store: &mut dyn Backend) {
        let mut is_failing = false;
        while let Some(WorkerJob { kind, deadline, work }) = self.next() {
            let (Outcome { result, connection, recovery, pace, warning, .. }, deliver) = work(store, deadline);
            let is_answered = result.is_ok();
            if kind != JobKind::Listen {
                is_failing = trace_result(store, &result, is_failing);
            }
            let mut state = self.state();
            state.connection = connection;
            state.current = None;
            state.writes_on_close = store.writes_on_close();
            state.warning = warning.or(state.warning.take());
            if matches!(kind, JobKind::Vote(_) | JobKind::Lease(_)) {
                let failure = if recovery == Some(Recovery::SitOut) { None } else { result.err() };
                state.is_full = pace == Some(Pace::Full);
                state.health.record(failure, deadline, BootInstant::now());
            }
            if kind != JobKind::Listen {
                state.has_failed = !is_answered;
                if is_answered {
                    state.silent_since = None;
                }
            }
            if is_answered && let JobKind::Undo(id) | JobKind::Release(id) = kind {
                state.may_hold.remove(&id);
            }
            drop(state);
            deliver();
        }
    }

    fn next(&self) -> Option<WorkerJob> {
        loop {
            let mut state =
                self.has_work.wait_while(self.state(), |state| state.queue.is_empty() && !state.is_closed).ok()?;
            let job = state.queue.pop_front()?;
            if job.deadline.left().is_zero() && !matches!(job.kind, JobKind::Release(_)) {
                continue;
            }
            if let JobKind::Lease(id) = job.kind {
                state.may_hold.insert(id);
            }
            if job.kind != JobKind::Listen {
                state.silent_since.get_or_insert_with(BootInstant::now);
            }
            state.current = Some(job.kind);
            self.cancel.clear();
            return Some(job);
        }
    }
}

/// Traces when one server begins and ceases to fail, which the answer of a majority would hide. Returns whether it
/// fails now.
fn trace_result(store: &dyn Backend, result: &StoreResult<()>, was_failing: bool) -> bool {
    let request = || format!("a request to {}", store.name());
    match result {
        Err(StoreError { kind: Cancelled, .. }) => return was_failing,
        Err(error) => trace::failure_if_new(request(), error),
        Ok(()) if was_failing => trace::success_if_new(request(), || format!("{} answers again", store.name())),
        Ok(()) => {}
    }
    result.is_err()
}
