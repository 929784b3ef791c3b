//! A pure state machine that gathers evidence that one reply came from the current master.
//!
//! A partitioned master keeps replying, and its successor never sees those writes. So a reply is confirmed if every
//! replica has its write. One replica is not enough, since it may be partitioned too. Otherwise voters (sentinels, or a
//! cluster's other masters) must confirm the master, and must have heard from it since a replica fell silent: the fault
//! is then the replica's, and causes no failover. If the voters' last contact cannot be read, the client probes whether
//! the lagging replicas are dead.
//!
//! A master with neither replicas nor a backlog needs no recent ping. A lease that is confirmed by an earlier try's
//! evidence counts from that try.

use std::time::Duration;

use super::kind::ReplyKind;
use super::memory::{ConfirmMemory, RequestSubject, Unconfirmed};
use super::question::{Question, Rejection};
use crate::clock::BootInstant;
use crate::net::dial::Endpoint;
use crate::store::redis::client::errors::CommandObstacle;
use crate::store::redis::replicas::{ReplicaProbe, Replication};
use crate::timing;

/// The shortest wait for replicas to acknowledge a write, before the sentinels or other masters are asked instead. The
/// wait is a tenth of the remaining time, up to `MAX_REPLICA_WAIT`. A slower replica counts when the check is repeated.
pub(super) const MIN_REPLICA_WAIT: Duration = Duration::from_millis(100);
const MAX_REPLICA_WAIT: Duration = Duration::from_secs(1);
/// The delay before the sentinels or other masters are asked again, while they wait for the master's next ping reply.
const PAUSE: Duration = Duration::from_millis(200);
/// The minimum time for confirming that a reply came from the current master, since the caller's deadline covers only
/// one request. Enough to wait for the replicas, probe them and ask the sentinels or other masters.
const LEAST_TIME: Duration = Duration::from_millis(400);
/// The round trips allowed for confirming that a server is still the master: two to that server, and enough to log in
/// to another server and query it.
const ROUND_TRIPS: u32 = 8;

/// A reply to confirm as the current master's, and what the client knows about the server that sent it.
#[derive(Debug)]
pub(super) struct Case {
    pub(super) subject: RequestSubject,
    pub(super) kind: ReplyKind,
    /// When the request was sent.
    pub(super) sent: BootInstant,
    pub(super) deadline: BootInstant,
    pub(super) master: Endpoint,
    pub(super) is_cluster: bool,
    /// How many replicas the topology lists for the master. In a cluster, `announced` has their addresses for clients.
    pub(super) known: usize,
    pub(super) announced: Vec<Endpoint>,
    pub(super) round_trip: Duration,
    /// The time reserved for a reply to arrive after a server-side timeout. See
    /// [`Client::reply_margin`](crate::store::redis::client::Client::reply_margin).
    pub(super) reply_margin: Duration,
}

/// The next action for the caller to perform. Every step except `Done` yields a [`StepResult`].
#[derive(Debug)]
pub(super) enum ConfirmStep {
    /// Read the master's `INFO replication`.
    ListReplicas,
    /// Ask the master how many replicas its own view of the cluster has.
    CountReplicas,
    /// Send WAIT for `count` replicas.
    AwaitReplicas {
        count: usize,
        timeout: Duration,
    },
    /// Query these replicas in parallel for their offsets in the stream `replid`.
    ProbeReplicas {
        endpoints: Vec<Endpoint>,
        replid: String,
        timeout: Duration,
    },
    AskVoters(Question),
    Pause(Duration),
    /// The verdict on whether the reply came from the current master. `Ok` has the time to subtract from the reply's
    /// lease if the evidence is for an earlier try of the request.
    Done(Result<Duration, Rejection>),
}

