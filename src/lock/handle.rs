//! The main thread's link to the worker threads that talk to the stores: passes their events to the state machine of
//! the run's claims, and its orders back.

use std::collections::{HashMap, VecDeque};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;
use std::{io, thread};

use super::claimant::PrecheckResult;
use super::lock_set::{LockSet, LockSetAction};
use super::member::MemberId;
use super::message::{ClaimCommand, ClaimEvent};
use super::query::{Answer, Query};
use super::slowness::Slowness;
use super::worker::{MemberCommand, Outbox, StoreWorker, WorkerClaim, WorkerCommand, WorkerMessage};
use crate::claim::Detail;
use crate::clock::BootInstant;
use crate::job::LogEntry;
use crate::net::cancel::Cancel;
use crate::net::poll;
use crate::store::{Backend, StoreError, StoreResult};
use crate::timing;

/// The store and claims that one worker thread is started with.
pub(crate) struct WorkerSpec {
    pub(crate) store: Box<dyn Backend>,
    /// The cancellation handle that the store was opened with.
    pub(crate) cancel: Cancel,
    /// The claims to acquire in `store`.
    pub(crate) claims: Vec<WorkerClaim>,
}

/// A run's claims, and the worker threads that send their requests to the stores.
pub(crate) struct LockHandle {
    lock_set: LockSet,
    workers: Vec<WorkerHandle>,
    inbox: Receiver<WorkerMessage>,
    notifier: Cancel,
    /// The reply to the last `--once` or `--supersede` query, until it is taken.
    answer: Option<StoreResult<Answer>>,
    overdue: Option<StoreError>,
    slowness: Slowness,
    unproven_reclaims: u64,
    removal: Option<Box<LogEntry>>,
    details: HashMap<MemberId, Detail>,
    /// The unread events of the run's claims.
    unread: VecDeque<(MemberId, ClaimEvent)>,
    is_over: bool,
    awaits_logout: bool,
    /// The channels of [`WorkerMessage::Closing`].
    closings: Vec<Receiver<()>>,
}

/// The link to one worker's thread.
struct WorkerHandle {
    members: Vec<MemberId>,
    commands: Sender<WorkerCommand>,
    /// Interrupts the worker, so that it reads its commands.
    cancel: Cancel,
}

impl WorkerHandle {
    fn send(&self, command: WorkerCommand) {
        // Ignore a closed channel: the worker has finished, or has already reported its panic.
        let _ = self.commands.send(command);
    }
}

/// A thread that talks to a store has panicked.
#[derive(Debug)]
pub(crate) struct ThreadGone;

impl LockHandle {
    /// Starts one worker thread for each spec; their claims make up `lock_set`. `notifier` fires on an event.
    pub(crate) fn start(lock_set: LockSet, specs: Vec<WorkerSpec>, notifier: Cancel) -> io::Result<Self> {
        let (messages, inbox) = channel();
        let awaits_logout = specs.iter().any(|spec| spec.store.features().logs_out);
        let mut workers = Vec::new();

        // Spawn in reverse order of acquiring, so that a failure to spawn a thread comes before any request.
        for WorkerSpec { store, cancel, claims } in specs.into_iter().rev() {
            let members = claims.iter().map(|claim| claim.member).collect();
            let outbox = Outbox { messages: messages.clone(), notifier: notifier.clone() };
            let (worker, commands) = StoreWorker::new(store, claims, cancel.clone(), outbox);
            thread::Builder::new().name("renewal".into()).spawn(move || worker.run())?;
            workers.push(WorkerHandle { members, commands, cancel });
        }

        Ok(Self {
            lock_set,
            workers,
            inbox,
            notifier,
            answer: None,
            overdue: None,
            slowness: Slowness::default(),
            unproven_reclaims: 0,
            removal: None,
            details: HashMap::new(),
            unread: VecDeque::new(),
            is_over: false,
            awaits_logout,
            closings: Vec::new(),
        })
    }

    /// Sets the log entry that the claims' final requests carry. Only the first call has an effect.
    pub(crate) fn set_log_entry(&self, log_entry: &LogEntry) {
        self.workers.iter().for_each(|worker| worker.send(WorkerCommand::Ended(Box::new(log_entry.clone()))));
    }

    /// How often a claim was reclaimed although somebody else may have held its key meanwhile.
    pub(crate) fn unproven_reclaims(&self) -> u64 {
        self.unproven_reclaims
    }

    /// The log entry that says who removed a claim from its queue, if the store has one.
    pub(crate) fn removal(&self) -> Option<&LogEntry> {
        self.removal.as_deref()
    }

    /// The slot of the claim `member` if it holds, or the metadata of the claim that has superseded it.
    pub(crate) fn detail(&self, member: MemberId) -> Option<Detail> {
        self.details.get(&member).cloned()
    }

