//! The request and the report of `doctor`, and the checks that all stores share.

use std::collections::BTreeMap;
use std::thread::{Builder, scope};
use std::time::Duration;

use super::{Locking, OpRequest, StoreError, StoreResult};
use crate::claim::{AcquireRequest, ClaimId, Limit, Op};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::text::{short, short_ms};
use crate::timing;

/// The offset above which a clock counts as unsynchronised: eight times the 128 ms at which NTP steps a clock.
pub(super) const UNSYNCHRONISED_MS: u64 = 1000;

/// The `--accept` value that tolerates a store which reveals too little for a full diagnosis.
pub(crate) const INCOMPLETE: &str = "incomplete";

/// The valid values of `--accept`: [`INCOMPLETE`] and the name of every check.
pub(crate) const CHECKS: &str = "alarm backup clients clock commands compaction config config_writers damage directory \
    disk eviction failover_time fsync health incomplete independence keys layout lock-delay maintenance members memory \
    min_replicas partition permissions persistence program publication quorum reachability recovery redundancy \
    replica_clock replication restart restart_clock role sentinels session settings sweep tls tls_verification tracking \
    ttl version writes";

/// How many servers are diagnosed at once; each takes a thread and a descriptor.
const AT_ONCE: usize = 16;

/// The parameters of a diagnosis, which describe how jobs will use the store.
#[derive(Clone, Debug)]
pub struct DoctorRequest {
    /// A key that jobs lock, if the user named one. It is never changed.
    pub key: Option<Key>,
    /// A key for trial operations, which no job locks.
    pub scratch: Key,
    /// A fresh claim, for a trial on the scratch key.
    pub id: ClaimId,
    /// The lease that jobs take.
    pub ttl: Duration,
    /// The jobs' kill delay: the time between the first signal and KILL.
    pub kill_delay: Duration,
    /// For one server of a quorum: how long it has no vote after a restart.
    pub sit_out: Option<Duration>,
    /// Whether jobs log their runs. The diagnosis itself logs nothing.
    pub keeps_log: bool,
}

impl DoctorRequest {
    /// Returns the shortest ttl in seconds, a multiple of 10, with which a holder survives an outage of `outage_ms`.
    /// Takes into account that the default kill delay grows with the ttl.
    pub(crate) fn ttl_surviving(&self, outage_ms: u64) -> Option<u64> {
        let survived = |ttl| timing::survived_outage(ttl, self.kill_delay.max(timing::default_kill_delay(ttl)), None);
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
    /// The problems and notes that the checks have produced.
    pub findings: Vec<Finding>,
    /// The error that prevented an essential check. If set, the store cannot be called safe even without findings.
    pub blind: Option<StoreError>,
}

/// What is known about one server or directory.
#[derive(Clone, Debug, Default)]
pub struct ServerReport {
    /// The name of the server or directory, without secrets.
    pub name: String,
    /// The typical duration of a request; `None` if the server did not answer.
    pub round_trip: Option<Duration>,
    /// The offset of the server's wall clock from this host's.
    pub clock: Option<Offset>,
    /// Named facts, in the order of display. The name of a size ends in `_bytes`. Texts are not escaped.
    pub facts: Vec<(&'static str, serde_json::Value)>,
    /// Identifiers of the node's process, data set and machine. Nodes with an equal entry fail together.
    pub ties: BTreeMap<Tie, String>,
}

/// A dependency that two nodes may share, and that makes them fail together. The strongest sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tie {
    /// The two nodes are one server under two names.
    Process,
    /// One node replicates the other.
    Data,
    /// The two nodes are on one machine, or behind one proxy.
    Machine,
}

impl Tie {
    /// Describes the shared dependency, to complete the sentence "the servers share …".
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
    /// The estimated offset; negative if the other clock is behind this host's.
    pub ahead_ms: i64,
    /// The maximum error of the estimated offset.
    pub error_ms: u64,
}

impl Offset {
    /// Returns the minimum difference between the two clocks in milliseconds, allowing for measurement error.
    pub fn apart_ms(self, other: Self) -> u64 {
        self.ahead_ms.abs_diff(other.ahead_ms).saturating_sub(self.error_ms.saturating_add(other.error_ms))
    }
}

/// A problem or a note that `doctor` reports. Its texts are not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of the check, for scripts: `eviction`.
    pub check: &'static str,
    /// Whether locks are at risk. Otherwise the finding is only a note.
    pub is_problem: bool,
    /// The names of the affected nodes; empty if the finding is about the whole store.
    pub nodes: Vec<String>,
    /// What was found.
    pub what: String,
    /// Why the finding matters for a lock.
    pub why: &'static str,
    /// Advice on how to fix the problem.
    pub fix: String,
}

impl Finding {
    /// Creates a finding that puts locks at risk.
    pub fn problem(check: &'static str, what: impl Into<String>, why: &'static str, fix: impl Into<String>) -> Self {
        Self { check, is_problem: true, nodes: Vec::new(), what: what.into(), why, fix: fix.into() }
    }

    /// Creates an informational finding, which does not affect the exit code.
    pub fn note(check: &'static str, what: impl Into<String>, why: &'static str, fix: impl Into<String>) -> Self {
        Self { is_problem: false, ..Self::problem(check, what, why, fix) }
    }

    /// Adds `node` to the nodes that the finding is about.
    #[must_use]
    pub fn on(mut self, node: &str) -> Self {
        self.nodes.push(node.to_owned());
        self
    }
}

impl DoctorReport {
    /// Merges in the report of the node `name`. An error becomes a finding, since the rest of the store works.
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
        merged.sort_by_cached_key(|finding| !finding.is_problem);
        self.findings = merged;
    }
}

fn latency(node: &ServerReport, ttl: Duration) -> Option<Finding> {
    let round_trip = node.round_trip.filter(|round_trip| timing::is_short_for(ttl, *round_trip))?;
    let what = format!("the ttl of {} is less than 100 round trips of {}", short(ttl), short(round_trip));
    let why = "a failed renewal leaves little time to retry, so commands are stopped needlessly";
    let fix = format!("pass --ttl {}s or more", (round_trip * 100).as_secs() + 1);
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

/// Diagnoses nodes in parallel, so that their timeouts do not add up. Runs sequentially if no thread can be started.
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

/// Tests a store by acquiring and releasing the scratch key. `process` is whether the claim is tied to a process.
pub(super) fn trial(
    store: &mut dyn Locking,
    request: &DoctorRequest,
    process: bool,
    request_timeout: Duration,
) -> StoreResult<DoctorReport> {
    let name = store.name();
    let mut apply = |op: &Op, deadline| store.apply(OpRequest::new(&request.scratch, op), deadline).result;
    let id = request.id;
    let ttl_ms = ms(request.ttl);
    let acquire = AcquireRequest { id, limit: Limit::EXCLUSIVE, ttl_ms, process, wait: false, metadata: String::new() };
    apply(&Op::Acquire(acquire), BootInstant::now() + request_timeout)?;
    // Time only the release, because the acquire also had to connect.
    let start = BootInstant::now();
    apply(&Op::Release { id, ttl_ms }, start + request_timeout)?;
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
            Self {
                key: None,
                scratch,
                id: ClaimId::from_bits(1),
                ttl,
                kill_delay: timing::default_kill_delay(ttl),
                sit_out: None,
                keeps_log: true,
            }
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