#[derive(Debug)]
pub(super) enum StepResult {
    /// The master's `INFO replication`, or `None` if INFO is unavailable.
    Replication(Option<Replication>),
    Counted(usize),
    Acknowledged(Result<usize, CommandObstacle>),
    Probed(Vec<ReplicaProbe>),
    /// The verdict of the sentinels or other masters. If enough confirm the master, `Ok` has the number of replicas
    /// that they consider alive.
    Voted(Result<usize, Rejection>),
    Paused,
}

/// The evidence that a server is still the master, gathered since it last listed its replicas.
#[derive(Debug, Default)]
struct MasterEvidence {
    listed: Option<Replication>,
    acknowledged: usize,
    probes: Option<Vec<ReplicaProbe>>,
    /// The replication offset that the replicas must reach. It belongs to a try sent `excess` before the current try.
    offset: u64,
    excess: Duration,
    /// Whether this client must probe the lagging replicas to show that they are dead, because it cannot read when the
    /// sentinels or other masters last heard from the master.
    needs_probes: bool,
    trusts_silence: bool,
}

#[derive(Debug)]
pub(super) struct Confirmation {
    case: Case,
    /// The master's replication offset in the first INFO after the reply that is being checked.
    offset: Option<u64>,
    round: MasterEvidence,
    /// Whether the replicas answered the last probe.
    were_in_reach: Option<bool>,
    is_wait_denied: bool,
    has_blind_voters: bool,
    /// Whether a first attempt to show that the reply came from the current master has failed.
    is_delayed: bool,
}

impl Confirmation {
    /// Starts to confirm that a reply came from the current master. The first step is [`ConfirmStep::ListReplicas`].
    pub(super) fn new(mut case: Case, memory: &mut ConfirmMemory, now: BootInstant) -> Self {
        let needed = (case.round_trip * ROUND_TRIPS).clamp(LEAST_TIME, timing::LONGEST_TRY);
        case.deadline = case.deadline.max(now + needed);
        // Reuse an earlier try's evidence that the server is still the master only for the same server and kind of
        // reply. Never reuse it for a waiter, whose next reply may show other holders.
        let is_repeated =
            |unconfirmed: &Unconfirmed| unconfirmed.master == case.master && unconfirmed.kind == case.kind;
        if case.kind == ReplyKind::Holders || !memory.unconfirmed(case.subject).is_some_and(is_repeated) {
            memory.forget_unconfirmed(case.subject);
        }
        Self {
            case,
            offset: None,
            round: MasterEvidence::default(),
            were_in_reach: None,
            is_wait_denied: false,
            has_blind_voters: false,
            is_delayed: false,
        }
    }

    /// Returns the deadline that all steps share.
    pub(super) fn deadline(&self) -> BootInstant {
        self.case.deadline
    }

