//! Simulates a master, its replicas, and the sentinels or other masters that watch it. Server 0 is the first master.

use std::time::Duration;

use kit::Random;

use super::plan::{MasterFault, Plan, ReplicaFault, Side};
use crate::claim::Op;
use crate::clock::ms;
use crate::net::dial::Endpoint;
use crate::store::redis::recovery::Witness;
use crate::store::redis::recovery::model::{Conditions, Keys, Outcome};
use crate::store::redis::replicas::{Replica, ReplicaProbe, Replication};
use crate::store::redis::router::topology::{Contact, View};
use crate::timing;

/// The servers' clock at the beginning.
pub(super) const ORIGIN_MS: u64 = 1_800_000_000_000;
const SECOND: u64 = 1000;

#[derive(Clone, Debug, Default)]
struct Server {
    keys: Keys,
    offset: u64,
    /// The index of this server's master, or its own index if it is a master.
    master: usize,
    /// For a replica: the last offset that it reported to its master.
    reported: u64,
    reported_at: u64,
    is_connected: bool,
    /// As a promoted master: when its grace began.
    first_request: Option<u64>,
}

/// One host's pings to another.
#[derive(Clone, Copy, Debug, Default)]
struct Pings {
    next: u64,
    answered: u64,
    unanswered_since: Option<u64>,
}

impl Pings {
    fn advance(&mut self, is_answered: bool, period: u64, now: u64) {
        if now < self.next {
            return;
        }
        if is_answered {
            *self = Self { next: now + period, answered: now, unanswered_since: None };
        } else {
            self.unanswered_since.get_or_insert(now);
        }
    }

    fn contact(self, timeout: u64, now: u64) -> Contact {
        let is_suspect = self.unanswered_since.is_some_and(|since| now > since + timeout);
        Contact { is_suspect, ago: Some(Duration::from_millis(now - self.answered)) }
    }
}

#[derive(Debug)]
struct Voter {
    master: usize,
    to_servers: Vec<Pings>,
    to_voters: Vec<Pings>,
}

/// How a server responds to a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Answers,
    Refuses,
    Silent,
}

pub(super) struct Servers {
    pub(super) plan: Plan,
    pub(super) now: u64,
    all: Vec<Server>,
    voters: Vec<Voter>,
    /// The first master's own pings to a cluster's majority.
    to_majority: Pings,
    /// The first master's stale view of replicas that left it during the partition.
    departed: Vec<(usize, Server)>,
    election_ends: Option<u64>,
    /// The index of the replica that became the new master, and when it was promoted.
    promoted: Option<(usize, u64)>,
    /// How long other servers take to start replicating from the new master once they can reach it.
    follow_after: u64,
    random: Random,
}

pub(super) fn endpoint(server: usize) -> Endpoint {
    Endpoint::Tcp { host: "db".into(), port: u16::try_from(server).expect("a few") }
}

pub(super) fn server_at(endpoint: &Endpoint) -> usize {
    let Endpoint::Tcp { port, .. } = endpoint else { unreachable!("all are on TCP") };
    usize::from(*port)
}

impl Servers {
    pub(super) fn new(plan: Plan, mut random: Random) -> Self {
        let mut pings = |count| (0..count).map(|_| Pings { next: random.below(SECOND), ..Pings::default() }).collect();
        let mut voter = |_| Voter { master: 0, to_servers: pings(plan.servers.len()), to_voters: pings(3) };
        Self {
            all: vec![Server { is_connected: true, ..Server::default() }; plan.servers.len()],
            voters: (0..plan.voters.len()).map(&mut voter).collect(),
            to_majority: Pings::default(),
            departed: Vec::new(),
            election_ends: None,
            promoted: None,
            follow_after: random.below(if plan.is_cluster { SECOND } else { 8 * SECOND }),
            now: 0,
            plan,
            random,
        }
    }

    /// The master that the majority knows.
    pub(super) fn master(&self) -> usize {
        self.promoted.map_or(0, |(successor, _)| successor)
    }

