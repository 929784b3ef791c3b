//! One claim, from its first ask to its release, as a pure state machine.
//!
//! [`Claimant::next`] says what is due, [`Claimant::heard`] and [`Claimant::listened`] take the result, and
//! [`Claimant::interrupted`] takes the main thread's orders. The carrier drives the machine, and so does the simulator.

mod acquire;
mod adopt;
mod log_entry;
mod renew;

use std::mem;
use std::time::Duration;

pub use self::adopt::Adoption;
use super::lease::Loss;
use super::message::{AcquireFailure, ClaimCommand, ClaimEvent, Release};
use super::schedule::RenewalSchedule;
use super::store_clock::StoreClock;
use crate::claim::{AcquireRequest, ClaimId, Op, OpResult};
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::store::{ConnectionState, KeyStatus, Recovery, StoreError, StoreResult};
use crate::timing;

#[doc(hidden)]
pub use crate::compat::in_claimant::*;

/// What a claim asks for, and its timeouts.
#[derive(Clone, Debug)]
pub struct ClaimConfig {
    /// The request.
    pub ask: AcquireRequest,
    /// How long to wait for the key; `None` for no limit. Zero if `ask.wait` is false.
    pub wait: Option<Duration>,
    /// How long the store may be silent.
    pub store_timeout: Duration,
    /// The store's name.
    pub store: String,
}

/// A request to the store, about the claim's key.
#[derive(Clone, Debug)]
pub enum Request {
    /// An operation of the rule.
    Op(Op),
    /// A look.
    Look,
}

/// The answer to a [`Request`].
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "passed on once, never stored")]
pub enum Response {
    /// To an operation.
    Said(OpResult),
    /// To a look.
    Look(KeyStatus),
}

/// What is due.
#[derive(Debug)]
pub enum ClaimAction {
    /// Sleep until this instant.
    Rest(BootInstant),
    /// Send this request, and time out at this instant.
    Send(Request, BootInstant),
    /// Listen for a wake-up until this instant.
    Listen(BootInstant),
    /// Wait for an order.
    Await,
    /// The claim is finished.
    Over,
}

/// The step after a look at a foreign holder.
#[derive(Clone, Copy, Debug)]
enum Then {
    /// Keep waiting at this position, and ask again at `until`.
    Wait { position: usize, until: BootInstant },
    /// Give up.
    Leave,
}

#[derive(Debug)]
enum Phase {
    /// Earlier members of the party must be granted first.
    Ahead,
    Asking,
    LookingAtHolders {
        began: BootInstant,
        then: Then,
    },
    /// The wait is over; the drop times out at `by`.
    Leaving {
        end: AcquireFailure,
        by: BootInstant,
        is_repeated: bool,
    },
    Holding {
        number: u64,
    },
    LookingAtLoss(Loss),
    Lost,
    Releasing {
        by: BootInstant,
        keep_until: Option<BootInstant>,
        may_be_done: bool,
    },
    Over,
}

