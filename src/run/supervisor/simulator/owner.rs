//! One simulated rlock process, with the real decisions of its main thread and of the thread that talks to the store.

use std::collections::VecDeque;
use std::time::Duration;

use super::bug::Bug;
use super::command::{Command, Keeper, TERM};
use super::connection::{Call, Connection, Response, Waits, Woken};
use super::network::PendingRequest;
use super::plan::{LATE, Spec};
use super::world::{SimEvent, World};
use crate::claim::{AcquireRequest, Detail, Limit, Op, OpResult, RenewResult};
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::keeper::PauseRule;
use crate::lock::claimant::{ClaimAction, ClaimConfig, Claimant, Request};
use crate::lock::lease::{Lease, Loss};
use crate::lock::message::{AcquireFailure, ClaimCommand, ClaimEvent};
use crate::run::events::{Action, Input, Policy};
use crate::run::supervisor::Supervisor;
use crate::settings::Leftovers;
use crate::store::StoreError;
use crate::store::StoreErrorKind::Indeterminate;
use crate::testing;
use crate::testing::clock::{MS, S, Time, nanos};
use crate::timing;

#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Owner {
    pub(crate) claimant: Option<Claimant>,
    pub(crate) waits: Waits,
    pub(crate) connection: Connection,
    /// Whether the main thread has interrupted the thread that talks to the store, to give it an instruction.
    pub(crate) is_cancel_fired: bool,
    pub(crate) commands: VecDeque<ClaimCommand>,
    events: Vec<ClaimEvent>,
    /// Numbers the waits of the thread that talks to the store, so that a wake-up for an earlier wait is ignored.
    pub(crate) turn: u64,
    pub(crate) pending: Option<PendingRequest>,
    /// When the unanswered requests reach the server.
    pub(crate) unanswered: Vec<Time>,
    /// Until when messages to the server, and from it, are cut off.
    pub(crate) cut: (Time, Time),
    pub(crate) run: Supervisor,
    tick_at: Option<BootInstant>,
    pub(crate) rlock_lives: bool,
    pub(crate) stopped_until: Time,
    pub(crate) machine_stopped_until: Time,
    pub(crate) keeper: Keeper,
    pub(crate) command: Command,
    pub(crate) token: u64,
    pub(crate) is_over: bool,
    claim_is_over: bool,
    pub(crate) was_stopped: bool,
}

impl Owner {
    pub(crate) fn new(spec: &Spec) -> Self {
        Self {
            claimant: None,
            waits: Waits::Rest,
            connection: Connection::default(),
            is_cancel_fired: false,
            commands: VecDeque::new(),
            events: Vec::new(),
            turn: 0,
            pending: None,
            unanswered: Vec::new(),
            cut: (0, 0),
            run: Supervisor::new(Policy {
                lease: spec.lease,
                signal: TERM,
                forward: true,
                max_runtime: None,
                hold_at_least: None,
                leftovers: Leftovers::Await,
            }),
            tick_at: None,
            rlock_lives: true,
            stopped_until: 0,
            machine_stopped_until: 0,
            keeper: Keeper { rule: spec.lease.on_lost.pause_at_most().map(PauseRule::new), ..Keeper::default() },
            command: Command::NotYet,
            token: 0,
            is_over: false,
            claim_is_over: false,
            was_stopped: false,
        }
    }

    pub(crate) fn runs(&self) -> bool {
        matches!(self.command, Command::Runs | Command::Orphans)
    }
}

impl World {
    pub(crate) fn boot(&self, owner: usize) -> BootInstant {
        self.plan.owners[owner].clock.boot(self.now)
    }

    pub(crate) fn when(&self, owner: usize, shown: BootInstant) -> Time {
        self.plan.owners[owner].clock.when_boot(shown)
    }

    /// When the process that `what` concerns resumes, if it is stopped.
    pub(crate) fn stopped_until(&self, what: &SimEvent) -> Option<Time> {
        let (owner, is_rlock) = match what {
            SimEvent::Woken(owner, ..) | SimEvent::Main(owner) | SimEvent::Receives(owner, _) => (*owner, true),
            SimEvent::Keeper(owner)
            | SimEvent::Spawn(owner)
            | SimEvent::Dead(owner, _)
            | SimEvent::OrphansDead(owner) => (*owner, false),
            _ => return None,
        };
        let owner = &self.owners[owner];
        let until = if is_rlock { owner.stopped_until } else { 0 }.max(owner.machine_stopped_until);
        (until > self.now).then_some(until)
    }