    pub(super) fn keys(&self, server: usize) -> &Keys {
        &self.all[server].keys
    }

    /// The servers that could yet be the majority's master.
    pub(super) fn possible_masters(&self) -> Vec<usize> {
        let is_possible = |server: &usize| self.plan.servers[*server] == Side::Majority && !self.has_fault(*server);
        match self.promoted {
            Some((successor, _)) => vec![successor],
            None => (0..self.all.len()).filter(is_possible).collect(),
        }
    }

    /// Whether the replica has had a fault of its own, which includes being slow to reconnect after the master's
    /// outage.
    fn has_fault(&self, server: usize) -> bool {
        let is_slow_to_return = !self.is_out() && !self.all[server].is_connected;
        is_slow_to_return
            || server == 1 && self.plan.replica_fault.as_ref().is_some_and(|(_, time)| time.start <= self.now)
    }

    fn fault(&self, server: usize) -> Option<ReplicaFault> {
        let (fault, time) = self.plan.replica_fault.as_ref()?;
        (server == 1 && time.contains(&self.now)).then_some(*fault)
    }

    fn is_out(&self) -> bool {
        self.plan.master_fault != MasterFault::None && self.plan.outage.contains(&self.now)
    }

    fn are_linked(&self, one: Side, other: Side) -> bool {
        let is_split = self.is_out() && self.plan.master_fault != MasterFault::Crash;
        !is_split || one == other || one == Side::Both || other == Side::Both
    }

    fn is_dead(&self, server: usize) -> bool {
        // A master that has crashed returns only as a replica.
        let has_crashed = self.plan.master_fault == MasterFault::Crash && self.now >= self.plan.outage.start;
        server == 0 && has_crashed && self.all[0].master == 0 || self.fault(server) == Some(ReplicaFault::Killed)
    }

    pub(super) fn access(&self, from: Side, server: usize) -> Access {
        if !self.are_linked(from, self.plan.servers[server]) || self.fault(server) == Some(ReplicaFault::Frozen) {
            Access::Silent
        } else if self.is_dead(server) {
            Access::Refuses
        } else {
            Access::Answers
        }
    }

    /// Returns how `server` responds to a holder's read of its key. A replica refuses. An isolated cluster master
    /// counts as answering, because CLUSTERDOWN says nothing about the claim.
    pub(super) fn access_for_check(&self, from: Side, server: usize) -> Access {
        match self.access(from, server) {
            Access::Answers if self.all[server].master != server => Access::Refuses,
            access => access,
        }
    }

    /// Returns how `server` responds to a write. Replicas and an isolated cluster master refuse it.
    pub(super) fn access_to_master(&self, from: Side, server: usize) -> Access {
        let is_isolated = self.to_majority.contact(self.plan.timeout, self.now).is_suspect;
        match self.access_for_check(from, server) {
            Access::Answers if self.plan.is_cluster && server == 0 && is_isolated => Access::Refuses,
            access => access,
        }
    }

    pub(super) fn reaches_voter(&self, from: Side, voter: usize) -> bool {
        self.are_linked(from, self.plan.voters[voter])
    }

    fn replicas_of(&self, master: usize) -> impl Iterator<Item = usize> {
        (0..self.all.len()).filter(move |server| *server != master && self.all[*server].master == master)
    }

    fn gets_writes(&self, replica: usize) -> bool {
        let master = self.all[replica].master;
        let is_linked = self.access(self.plan.servers[replica], master) == Access::Answers;
        self.all[replica].is_connected && is_linked && self.fault(replica).is_none()
    }

    /// Advances the time to `now`, and runs the servers' pings, elections and replication.
    pub(super) fn advance(&mut self, now: u64) {
        self.now = now;
        self.ping();
        self.elect();
        for server in 0..self.all.len() {
            self.follow_successor(server);
            self.replicate(server);
        }
    }

