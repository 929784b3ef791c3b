//! Sends one request to all servers of a quorum at once, and collects the replies.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nix::poll::PollFlags;

use super::tally::{self, Replies};
use super::worker::{Delivery, JobKind, Worker, WorkerJob, WorkerState};
use super::{Quorum, health};
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::{Loan, OverdueReply};
use crate::net::poll::{self, Woken};
use crate::store::StoreErrorKind::{HostExhausted, Indeterminate};
use crate::store::{Backend, BackendUrl, Options, Outcome, Recovery, StoreError, StoreResult};
use crate::timing;

/// The free heap required per server, in bytes: ample for two connections and a few copies of the Lua script.
const HEAP_PER_SERVER: usize = 256 * 1024;

/// How long a server may be silent before an inspection skips it. Connecting, logging in and reading twice take 4 round
/// trips, assumed to be 60 ms each.
pub(super) const STRAGGLER: Duration = Duration::from_millis(250);

/// The worker threads of a quorum, one for each server, in the servers' order.
pub(super) struct WorkerPool {
    pub(super) workers: Vec<Arc<Worker>>,
    pub(super) names: Vec<String>,
    /// Fires with each reply.
    reply_ready: Cancel,
    cancel: Cancel,
}

/// The index of a server, its result, and what it has said about its recovery.
type ServerReply<T> = (usize, StoreResult<T>, Option<Recovery>);

/// One request, and the replies so far.
pub(super) struct Round<'a, T> {
    pool: &'a WorkerPool,
    /// The replies that are not gathered yet. A channel would compile 10 kB of code for each type of reply.
    inbox: Arc<Mutex<Vec<ServerReply<T>>>>,
    pub(super) sent: BootInstant,
    deadline: BootInstant,
    pub(super) replies: Vec<Option<StoreResult<T>>>,
    /// How many servers have declined because they have just started.
    pub(super) sitting_out: usize,
    /// A guard that lets the worker threads keep waiting for overdue replies until it is dropped.
    lender: Option<Arc<()>>,
}

impl WorkerPool {
    pub(super) fn start(servers: &[Arc<dyn BackendUrl>], options: &Options, cancel: Cancel) -> io::Result<Self> {
        let names = servers.iter().map(ToString::to_string).collect();
        let mut pool = Self { workers: Vec::new(), names, reply_ready: Cancel::new()?, cancel };
        for url in servers {
            pool.workers.push(Worker::start(url.as_ref(), options)?);
        }
        // The threads' stacks may have used up a memory limit. Fail now, instead of aborting while the command runs.
        let mut headroom = Vec::<u8>::new();
        headroom.try_reserve_exact(servers.len() * HEAP_PER_SERVER).map_err(|_| nix::errno::Errno::ENOMEM)?;
        std::hint::black_box(headroom);
        Ok(pool)
    }

