//! Sends, listens and sleeps for the claimants of one store, on a thread of its own.

mod batch;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use super::claimant::{ClaimAction, Claimant, Request, Response};
use super::member::MemberId;
use super::message::{ClaimCommand, ClaimEvent};
use crate::claim::{AcquireResult, ClaimId, Detail, Op, OpResult, RenewResult};
use crate::clock::BootInstant;
use crate::history::LogEntry;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::once::OnceRecord;
use crate::store::{ConnectionState, KeyStatus, Recovery, Store, StoreError, StoreResult};
use crate::suggestion;

/// How many of the latest log entries are searched for who revoked a claim.
const RECENT_ENTRIES: usize = 64;

/// A member of the lock set, as its worker knows it.
pub(crate) struct WorkerClaim {
    pub(crate) member: MemberId,
    pub(crate) key: Key,
    pub(crate) claimant: Claimant,
}

/// What the main thread wants of a member.
pub(super) enum WorkerCommand {
    Claim(ClaimCommand),
    /// Offer this record of `--once` for its key, in one try.
    Offer(OnceRecord),
    /// Renew its claim now, for this longer ttl.
    Extend(Duration),
}

/// What a worker has to do next.
enum WorkerAction {
    /// Offer this record for the key of the claim at this index.
    Offer(usize, OnceRecord),
    /// Send the request of the claim at this index, and time out then.
    Send(usize, Request, BootInstant),
    /// Send these operations of the claims at these indices in one round trip, and time out then.
    SendTogether(Vec<(usize, Op)>, BootInstant),
    /// Listen for the claims at these indices until then.
    Listen(Vec<usize>, BootInstant),
    /// Sleep until then, or until a command arrives.
    Rest(BootInstant),
}

/// A store and its claimants.
pub(super) struct StoreWorker {
    store: Box<dyn Store>,
    claims: Vec<WorkerClaim>,
    /// The index of the claim that sent last.
    last: usize,
    /// The last request worked. After a failure, claims send alone, so that each learns its own error.
    may_batch: bool,
    cancel: Cancel,
    commands: Receiver<(MemberId, WorkerCommand)>,
    /// The offer to make next, and the index of its claim.
    offer: Option<(usize, OnceRecord)>,
    outbox: Outbox,
}

/// The channel to the main thread. `None` reports a panic.
pub(super) struct Outbox {
    pub(super) events: Sender<Option<(MemberId, ClaimEvent)>>,
    pub(super) once_responses: Sender<StoreResult<OnceRecord>>,
    pub(super) notifier: Cancel,
    /// How the run ended. The main thread sets it before its final command.
    pub(super) log_entry: Arc<OnceLock<LogEntry>>,
    /// How often a claim was reclaimed although somebody else may have held its key meanwhile.
    pub(super) unproven_reclaims: Arc<AtomicU64>,
    /// The entry that says who removed a claim from its queue. It is set before the event of that removal.
    pub(super) removal: Arc<OnceLock<LogEntry>>,
    /// Each member's slot or successor. It is set before the event that ends the member's wait.
    pub(super) details: Arc<Mutex<BTreeMap<MemberId, Detail>>>,
    /// The main thread has started the command.
    pub(super) is_in_use: Arc<AtomicBool>,
}

impl Outbox {
    fn post(&self, member: MemberId, event: ClaimEvent) {
        self.send(Some((member, event)));
    }

    fn send(&self, message: Option<(MemberId, ClaimEvent)>) {
        // A main thread that no longer listens is about to end.
        let _ = self.events.send(message);
        self.notifier.fire();
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        if thread::panicking() {
            self.send(None);
        }
    }
}

impl StoreWorker {
    /// Also returns the channel for its commands, which it reads when the store's `cancel` fires.
    pub(super) fn new(
        store: Box<dyn Store>,
        claims: Vec<WorkerClaim>,
        cancel: Cancel,
        outbox: Outbox,
    ) -> (Self, Sender<(MemberId, WorkerCommand)>) {
        let (sender, commands) = channel();
        (Self { store, claims, last: 0, may_batch: true, cancel, commands, offer: None, outbox }, sender)
    }

    /// Serves the claims until all are finished.
    pub(super) fn run(mut self) {
        while let Some(action) = self.next_action() {
            self.perform(action);
        }
    }