    fn acquire_request(&self, owner: usize) -> AcquireRequest {
        let spec = &self.plan.owners[owner];
        let ttl_ms = nanos(spec.lease.ttl) / MS;
        let wait = spec.wait != Some(Duration::ZERO);
        AcquireRequest {
            id: testing::id(owner),
            limit: Limit::of(spec.limit),
            ttl_ms,
            process: true,
            wait,
            metadata: spec.options.applied_to(""),
        }
    }

    pub(crate) fn begin(&mut self, owner: usize) {
        let acquire_request = self.acquire_request(owner);
        let spec = &self.plan.owners[owner];
        if !self.owners[owner].rlock_lives {
            return;
        }
        let config = ClaimConfig {
            request: acquire_request,
            wait: spec.wait,
            store_timeout: spec.store_timeout,
            store: "sim".into(),
        };
        self.owners[owner].claimant = Some(Claimant::new(config, self.boot(owner)));
        self.resume(owner, None);
    }

    /// Ends the wait with the serial number `turn` in the simulated run `owner`, unless that wait is already over.
    pub(crate) fn wake(&mut self, owner: usize, turn: u64, woken: Woken) {
        if self.owners[owner].turn != turn || !self.owners[owner].rlock_lives {
            return;
        }
        if matches!(woken, Woken::Failed(_)) {
            self.unanswered(owner, turn);
        }
        self.owners[owner].pending = None;
        if matches!(
            woken,
            Woken::Response(Response::Op(OpResult::Renew(RenewResult::Gone | RenewResult::Revoked), _), _)
        ) {
            self.expect_death(owner);
        }
        self.resume(owner, Some(woken));
    }

    fn resume(&mut self, owner: usize, mut woken: Option<Woken>) {
        let now = self.boot(owner);
        let is_blind = self.bug == Some(Bug::NoWakeUp);
        loop {
            let one = &mut self.owners[owner];
            one.turn += 1;
            let rests = woken.take().and_then(|woken| one.handle_result(now, woken, is_blind));
            let Some(claimant) = &mut one.claimant else { return };
            let due = rests.map_or_else(|| claimant.next(now, &one.connection.shown()), ClaimAction::Listen);
            one.events.extend(claimant.take_events());
            let turn = one.turn;
            let is_up = one.connection.is_up;
            let is_cancel_fired = one.is_cancel_fired;
            match due {
                ClaimAction::Send(Request::Op(Op::Release { .. }), _)
                    if self.bug == Some(Bug::NoRelease) && one.token == 0 =>
                {
                    one.waits = Waits::Reply { sent: now };
                    woken = Some(Woken::Failed(Indeterminate.error("not sent")));
                    continue;
                }
                ClaimAction::Send(request, deadline) => {
                    one.waits = Waits::Reply { sent: now };
                    let call = if let Request::Op(op) = request { Call::Op(op) } else { Call::Inspect };
                    self.send(owner, call, deadline, is_up);
                }
                ClaimAction::Listen(until) => {
                    if let Some(call) = one.connection.listen(until.since(now)) {
                        one.waits = Waits::WakeUp { until };
                        self.send(owner, call, until, is_up);
                        break;
                    }
                    one.waits = Waits::Remainder { until };
                    if until <= now || is_cancel_fired {
                        woken = Some(if until <= now { Woken::Time } else { Woken::Failed(StoreError::cancelled()) });
                        continue;
                    }
                    self.at(self.when(owner, until), SimEvent::Woken(owner, turn, Woken::Time));
                }
                ClaimAction::Rest(_) | ClaimAction::Await if is_cancel_fired => {
                    one.waits = Waits::Rest;
                    woken = Some(Woken::Failed(StoreError::cancelled()));
                    continue;
                }
                ClaimAction::Rest(until) => {
                    one.waits = Waits::Rest;
                    self.at(self.when(owner, until), SimEvent::Woken(owner, turn, Woken::Time));
                }
                ClaimAction::Await => one.waits = Waits::Rest,
                ClaimAction::Over => one.claim_is_over = true,
            }
            break;
        }
        let soon = self.random.below(MS);
        self.after(soon, SimEvent::Main(owner));
    }