    /// Sends `request` to the servers whose index is `chosen`. Dropping the returned round does not cancel the request.
    pub(super) fn send<T: Send + 'static>(
        &self,
        kind: JobKind,
        deadline: BootInstant,
        chosen: impl Fn(usize) -> bool,
        request: impl FnOnce(&mut dyn Backend, BootInstant) -> StoreResult<T> + Clone + Send + 'static,
    ) -> Round<'_, T> {
        self.send_for_outcomes(kind, deadline, chosen, |store, deadline| Outcome::of(request(store, deadline), store))
    }

    pub(super) fn send_for_outcomes<T: Send + 'static>(
        &self,
        kind: JobKind,
        deadline: BootInstant,
        chosen: impl Fn(usize) -> bool,
        request: impl FnOnce(&mut dyn Backend, BootInstant) -> Outcome<T> + Clone + Send + 'static,
    ) -> Round<'_, T> {
        let inbox = Arc::new(Mutex::new(Vec::new()));
        let sent = BootInstant::now();
        let lender = Arc::new(());
        let loan = Loan::of(&lender).filter(|_| sent < deadline);
        for (at, worker) in self.workers.iter().enumerate().filter(|(at, _)| chosen(*at)) {
            let request = request.clone();
            let inbox = Arc::downgrade(&inbox);
            let reply_ready = self.reply_ready.clone();
            let loan = loan.clone();
            let work = move |store: &mut dyn Backend, deadline| -> (Outcome<()>, Delivery) {
                let Outcome { result, connection, detail, recovery, pace, warning } =
                    Loan::during(loan, || request(store, deadline));
                let success = result.as_ref().map(|_| ()).map_err(Clone::clone);
                let deliver = move || {
                    let Some(inbox) = inbox.upgrade() else { return };
                    inbox.lock().unwrap_or_else(PoisonError::into_inner).push((at, result, recovery));
                    reply_ready.fire();
                };
                (Outcome { result: success, connection, detail, recovery, pace, warning }, Box::new(deliver))
            };
            worker.push(WorkerJob { kind, deadline, work: Box::new(work) });
        }
        Round {
            pool: self,
            inbox,
            sent,
            deadline,
            replies: self.workers.iter().map(|_| None).collect(),
            sitting_out: 0,
            lender: loan.map(|_| lender),
        }
    }

    /// Sends `request` to all servers, and returns each server's name and reply. Fails without a majority. Once a
    /// majority has replied, the other servers time out after about [`STRAGGLER`].
    pub(super) fn query_all<T: Send + 'static>(
        &self,
        deadline: BootInstant,
        request: impl FnOnce(&mut dyn Backend, BootInstant) -> StoreResult<T> + Clone + Send + 'static,
    ) -> StoreResult<Vec<(String, StoreResult<T>)>> {
        self.send(JobKind::Other, deadline, |_| true, request).into_replies()
    }

    /// Returns the time in which a majority replies, if it has been measured. If too few servers work, returns the
    /// slowest server's time, since any server may be needed, and a distant one never replies within a timeout that
    /// suits the near ones. A server that has never replied counts as `unmeasured`.
    pub(super) fn round_trip(&self, unmeasured: Duration) -> Option<Duration> {
        let states = || self.workers.iter().map(|worker| worker.state());
        let mut all: Vec<_> =
            states().filter_map(|state| Some((state.has_failed, state.connection.round_trip?))).collect();
        all.sort();
        match all.get(tally::majority(&self.workers) - 1)? {
            (false, round_trip) => Some(*round_trip),
            (true, _) => states().map(|state| state.connection.round_trip.unwrap_or(unmeasured)).max(),
        }
    }

    /// Whether a majority is missing only because servers are at their client limit.
    pub(super) fn is_full(&self) -> bool {
        let count = |is: fn(&WorkerState) -> bool| self.workers.iter().filter(|worker| is(&worker.state())).count();
        let majority = tally::majority(&self.workers);
        count(|state| !state.has_failed) < majority && count(|state| !state.has_failed || state.is_full) >= majority
    }

    /// The warning that servers are dead, or else a server's own warning.
    pub(super) fn take_warning(&self) -> Option<String> {
        let states = || self.workers.iter().map(|worker| worker.state());
        let now = BootInstant::now();
        if !states().any(|state| state.health.is_newly_dead(now)) {
            return states().find_map(|mut state| state.warning.take());
        }
        let failures: Vec<_> = states().filter_map(|mut state| state.health.take_failure(now)).collect();
        // The list may be empty, because a server may have replied since the check above.
        (!failures.is_empty()).then(|| health::shortage_warning(&failures))
    }

    pub(super) fn sleep(&self, until: BootInstant) -> StoreResult<()> {
        if poll::wait(&[], &self.cancel, until) == Woken::Cancelled { Err(StoreError::cancelled()) } else { Ok(()) }
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        self.workers.iter().for_each(|worker| worker.close());
        let deadline = BootInstant::now() + timing::FOLD_TIMEOUT;
        self.workers.iter().for_each(|worker| worker.await_closing(deadline));
    }
}

