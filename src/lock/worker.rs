//! Sends, listens and sleeps for the claimants of one store, on a thread of its own.

mod batch;
mod cycles;
mod extended_wait;
#[cfg(test)]
mod failing_store;
mod notes;

use std::collections::HashMap;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::Duration;
use std::{mem, thread};

use self::notes::Notes;
use super::claimant::{ClaimAction, Claimant, PrecheckResult, Request, RequestKind, Response};
use super::cycle::watch::CycleWatch;
use super::member::MemberId;
use super::message::{ClaimCommand, ClaimEvent};
use super::query::{Answer, Query};
use super::traced;
use crate::claim::{AcquireResult, ClaimId, Detail, Op, OpResult};
use crate::clock::BootInstant;
use crate::job::LogEntry;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::without;
use crate::net::poll::{self, Woken};
use crate::store::StoreErrorKind::{Cancelled, Indeterminate, Unavailable};
use crate::store::{Backend, KeyStatus, OpRequest, Outcome, StoreError, StoreResult};
use crate::{suggestion, timing, trace};

/// How many recent log entries are searched to find out who revoked a claim.
const RECENT_ENTRIES: usize = 64;

/// One of the run's claims, as the thread that talks to its store knows it.
pub(crate) struct WorkerClaim {
    pub(crate) member: MemberId,
    pub(crate) key: Key,
    pub(crate) claimant: Claimant,
    /// What the trace calls the claim.
    pub(crate) subject: String,
}

/// A message from the main thread to a worker.
pub(super) enum WorkerCommand {
    /// A command for one claim. The worker acts on it when it is next interrupted.
    Member(MemberId, MemberCommand),
    /// The user's command is starting.
    InUse,
    /// The run's final log entry, to send with the claims' last requests. Only the first such message counts.
    Ended(Box<LogEntry>),
}

/// An order from the main thread to one of the run's claims.
pub(super) enum MemberCommand {
    Claim(ClaimCommand),
    /// Send this `--once` or `--supersede` query for the claim's key, without retries.
    Query(Box<Query>),
    /// Log this entry about background work, unless the key's newest entries say the same. It is not retried.
    KeepLogged(Box<LogEntry>),
    FinishPrecheck(PrecheckResult),
    /// Renew the claim now, with this longer ttl.
    Extend(Duration),
}

/// What a worker has to do next.
enum WorkerAction {
    /// Send the `--once` or `--supersede` query for the key of the claim at this index.
    Query(usize, Box<Query>),
    /// Make sure that the log of the claim at this index has this entry.
    KeepLogged(usize, Box<LogEntry>),
    /// Inspect a key, to find out whether the waiting claim at this index is in a deadlock.
    LookForCycle(usize),
    /// Send the request of the claim at this index, with this deadline.
    Send(usize, Request, BootInstant),
    /// Send the operations of the claims at these indices in one round trip, with this deadline.
    SendTogether(Vec<(usize, Op)>, BootInstant),
    /// Listen for a wake-up for the claims at these indices, until this instant.
    Listen(Vec<usize>, BootInstant),
    /// Sleep until this instant, or until a command arrives.
    Rest(BootInstant),
}

/// The worker that drives all of a run's claimants on one store.
pub(super) struct StoreWorker {
    store: Box<dyn Backend>,
    claims: Vec<WorkerClaim>,
    /// The index of the claim that sent last.
    last: usize,
    /// Whether requests may be batched. After a failure, claims send separately, so that each gets its own error.
    may_batch: bool,
    cancel: Cancel,
    commands: Receiver<WorkerCommand>,
    /// Commands that were read from the channel, and are delivered at the next interruption.
    undelivered: Vec<(MemberId, MemberCommand)>,
    is_in_use: bool,
    summary: Option<Box<LogEntry>>,
    /// The `--once` or `--supersede` query to send next, and the index of its claim.
    query: Option<(usize, Box<Query>)>,
    notes: Notes,
    /// The searches for a deadlock, by the index of their claim.
    watches: HashMap<usize, CycleWatch>,
    /// The other end of [`WorkerMessage::Closing`]. Dropped after `store`.
    closing: Option<Sender<()>>,
    /// The channel to the main thread. Dropped after `store`, so its closing shows that the store has logged out.
    outbox: Outbox,
}