    /// Returns the missing ACL permissions that have delayed this check that the server is still the master.
    pub(super) fn missing_permissions(&self) -> Vec<&'static str> {
        let lacks_nodes = self.has_blind_voters && self.case.is_cluster;
        let all = [(self.is_wait_denied, "wait"), (lacks_nodes, "cluster|nodes")];
        all.into_iter().filter(|(is_missing, _)| *is_missing && self.is_delayed).map(|(_, name)| name).collect()
    }

    /// Whether a replica that is silent to its master was assumed dead only because this client's probe timed out too.
    pub(super) fn has_trusted_silence(&self) -> bool {
        self.round.trusts_silence
    }

    /// Processes the result of the last step, and returns the next step.
    pub(super) fn next(&mut self, reply: StepResult, memory: &mut ConfirmMemory, now: BootInstant) -> ConfirmStep {
        match reply {
            StepResult::Replication(listed) => self.on_listed(listed, memory, now),
            StepResult::Counted(count) => {
                self.case.known = self.case.known.max(count);
                self.await_replicas(memory, now)
            }
            StepResult::Acknowledged(acknowledged) => self.on_acknowledged(acknowledged, memory, now),
            StepResult::Probed(probes) => {
                self.were_in_reach = Some(probes.iter().all(|probe| matches!(probe, ReplicaProbe::Has(_))));
                self.round.probes = Some(probes);
                self.evaluate(memory, now)
            }
            StepResult::Voted(Ok(alive)) => self.confirm(alive, memory),
            StepResult::Voted(Err(rejection)) => self.on_rejection(rejection, memory, now),
            StepResult::Paused => ConfirmStep::ListReplicas,
        }
    }

    fn on_listed(&mut self, listed: Option<Replication>, memory: &mut ConfirmMemory, now: BootInstant) -> ConfirmStep {
        self.offset.get_or_insert(listed.as_ref().map_or(0, |listed| listed.offset));
        self.round = MasterEvidence { listed, ..MasterEvidence::default() };
        let fresh = self.this_try(now);
        let is_alike =
            |unconfirmed: &Unconfirmed| unconfirmed.replid == fresh.replid && unconfirmed.connected == fresh.connected;
        if !memory.unconfirmed(self.case.subject).is_some_and(is_alike) {
            memory.set_unconfirmed(self.case.subject, fresh);
        }
        // Ask the master for its own count if the lists differ: the topology may omit a replica that is partitioned
        // with the master, and include a replica that the master has lost.
        let has_others = |listed: &Replication| {
            let is_unlisted = |replica| !listed.endpoints.contains(replica);
            listed.connected >= self.case.known && self.case.announced.iter().any(is_unlisted)
        };
        if self.round.listed.as_ref().is_some_and(has_others) {
            ConfirmStep::CountReplicas
        } else {
            self.await_replicas(memory, now)
        }
    }

    fn await_replicas(&mut self, memory: &mut ConfirmMemory, now: BootInstant) -> ConfirmStep {
        match self.responsive() {
            0 => self.evaluate(memory, now),
            count => {
                let half = self.case.deadline.since(now).saturating_sub(self.case.reply_margin) / 2;
                ConfirmStep::AwaitReplicas { count, timeout: self.timeout(now).min(half) }
            }
        }
    }

    fn on_acknowledged(
        &mut self,
        reply: Result<usize, CommandObstacle>,
        memory: &mut ConfirmMemory,
        now: BootInstant,
    ) -> ConfirmStep {
        self.round.acknowledged = reply.unwrap_or(0);
        self.is_wait_denied = reply == Err(CommandObstacle::Denied);
        let has_all = self.copies(self.offset.unwrap_or(0)) >= self.responsive();
        // Without WAIT, probe the replicas: that shows their offsets up to a second sooner than the master's INFO.
        let stands_in_for_wait = reply.is_err() && !has_all;
        // In a cluster, a holder probes the replicas once while they are healthy. A later timeout suggests that they
        // are dead only if they were reachable before.
        let is_first_look = self.case.is_cluster
            && self.case.kind == ReplyKind::Renewal
            && has_all
            && memory.replicas(self.replid()).are_in_reach.is_none();
        let probe = if stands_in_for_wait || is_first_look { self.probe(now) } else { None };
        probe.unwrap_or_else(|| self.evaluate(memory, now))
    }

    /// Accepts the master's reply if all replicas have its write, and otherwise asks the sentinels or other masters.
    fn evaluate(&mut self, memory: &mut ConfirmMemory, now: BootInstant) -> ConfirmStep {
        let unconfirmed = self.tracked_try(memory, now);
        let offset = self.offset.unwrap_or(0);
        (self.round.offset, self.round.excess) = if self.copies(offset) >= self.responsive() {
            (offset, Duration::ZERO)
        } else {
            (unconfirmed.offset, self.case.sent.since(unconfirmed.sent))
        };
        let facts = memory.replicas(self.replid());
        let listed = self.round.listed.as_ref();
        // Use the highest known replica count, because the cached topology may predate a new replica.
        let all = self.case.known.max(listed.map_or(0, Replication::least_replicas)).max(facts.connected.unwrap_or(0));
        if self.copies(self.round.offset) >= all {
            facts.are_in_reach = self.were_in_reach.or(facts.are_in_reach);
            return self.confirm(0, memory);
        }
        let unconfirmed_for = now.since(unconfirmed.since);
        let known_to_be_connected = facts.connected;
        if self.round.needs_probes && self.are_others_dead(facts.are_in_reach) {
            self.round.trusts_silence = !self.are_others_dead(None);
            let accounted_for = Some(self.addresses().to_vec());
            return ConfirmStep::AskVoters(Question { silence: None, accounted_for, unconfirmed_for });
        }
        let has_changed =
            |listed: &&Replication| listed.feeds_replicas() && Some(listed.connected) != known_to_be_connected;
        let accounted_for = listed.filter(has_changed).map(|listed| listed.endpoints.clone());
        ConfirmStep::AskVoters(Question {
            silence: self.silence(&unconfirmed, unconfirmed_for),
            accounted_for,
            unconfirmed_for,
        })
    }

    /// Returns which try of a repeated request to confirm as handled by the current master. Keeps the first, unless the
    /// replicas have that try's write but not the current write, and its lease may have expired since.
    fn tracked_try(&self, memory: &mut ConfirmMemory, now: BootInstant) -> Unconfirmed {
        let is_spent = |unconfirmed: &Unconfirmed| {
            let is_answered = self.responsive() > 0 && self.copies(unconfirmed.offset) >= self.responsive();
            let lacks_present = self.copies(self.offset.unwrap_or(0)) < self.responsive();
            is_answered && lacks_present && self.case.sent.since(unconfirmed.sent) >= timing::LEAST_TTL
        };
        let kept = memory.unconfirmed(self.case.subject).filter(|unconfirmed| !is_spent(unconfirmed)).cloned();
        let unconfirmed = kept.unwrap_or_else(|| self.this_try(now));
        memory.set_unconfirmed(self.case.subject, unconfirmed.clone());
        unconfirmed
    }

    fn this_try(&self, now: BootInstant) -> Unconfirmed {
        Unconfirmed {
            master: self.case.master.clone(),
            kind: self.case.kind.clone(),
            sent: self.case.sent,
            since: now,
            replid: self.replid().into(),
            offset: self.offset.unwrap_or(0),
            connected: self.round.listed.as_ref().map_or(0, |listed| listed.connected),
        }
    }

    /// Returns the shortest time for which a connected replica has owed its master an acknowledgement, or `None` if no
    /// replica lacks the write.
    fn silence(&self, unconfirmed: &Unconfirmed, unconfirmed_for: Duration) -> Option<Duration> {
        let replicas = &self.round.listed.as_ref()?.replicas;
        if self.copies(self.round.offset) < self.responsive() {
            return Some(unconfirmed_for);
        }
        let overdue = replicas.iter().filter(|replica| !replica.silence.is_zero());
        overdue
            .map(|it| if it.offset < unconfirmed.offset { it.silence.max(unconfirmed_for) } else { it.silence })
            .min()
    }

    /// Whether the probes show that each replica has the write or is dead.
    ///
    /// A closed port counts as dead if the master has also lost that replica. A timeout counts as dead only for a
    /// renewal by a client that has reached the replicas before: other runs can wait for better evidence, but a holder
    /// would be stopped.
    fn are_others_dead(&self, were_in_reach: Option<bool>) -> bool {
        let (Some(listed), Some(probes)) = (&self.round.listed, &self.round.probes) else { return false };
        let trusts_silence = self.case.kind == ReplyKind::Renewal && were_in_reach == Some(true);
        let lacks_only_lost = self.copies(self.round.offset) >= listed.replicas.len();
        let is_harmless = |probe: &ReplicaProbe| match probe {
            ReplicaProbe::Has(offset) => *offset >= self.round.offset,
            ReplicaProbe::Closed => trusts_silence || lacks_only_lost,
            ReplicaProbe::Silent => trusts_silence,
            ReplicaProbe::Unknown => false,
        };
        probes.len() >= listed.replicas.len() && probes.iter().all(is_harmless)
    }

    fn on_rejection(&mut self, rejection: Rejection, memory: &mut ConfirmMemory, now: BootInstant) -> ConfirmStep {
        if rejection == Rejection::CannotTell && !self.round.needs_probes {
            self.has_blind_voters = true;
            self.round.needs_probes = true;
            // Probe the replicas again: only a probe between two replies of the sentinels or other masters shows that
            // the client itself was not cut off.
            let were_in_reach = memory.replicas(self.replid()).are_in_reach;
            let may_be_dead = self.round.probes.is_none() || self.are_others_dead(were_in_reach);
            if let Some(probe) = self.probe(now)
                && may_be_dead
            {
                return probe;
            }
        }
        self.is_delayed = true;
        // While there is time, wait for the sentinels or other masters to ping the master: not every caller retries.
        let has_time = self.case.deadline.since(now) >= PAUSE * 2 + self.case.reply_margin;
        if has_time && rejection != Rejection::NamesAnother {
            ConfirmStep::Pause(PAUSE)
        } else {
            ConfirmStep::Done(Err(rejection))
        }
    }

    /// Accepts the reply as the current master's, and updates `memory`. `alive` is how many live replicas the sentinels
    /// or other masters see, or 0 if they were not asked.
    fn confirm(&self, alive: usize, memory: &mut ConfirmMemory) -> ConfirmStep {
        let listed = self.round.listed.as_ref();
        memory.forget_unconfirmed(self.case.subject);
        memory.replicas(self.replid()).connected = listed.map(|listed| listed.connected);
        if let Some(id) = self.case.subject {
            let is_lease = matches!(self.case.kind, ReplyKind::Grant | ReplyKind::Renewal);
            // Count every replica still connected to the master: it may return even if other servers consider it dead.
            let alive = alive.max(self.case.known);
            let candidates = listed.filter(|it| it.feeds_replicas()).map_or(0, |it| it.connected.max(alive));
            let is_lacked = self.copies(self.round.offset) < candidates;
            memory.set_unreplicated(id, is_lease && is_lacked);
        }
        ConfirmStep::Done(Ok(self.round.excess))
    }

    /// Returns the replica addresses to probe. Prefers a cluster's announced addresses, as the master's may be
    /// internal.
    fn addresses(&self) -> &[Endpoint] {
        let own = self.round.listed.as_ref().map_or(&[][..], |listed| &listed.endpoints);
        if self.case.announced.len() >= own.len() { &self.case.announced } else { own }
    }

    fn probe(&self, now: BootInstant) -> Option<ConfirmStep> {
        let listed = self.round.listed.as_ref()?;
        let endpoints = self.addresses().to_vec();
        let timeout = self.timeout(now).max(self.case.round_trip * ROUND_TRIPS / 2);
        let has_time = timeout < self.case.deadline.since(now);
        let replid = listed.replid.clone();
        (has_time && !endpoints.is_empty()).then_some(ConfirmStep::ProbeReplicas { endpoints, replid, timeout })
    }

    fn timeout(&self, now: BootInstant) -> Duration {
        (self.case.deadline.since(now) / 10).clamp(MIN_REPLICA_WAIT, MAX_REPLICA_WAIT)
    }

    fn replid(&self) -> &str {
        self.round.listed.as_ref().map_or("", |listed| &listed.replid)
    }

    /// Counts the replicas whose acknowledgements are not overdue, or all known replicas if INFO is unavailable.
    fn responsive(&self) -> usize {
        self.round.listed.as_ref().map_or(self.case.known, Replication::responsive)
    }

    /// Counts the replicas known to have reached `offset`, which must not exceed the current reply's offset.
    fn copies(&self, offset: u64) -> usize {
        let reported = self.round.listed.as_ref().map_or(0, |listed| listed.copies(offset));
        let probes = self.round.probes.iter().flatten();
        let told = probes.filter(|probe| matches!(probe, ReplicaProbe::Has(has) if *has >= offset)).count();
        self.round.acknowledged.max(reported).max(told)
    }
}