    /// Asks the workers to renew `members` now, with the longer `ttl`.
    pub(crate) fn extend(&mut self, members: impl Iterator<Item = MemberId>, ttl: Duration) {
        for member in members {
            self.lock_set.expect_extension(member.index(), ttl);
            for worker in self.workers.iter().filter(|worker| worker.members.contains(&member)) {
                worker.send(WorkerCommand::Member(member, MemberCommand::Extend(ttl)));
            }
        }
        self.wake_all();
    }

    /// Whether the store has confirmed every longer ttl that [`Self::extend`] requested.
    pub(crate) fn is_extended(&self) -> bool {
        self.lock_set.is_extended()
    }

    /// Passes the result of the `--once` check to the claims that wait for it. [`PrecheckResult::OnlyLog`] takes effect
    /// only with the order that ends them.
    pub(crate) fn finish_precheck(&self, precheck: PrecheckResult) {
        self.send_to_each(|| MemberCommand::FinishPrecheck(precheck));
        if precheck != PrecheckResult::OnlyLog {
            self.wake_all();
        }
    }

    fn wake_all(&self) {
        self.workers.iter().for_each(|worker| worker.cancel.fire());
    }

    fn send_to_each(&self, command: impl Fn() -> MemberCommand) {
        for worker in &self.workers {
            for member in &worker.members {
                worker.send(WorkerCommand::Member(*member, command()));
            }
        }
    }

    /// The shortest ttl in force, if every claim holds.
    pub(crate) fn ttl(&self) -> Option<Duration> {
        self.lock_set.ttl()
    }

    /// When the request for the lease that ends first was sent, and how much of it was left, if every claim holds.
    pub(crate) fn last_renewal(&self) -> Option<(BootInstant, Duration)> {
        self.lock_set.last_renewal()
    }

    /// Ends the claim `member` with `command`. The others go on without it.
    pub(crate) fn forget(&mut self, member: MemberId, command: ClaimCommand) {
        let actions = self.lock_set.forget(member.index(), command);
        self.perform(actions);
    }

    /// Notifies the workers that the command is starting. From then on they reclaim an expired lease even without proof
    /// that nobody else held the key.
    pub(crate) fn mark_in_use(&self) {
        self.workers.iter().for_each(|worker| worker.send(WorkerCommand::InUse));
    }

    /// The fencing token of each claim, in the order of their ids; `None` for one that does not hold.
    pub(crate) fn tokens(&self) -> Vec<Option<u64>> {
        self.lock_set.tokens()
    }

    /// Whether every claim that held has had its release answered.
    pub(crate) fn has_released_all(&self) -> bool {
        self.lock_set.has_released_all()
    }

    /// Whether the claim `member` held, and its release got no answer.
    pub(crate) fn is_unreleased(&self, member: MemberId) -> bool {
        self.lock_set.is_unreleased(member.index())
    }

    /// Sends each of the run's claims the order that ends it.
    pub(crate) fn send_to_all(&mut self, command: ClaimCommand) {
        let actions = self.lock_set.on_command(command);
        self.perform(actions);
    }

    /// Sends an order to some of the run's claims.
    pub(crate) fn send_to(&mut self, members: impl IntoIterator<Item = MemberId>, command: ClaimCommand) {
        self.perform(members.into_iter().map(|member| LockSetAction::Order(member.index(), command)).collect());
    }

    /// Asks the worker thread of the claim `member` to send a `--once` or `--supersede` query for that claim's key.
    pub(crate) fn query(&self, member: MemberId, query: Query) {
        self.interrupt(member, MemberCommand::Query(Box::new(query)));
    }

    /// Asks the worker thread of the claim `member` to log `entry`, unless the key's newest entries say the same.
    pub(crate) fn keep_logged(&self, member: MemberId, entry: LogEntry) {
        self.interrupt(member, MemberCommand::KeepLogged(Box::new(entry)));
    }

    fn interrupt(&self, member: MemberId, command: MemberCommand) {
        if let Some(worker) = self.workers.iter().find(|worker| worker.members.contains(&member)) {
            worker.send(WorkerCommand::Member(member, command));
            worker.cancel.fire();
        }
    }

    /// Takes the reply to the last `--once` or `--supersede` query, if [`Self::next`] has received it.
    pub(crate) fn take_answer(&mut self) -> Option<StoreResult<Answer>> {
        self.answer.take()
    }

    /// Takes the error that explains an overdue `--once` or `--supersede` query, if [`Self::next`] has received it. The
    /// query is still in flight.
    pub(crate) fn take_overdue(&mut self) -> Option<StoreError> {
        self.overdue.take()
    }