/// The state of one claim.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Claimant {
    terms: ClaimConfig,
    adoption: Option<Adoption>,
    /// The enclosing claim, if the store did not know it.
    missed: Option<ClaimId>,
    phase: Phase,
    /// The most waiters to queue behind, until the claim has queued.
    max_queue: Option<usize>,
    /// For the log: the exit code if the key is busy, and the number of the grant.
    busy_code: u8,
    token: Option<u64>,
    /// See [`ClaimCommand::ListHolders`].
    lists_holders: bool,
    /// Nothing is due before this instant.
    not_before: BootInstant,
    /// When listening ends and the next ask is due.
    listen: Option<BootInstant>,
    began: BootInstant,
    /// When the store last answered an ask; the beginning if it never did.
    answered: BootInstant,
    has_asked: bool,
    /// The store may know this claim: it is queued there, or a request went unanswered.
    may_be_queued: bool,
    /// A request has failed, and may yet reach the store.
    has_failed: bool,
    pause: Duration,
    /// The timeout of a try until a round trip has been measured. It doubles, so that a slow store gets through.
    first_try_limit: Duration,
    /// The store has said that the key is held.
    heard_busy: bool,
    /// The last ask was put off for a grace, during which `--wait` does not run out.
    is_in_grace: bool,
    /// When the asks began to fail because servers of a quorum sit out.
    sit_out_since: Option<BootInstant>,
    /// What the store said of a recovery, along with the reply that is passed next.
    recovery: Option<Recovery>,
    /// How many grants arrived too late to be used.
    late: u32,
    last: StoreError,
    /// The current holders.
    held: KeyStatus,
    /// When a foreign holder was last looked at.
    looked: Option<BootInstant>,
    pace: RenewalSchedule,
    /// The timeout of the current try.
    limit: Duration,
    /// The first round trips, for the warning about a short ttl.
    round_trips: Vec<Option<Duration>>,
    clock: StoreClock,
    news: Vec<ClaimEvent>,
}

impl Claimant {
    /// A claim that is first asked for at `began`.
    pub fn new(terms: ClaimConfig, began: BootInstant) -> Self {
        let last = StoreError::Indeterminate(format!("{} did not answer", terms.store));
        Self {
            pace: RenewalSchedule::new(Duration::from_millis(terms.ask.ttl_ms), began),
            adoption: None,
            missed: None,
            max_queue: None,
            busy_code: ExitKind::Busy.number(),
            token: None,
            lists_holders: false,
            terms,
            phase: Phase::Asking,
            not_before: began,
            listen: None,
            began,
            answered: began,
            has_asked: false,
            may_be_queued: false,
            has_failed: false,
            pause: timing::FIRST_PAUSE,
            first_try_limit: timing::waiter_try_limit(None, false),
            heard_busy: false,
            is_in_grace: false,
            sit_out_since: None,
            recovery: None,
            late: 0,
            last,
            held: KeyStatus::default(),
            looked: None,
            limit: Duration::ZERO,
            round_trips: Vec::new(),
            clock: StoreClock::default(),
            news: Vec::new(),
        }
    }

    /// A claim that waits for [`ClaimCommand::Ask`] before it asks. Its `--wait` still counts from `began`.
    pub fn ahead(terms: ClaimConfig, began: BootInstant) -> Self {
        Self { phase: Phase::Ahead, ..Self::new(terms, began) }
    }

    /// The id of the adopted claim, or of the claimant's own.
    pub fn id(&self) -> ClaimId {
        self.adoption.map_or(self.terms.ask.id, |adoption| adoption.id)
    }

    fn ttl(&self) -> Duration {
        Duration::from_millis(self.adoption.map_or(self.terms.ask.ttl_ms, |adoption| adoption.ttl_ms))
    }

    /// Takes the pending news.
    pub fn news(&mut self) -> Vec<ClaimEvent> {
        mem::take(&mut self.news)
    }