    /// The next request or wait, serving the claims round-robin from the last. `None` when all are finished.
    fn next_action(&mut self) -> Option<WorkerAction> {
        if let Some((at, record)) = self.offer.take() {
            return Some(WorkerAction::Offer(at, record));
        }
        let now = BootInstant::now();
        let connection = self.store.line();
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
        match (sends.into_iter().next(), until) {
            (Some((at, request, deadline)), _) => Some(WorkerAction::Send(at, request, deadline)),
            (None, Some(until)) if !listen.is_empty() => Some(WorkerAction::Listen(listen, until)),
            (None, until) => until.or(awaits.then_some(BootInstant::at(Duration::MAX))).map(WorkerAction::Rest),
        }
    }

    /// Carries out `action` and posts the events.
    fn perform(&mut self, action: WorkerAction) {
        match action {
            WorkerAction::Offer(at, record) => self.offer_once(at, &record),
            WorkerAction::Send(at, request, deadline) => self.send(at, &request, deadline),
            WorkerAction::SendTogether(ops, deadline) => self.send_together(ops, deadline),
            WorkerAction::Listen(listeners, until) => self.listen(&listeners, until),
            WorkerAction::Rest(until) => {
                let woken = poll::wait(&[], &self.cancel, until);
                if woken == Woken::Cancelled {
                    self.interrupted();
                }
            }
        }
        self.post_events();
    }

    /// Sends one claim's request. A silent store is silent for all, so the others' due requests fail with it.
    fn send(&mut self, at: usize, request: &Request, deadline: BootInstant) {
        self.last = at;
        let WorkerClaim { key, claimant, .. } = &self.claims[at];
        let sent = BootInstant::now();
        let response = match request {
            Request::Op(op) => {
                let entry = claimant.note(self.outbox.log_entry.get(), sent);
                self.store.obey_noted(key, op, entry.as_ref(), deadline).map(Response::Said)
            }
            Request::Look if claimant.is_lost() => self.store.look(key, deadline).map(|status| {
                Response::Look(KeyStatus {
                    revocation: revocation(self.store.as_mut(), key, claimant.id(), deadline),
                    ..status
                })
            }),
            Request::Look => self.store.look(key, deadline).map(Response::Look),
        };
        let received = BootInstant::now();
        let connection = self.store.line();
        let timeout = response.as_ref().err().filter(|error| matches!(error, StoreError::Indeterminate(_))).cloned();
        let is_interrupted = matches!(response, Err(StoreError::Cancelled));
        self.may_batch = response.is_ok() || is_interrupted && self.may_batch;
        let detail = self.store.detail();
        if matches!(response, Ok(Response::Said(OpResult::Ask(AcquireResult::Gone))))
            && detail.is_none()
            && let Some(entry) = revocation(self.store.as_mut(), key, claimant.id(), deadline)
        {
            self.outbox.removal.get_or_init(|| *entry);
        }
        let recovery = self.store.recovery();
        self.claims[at].claimant.note_detail(detail);
        self.deliver_response(at, (sent, received), &connection, response, recovery);
        if let Some(error) = timeout {
            for other in (0..self.claims.len()).filter(|other| *other != at) {
                let due = self.claims[other].claimant.next(received, &connection);
                if matches!(due, ClaimAction::Send(Request::Op(Op::Ask(_) | Op::Renew(_)), _)) {
                    self.deliver_response(other, (sent, received), &connection, Err(error.clone()), None);
                }
            }
        }
        if is_interrupted {
            self.interrupted();
        }
    }

    /// Gives the claim at this index the response to its request.
    fn deliver_response(
        &mut self,
        at: usize,
        (sent, received): (BootInstant, BootInstant),
        connection: &ConnectionState,
        mut response: StoreResult<Response>,
        recovery: Option<Recovery>,
    ) {
        if let Some(warning) = self.store.warning() {
            self.outbox.post(self.claims[at].member, ClaimEvent::Warning(warning));
        }
        if matches!(recovery, Some(Recovery::UnprovenReclaim | Recovery::UnseenReclaim)) {
            // A later grant may have been forgotten. No command must start with a token that could be the older one.
            if self.claims[at].claimant.has_expired(sent) && !self.outbox.is_in_use.load(Ordering::SeqCst) {
                response = Ok(Response::Said(OpResult::Renew(RenewResult::Gone)));
            } else if recovery == Some(Recovery::UnprovenReclaim) {
                self.report_unproven(at);
            }
        }
        self.claims[at].claimant.recovering(recovery);
        let rest = |position, expiry| self.store.rest(position, expiry);
        self.claims[at].claimant.on_response((sent, received), connection, rest, response);
    }