    fn ping(&mut self) {
        let longest = if self.plan.is_cluster { self.plan.timeout / 2 } else { SECOND };
        let period = self.random.between(SECOND.min(longest), longest);
        for at in 0..self.voters.len() {
            let side = self.plan.voters[at];
            for server in 0..self.all.len() {
                let is_answered = self.access(side, server) == Access::Answers;
                self.voters[at].to_servers[server].advance(is_answered, period, self.now);
            }
            for other in 0..self.voters.len() {
                let is_answered = self.reaches_voter(side, other);
                self.voters[at].to_voters[other].advance(is_answered, period, self.now);
            }
            if self.are_linked(side, Side::Majority) {
                self.voters[at].master = self.master();
            }
        }
        self.to_majority.advance(self.are_linked(Side::Minority, Side::Majority), period, self.now);
    }

    fn elect(&mut self) {
        let suspects = |voter: &&Voter| voter.to_servers[0].contact(self.plan.timeout, self.now).is_suspect;
        if self.election_ends.is_none() && self.voters.iter().filter(suspects).count() >= 2 {
            self.election_ends = Some(self.now + self.random.between(500, 2 * SECOND));
        }
        if self.promoted.is_none() && self.election_ends.is_some_and(|at| at <= self.now) {
            let mut candidates: Vec<_> = self.replicas_of(0).collect();
            candidates.retain(|server| self.plan.servers[*server] == Side::Majority);
            let successor = self.random.pick(&candidates);
            self.depart(successor);
            self.all[successor].master = successor;
            self.promoted = Some((successor, self.now));
            self.ping();
        }
    }

    fn follow_successor(&mut self, server: usize) {
        let Some((successor, promoted_at)) = self.promoted else { return };
        let is_away = self.plan.servers[server] == Side::Minority;
        let reached_at = if is_away { self.plan.outage.end.max(promoted_at) } else { promoted_at };
        if self.all[server].master == 0 && self.now >= reached_at + self.follow_after {
            self.depart(server);
            self.all[server] = Server { master: successor, ..Server::default() };
        }
    }

    fn depart(&mut self, replica: usize) {
        if self.access(self.plan.servers[replica], 0) == Access::Silent {
            self.departed.push((replica, self.all[replica].clone()));
        }
    }

    /// A replica connects, and reports its offset, once a second.
    fn replicate(&mut self, replica: usize) {
        let master = self.all[replica].master;
        let is_reset = self.is_out() && self.plan.master_fault == MasterFault::SplitWithReset && master == 0;
        let is_lost = matches!(self.fault(replica), Some(ReplicaFault::Killed | ReplicaFault::Disconnected));
        let is_linked = self.access(self.plan.servers[replica], master) == Access::Answers;
        let is_due = self.now >= self.all[replica].reported_at + SECOND;
        if is_lost || is_reset && !is_linked {
            self.all[replica].is_connected = false;
        } else if is_due && is_linked && master != replica && self.fault(replica).is_none() {
            self.all[replica].is_connected = true;
            self.copy(replica);
            self.report(replica);
        }
    }

    fn copy(&mut self, replica: usize) {
        let master = &self.all[self.all[replica].master];
        if self.all[replica].offset != master.offset {
            (self.all[replica].keys, self.all[replica].offset) = (master.keys.clone(), master.offset);
        }
    }

    fn report(&mut self, replica: usize) {
        self.all[replica].reported = self.all[replica].offset;
        self.all[replica].reported_at = self.now;
    }

    fn fed_by(&self, master: usize) -> Vec<usize> {
        self.replicas_of(master).filter(|replica| self.gets_writes(*replica)).collect()
    }

    pub(super) fn operate(&mut self, master: usize, op: &Op, witness: Option<&Witness>) -> Outcome {
        let now_ms = ORIGIN_MS + self.now;
        let server = &mut self.all[master];
        let began_ms = if master == 0 { 0 } else { *server.first_request.get_or_insert(now_ms) };
        let grace_ms = ms(timing::RECOVERY_GRACE);
        let conditions = Conditions { now_us: now_ms * 1000, began_ms, grace_ms, ..Conditions::default() };
        let outcome = server.keys.execute(conditions, op, witness);
        server.offset += 1;
        for replica in self.fed_by(master) {
            self.copy(replica);
        }
        outcome
    }

