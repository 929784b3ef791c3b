//! A simulated run, which advances one request at a time. Its index serves as its claim id and its pid.

use std::time::Duration;

use kit::jobs::{Fault, Job, KEYS, Order, Role, Run, Verdict};

use super::store::{Client, NO_DEADLINE};
use super::{Bug, Kind, World};
use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, ClaimOptions, Detail, EarlierBuilds, Limit, Op, OpResult, RenewRequest,
    RenewResult, without_supersede,
};
use crate::clock::BootInstant;
use crate::job::once::attempt::{Attempt, OnceRequest, Presence, WallClocks};
use crate::job::once::job::JobNote;
use crate::job::once::{Once, OnceRecord};
use crate::key::Key;
use crate::lock::claimant::PrecheckResult;
use crate::lock::query::{Answer, Query};
use crate::run::admission::{Admission, AdmissionAction, AdmissionConfig, AdmissionPhase};
use crate::store::records::Recorded;
use crate::store::{Locking as _, OpRequest, Outcome, StoreResult};

const TTL_MS: u64 = 4000;
/// The longest sleep of a stalled waiter: long enough to lose its place in the queue.
const STALL_MS: u64 = 12_000;
const STORE_TIMEOUT: Duration = Duration::from_secs(30);
/// The offset from a run's index to the claim id of its nested run.
const NESTED: usize = 1000;

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Planned,
    /// The run, or its nested run, is checking `--once` and `--supersede=N` or recording a success.
    Deciding,
    Acquiring,
    Working {
        until_ms: u64,
    },
}

/// What has become of a run's requests for the logs of its keys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum LogReads {
    Answered(usize),
    Failed,
}

pub(super) struct Owner {
    pub(super) run: Run,
    /// When the run takes its next step; `None` once it has exited.
    pub(super) due_ms: Option<u64>,
    index: usize,
    keys: Vec<Key>,
    client: Client,
    /// A store client per key, since a real run has a different claim id on each key.
    stores: [Recorded; KEYS.len()],
    stage: Stage,
    /// The checks of `--once` and `--supersede=N`, as a stack: the run's own, and then its nested run's.
    admissions: Vec<Admission>,
    waits_in_turn: bool,
    /// The index of the freeze whose claim this run has adopted.
    adopted: Option<usize>,
    /// How many of its keys it holds.
    held: usize,
    log_reads: LogReads,
}

fn claim(index: usize) -> ClaimId {
    ClaimId::from_bits(index as u128)
}

fn instant(ms: u64) -> BootInstant {
    BootInstant::at(Duration::from_millis(ms))
}

impl Owner {
    pub(super) fn new(index: usize, job: Job) -> Self {
        let client = Client { is_lossy: matches!(job.fault, Some(Fault::Lossy(_))) };
        Self {
            due_ms: Some(job.at_ms),
            keys: job.keys.iter().map(|key| Key::parse(key).unwrap()).collect(),
            run: Run { job, ..Run::default() },
            index,
            client,
            stores: KEYS.map(|_| client.recorded()),
            stage: Stage::Planned,
            admissions: Vec::new(),
            waits_in_turn: false,
            adopted: None,
            held: 0,
            log_reads: LogReads::Answered(0),
        }
    }

    pub(super) fn has_started_after(&self, log_reads: LogReads) -> bool {
        self.run.started.is_some() && self.log_reads == log_reads
    }

    pub(super) fn step(&mut self, world: &World) {
        let now_ms = world.now_ms.get();
        self.sleep(world, 5);
        let is_killed = matches!(self.run.job.fault, Some(Fault::Killed(after)) if now_ms > self.run.job.at_ms + after);
        let renew = |key| world.server.borrow_mut().apply(world, key, &self.renewal(String::new())).result;
        let is_lost = self.keys[..self.held].iter().any(|key| renew(key) == OpResult::Renew(RenewResult::Gone));
        match self.stage {
            Stage::Planned => self.launch(world),
            _ if is_killed => self.exit(world),
            _ if is_lost => self.end(world, Verdict::Error),
            Stage::Deciding => self.decide(world),
            Stage::Acquiring => self.acquire(world),
            Stage::Working { until_ms } if now_ms < until_ms => self.sleep(world, 50),
            Stage::Working { .. } => self.finish(world),
        }
    }

