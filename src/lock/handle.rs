//! The main thread's side of the carriers: feeds their news to the party, and delivers its orders.

use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::{io, thread};

use super::lock_set::{LockSet, LockSetAction};
use super::message::{ClaimCommand, ClaimEvent};
use super::worker::{Member, Outbox, StoreWorker};
use crate::clock::BootInstant;
use crate::history::LogEntry;
use crate::net::cancel::Cancel;
use crate::store::Store;

/// A store, the cancel that it was opened with, and the claims to make there.
pub(crate) type Load = (Box<dyn Store>, Cancel, Vec<Member>);

/// A party and the carriers that serve it.
pub(crate) struct LockHandle {
    pub(crate) party: LockSet,
    carriers: Vec<WorkerHandle>,
    inbox: Receiver<Option<(usize, ClaimEvent)>>,
    notifier: Cancel,
    summary: Arc<OnceLock<LogEntry>>,
    unproven_reclaims: Arc<AtomicU64>,
    /// The party's unread news.
    told: VecDeque<(usize, ClaimEvent)>,
    is_over: bool,
}

/// The link to one carrier's thread.
struct WorkerHandle {
    /// The party's number for the carrier's first member.
    first: usize,
    orders: Sender<(usize, ClaimCommand)>,
    /// Makes the carrier read its orders.
    cancel: Cancel,
}

/// A carrier has panicked.
#[derive(Debug)]
pub(crate) struct ThreadGone;

impl LockHandle {
    /// Starts one carrier for each load; their members, in order, are those of `party`. `notifier` fires on news.
    pub(crate) fn start(party: LockSet, loads: Vec<Load>, notifier: Cancel) -> io::Result<Self> {
        let (news, inbox) = channel();
        let summary = Arc::default();
        let unproven_reclaims = Arc::default();
        let mut carriers = Vec::new();
        let mut first = loads.iter().map(|(.., members)| members.len()).sum();
        // The first level starts last, so that a thread that fails does so before its ask.
        for (store, cancel, members) in loads.into_iter().rev() {
            first -= members.len();
            let outbox = Outbox {
                first,
                news: news.clone(),
                notifier: notifier.clone(),
                summary: Arc::clone(&summary),
                unproven_reclaims: Arc::clone(&unproven_reclaims),
            };
            let (carrier, orders) = StoreWorker::new(store, members, cancel.clone(), outbox);
            thread::Builder::new().name("renewal".into()).spawn(move || carrier.run())?;
            carriers.push(WorkerHandle { first, orders, cancel });
        }
        Ok(Self { party, carriers, inbox, notifier, summary, unproven_reclaims, told: VecDeque::new(), is_over: false })
    }

    /// Sets the log entry that the members' last words carry. The first one stands.
    pub(crate) fn summarise(&self, summary: LogEntry) {
        self.summary.get_or_init(|| summary);
    }

    /// How often a claim was reclaimed although somebody else may have held its key meanwhile.
    pub(crate) fn unproven_reclaims(&self) -> u64 {
        self.unproven_reclaims.load(Ordering::SeqCst)
    }

    /// Gives every member its last order.
    pub(crate) fn order(&mut self, order: ClaimCommand) {
        let wants = self.party.order(order);
        self.carry_out(wants);
    }

    /// Gives an order to some members.
    pub(crate) fn order_members(&mut self, members: impl IntoIterator<Item = usize>, order: ClaimCommand) {
        self.carry_out(members.into_iter().map(|member| LockSetAction::Order(member, order)).collect());
    }

    /// Orders every member to leave the queue or release, and waits for that until `by`.
    pub(crate) fn give_up(&mut self, by: BootInstant) {
        self.order(ClaimCommand::Release { by, keep_until: None });
        while self.next_by(Some(by)).is_some() {}
    }

    /// The next news and the member that it concerns, if there is any. Nothing follows an error or a last word.
    pub(crate) fn next(&mut self) -> Option<Result<(usize, ClaimEvent), ThreadGone>> {
        self.next_by(None)
    }

    fn next_by(&mut self, by: Option<BootInstant>) -> Option<Result<(usize, ClaimEvent), ThreadGone>> {
        while !self.is_over {
            if let Some(told) = self.told.pop_front() {
                self.is_over = matches!(told.1, ClaimEvent::NotObtained(_) | ClaimEvent::Released(_));
                return Some(Ok(told));
            }
            let received = match self.inbox.try_recv() {
                Ok(received) => received,
                Err(_) => self.inbox.recv_timeout(by?.left()).ok()?,
            };
            let Some((member, news)) = received else {
                self.is_over = true;
                return Some(Err(ThreadGone));
            };
            let wants = self.party.heard(member, news, BootInstant::now());
            self.carry_out(wants);
        }
        None
    }

    /// Interrupts a carrier only once all its orders are sent, so that it sees them together.
    fn carry_out(&mut self, wants: Vec<LockSetAction>) {
        let mut ordered = Vec::new();
        for want in wants {
            match want {
                LockSetAction::Tell(member, news) => self.told.push_back((member, news)),
                LockSetAction::Order(member, order) => {
                    let Some(at) = self.carriers.iter().position(|route| route.first <= member) else { continue };
                    let route = &self.carriers[at];
                    // A carrier that is gone has finished, or has reported its panic.
                    let _ = route.orders.send((member - route.first, order));
                    ordered.push(at);
                }
            }
        }
        ordered.dedup();
        for at in ordered {
            self.carriers[at].cancel.fire();
        }
    }

    /// Resets the descriptor. Call it before reading the news.
    pub(crate) fn clear(&self) {
        self.notifier.clear();
    }

    /// The descriptor that becomes readable when there is news; `None` after the last.
    pub(crate) fn fd(&self) -> Option<BorrowedFd<'_>> {
        (!self.is_over).then(|| self.notifier.as_fd())
    }
}