    fn send(&mut self, owner: usize, call: Call, deadline: BootInstant, is_up: bool) {
        let late = Woken::Failed(Indeterminate.error("no answer in time"));
        let turn = self.owners[owner].turn;
        let extends_wait = self.plan.extended_wait > 0 && !matches!(call, Call::Inspect);
        let overtime = if extends_wait { self.random.skewed(S).min(self.plan.extended_wait) } else { 0 };
        self.at(self.when(owner, deadline) + overtime, SimEvent::Woken(owner, turn, late));
        self.request(owner, call, is_up);
    }

    fn send_command(&mut self, owner: usize, command: ClaimCommand) {
        let one = &mut self.owners[owner];
        one.commands.push_back(command);
        one.is_cancel_fired = true;
        let turn = one.turn;
        self.after(0, SimEvent::Woken(owner, turn, Woken::Failed(StoreError::cancelled())));
    }

    /// Runs one iteration of a simulated run's main thread: checks the lease's deadline, and then reads the events from
    /// the thread that talks to the store.
    pub(crate) fn main(&mut self, owner: usize) {
        if !self.owners[owner].rlock_lives || self.owners[owner].is_over {
            return;
        }
        self.feed(owner, Input::Tick);
        let events = std::mem::take(&mut self.owners[owner].events);
        for event in events {
            if let Some(input) = self.input_for(owner, event) {
                self.feed(owner, input);
            }
        }
        if self.owners[owner].claim_is_over {
            self.feed(owner, Input::ThreadGone);
        }
    }

    pub(crate) fn receive(&mut self, owner: usize, input: Input) {
        if self.owners[owner].rlock_lives && !self.owners[owner].is_over {
            self.feed(owner, input);
        }
    }

    fn input_for(&mut self, owner: usize, event: ClaimEvent) -> Option<Input> {
        let now = self.boot(owner);
        let counted_from = |sent| if self.bug == Some(Bug::DeadlineFromReply) { now } else { sent };
        let detail = self.owners[owner].claimant.as_ref().and_then(Claimant::detail).cloned();
        Some(match event {
            ClaimEvent::Granted { token, sent, left, .. } => {
                self.owners[owner].token = token;
                self.checker.claims[owner].slot = if let Some(Detail::Slot(slot)) = detail { Some(slot) } else { None };
                Input::Granted { sent: counted_from(sent), left }
            }
            ClaimEvent::Renewed { sent, left, .. } => Input::Renewed { sent: counted_from(sent), left },
            ClaimEvent::NotRenewed(_) if self.bug == Some(Bug::DeadlineFromUnanswered) => {
                Input::Renewed { sent: self.boot(owner), left: self.plan.owners[owner].lease.ttl }
            }
            ClaimEvent::NotObtained(end) => {
                if let Some(Detail::Superseded(successor)) = detail {
                    self.checker.on_superseded(owner, &successor);
                } else {
                    let is_true = !matches!(end, AcquireFailure::Removed) || self.checker.claims[owner].forced;
                    self.checker.require(is_true, format_args!("{owner} was wrongly told that an operator removed it"));
                }
                Input::NotObtained(ExitKind::Busy.exit())
            }
            ClaimEvent::Lost(loss, _) => {
                self.checker.counts.gone += u64::from(loss == Loss::Gone);
                self.checker.counts.revoked += u64::from(loss != Loss::Gone);
                Input::Lost(loss)
            }
            ClaimEvent::Released(_) => Input::Released,
            ClaimEvent::Waiting { .. }
            | ClaimEvent::Silent { .. }
            | ClaimEvent::Cycle(..)
            | ClaimEvent::NotAdopted
            | ClaimEvent::ShortTtl(_)
            | ClaimEvent::Warning(_)
            | ClaimEvent::ClockJumped(_)
            | ClaimEvent::NotRenewed(_) => return None,
        })
    }