    fn sleep(&mut self, world: &World, most_ms: u64) {
        self.due_ms = Some(world.now_ms.get() + world.random.borrow_mut().between(1, most_ms));
    }

    fn metadata(&self) -> String {
        let job = &self.run.job;
        let options = ClaimOptions {
            wants_slot: job.role == Role::Permit,
            slot: None,
            supersede: job.order != Order::Plain,
            build: if let Order::Build(build) = job.order { Some(build) } else { None },
            earlier_builds: EarlierBuilds::of(job.again && job.order != Order::Plain),
            next: job.next,
        };
        let once = job.id.map(|id| id.to_string());
        crate::claim::Owner { pid: self.index.try_into().ok(), once, ..crate::claim::Owner::default() }
            .to_metadata(options)
    }

    fn limit(&self) -> Limit {
        Limit::of(if self.run.job.role == Role::Permit { 2 } else { 1 })
    }

    fn renewal(&self, metadata: String) -> Op {
        let id = claim(self.adopted.unwrap_or(self.index));
        Op::Renew(RenewRequest { id, limit: self.limit(), ttl_ms: TTL_MS, process: true, token: None, metadata })
    }

    fn note(&self, world: &World) -> JobNote {
        let program = if world.has(Bug::OneProgramForAll) { "save" } else { self.run.job.program };
        JobNote::new(if world.has(Bug::KeysIgnored) { &[] } else { &self.keys }, program, &[program.as_bytes()], None)
    }

    /// Starts the check of `--once` and `--supersede=N` in `phase`. Once the command has started, the check is that of
    /// a nested run.
    fn begin(&mut self, world: &World, phase: AdmissionPhase) {
        let job = &self.run.job;
        let is_nested = self.run.started.is_some();
        let (own, adopted) = if is_nested {
            (self.index + NESTED, self.adopted.or(Some(self.index)))
        } else {
            (self.index, self.adopted)
        };
        let attempt = |id: u64| {
            let once = Once { id: id.to_string(), keep: Duration::ZERO, attempts: job.attempts, again: job.again };
            let claims = self.keys.iter().map(|_| (claim(own), adopted.map(claim)));
            Attempt::new(&once, job.name, self.note(world), String::new(), claims)
        };
        let announces = matches!(job.order, Order::Build(_)) && !is_nested && !world.has(Bug::NoAnnouncement);
        let config = AdmissionConfig {
            attempt: job.id.map(attempt),
            supersedes: job.order != Order::Plain && !world.has(Bug::RepeatSupersedes),
            announcements: self.keys.iter().filter(|_| announces).map(|_| self.metadata()).collect(),
            logs_to_read: if world.reads_logs && !is_nested { self.keys.len() } else { 0 },
            wait: (instant(job.at_ms), (!job.waits).then_some(Duration::ZERO)),
            store: self.client.name(),
            store_timeout: STORE_TIMEOUT,
        };
        self.admissions.push(Admission::new(config, phase, instant(world.now_ms.get())));
        self.stage = Stage::Deciding;
    }

    fn launch(&mut self, world: &World) {
        self.run.launched = world.tick();
        self.adopted = world.lender.get().filter(|_| self.run.job.role == Role::Adopter);
        world.adopters.borrow_mut().extend(self.adopted.map(|freeze| (self.index, freeze)));
        self.stage = Stage::Acquiring;
        if self.run.job.id.is_some() && !self.run.job.again && !world.has(Bug::NoCheckBeforeLock) {
            self.begin(world, AdmissionPhase::BeforeLock);
        }
    }