    /// Tells every claim to leave the queue or release, and waits for that until `deadline`.
    pub(crate) fn give_up(&mut self, deadline: BootInstant) {
        self.send_to_all(ClaimCommand::Release { by: deadline, keep_until: None });
        while self.next_until(Some(deadline)).is_some() {}
    }

    /// The next event and the claim that it concerns, if there is any. Nothing follows an error or a final event.
    pub(crate) fn next(&mut self) -> Option<Result<(MemberId, ClaimEvent), ThreadGone>> {
        self.next_until(None)
    }

    /// Sleeps until a worker has sent a message, or until `deadline`.
    pub(crate) fn await_event(&self, deadline: BootInstant) {
        poll::wait(&[], &self.notifier, deadline);
        self.clear();
    }

    fn next_until(&mut self, deadline: Option<BootInstant>) -> Option<Result<(MemberId, ClaimEvent), ThreadGone>> {
        while !self.is_over {
            if let Some(next) = self.unread.pop_front() {
                self.is_over = matches!(next.1, ClaimEvent::NotObtained(_) | ClaimEvent::Released(_));
                return Some(Ok(next));
            }

            let received = match self.inbox.try_recv() {
                Ok(received) => received,
                Err(_) => self.inbox.recv_timeout(deadline?.left()).ok()?,
            };
            self.track_slowness(&received);
            match received {
                WorkerMessage::Event { member, event, detail } => {
                    self.details.extend(detail.map(|detail| (member, detail)));
                    let actions = self.lock_set.on_event(member.index(), event, BootInstant::now());
                    self.perform(actions);
                }
                WorkerMessage::Removed(entry) => self.removal = self.removal.take().or(Some(entry)),
                WorkerMessage::UnprovenReclaim => self.unproven_reclaims += 1,
                WorkerMessage::Answered(answer) => self.answer = Some(answer),
                WorkerMessage::Overdue(error) => self.overdue = Some(error),
                WorkerMessage::Closing(closed) => self.closings.push(closed),
                WorkerMessage::Panicked => {
                    self.is_over = true;
                    return Some(Err(ThreadGone));
                }
            }
        }
        None
    }

    fn track_slowness(&mut self, message: &WorkerMessage) {
        match message {
            WorkerMessage::Overdue(_) | WorkerMessage::Event { event: ClaimEvent::NotRenewed(_), .. } => {
                self.slowness.note_overdue();
            }
            WorkerMessage::Event { event: ClaimEvent::Renewed { sent, .. }, .. } => {
                self.slowness.note_renewal(*sent, BootInstant::now());
            }
            WorkerMessage::Answered(Ok(_)) => self.slowness.note_answer(),
            _ => {}
        }
    }

    /// Whether the store answers, but late.
    pub(crate) fn is_store_slow(&self) -> bool {
        self.slowness.is_slow()
    }

    /// Carries out the lock set's `actions`. Wakes a worker only after sending all its commands, so that it sees them
    /// together.
    fn perform(&mut self, actions: Vec<LockSetAction>) {
        let mut to_wake = Vec::new();
        for action in actions {
            match action {
                LockSetAction::Tell(index, event) => self.unread.push_back((MemberId::from_index(index), event)),
                LockSetAction::Order(index, command) => {
                    let member = MemberId::from_index(index);
                    let Some(at) = self.workers.iter().position(|worker| worker.members.contains(&member)) else {
                        continue;
                    };
                    let worker = &self.workers[at];
                    worker.send(WorkerCommand::Member(member, MemberCommand::Claim(command)));
                    to_wake.push(at);
                }
            }
        }
        to_wake.dedup();
        for at in to_wake {
            self.workers[at].cancel.fire();
        }
    }

    /// Resets the readiness of [`Self::fd`]. Call it before reading the events.
    pub(crate) fn clear(&self) {
        self.notifier.clear();
    }

    /// The descriptor that becomes readable when there is an event; `None` after the last.
    pub(crate) fn fd(&self) -> Option<BorrowedFd<'_>> {
        (!self.is_over).then(|| self.notifier.as_fd())
    }
}

impl Drop for LockHandle {
    /// Waits briefly for the workers to close their stores and log out. A claim that is still held stays in the store.
    fn drop(&mut self) {
        for closed in &self.closings {
            let _ = closed.recv_timeout(timing::FOLD_TIMEOUT);
        }
        if !self.awaits_logout {
            return;
        }
        for WorkerHandle { commands, cancel, .. } in self.workers.drain(..) {
            drop(commands);
            cancel.fire();
        }
        let deadline = BootInstant::now() + timing::LOGOUT_TIMEOUT;
        while self.inbox.recv_timeout(deadline.left()).is_ok() {}
    }
}