    /// What is due at `now`.
    pub fn next(&mut self, now: BootInstant, line: &ConnectionState) -> ClaimAction {
        if now < self.not_before {
            return ClaimAction::Rest(self.not_before);
        }
        let id = self.id();
        let ttl_ms = if self.has_failed { self.terms.ask.ttl_ms } else { 0 };
        match &self.phase {
            Phase::Asking => {
                if let Some(until) = self.listen.filter(|until| now < *until) {
                    return ClaimAction::Listen(until);
                }
                self.listen = None;
                if let Some(end) = self.timed_out(now, line) {
                    self.leave(end, now);
                    return self.next(now, line);
                }
                let op = match self.adoption {
                    Some(adoption) => Op::Renew(self.renewal(adoption.number)),
                    None => Op::Ask(self.terms.ask.clone()),
                };
                ClaimAction::Send(Request::Op(op), self.try_ends(now, line))
            }
            Phase::LookingAtHolders { .. } => ClaimAction::Send(Request::Look, self.try_ends(now, line)),
            Phase::Leaving { by, .. } => ClaimAction::Send(Request::Op(Op::Drop { id, ttl_ms }), *by),
            Phase::Holding { number } => {
                let number = *number;
                if now < self.pace.due() {
                    // A wake-up reaches only one of a claim's processes, and a claim without a process gets none. If
                    // the connection is down it may be lost, and a restarted server may have forgotten the claim.
                    if self.adoption.is_some() || !self.terms.ask.process || !line.is_up {
                        self.pace.listener_lost(now);
                    }
                    if self.adoption.is_some_and(|adoption| adoption.has_owner) {
                        return ClaimAction::Rest(self.pace.due());
                    }
                    return ClaimAction::Listen(self.pace.due().min(now + timing::LONGEST_LISTEN));
                }
                self.limit = self.try_limit(line);
                ClaimAction::Send(Request::Op(Op::Renew(self.renewal(number))), now + self.limit)
            }
            Phase::LookingAtLoss(_) => {
                ClaimAction::Send(Request::Look, now + self.try_limit(line).min(timing::FIRST_PAUSE * 4))
            }
            Phase::Ahead | Phase::Lost => ClaimAction::Await,
            Phase::Releasing { by, keep_until, .. } => {
                let by = *by;
                let left = keep_until.map(|until| until.since(now)).filter(|left| !left.is_zero());
                self.limit = self.try_limit(line);
                let last_word =
                    left.map_or(Op::Drop { id, ttl_ms }, |left| Op::Finish { id, left_ms: ms(left), ttl_ms });
                ClaimAction::Send(Request::Op(last_word), by.min(now + self.limit))
            }
            Phase::Over => ClaimAction::Over,
        }
    }

    /// Takes [`Store::recovery`](crate::store::Store::recovery). Call it just before [`Claimant::heard`].
    #[doc(hidden)]
    pub fn recovering(&mut self, recovery: Option<Recovery>) {
        self.recovery = recovery;
    }

    /// Takes the reply to the request sent at `sent`. `rest` is [`Store::rest`](crate::store::Store::rest).
    pub fn heard(
        &mut self,
        (sent, now): (BootInstant, BootInstant),
        line: &ConnectionState,
        rest: impl Fn(usize, Option<Duration>) -> Duration,
        reply: StoreResult<Response>,
    ) {
        self.has_failed |= reply.is_err();
        let recovery = self.recovery.take();
        match &mut self.phase {
            Phase::Asking => {
                self.has_asked = true;
                self.note_recovery(recovery, now);
                match reply {
                    Ok(Response::Said(OpResult::Ask(answer))) => self.answered(sent, now, line, rest, answer),
                    Ok(Response::Said(OpResult::Renew(renewal))) => self.adopted((sent, now), line, renewal),
                    Ok(_) => {}
                    Err(error) => self.not_answered(sent, now, error),
                }
            }
            Phase::LookingAtHolders { .. } => self.looked(now, line, reply),
            Phase::Leaving { is_repeated, .. } => {
                // If an order interrupts the drop, send it once more.
                let is_first = !mem::replace(is_repeated, true);
                let error = reply.err();
                if !is_first || error != Some(StoreError::Cancelled) {
                    self.dropped(now, error);
                }
            }
            Phase::Holding { .. } => match reply {
                Ok(Response::Said(OpResult::Renew(renewal))) => self.renewed(sent, line, renewal),
                Ok(_) | Err(StoreError::Cancelled) => {}
                // An error is not a loss: even a refused login may be a password rotation. The deadline decides.
                Err(error) => {
                    self.pace.failed(sent, now, self.limit.min(timing::LONGEST_RENEWAL_PAUSE));
                    self.news.push(ClaimEvent::NotRenewed(error.to_string()));
                    self.check_round_trips(line);
                    self.check_clock(line);
                }
            },
            Phase::LookingAtLoss(loss) => {
                let look = if let Ok(Response::Look(look)) = reply { Some(Box::new(look)) } else { None };
                let loss = *loss;
                if !(loss == Loss::Gone && look.as_ref().is_some_and(|look| self.awaits_restore(look, sent, now))) {
                    self.news.push(ClaimEvent::Lost(loss, look));
                    self.phase = Phase::Lost;
                }
            }
            Phase::Releasing { .. } => self.released(sent, now, line, reply),
            Phase::Ahead | Phase::Lost | Phase::Over => {}
        }
    }