    fn apply(&mut self, world: &World, index: usize, op: &Op) -> Outcome {
        let request = OpRequest::new(&self.keys[index], op);
        match world.kind {
            Kind::Rule => self.client.apply(request, NO_DEADLINE),
            Kind::Records => self.stores[index].apply(request, NO_DEADLINE),
        }
    }

    fn acquire(&mut self, world: &World) {
        if self.adopted.is_some() || self.held == self.keys.len() {
            return self.begin(world, AdmissionPhase::UnderLock);
        }
        let request = AcquireRequest {
            id: claim(self.index),
            limit: self.limit(),
            ttl_ms: TTL_MS,
            process: true,
            wait: self.run.job.waits,
            metadata: if self.waits_in_turn { without_supersede(&self.metadata()) } else { self.metadata() },
        };
        let outcome = self.apply(world, self.held, &Op::Acquire(request));
        match (outcome.result, outcome.detail) {
            (_, Some(Detail::Superseded(successor))) => self.give_way(world, &successor),
            (Ok(OpResult::Acquire(AcquireResult::Granted { .. })), _) => self.held += 1,
            (Ok(OpResult::Acquire(AcquireResult::Waiting { .. })), _) => {
                let stalls = self.run.queued.is_none() && self.run.job.fault == Some(Fault::Stalled);
                self.run.queued.get_or_insert(world.tick());
                self.sleep(world, if stalls { STALL_MS } else { 100 });
            }
            (Ok(_), _) => self.end(world, Verdict::Busy),
            (Err(_), _) if world.has(Bug::ArrivalsForgotten) => {
                self.stores[self.held] = self.client.recorded();
                self.sleep(world, 600);
            }
            (Err(_), _) => self.sleep(world, 600),
        }
    }

    /// Simulates how a run finds out, from local lock files, whether the attempt in `record` is still running.
    fn presence(&self, world: &World, record: &OnceRecord) -> Option<Presence> {
        if record.claim == claim(self.index) {
            return Some(if world.has(Bug::NestedRunRecords) { Presence::Over } else { Presence::Enclosing });
        }
        let is_alive = world.adopters.borrow().iter().any(|(adopter, _)| claim(*adopter) == record.claim);
        record.adopted().map(|_| if is_alive { Presence::Running } else { Presence::Over })
    }

    fn answer(&mut self, world: &World, index: usize, query: Query) -> StoreResult<Answer> {
        if let Query::Once(OnceRequest::Probe(record)) = &query
            && let Some(presence) = self.presence(world, record)
        {
            return Ok(Answer::Presence(presence));
        }
        match query {
            Query::Once(OnceRequest::Offer(offer)) if offer.done && world.has(Bug::SuccessNotSent) => {
                Ok(Answer::Record(Some(offer), WallClocks { host_ms: 0, store_ms: 0 }))
            }
            Query::Once(request) => Answer::fetch(&mut self.stores[index], &self.keys[index], &request, NO_DEADLINE),
            Query::Log(_) => {
                assert_eq!(self.log_reads, LogReads::Answered(index), "logs are read in order, until a read fails");
                let log = self.client.read_log();
                self.log_reads = if log.is_ok() { LogReads::Answered(index + 1) } else { LogReads::Failed };
                Ok(Answer::Log(log?.into()))
            }
            Query::Announce(record) => {
                let outcome = self.apply(world, index, &self.renewal(record));
                Ok(Answer::of_announcement(&outcome.result?, outcome.detail).unwrap())
            }
        }
    }