    /// Simulates `INFO replication` on `master`.
    pub(super) fn replication(&self, master: usize) -> Replication {
        let departed = self.departed.iter().filter(|_| master == 0 && self.is_out()).map(|(at, it)| (*at, it));
        let all = self.replicas_of(master).map(|at| (at, &self.all[at])).chain(departed);
        let describe = |(at, replica): (usize, &Server)| {
            (endpoint(at), Replica::new(replica.reported, self.now / SECOND - replica.reported_at / SECOND))
        };
        let (endpoints, replicas): (Vec<_>, _) = all.filter(|(_, replica)| replica.is_connected).map(describe).unzip();
        let offset = self.all[master].offset;
        let connected = endpoints.len();
        Replication { replid: master.to_string(), offset, has_backlog: true, connected, endpoints, replicas }
    }

    /// Returns the replica count in the master's own view of the cluster. A partitioned master learns of no failures.
    pub(super) fn own_count(&self, master: usize) -> usize {
        if master == 0 && self.is_out() { self.all.len() - 1 } else { self.topology(1).1.len() }
    }

    /// Simulates WAIT: syncs the reachable replicas, and returns their number.
    pub(super) fn acknowledge(&mut self, master: usize) -> usize {
        let replicas = self.fed_by(master);
        for replica in &replicas {
            self.copy(*replica);
            self.report(*replica);
        }
        replicas.len()
    }

    pub(super) fn probe(&self, from: Side, replica: usize, replid: &str) -> ReplicaProbe {
        match self.access(from, replica) {
            _ if !self.plan.are_replicas_in_reach => ReplicaProbe::Silent,
            Access::Silent => ReplicaProbe::Silent,
            Access::Refuses => ReplicaProbe::Closed,
            Access::Answers if self.all[replica].master.to_string() == replid => {
                ReplicaProbe::Has(self.all[replica].offset)
            }
            Access::Answers => ReplicaProbe::Unknown,
        }
    }

    /// The master that the sentinel or cluster node `voter` names, and the replicas that it lists. A cluster leaves out
    /// those that have failed.
    pub(super) fn topology(&self, voter: usize) -> (usize, Vec<usize>) {
        let Voter { master, to_servers, .. } = &self.voters[voter];
        let has_failed = |server: usize| to_servers[server].contact(self.plan.timeout, self.now).is_suspect;
        let is_listed =
            |server: &usize| !self.plan.is_cluster || self.all[*server].master == *master && !has_failed(*server);
        (*master, (0..self.all.len()).filter(|server| server != master).filter(is_listed).collect())
    }

    pub(super) fn view(&self, at: usize, master: usize) -> View {
        let voter = &self.voters[at];
        let contact = |pings: &Pings| pings.contact(self.plan.timeout, self.now);
        let (named, mut replicas) = self.topology(at);
        let is_lost = |replica: &usize| contact(&voter.to_servers[*replica]).is_suspect || self.is_dead(*replica);
        let lost = replicas.iter().filter(|replica| !self.plan.is_cluster && is_lost(replica));
        let lost_replica_ago = lost.filter_map(|replica| contact(&voter.to_servers[*replica]).ago).min();
        replicas.retain(|replica| !self.plan.may_read_contact || !is_lost(replica));
        let peers = (0..self.voters.len()).filter(|other| *other != at && self.plan.named < self.voters.len());
        View {
            is_master: named == master,
            contact: if self.plan.may_read_contact { contact(&voter.to_servers[master]) } else { Contact::default() },
            replicas: replicas.len(),
            replica_endpoints: replicas.into_iter().map(endpoint).collect(),
            lost_replica_ago,
            peers: peers.map(|other| contact(&voter.to_voters[other])).collect(),
        }
    }
}