/// A message from a worker to the main thread.
#[expect(clippy::large_enum_variant, reason = "a run gets only a few, and its queries one at a time")]
pub(super) enum WorkerMessage {
    Event {
        member: MemberId,
        event: ClaimEvent,
        /// The claim's slot, or the claim that superseded it. Set only on the event that ends its wait.
        detail: Option<Detail>,
    },
    /// The log entry that says who removed a claim from its queue.
    Removed(Box<LogEntry>),
    /// A claim was reclaimed although somebody else may have held its key meanwhile.
    UnprovenReclaim,
    /// The response to [`MemberCommand::Query`].
    Answered(StoreResult<Answer>),
    /// The reply to a `--once` or `--supersede` query is overdue, for this reason.
    Overdue(StoreError),
    /// All of the worker's claims are finished, and its store has something to write before the process may exit. The
    /// channel closes when that is done.
    Closing(Receiver<()>),
    Panicked,
}

/// The channel to the main thread.
#[derive(Clone)]
pub(super) struct Outbox {
    pub(super) messages: Sender<WorkerMessage>,
    pub(super) notifier: Cancel,
}

impl Outbox {
    fn warn(&self, member: MemberId, warning: Option<String>) {
        if let Some(warning) = warning {
            self.send(WorkerMessage::Event { member, event: ClaimEvent::Warning(warning), detail: None });
        }
    }

    fn send(&self, message: WorkerMessage) {
        // Ignore a closed channel: the main thread is about to exit.
        let _ = self.messages.send(message);
        self.notifier.fire();
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        if thread::panicking() {
            self.send(WorkerMessage::Panicked);
        }
    }
}

impl StoreWorker {
    /// Creates a worker and the sender for its commands, which it reads when the store's `cancel` fires.
    pub(super) fn new(
        store: Box<dyn Backend>,
        claims: Vec<WorkerClaim>,
        cancel: Cancel,
        outbox: Outbox,
    ) -> (Self, Sender<WorkerCommand>) {
        let (sender, commands) = channel();
        let worker = Self {
            watches: cycles::watches(store.as_ref(), &claims),
            store,
            claims,
            last: 0,
            may_batch: true,
            cancel,
            commands,
            undelivered: Vec::new(),
            is_in_use: false,
            summary: None,
            query: None,
            notes: Notes::default(),
            closing: None,
            outbox,
        };
        (worker, sender)
    }

    /// Serves the claims until all are finished.
    pub(super) fn run(mut self) {
        while let Some(action) = self.next_action() {
            self.perform(action);
        }
        // An order that came too late must not interrupt the closing of the store.
        self.cancel.clear();
    }

    /// The next request or wait, serving the claims round-robin from the last. `None` when all are finished.
    fn next_action(&mut self) -> Option<WorkerAction> {
        if let Some((at, query)) = self.query.take() {
            return Some(WorkerAction::Query(at, query));
        }

        let now = BootInstant::now();
        let connection = self.store.connection();
        let is_batching = self.prepare_batch(now, &connection);

        let mut sends = Vec::new();
        let mut listen = Vec::new();
        let mut until = None::<BootInstant>;
        let mut awaits = false;
        let count = self.claims.len();
        for at in (1..=count).map(|behind| (self.last + count - behind) % count) {
            let wake_at = match self.claims[at].claimant.next(now, &connection) {
                ClaimAction::Send(request, deadline) => {
                    sends.push((at, request, deadline));
                    continue;
                }
                ClaimAction::Listen(wake_at) => {
                    listen.push(at);
                    wake_at
                }
                ClaimAction::Rest(wake_at) => wake_at,
                ClaimAction::Await => {
                    awaits = true;
                    continue;
                }
                ClaimAction::Over => continue,
            };
            until = Some(until.map_or(wake_at, |until| until.min(wake_at)));
        }
        self.post_events();

        if is_batching && let Some(action) = batch::of(&sends, now) {
            return Some(action);
        }
        // A renewal goes first.
        if sends.is_empty()
            && let Some((at, entry)) = self.notes.due.pop()
        {
            return Some(WorkerAction::KeepLogged(at, entry));
        }
        let looks = |at: &usize| self.watches.get(at).and_then(CycleWatch::next_key).is_some();
        match (sends.into_iter().next(), until) {
            (Some((at, request, deadline)), _) => Some(WorkerAction::Send(at, request, deadline)),
            (None, _) if listen.iter().any(looks) => listen.into_iter().find(looks).map(WorkerAction::LookForCycle),
            (None, Some(until)) if !listen.is_empty() => Some(WorkerAction::Listen(listen, until)),
            (None, until) => until.or(awaits.then_some(BootInstant::at(Duration::MAX))).map(WorkerAction::Rest),
        }
    }

