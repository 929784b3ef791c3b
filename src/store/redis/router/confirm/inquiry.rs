//! The search for evidence that one answer came from the current master, as a pure state machine.
//!
//! A master that is cut off goes on answering, and its successor knows nothing of that. So an answer counts if every
//! replica has it. One is not enough, since it may be cut off too. Otherwise voters must vouch for the master, and must
//! have heard from it since a replica fell silent: the fault is then the replica's, and no failover will come of it.
//! Where they cannot tell, the client looks for itself whether the replicas that lack the answer are dead.

use std::time::Duration;

use super::memory::{Doubt, Memory, Subject};
use super::question::{Objection, Question};
use super::stake::Stake;
use crate::clock::BootInstant;
use crate::net::dial::Endpoint;
use crate::store::redis::client::errors::Obstacle;
use crate::store::redis::replicas::{Probe, Replication};
use crate::timing;

/// The replicas get a tenth of the time, within these bounds, before others are asked. A slower one counts later.
pub(super) const PATIENCE: Duration = Duration::from_millis(100);
const LONGEST_PATIENCE: Duration = Duration::from_secs(1);
/// The pause between two questions to voters that await a ping.
const PAUSE: Duration = Duration::from_millis(200);
/// The caller has allowed for one exchange. This leaves time to wait for the replicas, to ask them, and to ask voters.
const LEAST_TIME: Duration = Duration::from_millis(400);
/// Two to the master, and enough to log in to another server and ask it.
const ROUND_TRIPS: u32 = 8;

/// An answer that is to be confirmed, and what the client knows of the server that gave it.
#[derive(Debug)]
pub(super) struct Case {
    pub(super) subject: Subject,
    pub(super) stake: Stake,
    /// When the request was sent, and when it times out.
    pub(super) sent: BootInstant,
    pub(super) deadline: BootInstant,
    pub(super) master: Endpoint,
    pub(super) is_cluster: bool,
    /// How many replicas the topology has for the master, and the addresses that a cluster gives its clients for them.
    pub(super) known: usize,
    pub(super) announced: Vec<Endpoint>,
    pub(super) round_trip: Duration,
    /// See [`Client::reply_margin`](crate::store::redis::client::Client::reply_margin).
    pub(super) reply_margin: Duration,
}

/// What is to be done next. Each but the last has a [`Reply`].
#[derive(Debug)]
pub(super) enum Step {
    /// Read the master's `INFO replication`.
    ListReplicas,
    /// Ask the master how many replicas its own view of the cluster has.
    CountReplicas,
    /// Send WAIT.
    AwaitReplicas {
        count: usize,
        patience: Duration,
    },
    /// Ask these replicas, side by side, how much of `history` they have.
    ProbeReplicas {
        endpoints: Vec<Endpoint>,
        history: String,
        patience: Duration,
    },
    AskVoters(Question),
    Pause(Duration),
    /// If the answer is confirmed: by how much a lease in it may outlast the one that the evidence is for.
    Done(Result<Duration, Objection>),
}

#[derive(Debug)]
pub(super) enum Reply {
    /// `None` if the master does not tell.
    Replication(Option<Replication>),
    Counted(usize),
    Acknowledged(Result<usize, Obstacle>),
    Probed(Vec<Probe>),
    /// If enough voters vouch: how many replicas they take to be alive.
    Voted(Result<usize, Objection>),
    Paused,
}

/// What has been found since the master last listed its replicas.
#[derive(Debug, Default)]
struct Round {
    listed: Option<Replication>,
    acknowledged: usize,
    probes: Option<Vec<Probe>>,
    /// The offset that the evidence is for, and by how much its request is older than the present one.
    offset: u64,
    excess: Duration,
    /// Voters could not tell, so the probes may show that the replicas are dead.
    needs_probes: bool,
    trusts_silence: bool,
}

#[derive(Debug)]
pub(super) struct Inquiry {
    case: Case,
    /// What the master had written when it was first asked.
    offset: Option<u64>,
    round: Round,
    /// Whether the replicas answered the last probe.
    were_in_reach: Option<bool>,
    is_wait_denied: bool,
    has_blind_voters: bool,
    /// A round has ended without evidence.
    is_delayed: bool,
}

