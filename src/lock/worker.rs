//! Sends, listens and sleeps for the claimants of one store, on a thread of its own.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use super::claimant::{ClaimAction, Claimant, Request, Response};
use super::message::{ClaimCommand, ClaimEvent};
use crate::claim::{ClaimId, Op};
use crate::clock::BootInstant;
use crate::history::LogEntry;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::store::{KeyStatus, Recovery, Store, StoreError};

/// How many of the latest log entries are searched for who condemned a claim.
const RECENT: usize = 64;

/// A claim and its key.
pub(crate) type Member = (Key, Claimant);

/// What a carrier has to do next.
enum WorkerAction {
    /// Send this member's request, and time out then.
    Send(usize, Request, BootInstant),
    /// Listen for these members until then.
    Listen(Vec<usize>, BootInstant),
    /// Sleep until then, or until an order arrives.
    Rest(BootInstant),
}

/// A store and its claimants.
pub(super) struct StoreWorker {
    store: Box<dyn Store>,
    members: Vec<Member>,
    /// The member that sent last.
    last: usize,
    cancel: Cancel,
    orders: Receiver<(usize, ClaimCommand)>,
    outbox: Outbox,
}

/// The channel to the main thread. `None` reports a panic.
pub(super) struct Outbox {
    /// The party's number for this carrier's first member.
    pub(super) first: usize,
    pub(super) news: Sender<Option<(usize, ClaimEvent)>>,
    pub(super) notifier: Cancel,
    /// How the run ended. The main thread sets it before its last order.
    pub(super) summary: Arc<OnceLock<LogEntry>>,
    /// How often a claim was reclaimed although somebody else may have held its key meanwhile.
    pub(super) unproven_reclaims: Arc<AtomicU64>,
}

impl Outbox {
    fn post(&self, news: Option<(usize, ClaimEvent)>) {
        // A main thread that no longer listens is about to end.
        let _ = self.news.send(news.map(|(at, news)| (self.first + at, news)));
        self.notifier.fire();
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        if thread::panicking() {
            self.post(None);
        }
    }
}

impl StoreWorker {
    /// Also returns the channel for its orders, which it reads when the store's `cancel` fires.
    pub(super) fn new(
        store: Box<dyn Store>,
        members: Vec<Member>,
        cancel: Cancel,
        outbox: Outbox,
    ) -> (Self, Sender<(usize, ClaimCommand)>) {
        let (sender, orders) = channel();
        (Self { store, members, last: 0, cancel, orders, outbox }, sender)
    }

    /// Serves the claims until all are finished.
    pub(super) fn run(mut self) {
        while let Some(chore) = self.chore() {
            self.perform(chore);
        }
    }

    /// The next request or wait, serving the members round-robin from the last. `None` when all are finished.
    fn chore(&mut self) -> Option<WorkerAction> {
        let now = BootInstant::now();
        let line = self.store.line();
        let mut send = None;
        let mut listen = Vec::new();
        let mut until = None::<BootInstant>;
        let mut awaits = false;
        let count = self.members.len();
        for at in (1..=count).map(|behind| (self.last + count - behind) % count) {
            let rests = match self.members[at].1.next(now, &line) {
                ClaimAction::Send(request, by) => {
                    send = send.or(Some((at, request, by)));
                    continue;
                }
                ClaimAction::Listen(rests) => {
                    listen.push(at);
                    rests
                }
                ClaimAction::Rest(rests) => rests,
                ClaimAction::Await => {
                    awaits = true;
                    continue;
                }
                ClaimAction::Over => continue,
            };
            until = Some(until.map_or(rests, |until| until.min(rests)));
        }
        self.tell();
        match (send, until) {
            (Some((at, request, by)), _) => Some(WorkerAction::Send(at, request, by)),
            (None, Some(until)) if !listen.is_empty() => Some(WorkerAction::Listen(listen, until)),
            (None, until) => until.or(awaits.then_some(BootInstant::at(Duration::MAX))).map(WorkerAction::Rest),
        }
    }

    /// Carries out `chore` and posts the news.
    fn perform(&mut self, chore: WorkerAction) {
        match chore {
            WorkerAction::Send(at, request, by) => self.send(at, &request, by),
            WorkerAction::Listen(listeners, until) => self.listen(&listeners, until),
            WorkerAction::Rest(until) if poll::wait(&[], &self.cancel, until) == Woken::Cancelled => self.interrupted(),
            WorkerAction::Rest(_) => {}
        }
        self.tell();
    }

    /// Sends one member's request. A silent store is silent for all, so the others' due requests fail with it.
    fn send(&mut self, at: usize, request: &Request, by: BootInstant) {
        self.last = at;
        let (key, claimant) = &self.members[at];
        let sent = BootInstant::now();
        let reply = match request {
            Request::Op(op) => {
                let note = claimant.note(self.outbox.summary.get(), sent);
                self.store.obey_noted(key, op, note.as_ref(), by).map(Response::Said)
            }
            Request::Look if claimant.is_lost() => self.store.look(key, by).map(|look| {
                Response::Look(KeyStatus {
                    revocation: revocation(self.store.as_mut(), key, claimant.id(), by),
                    ..look
                })
            }),
            Request::Look => self.store.look(key, by).map(Response::Look),
        };
        let times = (sent, BootInstant::now());
        let line = self.store.line();
        let failed = reply.as_ref().err().filter(|error| matches!(error, StoreError::Indeterminate(_))).cloned();
        let is_interrupted = matches!(reply, Err(StoreError::Cancelled));
        self.store.warning().into_iter().for_each(|warning| self.outbox.post(Some((at, ClaimEvent::Warning(warning)))));
        let recovery = self.store.recovery();
        if recovery == Some(Recovery::UnprovenReclaim) {
            self.report_unproven(at);
        }
        self.members[at].1.recovering(recovery);
        let store = &self.store;
        let rest = |position, lapse| store.rest(position, lapse);
        self.members[at].1.heard(times, &line, rest, reply);
        let others = self.members.iter_mut().enumerate().filter(|(other, _)| *other != at).map(|(_, (_, one))| one);
        for one in others.filter(|_| failed.is_some()) {
            if let ClaimAction::Send(Request::Op(Op::Ask(_) | Op::Renew(_)), _) = one.next(times.1, &line) {
                one.heard(times, &line, rest, failed.clone().map_or(Err(StoreError::Cancelled), Err));
            }
        }
        if is_interrupted {
            self.interrupted();
        }
    }