    /// Carries out `action` and posts the events.
    fn perform(&mut self, action: WorkerAction) {
        let extended_wait = match &action {
            WorkerAction::Query(at, _) => self.extended_wait(RequestKind::Query, &[*at]),
            WorkerAction::Send(at, ..) => self.extended_wait(RequestKind::Request, &[*at]),
            WorkerAction::SendTogether(ops, _) => {
                self.extended_wait(RequestKind::Request, &ops.iter().map(|(at, _)| *at).collect::<Vec<_>>())
            }
            WorkerAction::Listen(listeners, _) => self.extended_wait(RequestKind::Listen, listeners),
            WorkerAction::KeepLogged(..) | WorkerAction::LookForCycle(_) | WorkerAction::Rest(_) => None,
        };
        match extended_wait {
            Some(extended_wait) => extended_wait.during(|| self.carry_out(action)),
            None => self.carry_out(action),
        }
        self.post_events();
    }

    fn carry_out(&mut self, action: WorkerAction) {
        match action {
            WorkerAction::Query(at, query) => self.send_query(at, *query),
            WorkerAction::KeepLogged(at, entry) => self.keep_logged(at, entry),
            WorkerAction::LookForCycle(at) => self.look_for_cycle(at),
            WorkerAction::Send(at, request, deadline) => self.send(at, &request, deadline),
            WorkerAction::SendTogether(ops, deadline) => self.send_together(&ops, deadline),
            WorkerAction::Listen(listeners, until) => self.listen(&listeners, until),
            WorkerAction::Rest(until) => {
                // Let the store go idle only for a long, timed sleep. An untimed sleep soon ends with the main thread's
                // next command.
                if until != BootInstant::at(Duration::MAX) && until.left() > timing::LISTEN_AFTER {
                    self.store.go_idle();
                }
                let woken = poll::wait(&[], &self.cancel, until);
                if woken == Woken::Cancelled {
                    self.interrupted();
                }
            }
        }
    }

    /// Sends one claim's request. If it gets no reply, the other claims' due acquires and renewals fail with the same
    /// error.
    fn send(&mut self, at: usize, request: &Request, deadline: BootInstant) {
        self.last = at;
        let WorkerClaim { key, claimant, subject, .. } = &self.claims[at];
        let store = self.store.as_mut();
        let sent = BootInstant::now();

        let outcome = if let Request::Op(op) = request {
            let note = claimant.note(self.summary.as_deref(), sent);
            let is_provisional = claimant.is_provisional();
            let request = OpRequest { is_provisional, ..OpRequest::of_owner(key, op, note.as_ref()) };
            let outcome = store.apply(request, deadline);
            traced::result(subject, op, &outcome.result, sent);
            outcome.map(Response::Op)
        } else {
            let status = store.inspect(key, deadline).map(|status| KeyStatus {
                revocation: if claimant.is_lost() { revocation(store, key, claimant.id(), deadline) } else { None },
                ..status
            });
            traced::failure(format_args!("{subject}: inspecting"), &status, sent);
            Outcome::of(status, store).map(Response::Inspect)
        };

        let received = BootInstant::now();
        let connection = outcome.connection;
        let error = outcome.result.as_ref().err().cloned();
        self.may_batch = error.as_ref().is_none_or(|error| error.kind == Cancelled && self.may_batch);

        if matches!(outcome.result, Ok(Response::Op(OpResult::Acquire(AcquireResult::Gone))))
            && outcome.detail.is_none()
            && let Some(entry) = revocation(store, key, claimant.id(), deadline)
        {
            self.outbox.send(WorkerMessage::Removed(entry));
        }
        self.deliver_outcome(at, (sent, received), outcome);

        match error {
            Some(error @ StoreError { kind: Indeterminate, .. }) => {
                for other in (0..self.claims.len()).filter(|other| *other != at) {
                    let due = self.claims[other].claimant.next(received, &connection);
                    if matches!(due, ClaimAction::Send(Request::Op(Op::Acquire(_) | Op::Renew(_)), _)) {
                        self.deliver_outcome(other, (sent, received), Outcome::new(Err(error.clone()), connection));
                    }
                }
            }
            Some(StoreError { kind: Cancelled, .. }) => self.interrupted(),
            _ => {}
        }
    }

    /// Gives the claim at this index the outcome of its request.
    fn deliver_outcome(&mut self, at: usize, times: (BootInstant, BootInstant), mut outcome: Outcome<Response>) {
        self.outbox.warn(self.claims[at].member, outcome.warning.take());
        if outcome.recovery.is_some() {
            // Refresh `is_in_use`: the user's command may have started since the channel was last read.
            self.read_commands();
        }
        let rest = |position, expiry| self.store.refresh_interval(position, expiry);
        let is_unproven = self.claims[at].claimant.on_outcome(times, outcome, self.is_in_use, rest);
        if is_unproven {
            self.report_unproven(at);
        }
    }