    /// A try takes no longer than one to renew, which it may delay.
    fn offer_once(&mut self, at: usize, record: &OnceRecord) {
        let WorkerClaim { member, key, claimant } = &self.claims[at];
        let deadline = BootInstant::now() + claimant.try_limit(&self.store.line());
        let response = self.store.offer_once(key, record, deadline);
        let is_interrupted = response == Err(StoreError::Cancelled);
        if let Some(warning) = self.store.warning() {
            self.outbox.post(*member, ClaimEvent::Warning(warning));
        }
        let _ = self.outbox.once_responses.send(response);
        self.outbox.notifier.fire();
        if is_interrupted {
            self.interrupted();
        }
    }

    fn report_unproven(&self, at: usize) {
        self.outbox.unproven_reclaims.fetch_add(1, Ordering::SeqCst);
        let what =
            format!("`{}`: {} had lost the lock, and it was taken again", self.claims[at].key, self.store.name());
        let doctor = suggestion::command("doctor", &[]);
        let warning = format!("{what}; another run may have held it meanwhile (see: {doctor})");
        self.outbox.post(self.claims[at].member, ClaimEvent::Warning(warning));
    }

    /// Waits for a wake-up for any of these claims. A store finds out here whether it can deliver wake-ups.
    fn listen(&mut self, listeners: &[usize], until: BootInstant) {
        let listening: Vec<(&Key, ClaimId)> =
            listeners.iter().map(|at| (&self.claims[*at].key, self.claims[*at].claimant.id())).collect();
        let woken = self.store.wait(&listening, until);
        if let Some(warning) = self.store.warning() {
            self.outbox.post(self.claims[listeners[0]].member, ClaimEvent::Warning(warning));
        }
        let now = BootInstant::now();
        let is_interrupted = matches!(woken, Err(StoreError::Cancelled));
        for at in listeners {
            let claimant = &mut self.claims[*at].claimant;
            claimant.listened(now, until, woken.clone().map(|woken| woken == Some(claimant.id())));
        }
        if is_interrupted {
            self.interrupted();
        }
    }

    /// Clears the cancel and delivers the pending commands. If the main thread is gone, all claims stop.
    fn interrupted(&mut self) {
        self.cancel.clear();
        let now = BootInstant::now();
        let mut received = self.commands.try_recv();
        if received.is_err() {
            let command = matches!(received, Err(TryRecvError::Disconnected)).then_some(ClaimCommand::Leave);
            for claim in &mut self.claims {
                claim.claimant.interrupted(command, now);
            }
        }
        while let Ok((member, command)) = received {
            if let Some(at) = self.claims.iter().position(|claim| claim.member == member) {
                self.deliver(at, command, now);
            }
            // Restart the round, so that claims are released in reverse.
            self.last = 0;
            received = self.commands.try_recv();
        }
        self.post_events();
    }

    fn deliver(&mut self, at: usize, command: WorkerCommand, now: BootInstant) {
        match command {
            WorkerCommand::Offer(record) => self.offer = Some((at, record)),
            WorkerCommand::Extend(ttl) => self.claims[at].claimant.extend(ttl, now),
            WorkerCommand::Claim(command) => {
                // A run that is ending must not use up an attempt.
                if matches!(command, ClaimCommand::Release { .. } | ClaimCommand::Leave) {
                    self.offer = None;
                }
                self.claims[at].claimant.interrupted(Some(command), now);
            }
        }
    }

    fn post_events(&mut self) {
        for claim in &mut self.claims {
            for event in claim.claimant.take_events() {
                if matches!(event, ClaimEvent::Granted { .. } | ClaimEvent::NotObtained(_))
                    && let Some(detail) = claim.claimant.detail()
                {
                    let mut details = self.outbox.details.lock().unwrap_or_else(PoisonError::into_inner);
                    details.insert(claim.member, detail.clone());
                }
                self.outbox.post(claim.member, event);
            }
        }
    }
}