    fn decide(&mut self, world: &World) {
        let now = instant(world.now_ms.get());
        let top = self.admissions.len() - 1;
        let Some(action) = self.admissions[top].next(now) else { return self.sleep(world, 50) };
        match action {
            AdmissionAction::Send(index, query) => {
                let answer = self.answer(world, index, query);
                self.admissions[top].on_answer(answer, now);
            }
            AdmissionAction::Await(..) => {}
            AdmissionAction::Admit(Some(_)) if top > 0 => {
                assert!(self.admissions[top].begin_recording(now, NO_DEADLINE));
            }
            _ if top > 0 => self.work(world),
            AdmissionAction::Clear(precheck) => {
                self.waits_in_turn = precheck == PrecheckResult::WaitInTurn;
                self.admissions.clear();
                self.stage = Stage::Acquiring;
            }
            AdmissionAction::Admit(_) => self.start(world),
            AdmissionAction::Refuse(_, record) => {
                self.run.names_other_command = !self.admissions[0].ambiguities(Some(&record)).is_empty();
                let done = if world.has(Bug::SkipToldAsSuccess) { Verdict::Succeeded } else { Verdict::AlreadyDone };
                self.end(world, if record.done { done } else { Verdict::NoAttemptsLeft });
            }
            AdmissionAction::Object(..) => self.end(world, Verdict::NeedsName),
            AdmissionAction::GiveWay(_, successor) => self.give_way(world, &successor),
            AdmissionAction::Busy(..) => self.end(world, Verdict::Busy),
            AdmissionAction::Undecided(..) => self.end(world, Verdict::Error),
            AdmissionAction::Recorded | AdmissionAction::Overtaken | AdmissionAction::Unconfirmed(_) => {
                self.run.is_recorded = matches!(action, AdmissionAction::Recorded);
                self.end(world, Verdict::Succeeded);
            }
        }
    }

    fn start(&mut self, world: &World) {
        self.run.started = Some(world.tick());
        self.run.given_id = self.run.job.id;
        self.run.warns_of_order =
            self.run.job.order == Order::Arrival && (self.adopted.is_some() || self.waits_in_turn);
        if self.run.job.role == Role::Freeze {
            world.lender.set(Some(self.index));
        }
        if self.run.job.nests { self.begin(world, AdmissionPhase::UnderLock) } else { self.work(world) }
    }

    fn work(&mut self, world: &World) {
        self.admissions.truncate(1);
        self.stage = Stage::Working { until_ms: world.now_ms.get() + self.run.job.works_ms };
    }

    fn finish(&mut self, world: &World) {
        world.lender.update(|lender| lender.filter(|freeze| *freeze != self.index));
        if world.adopters.borrow().iter().any(|(_, freeze)| *freeze == self.index) {
            return;
        }
        if self.run.job.fails {
            return self.end(world, Verdict::Failed);
        }
        self.run.succeeded = Some(world.tick());
        self.stage = Stage::Deciding;
        let now = instant(world.now_ms.get());
        let is_recording = self.admissions[0].begin_recording(now, now + STORE_TIMEOUT);
        if !is_recording {
            self.end(world, Verdict::Succeeded);
        }
    }

    fn give_way(&mut self, world: &World, successor: &str) {
        self.run.successor = crate::claim::Owner::from_members(successor).pid.map(|pid| pid as usize);
        self.end(world, Verdict::Superseded);
    }

    fn end(&mut self, world: &World, verdict: Verdict) {
        for index in (0..self.keys.len()).rev() {
            self.apply(world, index, &Op::Release { id: claim(self.index), ttl_ms: TTL_MS });
        }
        self.run.verdict = Some(verdict);
        self.run.logged.push(verdict);
        self.run.code = Some(match verdict {
            Verdict::Succeeded | Verdict::AlreadyDone => 0,
            Verdict::Failed => 1,
            Verdict::NeedsName => 64,
            Verdict::Error => 69,
            _ => 75,
        });
        self.exit(world);
    }

    fn exit(&mut self, world: &World) {
        world.adopters.borrow_mut().retain(|(adopter, _)| *adopter != self.index);
        self.run.exited = world.tick();
        self.due_ms = None;
    }
}