    fn send_query(&mut self, at: usize, query: Query) {
        let sent = BootInstant::now();
        let deadline = sent + self.claims[at].claimant.begin_query(&self.store.connection());
        let answer = match query {
            Query::Once(request) => Answer::fetch(self.store.as_mut(), &self.claims[at].key, &request, deadline),
            Query::Log(newest) => Answer::read_log(self.store.as_mut(), &self.claims[at].key, newest, deadline),
            Query::Announce(metadata) => self
                .announce(at, metadata, deadline)
                .unwrap_or_else(|| Err(Unavailable.error(format!("{} no longer has the lock", self.store.name())))),
        };
        traced::failure(format_args!("{}: a request of --once or --supersede", self.claims[at].subject), &answer, sent);
        let is_interrupted = matches!(answer, Err(StoreError { kind: Cancelled, .. }));
        self.outbox.warn(self.claims[at].member, self.store.take_warning());
        self.outbox.send(WorkerMessage::Answered(answer));
        if is_interrupted {
            self.interrupted();
        }
    }

    /// Tells the store that the `--supersede` build in `metadata` is about to start, by a request that also renews the
    /// lease. `None` if the claim does not hold.
    fn announce(&mut self, at: usize, metadata: String, deadline: BootInstant) -> Option<StoreResult<Answer>> {
        let op = self.claims[at].claimant.announcement(metadata)?;
        let sent = BootInstant::now();
        let outcome = self.store.apply(OpRequest::new(&self.claims[at].key, &op), deadline);
        self.deliver_outcome(at, (sent, BootInstant::now()), outcome.clone().map(Response::Op));
        outcome.result.map(|result| Answer::of_announcement(&result, outcome.detail)).transpose()
    }

    fn report_unproven(&self, at: usize) {
        self.outbox.send(WorkerMessage::UnprovenReclaim);
        let what =
            format!("`{}`: {} had lost the lock, and it was taken again", self.claims[at].key, self.store.name());
        let causes = "somebody deleted it, or the server restarted, failed over or evicted it";
        let doctor = suggestion::command("doctor", &[]);
        let warning = format!("{what}; another run may have held it meanwhile; {causes} (see: {doctor})");
        self.outbox.warn(self.claims[at].member, Some(warning));
    }

    /// Waits for a wake-up for any of these claims. A store finds out here whether it can deliver wake-ups.
    fn listen(&mut self, listeners: &[usize], until: BootInstant) {
        let listening: Vec<(&Key, ClaimId)> =
            listeners.iter().map(|at| (&self.claims[*at].key, self.claims[*at].claimant.id())).collect();
        let woken = self.store.wait(&listening, until);
        self.outbox.warn(self.claims[listeners[0]].member, self.store.take_warning());
        let now = BootInstant::now();
        let is_interrupted = matches!(woken, Err(StoreError { kind: Cancelled, .. }));
        if let (Err(error), false) = (&woken, is_interrupted) {
            trace::failure_if_new("listening for changes", error);
        }
        for at in listeners {
            let claimant = &mut self.claims[*at].claimant;
            claimant.listened(now, until, woken.clone().map(|woken| woken == Some(claimant.id())));
        }
        if is_interrupted {
            self.interrupted();
        }
    }

    /// Reads all pending messages from the main thread, and returns whether that thread is gone.
    fn read_commands(&mut self) -> bool {
        loop {
            match self.commands.try_recv() {
                Ok(WorkerCommand::Member(member, command)) => self.undelivered.push((member, command)),
                Ok(WorkerCommand::InUse) => self.is_in_use = true,
                Ok(WorkerCommand::Ended(summary)) => self.summary = self.summary.take().or(Some(summary)),
                Err(error) => return error == TryRecvError::Disconnected,
            }
        }
    }

    /// Resets `cancel` and delivers the pending commands. If the main thread is gone, all claims stop.
    fn interrupted(&mut self) {
        self.cancel.clear();
        let now = BootInstant::now();
        let is_gone = self.read_commands();
        if self.undelivered.is_empty() {
            for claim in &mut self.claims {
                claim.claimant.interrupted(is_gone.then_some(ClaimCommand::Leave), now);
            }
        }
        for (member, command) in mem::take(&mut self.undelivered) {
            if let Some(at) = self.claims.iter().position(|claim| claim.member == member) {
                self.deliver(at, command, now);
            }
            // Restart the round-robin over the claims, so that they are released from last to first.
            self.last = 0;
        }
        self.post_events();
    }