impl<T> Round<'_, T> {
    /// Collects replies until they are `enough` or complete (true), or `until` has passed (false).
    pub(super) fn gather(&mut self, until: BootInstant, enough: impl Fn(&Replies<T>) -> bool) -> StoreResult<bool> {
        loop {
            self.pool.reply_ready.clear();
            for (at, reply, recovery) in self.inbox.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
                self.sitting_out += usize::from(recovery == Some(Recovery::SitOut));
                self.replies[at] = Some(reply);
            }
            if enough(&self.replies) || self.replies.iter().all(Option::is_some) {
                return Ok(true);
            }
            match poll::wait(&[(&self.pool.reply_ready, PollFlags::POLLIN)], &self.pool.cancel, until) {
                Woken::Ready => {}
                Woken::Late => return Ok(false),
                Woken::Cancelled => return Err(StoreError::cancelled()),
            }
        }
    }

    /// Collects replies until a majority has answered or failed. That may outlast the round's deadline.
    pub(super) fn gather_majority(&mut self) -> StoreResult<()> {
        let is_decided = |replies: &Replies<T>| tally::has_majority(replies) || tally::has_majority_failed(replies);
        while !self.gather(self.deadline, is_decided)? && self.lender.is_some() {
            let awaited = OverdueReply {
                fd: &self.pool.reply_ready,
                cancel: &self.pool.cancel,
                since: self.sent,
                has_begun: false,
                peer: None,
            };
            match awaited.keep_waiting() {
                Woken::Ready => {}
                Woken::Late => self.lender = None,
                Woken::Cancelled => return Err(StoreError::cancelled()),
            }
        }
        Ok(())
    }

    /// Collects replies until `count` returns a result: until a majority has answered, and then for at most
    /// `extra_wait`. Fails if no majority answers.
    pub(super) fn decide<R>(
        &mut self,
        extra_wait: Duration,
        count: impl Fn(&Replies<T>) -> Option<R>,
    ) -> StoreResult<Option<R>> {
        self.gather_majority()?;
        if !tally::has_majority(&self.replies) {
            return count(&self.replies).map(Some).ok_or_else(|| self.failure());
        }
        self.gather(self.deadline.min(BootInstant::now() + extra_wait), |replies| count(replies).is_some())?;
        Ok(count(&self.replies))
    }

    /// Waits for each remaining server until it has been silent for its `straggler_timeout`.
    pub(super) fn settle(&mut self, straggler_timeout: impl Fn(&WorkerState) -> Duration) -> StoreResult<()> {
        for (at, worker) in self.pool.workers.iter().enumerate() {
            let state = worker.state();
            let until = self.deadline.min(state.silent_since.unwrap_or(self.sent) + straggler_timeout(&state));
            drop(state);
            self.gather(until, |replies| replies[at].is_some())?;
        }
        Ok(())
    }

    /// Counts the outstanding replies as timeouts.
    pub(super) fn close(&mut self) {
        for (name, reply) in self.pool.names.iter().zip(&mut self.replies) {
            reply.get_or_insert_with(|| Err(Indeterminate.error(format!("{name} did not answer in time"))));
        }
    }

    /// Returns the error for a round without a result. Waits briefly first, so as not to blame a merely slow server.
    pub(super) fn failure(&mut self) -> StoreError {
        let settled = self.settle(|_| STRAGGLER);
        let settled = settled.and_then(|()| self.gather(self.deadline.min(self.sent + STRAGGLER / 5), |_| false));
        self.close();
        settled.err().unwrap_or_else(|| tally::failure(&self.pool.names, &self.replies))
    }

    /// Waits for a majority and briefly for the other servers, and returns each server's name and reply.
    pub(super) fn into_replies(mut self) -> StoreResult<Vec<(String, StoreResult<T>)>> {
        self.decide(Duration::ZERO, |_| None::<()>)?;
        let took = BootInstant::now().since(self.sent);
        self.settle(|_| STRAGGLER + took * 2)?;
        self.close();
        Ok(self.pool.names.iter().cloned().zip(self.replies.into_iter().flatten()).collect())
    }
}

impl Quorum {
    /// Returns the worker pool, and starts it on the first call.
    pub(super) fn pool(&mut self) -> StoreResult<Arc<WorkerPool>> {
        if self.cancel.is_fired() {
            return Err(StoreError::cancelled());
        }
        let start = || WorkerPool::start(&self.url.servers, &self.options, self.cancel.clone()).map(Arc::new);
        let pool = self.pool.take().map_or_else(start, Ok).map_err(|error| {
            HostExhausted.error(format!("cannot start a thread for each server: {error} (see ulimit -n, -u and -v)"))
        })?;
        Ok(Arc::clone(self.pool.insert(pool)))
    }
}
