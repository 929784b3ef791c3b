//! The request and the report of `doctor`, and the checks that all stores share.

use std::collections::BTreeMap;
use std::thread::{Builder, scope};
use std::time::Duration;

use super::{Locking, OpRequest, StoreError, StoreResult};
use crate::claim::{AcquireRequest, ClaimId, Limit, Op, OpResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::text::{short, short_ms};
use crate::timing;

/// A clock this far off is not synchronised: NTP steps a clock that is 128 ms off, and this is eight times as much.
pub(super) const UNSYNCHRONISED_MS: u64 = 1000;

/// The name under which it is accepted that a store does not reveal enough to be judged.
pub(crate) const INCOMPLETE: &str = "incomplete";

/// What `--accept` takes: that, and the name of every check.
pub(crate) const CHECKS: &str = "alarm backup clients clock commands compaction config damage directory disk eviction \
    failover_time fsync health incomplete independence keys layout lock-delay maintenance members memory min_replicas \
    partition permissions persistence publication quorum reachability recovery redundancy replica_clock replication \
    restart restart_clock role sentinels session settings sweep tls tls_verification tracking ttl version writes";

/// How many servers are diagnosed at once; each takes a thread and a descriptor.
const AT_ONCE: usize = 16;

/// The use that a store is diagnosed for.
#[derive(Clone, Debug)]
pub struct DoctorRequest {
    /// A key that jobs lock, if the user named one. It is never changed.
    pub key: Option<Key>,
    /// A key that no job locks.
    pub scratch: Key,
    /// A fresh claim, for a trial on the scratch key.
    pub id: ClaimId,
    /// The lease that jobs take.
    pub ttl: Duration,
    /// Their time between the first signal and KILL.
    pub grace: Duration,
    /// For one server of a quorum: how long it has no vote after a restart.
    pub sit_out: Option<Duration>,
}

impl DoctorRequest {
    /// The shortest round ttl, in seconds, that survives this outage. A longer ttl may bring a longer `--kill-after`.
    pub(crate) fn ttl_surviving(&self, outage_ms: u64) -> Option<u64> {
        let survived = |ttl| timing::survived_outage(ttl, self.grace.max(timing::grace(ttl)), None);
        (10..=timing::GREATEST_TTL.as_secs())
            .step_by(10)
            .find(|ttl| ms(survived(Duration::from_secs(*ttl))) >= outage_ms)
    }
}

/// The result of a diagnosis.
#[derive(Clone, Debug, Default)]
pub struct DoctorReport {
    /// Every server or directory of the store.
    pub nodes: Vec<ServerReport>,
    /// What is wrong, or worth knowing.
    pub findings: Vec<Finding>,
    /// Why the store cannot be called safe even without findings: something essential could not be seen.
    pub blind: Option<StoreError>,
}

/// What is known about one server or directory.
#[derive(Clone, Debug, Default)]
pub struct ServerReport {
    /// Its name, without secrets.
    pub name: String,
    /// The typical time of a request; `None` if it did not answer.
    pub round_trip: Option<Duration>,
    /// Its wall clock against this host's.
    pub clock: Option<Offset>,
    /// Named facts, in the order of display. The name of a size ends in `_bytes`. Texts are not escaped.
    pub facts: Vec<(&'static str, serde_json::Value)>,
    /// What it depends on. Nodes with an equal entry fail together.
    pub ties: BTreeMap<Tie, String>,
}

/// What two nodes may have in common, the closest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tie {
    /// They are one server under two names.
    Process,
    /// One replicates the other.
    Data,
    /// They are on one machine, or behind one proxy.
    Machine,
}

impl Tie {
    /// Completes "they share …".
    pub fn phrase(self) -> &'static str {
        match self {
            Self::Process => "one process",
            Self::Data => "their data by replication",
            Self::Machine => "one address",
        }
    }
}

/// How far a clock is ahead of this host's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offset {
    /// The estimate; negative if it is behind.
    pub ahead_ms: i64,
    /// The most that the estimate can be wrong by.
    pub error_ms: u64,
}

impl Offset {
    /// The least that the two clocks differ by, in milliseconds.
    pub fn apart_ms(self, other: Self) -> u64 {
        self.ahead_ms.abs_diff(other.ahead_ms).saturating_sub(self.error_ms.saturating_add(other.error_ms))
    }
}

/// Something that is wrong, or worth knowing. Its texts are not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of the check, for scripts: `eviction`.
    pub check: &'static str,
    /// Whether locks are at risk; otherwise it is a note.
    pub is_problem: bool,
    /// The nodes that it is about; none for the store as a whole.
    pub nodes: Vec<String>,
    /// What was found.
    pub what: String,
    /// Why it matters for a lock.
    pub why: &'static str,
    /// How to fix it.
    pub fix: String,
}

impl Finding {
    /// A risk to locks.
    pub fn problem(check: &'static str, what: impl Into<String>, why: &'static str, fix: impl Into<String>) -> Self {
        Self { check, is_problem: true, nodes: Vec::new(), what: what.into(), why, fix: fix.into() }
    }

    /// Something to know, which leaves the exit code alone.
    pub fn note(check: &'static str, what: impl Into<String>, why: &'static str, fix: impl Into<String>) -> Self {
        Self { is_problem: false, ..Self::problem(check, what, why, fix) }
    }

    /// The same finding, about `node` too.
    #[must_use]
    pub fn on(mut self, node: &str) -> Self {
        self.nodes.push(node.to_owned());
        self
    }
}