    fn deliver(&mut self, at: usize, command: MemberCommand, now: BootInstant) {
        match command {
            MemberCommand::Query(query) => self.query = Some((at, query)),
            MemberCommand::KeepLogged(entry) => self.notes.plan(at, entry),
            MemberCommand::FinishPrecheck(precheck) => self.claims[at].claimant.finish_precheck(precheck, now),
            MemberCommand::Extend(ttl) => self.claims[at].claimant.extend(ttl, now),
            MemberCommand::Claim(command) => {
                // Drop the pending `--once` or `--supersede` query, so that a run that is ending does not use up one of
                // its `--attempts`.
                if matches!(command, ClaimCommand::Release { .. } | ClaimCommand::Leave) {
                    self.query = None;
                    self.notes.due.clear();
                }
                self.claims[at].claimant.interrupted(Some(command), now);
            }
        }
    }

    fn post_events(&mut self) {
        let is_over = self.claims.iter().all(|claim| claim.claimant.is_over());
        if is_over && self.closing.is_none() && self.store.writes_on_close() {
            let (closing, closed) = channel();
            self.closing = Some(closing);
            self.outbox.send(WorkerMessage::Closing(closed));
        }
        for (at, claim) in self.claims.iter_mut().enumerate() {
            for event in claim.claimant.take_events() {
                let ends_wait = matches!(event, ClaimEvent::Granted { .. } | ClaimEvent::NotObtained(_));
                if ends_wait {
                    self.watches.remove(&at);
                } else if let (ClaimEvent::Waiting { .. }, Some(watch)) = (&event, self.watches.get_mut(&at)) {
                    watch.on_queued(BootInstant::now());
                }
                let detail = if ends_wait { claim.claimant.detail().cloned() } else { None };
                self.outbox.send(WorkerMessage::Event { member: claim.member, event, detail });
            }
        }
    }
}

/// Returns the log entry that says who revoked claim `id`, if the log can be read by `deadline`.
pub(crate) fn revocation(
    store: &mut dyn Backend,
    key: &Key,
    id: ClaimId,
    deadline: BootInstant,
) -> Option<Box<LogEntry>> {
    let log = without(|| store.history(std::slice::from_ref(key), RECENT_ENTRIES, deadline)).ok()?.pop()?;
    log.revocation(id).cloned().map(Box::new)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::failing_store::FailingStore;
    use super::*;
    use crate::claim::{AcquireRequest, Limit};
    use crate::lock::claimant::ClaimConfig;

    /// Runs three claims for `turns` against a store that always fails with `error`. Returns the claim id of each
    /// request sent, and how often each claim reported that the store gave no usable reply.
    fn after(turns: usize, error: StoreError) -> (Vec<ClaimId>, [usize; 3]) {
        let sent = Arc::new(Mutex::new(Vec::new()));
        let claim = |at: u8| {
            let id = ClaimId::from_bits(at.into());
            let limit = Limit::EXCLUSIVE;
            let metadata = String::new();
            let request = AcquireRequest { id, limit, ttl_ms: 30_000, process: true, wait: true, metadata };
            let config =
                ClaimConfig { request, wait: None, store_timeout: Duration::from_secs(30), store: "failing".into() };
            let claimant = Claimant::new(config, BootInstant::now());
            let member = MemberId::from_index(at.into());
            WorkerClaim { member, key: Key::parse("job").unwrap(), claimant, subject: "job".into() }
        };
        let (messages, inbox) = channel();
        let outbox = Outbox { messages, notifier: Cancel::new().unwrap() };
        let store = Box::new(FailingStore { error, senders: Arc::clone(&sent) });
        let (mut worker, _commands) =
            StoreWorker::new(store, (0..3).map(claim).collect(), Cancel::new().unwrap(), outbox);
        worker.last = 1;
        for _ in 0..turns {
            let action = worker.next_action().unwrap();
            worker.perform(action);
        }
        let mut silences = [0; 3];
        for message in inbox.try_iter() {
            if let WorkerMessage::Event { member, event: ClaimEvent::Silent { .. }, .. } = message {
                silences[member.index()] += 1;
            }
        }
        (sent.lock().unwrap().clone(), silences)
    }

    #[test]
    fn a_silent_connection_costs_all_its_claims_one_try() {
        let (sent, silences) = after(1, Indeterminate.error("no answer"));
        assert_eq!((sent, silences), (vec![ClaimId::from_bits(0)], [1; 3]));
    }

    #[test]
    fn each_claim_gets_its_turn() {
        let (sent, _) = after(4, StoreError::cancelled());
        assert_eq!(sent, [0, 2, 1, 0].map(ClaimId::from_bits));
    }
}