    fn feed(&mut self, owner: usize, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let now = self.boot(owner);
            for todo in self.owners[owner].run.next(input, now) {
                inputs.extend(self.carry_out(owner, todo, now));
            }
        }
        if let Some(deadline) = self.owners[owner].run.lease().map(Lease::deadline) {
            self.checker.on_deadline(owner, self.when(owner, deadline), &self.server);
        }
        let wake_at = self.owners[owner].run.wake_at();
        if wake_at != self.owners[owner].tick_at {
            self.owners[owner].tick_at = wake_at;
            if let Some(at) = wake_at {
                let late = self.random.below(LATE);
                self.at(self.when(owner, at) + late, SimEvent::Main(owner));
            }
        }
    }

    fn carry_out(&mut self, owner: usize, todo: Action, now: BootInstant) -> Option<Input> {
        let soon = self.random.below(LATE);
        match todo {
            Action::GiveUp => self.send_command(owner, ClaimCommand::give_up(now)),
            Action::Spawn => self.after(soon, SimEvent::Spawn(owner)),
            Action::ArmKeeper(deadlines) => {
                self.owners[owner].keeper.deadlines = deadlines;
                self.arm(owner);
                if self.owners[owner].keeper.rule.is_some() {
                    self.after(soon, SimEvent::Keeper(owner));
                }
            }
            Action::Forward(signal) | Action::SignalTree(signal) => self.signal(owner, signal),
            Action::CheckPause => return (!self.owners[owner].keeper.is_paused).then_some(Input::NotPaused),
            Action::KillTree { .. } => {
                let dies_in = self.plan.owners[owner].dies_in;
                self.kill(owner);
                self.after(dies_in, SimEvent::Receives(owner, Input::Killed { all: true }));
            }
            Action::CountSurvivors | Action::CheckTree => {
                let one = &self.owners[owner];
                let is_unseen = self.bug == Some(Bug::BackgroundUnseen) && one.run.spares_daemons();
                let sees = one.runs() && self.bug != Some(Bug::SignalToOnePid) && !is_unseen;
                return Some(Input::Survivors(usize::from(sees)));
            }
            Action::SayLost(loss) => {
                self.checker.counts.late += u64::from(loss == Loss::Late);
                self.expect_death(owner);
            }
            Action::StopSelf(_)
            | Action::SayOverrun
            | Action::SaySignalInPause(_)
            | Action::SayAtRisk { .. }
            | Action::SayOutlived
            | Action::SayAdoptersStopped(_)
            | Action::SayLeftToAdopter
            | Action::SayHoldingTree(_)
            | Action::SayAwaited
            | Action::SayLeftoversStopped
            | Action::SayTreeStopped(_)
            | Action::SayParentDied(_) => {}
            Action::Release { keep_until } => {
                self.owners[owner].keeper.is_gone = true;
                let deadline = self.owners[owner].run.lease().map_or(now, Lease::deadline);
                self.send_command(owner, ClaimCommand::release(deadline, now, keep_until));
            }
            Action::Abandon | Action::LeaveToKeeper => {
                self.owners[owner].keeper.is_gone = true;
                self.send_command(owner, ClaimCommand::Leave);
            }
            Action::Finish(_) => self.finish(owner),
        }
        None
    }

    /// Schedules a check that the command is dead one kill delay after a lost lease. Allows extra time for rlock to
    /// look up the new holder first.
    fn expect_death(&mut self, owner: usize) {
        let lease = self.plan.owners[owner].lease;
        let time = nanos(lease.kill_delay + timing::slack(lease.ttl, 0));
        let inspection = nanos(timing::FIRST_PAUSE * 4);
        self.after(time + time / 100 + inspection + 3 * LATE, SimEvent::MustBeDead(owner));
    }

    pub(crate) fn must_be_dead(&mut self, owner: usize) {
        let one = &self.owners[owner];
        self.checker
            .require(!one.runs() || one.was_stopped, format_args!("the command of {owner} outlives the kill delay"));
    }

    fn finish(&mut self, owner: usize) {
        self.owners[owner].is_over = true;
        self.checker.on_exit(owner);
        let AcquireRequest { id, limit, ttl_ms, process, metadata, .. } = self.acquire_request(owner);
        let token = self.owners[owner].token;
        let stray = match self.bug {
            Some(Bug::RenewAfterRelease) if token != 0 => {
                Op::Renew(crate::claim::RenewRequest { id, limit, ttl_ms, process, token: Some(token), metadata })
            }
            Some(Bug::IdUsedAgain) => Op::Acquire(AcquireRequest { id, limit, ttl_ms, process, wait: true, metadata }),
            _ => return,
        };
        self.owners[owner].turn += 1;
        self.request(owner, Call::Op(stray), true);
    }
}