/// The entry that says who revoked claim `id`, if the log can be read in the time that the last request has left.
fn revocation(store: &mut dyn Store, key: &Key, id: ClaimId, deadline: BootInstant) -> Option<Box<LogEntry>> {
    let log = store.history(std::slice::from_ref(key), RECENT_ENTRIES, deadline).ok()?.pop()?;
    log.revocation(id).cloned().map(Box::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{AcquireRequest, Limit, OpResult};
    use crate::lock::claimant::ClaimConfig;
    use crate::store::{Capabilities, Foreign, SearchEvent};

    /// A store that fails every request with one error, and records which claims sent one.
    struct FailingStore(StoreError, Arc<Mutex<Vec<ClaimId>>>);

    impl Store for FailingStore {
        fn name(&self) -> String {
            "failing".into()
        }

        fn can(&self) -> Capabilities {
            unreachable!("not called")
        }

        fn line(&self) -> ConnectionState {
            ConnectionState::default()
        }

        fn obey(&mut self, _: &Key, op: &Op, _: BootInstant) -> StoreResult<OpResult> {
            self.1.lock().unwrap_or_else(PoisonError::into_inner).push(op.id());
            Err(self.0.clone())
        }

        fn wait(&mut self, _: &[(&Key, ClaimId)], _: BootInstant) -> StoreResult<Option<ClaimId>> {
            Err(self.0.clone())
        }

        fn look(&mut self, _: &Key, _: BootInstant) -> StoreResult<KeyStatus> {
            Err(self.0.clone())
        }

        fn search(&mut self, _: Option<&str>, _: Duration, _: &mut dyn FnMut(SearchEvent) -> bool) -> StoreResult<()> {
            Err(self.0.clone())
        }

        fn remove_foreign(&mut self, _: &Key, _: &Foreign, _: BootInstant) -> StoreResult<bool> {
            Err(self.0.clone())
        }
    }

    /// Runs three claims for `turns`. Returns the senders, and how often each claim reported silence.
    fn after(turns: usize, error: StoreError) -> (Vec<ClaimId>, [usize; 3]) {
        let sent = Arc::new(Mutex::new(Vec::new()));
        let claim = |at: u8| {
            let id = ClaimId::from_bits(at.into());
            let limit = Limit::EXCLUSIVE;
            let record = String::new();
            let request = AcquireRequest { id, limit, ttl_ms: 30_000, process: true, wait: true, record };
            let config = ClaimConfig {
                ask: request,
                wait: None,
                store_timeout: Duration::from_secs(30),
                store: "failing".into(),
            };
            let claimant = Claimant::new(config, BootInstant::now());
            WorkerClaim { member: MemberId::from_index(at.into()), key: Key::parse("job").unwrap(), claimant }
        };
        let (_commands, commands) = channel();
        let (events, inbox) = channel();
        let outbox = Outbox {
            events,
            once_responses: channel().0,
            notifier: Cancel::new().unwrap(),
            log_entry: Arc::default(),
            unproven_reclaims: Arc::default(),
            removal: Arc::default(),
            details: Arc::default(),
            is_in_use: Arc::default(),
        };
        let store = Box::new(FailingStore(error, Arc::clone(&sent)));
        let claims = (0..3).map(claim).collect();
        let mut worker = StoreWorker {
            store,
            claims,
            last: 1,
            may_batch: true,
            cancel: Cancel::new().unwrap(),
            commands,
            offer: None,
            outbox,
        };
        for _ in 0..turns {
            let action = worker.next_action().unwrap();
            worker.perform(action);
        }
        let mut silences = [0; 3];
        for (member, event) in inbox.try_iter().flatten() {
            silences[member.index()] += usize::from(matches!(event, ClaimEvent::Silent { .. }));
        }
        (sent.lock().unwrap().clone(), silences)
    }

    #[test]
    fn a_silent_connection_costs_all_its_claims_one_try() {
        let (sent, silences) = after(1, StoreError::Indeterminate("no answer".into()));
        assert_eq!((sent, silences), (vec![ClaimId::from_bits(0)], [1; 3]));
    }

    #[test]
    fn each_claim_gets_its_turn() {
        let (sent, _) = after(4, StoreError::Cancelled);
        assert_eq!(sent, [0, 2, 1, 0].map(ClaimId::from_bits));
    }
}