impl DoctorReport {
    /// Adds the result for the node `name`. Its failure is a finding, since the rest of the store works.
    pub fn add(&mut self, name: String, result: Result<Self, &StoreError>) {
        match result {
            Ok(other) => {
                self.nodes.extend(other.nodes);
                self.findings.extend(other.findings);
                self.blind = self.blind.take().or(other.blind);
            }
            Err(error) => {
                let why = "keys that only it serves cannot be locked, and the next failure may stop every job";
                let fix = "make it answer this host and this login, or remove it from the deployment";
                self.findings.push(Finding::problem("reachability", error.to_string(), why, fix).on(&name));
                self.nodes.push(ServerReport { name, ..ServerReport::default() });
            }
        }
    }

    /// Adds the findings that all stores share, merges those that differ only in their node, and puts problems first.
    pub fn conclude(&mut self, ttl: Duration) {
        let shared = self.nodes.iter().flat_map(|node| [latency(node, ttl), clock(node)]).flatten();
        let mut merged: Vec<Finding> = Vec::new();
        for new in self.findings.drain(..).chain(shared) {
            match merged.iter_mut().find(|old| (&old.what, old.why, &old.fix) == (&new.what, new.why, &new.fix)) {
                Some(old) => old.nodes.extend(new.nodes),
                None => merged.push(new),
            }
        }
        merged.sort_by_key(|finding| !finding.is_problem);
        self.findings = merged;
    }
}

fn latency(node: &ServerReport, ttl: Duration) -> Option<Finding> {
    let round_trip = node.round_trip.filter(|round_trip| timing::is_short_for(ttl, *round_trip))?;
    let what = format!("the ttl of {} is less than 100 round trips of {}", short(ttl), short(round_trip));
    let why = "a failed renewal leaves little time to retry, so commands are stopped needlessly";
    let fix = format!("give --ttl {}s or more", (round_trip * 100).as_secs() + 1);
    Some(Finding::problem("ttl", what, why, fix).on(&node.name))
}

fn clock(node: &ServerReport) -> Option<Finding> {
    let Offset { ahead_ms, .. } = node.clock.filter(|clock| clock.apart_ms(Offset::default()) > UNSYNCHRONISED_MS)?;
    let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let what = format!("the server's clock is {} {way} this host's", short_ms(ahead_ms.unsigned_abs()));
    let why = "a steady offset is harmless, but a clock that is corrected in one step ends leases early or late";
    let fix = "run an NTP client on both, and make the first correction while no lock is held";
    Some(Finding::problem("clock", what, why, fix).on(&node.name))
}

/// Diagnoses several nodes side by side, so that silent ones do not add up. Without threads it takes them in turn.
pub(super) fn in_parallel<N: Sync, T: Send>(nodes: &[N], diagnose: impl Fn(&N) -> T + Sync) -> Vec<T> {
    let mut results = Vec::new();
    for nodes in nodes.chunks(AT_ONCE) {
        scope(|scope| {
            let threads: Vec<_> =
                nodes.iter().map(|node| Builder::new().spawn_scoped(scope, || diagnose(node))).collect();
            for (node, thread) in nodes.iter().zip(threads) {
                results.push(thread.ok().and_then(|thread| thread.join().ok()).unwrap_or_else(|| diagnose(node)));
            }
        });
    }
    results
}

/// Diagnoses any store by taking the scratch key, with a claim that a `process` backs or not, and releasing it.
pub(super) fn trial(
    store: &mut impl Locking,
    request: &DoctorRequest,
    process: bool,
    request_timeout: Duration,
) -> StoreResult<DoctorReport> {
    trial_by(store.name(), request, process, request_timeout, |op, deadline| {
        store.apply(OpRequest::new(&request.scratch, op), deadline).result
    })
}

/// [`trial`] of the store `name`, which `apply` sends operations to.
pub(crate) fn trial_by(
    name: String,
    request: &DoctorRequest,
    process: bool,
    request_timeout: Duration,
    mut apply: impl FnMut(&Op, BootInstant) -> StoreResult<OpResult>,
) -> StoreResult<DoctorReport> {
    let id = request.id;
    let ttl_ms = ms(request.ttl);
    let acquire = AcquireRequest { id, limit: Limit::EXCLUSIVE, ttl_ms, process, wait: false, record: String::new() };
    apply(&Op::Ask(acquire), BootInstant::now() + request_timeout)?;
    // The acquire also had to connect.
    let start = BootInstant::now();
    apply(&Op::Drop { id, ttl_ms }, start + request_timeout)?;
    let node = ServerReport { name, round_trip: Some(BootInstant::now().since(start)), ..ServerReport::default() };
    Ok(DoctorReport { nodes: vec![node], ..DoctorReport::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    impl DoctorRequest {
        pub(crate) fn example() -> Self {
            let scratch = Key::parse("k").unwrap();
            let ttl = Duration::from_secs(30);
            Self { key: None, scratch, id: ClaimId::from_bits(1), ttl, grace: timing::grace(ttl), sit_out: None }
        }
    }

    fn found(round_trip_ms: u64, ahead_ms: i64, error_ms: u64) -> Vec<(&'static str, usize)> {
        let round_trip = Some(Duration::from_millis(round_trip_ms));
        let clock = Some(Offset { ahead_ms, error_ms });
        let node = ServerReport { round_trip, clock, ..ServerReport::default() };
        let mut report = DoctorReport { nodes: vec![node; 2], ..DoctorReport::default() };
        report.conclude(Duration::from_secs(5));
        report.findings.iter().map(|finding| (finding.check, finding.nodes.len())).collect()
    }

    #[test]
    fn only_what_is_certain_is_found_and_once_for_all_nodes() {
        assert_eq!(found(50, 1025, 25), []);
        assert_eq!(found(51, -1026, 25), [("ttl", 2), ("clock", 2)]);
    }
}