    fn report_unproven(&self, at: usize) {
        self.outbox.unproven_reclaims.fetch_add(1, Ordering::SeqCst);
        let what = format!("`{}`: {} had lost the lock, and it was taken again", self.members[at].0, self.store.name());
        let warning = format!("{what}; another run may have held it meanwhile (see: rlock doctor)");
        self.outbox.post(Some((at, ClaimEvent::Warning(warning))));
    }

    /// Waits for a wake-up for any of these members. A store finds out here whether it can deliver wake-ups.
    fn listen(&mut self, listeners: &[usize], until: BootInstant) {
        let claims: Vec<(&Key, ClaimId)> =
            listeners.iter().map(|at| (&self.members[*at].0, self.members[*at].1.id())).collect();
        let called = self.store.wait(&claims, until);
        if let Some(warning) = self.store.warning() {
            self.outbox.post(Some((listeners[0], ClaimEvent::Warning(warning))));
        }
        let now = BootInstant::now();
        let is_interrupted = matches!(called, Err(StoreError::Cancelled));
        for at in listeners {
            let one = &mut self.members[*at].1;
            one.listened(now, until, called.clone().map(|called| called == Some(one.id())));
        }
        if is_interrupted {
            self.interrupted();
        }
    }

    /// Clears the cancel and delivers the pending orders. If the main thread is gone, all members stop.
    fn interrupted(&mut self) {
        self.cancel.clear();
        let now = BootInstant::now();
        let mut order = self.orders.try_recv();
        if order.is_err() {
            let order = matches!(order, Err(TryRecvError::Disconnected)).then_some(ClaimCommand::Leave);
            self.members.iter_mut().for_each(|(_, one)| one.interrupted(order, now));
        }
        while let Ok((at, one)) = order {
            self.members[at].1.interrupted(Some(one), now);
            // Restart the round, so that claims are dropped in reverse.
            self.last = 0;
            order = self.orders.try_recv();
        }
        self.tell();
    }

    fn tell(&mut self) {
        for (at, (_, claimant)) in self.members.iter_mut().enumerate() {
            for news in claimant.news() {
                self.outbox.post(Some((at, news)));
            }
        }
    }
}

/// The entry that says who condemned claim `id`, if the log can be read in the time that the look has left.
fn revocation(store: &mut dyn Store, key: &Key, id: ClaimId, by: BootInstant) -> Option<Box<LogEntry>> {
    let log = store.history(std::slice::from_ref(key), RECENT, by).ok()?.pop()?;
    log.revocation(id).cloned().map(Box::new)
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};

    use super::*;
    use crate::claim::{AcquireRequest, Limit, OpResult};
    use crate::lock::claimant::ClaimConfig;
    use crate::store::{Capabilities, ConnectionState, Foreign, SearchEvent, StoreResult};

    /// A store that fails every request with one error, and records which claims asked.
    struct Deaf(StoreError, Arc<Mutex<Vec<ClaimId>>>);

    impl Store for Deaf {
        fn name(&self) -> String {
            "deaf".into()
        }

        fn can(&self) -> Capabilities {
            unreachable!("nobody asks")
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
        let member = |at: u128| {
            let id = ClaimId::from_bits(at);
            let limit = Limit::EXCLUSIVE;
            let record = String::new();
            let ask = AcquireRequest { id, limit, ttl_ms: 30_000, process: true, wait: true, record };
            let terms = ClaimConfig { ask, wait: None, store_timeout: Duration::from_secs(30), store: "deaf".into() };
            (Key::parse("job").unwrap(), Claimant::new(terms, BootInstant::now()))
        };
        let (_orders, orders) = channel();
        let (news, heard) = channel();
        let outbox = Outbox {
            first: 0,
            news,
            notifier: Cancel::new().unwrap(),
            summary: Arc::default(),
            unproven_reclaims: Arc::default(),
        };
        let store = Box::new(Deaf(error, Arc::clone(&sent)));
        let members = (0..3).map(member).collect();
        let mut carrier = StoreWorker { store, members, last: 1, cancel: Cancel::new().unwrap(), orders, outbox };
        for _ in 0..turns {
            let chore = carrier.chore().unwrap();
            carrier.perform(chore);
        }
        let mut silences = [0; 3];
        for (at, news) in heard.try_iter().flatten() {
            silences[at] += usize::from(matches!(news, ClaimEvent::Silent { .. }));
        }
        (sent.lock().unwrap().clone(), silences)
    }

    #[test]
    fn a_silent_line_costs_all_its_claims_one_try() {
        let (sent, silences) = after(1, StoreError::Indeterminate("no answer".into()));
        assert_eq!((sent, silences), (vec![ClaimId::from_bits(0)], [1; 3]));
    }

    #[test]
    fn each_claim_gets_its_turn() {
        let (sent, _) = after(4, StoreError::Cancelled);
        assert_eq!(sent, [0, 2, 1, 0].map(ClaimId::from_bits));
    }
}
