//! The thread of one server of a quorum. It carries out jobs in order, so that a slow server delays only itself.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::{io, thread};

use super::health::ServerHealth;
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::store::{ConnectionState, Options, Store, StoreError, StoreUrl};

/// What a job does, as far as the queue cares.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JobKind {
    /// Waits for wake-ups. Any later job interrupts it.
    Listen,
    /// Asks for a vote.
    Vote(ClaimId),
    /// May leave a full lease.
    Lease(ClaimId),
    /// Ends a try, and with it the claim's queued votes and leases.
    Undo(ClaimId),
    /// Ends a claim likewise. It runs even when overdue, to follow the requests that went unanswered.
    LastWord(ClaimId),
    Other,
}

/// Hands a reply over. It runs once the worker's status is up to date.
pub(super) type Delivery = Box<dyn FnOnce()>;
/// Makes a request with a deadline. Returns its error, if any.
type Work = Box<dyn FnOnce(&mut dyn Store, BootInstant) -> (Option<StoreError>, Delivery) + Send>;

/// A request that is not worth starting after `by`.
pub(super) struct WorkerJob {
    pub(super) errand: JobKind,
    pub(super) by: BootInstant,
    pub(super) work: Work,
}

/// What both threads know of a server.
#[derive(Default)]
pub(super) struct WorkerState {
    queue: VecDeque<WorkerJob>,
    current: Option<JobKind>,
    is_closed: bool,
    /// The connection after the last job.
    pub(super) line: ConnectionState,
    /// Its last request failed.
    pub(super) has_failed: bool,
    /// When the first request since its last answer began.
    pub(super) silent_since: Option<BootInstant>,
    /// The claims that it was asked to lease, and has not confirmed the end of.
    pub(super) may_hold: HashSet<ClaimId>,
    pub(super) warning: Option<String>,
    pub(super) health: ServerHealth,
}

/// One server's thread.
pub(super) struct Worker {
    desk: Mutex<WorkerState>,
    has_work: Condvar,
    /// Fired and cleared only with the desk locked, so that it never hits a later job.
    cancel: Cancel,
}

impl Worker {
    pub(super) fn start(site: &dyn StoreUrl, options: &Options) -> io::Result<Arc<Self>> {
        let worker = Arc::new(Self { desk: Mutex::default(), has_work: Condvar::new(), cancel: Cancel::new()? });
        let own = Arc::clone(&worker);
        let mut store = site.open(options, &worker.cancel);
        thread::Builder::new().name("quorum".into()).spawn(move || own.serve(store.as_mut()))?;
        Ok(worker)
    }

    pub(super) fn desk(&self) -> MutexGuard<'_, WorkerState> {
        self.desk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a job, and discards those that it makes pointless.
    pub(super) fn push(&self, job: WorkerJob) {
        use JobKind::{LastWord, Lease, Listen, Undo, Vote};
        let mut desk = self.desk();
        // A server that only lags behind still gets the lease before its end, or its log would not count the run.
        if let LastWord(id) = job.errand
            && desk.line.is_up
            && desk.queue.iter().any(|old| old.errand == Lease(id))
        {
            desk.may_hold.insert(id);
        }
        let is_up = desk.line.is_up;
        desk.queue.retain(|old| match (old.errand, job.errand) {
            (Lease(_), LastWord(_)) if is_up => true,
            (Vote(id) | Lease(id) | Undo(id), Undo(ended) | LastWord(ended)) | (Vote(id), Vote(ended)) => id != ended,
            (errand, _) => errand != Listen,
        });
        if desk.current == Some(Listen) {
            self.cancel.fire();
        }
        desk.queue.push_back(job);
        drop(desk);
        self.has_work.notify_one();
    }

    /// Ends the current job, and makes the queued ones overdue.
    pub(super) fn interrupt(&self) {
        let mut desk = self.desk();
        desk.queue.iter_mut().for_each(|job| job.by = BootInstant::now());
        self.cancel.fire();
    }

    /// Makes the thread end once its queue is empty.
    pub(super) fn close(&self) {
        let mut desk = self.desk();
        desk.is_closed = true;
        if desk.current == Some(JobKind::Listen) {
            self.cancel.fire();
        }
        self.has_work.notify_one();
    }

    fn serve(&self, store: &mut dyn Store) {
        while let Some(WorkerJob { errand, by, work }) = self.next() {
            let (error, deliver) = work(store, by);
            let is_answered = error.is_none();
            let line = store.line();
            let mut desk = self.desk();
            desk.line = line;
            desk.current = None;
            desk.warning = store.warning().or(desk.warning.take());
            if matches!(errand, JobKind::Vote(_) | JobKind::Lease(_)) {
                desk.health.heard(error, by, BootInstant::now());
            }
            if errand != JobKind::Listen {
                desk.has_failed = !is_answered;
                desk.silent_since.take_if(|_| is_answered);
            }
            if let (JobKind::Undo(id) | JobKind::LastWord(id), true) = (errand, is_answered) {
                desk.may_hold.remove(&id);
            }
            drop(desk);
            deliver();
        }
    }

    fn next(&self) -> Option<WorkerJob> {
        loop {
            let mut desk =
                self.has_work.wait_while(self.desk(), |desk| desk.queue.is_empty() && !desk.is_closed).ok()?;
            let job = desk.queue.pop_front()?;
            if job.by.left().is_zero() && !matches!(job.errand, JobKind::LastWord(_)) {
                continue;
            }
            if let JobKind::Lease(id) = job.errand {
                desk.may_hold.insert(id);
            }
            if job.errand != JobKind::Listen {
                desk.silent_since.get_or_insert_with(BootInstant::now);
            }
            desk.current = Some(job.errand);
            self.cancel.clear();
            return Some(job);
        }
    }
}