impl Inquiry {
    /// The first step is [`Step::ListReplicas`].
    pub(super) fn new(mut case: Case, memory: &mut Memory, now: BootInstant) -> Self {
        let needed = (case.round_trip * ROUND_TRIPS).clamp(LEAST_TIME, timing::LONGEST_TRY);
        case.deadline = case.deadline.max(now + needed);
        // A waiter's next answer may show other holders.
        let is_repeated = |doubt: &Doubt| doubt.master == case.master && doubt.stake == case.stake;
        if case.stake == Stake::Holders || !memory.doubt(case.subject).is_some_and(is_repeated) {
            memory.forget_doubt(case.subject);
        }
        Self {
            case,
            offset: None,
            round: Round::default(),
            were_in_reach: None,
            is_wait_denied: false,
            has_blind_voters: false,
            is_delayed: false,
        }
    }

    /// When every step times out.
    pub(super) fn deadline(&self) -> BootInstant {
        self.case.deadline
    }

    /// The permissions whose absence has held up the evidence.
    pub(super) fn missing_permissions(&self) -> Vec<&'static str> {
        let lacks_nodes = self.has_blind_voters && self.case.is_cluster;
        let all = [(self.is_wait_denied, "wait"), (lacks_nodes, "cluster|nodes")];
        all.into_iter().filter(|(is_missing, _)| *is_missing && self.is_delayed).map(|(_, name)| name).collect()
    }

    /// Whether the last round took a replica for dead only because it was silent to this client too.
    pub(super) fn has_trusted_silence(&self) -> bool {
        self.round.trusts_silence
    }

    /// Takes the reply to the last step, and returns the next.
    pub(super) fn next(&mut self, reply: Reply, memory: &mut Memory, now: BootInstant) -> Step {
        match reply {
            Reply::Replication(listed) => self.on_listed(listed, memory, now),
            Reply::Counted(count) => {
                self.case.known = self.case.known.max(count);
                self.await_replicas(memory, now)
            }
            Reply::Acknowledged(acknowledged) => self.on_acknowledged(acknowledged, memory, now),
            Reply::Probed(probes) => {
                self.were_in_reach = Some(probes.iter().all(|probe| matches!(probe, Probe::Has(_))));
                self.round.probes = Some(probes);
                self.weigh(memory, now)
            }
            Reply::Voted(Ok(alive)) => self.confirm(alive, memory),
            Reply::Voted(Err(objection)) => self.on_objection(objection, memory, now),
            Reply::Paused => Step::ListReplicas,
        }
    }

    fn on_listed(&mut self, listed: Option<Replication>, memory: &mut Memory, now: BootInstant) -> Step {
        self.offset.get_or_insert(listed.as_ref().map_or(0, |listed| listed.offset));
        self.round = Round { listed, ..Round::default() };
        let fresh = self.fresh_doubt(now);
        let is_alike = |doubt: &Doubt| doubt.history == fresh.history && doubt.connected == fresh.connected;
        if !memory.doubt(self.case.subject).is_some_and(is_alike) {
            memory.set_doubt(self.case.subject, fresh);
        }
        // The topology may leave out a replica that is cut off with the master, and name one that the master has lost.
        let has_others = |listed: &Replication| {
            let is_unlisted = |replica| !listed.endpoints.contains(replica);
            listed.connected >= self.case.known && self.case.announced.iter().any(is_unlisted)
        };
        if self.round.listed.as_ref().is_some_and(has_others) {
            Step::CountReplicas
        } else {
            self.await_replicas(memory, now)
        }
    }

    fn await_replicas(&mut self, memory: &mut Memory, now: BootInstant) -> Step {
        match self.responsive() {
            0 => self.weigh(memory, now),
            count => {
                let half = self.case.deadline.since(now).saturating_sub(self.case.reply_margin) / 2;
                Step::AwaitReplicas { count, patience: self.patience(now).min(half) }
            }
        }
    }

    fn on_acknowledged(&mut self, reply: Result<usize, Obstacle>, memory: &mut Memory, now: BootInstant) -> Step {
        self.round.acknowledged = reply.unwrap_or(0);
        self.is_wait_denied = reply == Err(Obstacle::Denied);
        let has_all = self.copies(self.offset.unwrap_or(0)) >= self.responsive();
        // Without WAIT, a replica tells the client up to a second sooner than its master.
        let stands_in_for_wait = reply.is_err() && !has_all;
        // A holder finds out whether it reaches the replicas while they are well. Only then can their silence tell it much.
        let is_first_look = self.case.is_cluster
            && self.case.stake == Stake::Renewal
            && has_all
            && memory.replicas(self.history()).are_in_reach.is_none();
        let probe = if stands_in_for_wait || is_first_look { self.probe(now) } else { None };
        probe.unwrap_or_else(|| self.weigh(memory, now))
    }

    /// Confirms the answer if all replicas have it, and otherwise asks the voters.
    fn weigh(&mut self, memory: &mut Memory, now: BootInstant) -> Step {
        let doubt = self.current_doubt(memory, now);
        let offset = self.offset.unwrap_or(0);
        (self.round.offset, self.round.excess) = if self.copies(offset) >= self.responsive() {
            (offset, Duration::ZERO)
        } else {
            (doubt.offset, self.case.sent.since(doubt.sent))
        };
        let facts = memory.replicas(self.history());
        let listed = self.round.listed.as_ref();
        // The topology may be older than a replica.
        let all = self.case.known.max(listed.map_or(0, Replication::least_replicas)).max(facts.connected.unwrap_or(0));
        if self.copies(self.round.offset) >= all {
            facts.are_in_reach = self.were_in_reach.or(facts.are_in_reach);
            return self.confirm(0, memory);
        }
        let doubted_for = now.since(doubt.since);
        let known_to_be_connected = facts.connected;
        if self.round.needs_probes && self.are_others_dead(facts.are_in_reach) {
            self.round.trusts_silence = !self.are_others_dead(None);
            let accounted_for = Some(self.addresses().to_vec());
            return Step::AskVoters(Question { silence: None, accounted_for, doubted_for });
        }
        let has_changed =
            |listed: &&Replication| listed.feeds_replicas() && Some(listed.connected) != known_to_be_connected;
        let accounted_for = listed.filter(has_changed).map(|listed| listed.endpoints.clone());
        Step::AskVoters(Question { silence: self.silence(&doubt, doubted_for), accounted_for, doubted_for })
    }

    /// The first try's doubt, unless the replicas have answered that, and a lease may have ended since.
    fn current_doubt(&self, memory: &mut Memory, now: BootInstant) -> Doubt {
        let is_spent = |doubt: &Doubt| {
            let is_answered = self.responsive() > 0 && self.copies(doubt.offset) >= self.responsive();
            let lacks_present = self.copies(self.offset.unwrap_or(0)) < self.responsive();
            is_answered && lacks_present && self.case.sent.since(doubt.sent) >= timing::LEAST_TTL
        };
        let kept = memory.doubt(self.case.subject).filter(|doubt| !is_spent(doubt)).cloned();
        let doubt = kept.unwrap_or_else(|| self.fresh_doubt(now));
        memory.set_doubt(self.case.subject, doubt.clone());
        doubt
    }

    fn fresh_doubt(&self, now: BootInstant) -> Doubt {
        Doubt {
            master: self.case.master.clone(),
            stake: self.case.stake.clone(),
            sent: self.case.sent,
            since: now,
            history: self.history().into(),
            offset: self.offset.unwrap_or(0),
            connected: self.round.listed.as_ref().map_or(0, |listed| listed.connected),
        }
    }

    /// For how long at least each connected replica that lacks the answer has been silent.
    fn silence(&self, doubt: &Doubt, doubted_for: Duration) -> Option<Duration> {
        let replicas = &self.round.listed.as_ref()?.replicas;
        if self.copies(self.round.offset) < self.responsive() {
            return Some(doubted_for);
        }
        let overdue = replicas.iter().filter(|replica| !replica.silence.is_zero());
        overdue.map(|it| if it.offset < doubt.offset { it.silence.max(doubted_for) } else { it.silence }).min()
    }

    /// Whether the probes show that each replica has the answer or is dead.
    ///
    /// A closed port shows that of a replica that the master has lost too. Silence shows it only to a holder that has
    /// reached the replicas before. Any other run can wait for better evidence, but a holder would be stopped.
    fn are_others_dead(&self, were_in_reach: Option<bool>) -> bool {
        let (Some(listed), Some(probes)) = (&self.round.listed, &self.round.probes) else { return false };
        let trusts_silence = self.case.stake == Stake::Renewal && were_in_reach == Some(true);
        let lacks_only_lost = self.copies(self.round.offset) >= listed.replicas.len();
        let is_harmless = |probe: &Probe| match probe {
            Probe::Has(offset) => *offset >= self.round.offset,
            Probe::Closed => trusts_silence || lacks_only_lost,
            Probe::Silent => trusts_silence,
            Probe::Unknown => false,
        };
        probes.len() >= listed.replicas.len() && probes.iter().all(is_harmless)
    }

    fn on_objection(&mut self, objection: Objection, memory: &mut Memory, now: BootInstant) -> Step {
        if objection == Objection::CannotTell && !self.round.needs_probes {
            self.has_blind_voters = true;
            self.round.needs_probes = true;
            // Only a probe between two answers of the voters shows that the client itself was not cut off.
            let were_in_reach = memory.replicas(self.history()).are_in_reach;
            let may_be_dead = self.round.probes.is_none() || self.are_others_dead(were_in_reach);
            if let Some(probe) = self.probe(now).filter(|_| may_be_dead) {
                return probe;
            }
        }
        self.is_delayed = true;
        // Not every caller repeats its request, so wait for the next ping while there is time.
        let has_time = self.case.deadline.since(now) >= PAUSE * 2 + self.case.reply_margin;
        if has_time && objection != Objection::NamesAnother { Step::Pause(PAUSE) } else { Step::Done(Err(objection)) }
    }

    /// `alive` is the number of replicas that voters take to be alive, if they were asked.
    fn confirm(&self, alive: usize, memory: &mut Memory) -> Step {
        let listed = self.round.listed.as_ref();
        memory.forget_doubt(self.case.subject);
        memory.replicas(self.history()).connected = listed.map(|listed| listed.connected);
        if let Some(id) = self.case.subject {
            let is_lease = matches!(self.case.stake, Stake::Grant | Stake::Renewal);
            // A replica that voters have given up may yet return, as long as the master has not.
            let alive = alive.max(self.case.known);
            let candidates = listed.filter(|it| it.feeds_replicas()).map_or(0, |it| it.connected.max(alive));
            let is_lacked = self.copies(self.round.offset) < candidates;
            memory.set_unreplicated(id, is_lease && is_lacked);
        }
        Step::Done(Ok(self.round.excess))
    }

    /// Where to ask the replicas. The addresses in a master's list may be internal, so a cluster's come first.
    fn addresses(&self) -> &[Endpoint] {
        let own = self.round.listed.as_ref().map_or(&[][..], |listed| &listed.endpoints);
        if self.case.announced.len() >= own.len() { &self.case.announced } else { own }
    }

    fn probe(&self, now: BootInstant) -> Option<Step> {
        let listed = self.round.listed.as_ref()?;
        let endpoints = self.addresses().to_vec();
        let patience = self.patience(now).max(self.case.round_trip * ROUND_TRIPS / 2);
        let has_time = patience < self.case.deadline.since(now);
        let history = listed.history.clone();
        (has_time && !endpoints.is_empty()).then_some(Step::ProbeReplicas { endpoints, history, patience })
    }

    fn patience(&self, now: BootInstant) -> Duration {
        (self.case.deadline.since(now) / 10).clamp(PATIENCE, LONGEST_PATIENCE)
    }

    fn history(&self) -> &str {
        self.round.listed.as_ref().map_or("", |listed| &listed.history)
    }

    /// How many replicas are worth waiting for.
    fn responsive(&self) -> usize {
        self.round.listed.as_ref().map_or(self.case.known, Replication::responsive)
    }

    /// How many replicas are known to have `offset`, which is that of this answer or of an earlier one.
    fn copies(&self, offset: u64) -> usize {
        let reported = self.round.listed.as_ref().map_or(0, |listed| listed.copies(offset));
        let probes = self.round.probes.iter().flatten();
        let told = probes.filter(|probe| matches!(probe, Probe::Has(has) if *has >= offset)).count();
        self.round.acknowledged.max(reported).max(told)
    }
}