    /// Takes the result of listening, which was to last `until`: whether this claim was woken.
    pub fn listened(&mut self, now: BootInstant, until: BootInstant, called: StoreResult<bool>) {
        let is_asking = matches!(self.phase, Phase::Asking);
        let listened_to = self.listen.take().unwrap_or(until);
        match called {
            Ok(true) if !is_asking => self.pace.hurry(now),
            // The wake-up or the timeout was another claim's: keep listening.
            Ok(false) if is_asking && now < listened_to => self.listen = Some(listened_to),
            Ok(_) | Err(StoreError::Cancelled) => {}
            Err(error) if is_asking && !error.is_transient() => self.leave(AcquireFailure::Failed(error), now),
            Err(_) if is_asking => self.not_before = listened_to.min(now + timing::LONGEST_REFRESH),
            // A wake-up is only a hint; the next renewal brings the same news.
            Err(error) if !error.is_transient() => self.not_before = self.pace.due(),
            // The server may have restarted without its data, and a wake-up may be lost.
            Err(_) => {
                self.pace.listener_lost(now);
                self.not_before = self.pace.due();
            }
        }
    }

    /// The current request or wait was interrupted, by this order or by none for this claim.
    pub fn interrupted(&mut self, order: Option<ClaimCommand>, now: BootInstant) {
        let is_delayed = matches!(self.phase, Phase::Asking) && !self.has_asked;
        let Some(order) = order else {
            if !is_delayed {
                self.not_before = now;
            }
            return;
        };
        self.not_before = now;
        match (&mut self.phase, order) {
            (_, ClaimCommand::Renew) => self.pace.hurry(now),
            (_, ClaimCommand::ListHolders) => (self.lists_holders, self.listen) = (true, None),
            (Phase::Ahead, ClaimCommand::Ask) => (self.phase, self.answered) = (Phase::Asking, now),
            (Phase::Asking | Phase::LookingAtHolders { .. }, ClaimCommand::Leave) => self.end(AcquireFailure::GivenUp),
            (Phase::Asking | Phase::LookingAtHolders { .. }, ClaimCommand::Release { .. }) => {
                // The interrupted request may have reached the store.
                self.may_be_queued = self.has_asked;
                self.leave(AcquireFailure::GivenUp, now);
            }
            (Phase::Ahead, _)
            | (Phase::Holding { .. } | Phase::LookingAtLoss(_) | Phase::Lost, ClaimCommand::Leave) => {
                self.phase = Phase::Over;
            }
            (
                Phase::Holding { .. } | Phase::LookingAtLoss(_) | Phase::Lost,
                ClaimCommand::Release { by, keep_until },
            ) => {
                if self.adoption.is_some() {
                    self.phase = Phase::Over;
                    return self.news.push(ClaimEvent::Released(Release::Done));
                }
                self.pace = RenewalSchedule::new(self.ttl(), now);
                self.phase = Phase::Releasing { by, keep_until, may_be_done: false };
            }
            (Phase::Releasing { by, .. }, ClaimCommand::Release { by: sooner, .. }) => *by = sooner.min(*by),
            (Phase::Leaving { .. } | Phase::Releasing { .. } | Phase::Over, _) | (_, ClaimCommand::Ask) => {}
        }
    }
}
