//! What `doctor` checks: each server, the size of the ensemble, the bounds of a session, and the permissions.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use super::client::jute::Packet;
use super::client::{GET_CONFIG, LONGEST_MS, ZkSession};
use super::{Zk, tree};
use crate::claim::{AcquireRequest, ClaimId, Limit, Op, OpResult, ReleaseResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreErrorKind::Refused;
use crate::store::doctor::{
    DoctorReport, DoctorRequest, Finding, Offset, ServerReport, UNSYNCHRONISED_MS, in_parallel,
};
use crate::store::{StoreError, StoreResult};
use crate::text::short;

/// How much of the answer to `srvr` is read, in bytes; it has about 300.
const LONGEST_STATUS: u64 = 4096;

impl Zk {
    /// Diagnoses all servers in parallel, each with its own session.
    pub(super) fn diagnosis(&self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        let ZkSession { url, options, cancel, .. } = &self.session;
        let results = in_parallel(&url.endpoints.hosts, |host| {
            let mut alone = url.clone();
            alone.endpoints.hosts = vec![host.clone()];
            let mut member = Self::new(&alone, options, cancel);
            (
                alone.endpoints.to_string(),
                member.diagnose_member(request, url.endpoints.hosts.len(), BootInstant::now() + request_timeout),
            )
        });
        let mut report = DoctorReport::default();
        let is_down = results.iter().all(|(_, result)| result.is_err());
        let hosts = url.endpoints.hosts.iter().zip(&results);
        let answering: Vec<_> = hosts.filter(|(_, (_, result))| result.is_ok()).map(|(host, _)| host.clone()).collect();
        report.findings.extend(self.other_ensemble(answering, BootInstant::now() + request_timeout));
        for (name, result) in results {
            match result {
                Err(error) if is_down => return Err(error),
                result => report.add(name, result.as_ref().cloned()),
            }
        }
        Ok(report)
    }

    /// Detects `hosts` from different ensembles, by resuming one session on each of them.
    fn other_ensemble(&self, hosts: Vec<(String, u16)>, deadline: BootInstant) -> Option<Finding> {
        let ZkSession { url, options, cancel, .. } = &self.session;
        let moves = hosts.len().checked_sub(1).filter(|moves| *moves > 0)?;
        let mut url = url.clone();
        url.endpoints.hosts = hosts;
        let mut store = Self::new(&url, options, cancel);
        store.session.connect(deadline).ok()?;
        // Try to create an ephemeral node. Even if refused, that makes a server's local session known to the others.
        let _ = store.try_create("", deadline).ok()?;
        let id = store.session.id();
        let is_unknown = (0..moves).any(|_| {
            store.session.next_member();
            store.session.connect(deadline).is_ok() && store.session.id() != id
        });
        let what = "the URL names members of different ensembles";
        let why = "each grants the same key to another holder";
        is_unknown.then(|| Finding::problem("members", what, why, "name the members of one ensemble"))
    }

    /// Diagnoses the single server that this client connects to. `named` is the number of hosts in the user's URL.
    fn diagnose_member(
        &mut self,
        request: &DoctorRequest,
        named: usize,
        deadline: BootInstant,
    ) -> StoreResult<DoctorReport> {
        let least = self.negotiate(1, deadline)?;
        let most = self.negotiate(LONGEST_MS, deadline)?;
        let [config] = self.session.call([GET_CONFIG], deadline)?;
        let voters =
            config.ok().map(|config| String::from_utf8_lossy(&config.data).matches(":participant").count().max(1));
        self.session.call_all(&[Packet::Ping], deadline)?;
        let name = self.session.url.endpoints.to_string();
        let round_trip = self.session.round_trip;
        let mut findings: Vec<_> = voters.and_then(|voters| quorum(voters, named)).into_iter().collect();
        if !(least..=most).contains(&request.ttl) {
            let what = format!("a ttl of {} becomes {}", short(request.ttl), short(request.ttl.clamp(least, most)));
            let why = "the lease is a session, and the server keeps its timeout within bounds";
            let fix = format!(
                "pass a --ttl from {} to {}, or change minSessionTimeout and maxSessionTimeout",
                short(least),
                short(most)
            );
            findings.push(Finding::problem("session", what, why, fix).on(&name));
        }
        if let Some(key) = &request.key {
            findings.extend(self.check_key(key, deadline)?);
        }
        let mut facts = self.status(deadline);
        facts.extend(voters.map(|voters| ("voters", voters.into())));
        facts.extend([("min_session_ms", ms(least).into()), ("max_session_ms", ms(most).into())]);
        let clock = match self.trial_lock(request, deadline) {
            // Ignore a refusal of the test lock if the user named a key, whose permissions were checked above.
            Err(StoreError { kind: Refused, .. }) if request.key.is_some() => None,
            clock => clock?,
        };
        if let Some(ahead) = clock.filter(|clock| clock.apart_ms(Offset::default()) > UNSYNCHRONISED_MS) {
            facts.push(("leader_clock_ahead_ms", ahead.ahead_ms.into()));
            let what = "the leader's clock is over 1s off this host's";
            let why = "locks are safe, but ages and remaining leases are shown wrong";
            findings.push(Finding::note("clock", what, why, "run an NTP client on both"));
        }
        Ok(DoctorReport {
            nodes: vec![ServerReport { name, round_trip, facts, ..ServerReport::default() }],
            findings,
            blind: None,
        })
    }

    /// Checks the permissions on `key` without changing anything, and looks for programs that use another layout.
    fn check_key(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<Finding>> {
        let url = &self.session.url;
        let path = &url.recipe.queue_path(&url.path(key));
        let response = self.try_create(path, deadline)?;
        self.session.found(response.or_else(tree::allowed), path)?;
        Ok(self.list_queue(key, &[], deadline)?.0.other_layout.map(|recipe| {
            let what = "another program locks this key in another layout";
            let fix = format!("add ?layout={} to the URL", recipe.name());
            Finding::problem("layout", what, "it does not wait for rlock, so both may run", fix)
        }))
    }

    /// Opens a new session that requests `requested_ms`, and returns the timeout that the server grants.
    fn negotiate(&mut self, requested_ms: i32, deadline: BootInstant) -> StoreResult<Duration> {
        self.session.close();
        self.session.requested_ms = requested_ms;
        self.session.connect(deadline).map(|()| self.session.timeout())
    }

    /// Acquires and releases a test key, to check that the ensemble can commit writes and that this user may lock.
    /// Returns the offset of the leader's clock from this host's.
    fn trial_lock(&mut self, request: &DoctorRequest, deadline: BootInstant) -> StoreResult<Option<Offset>> {
        // Give the test lock on each server its own claim id, since the servers are tested in parallel.
        let id = ClaimId::from_bits(request.id.bits() ^ u128::from(self.session.id()));
        let ttl_ms = ms(request.ttl);
        let before = wall_ms();
        let acquire =
            AcquireRequest { id, limit: Limit::SHARED, ttl_ms, process: true, wait: false, metadata: String::new() };
        self.operate(&request.scratch, &Op::Acquire(acquire), deadline)?;
        let error_ms = wall_ms().saturating_sub(before).div_ceil(2);
        let result = self.operate(&request.scratch, &Op::Release { id, ttl_ms }, deadline)?;
        let OpResult::Release(ReleaseResult::Held(held)) = result else { return Ok(None) };
        Ok(Some(Offset { ahead_ms: held.since_ms.wrapping_sub(before + error_ms).cast_signed(), error_ms }))
    }

    /// Returns the server's version and role, if it answers ZooKeeper's status command `srvr`, as it does by default.
    fn status(&mut self, deadline: BootInstant) -> Vec<(&'static str, serde_json::Value)> {
        let mut text = String::new();
        // Ignore errors, since a partial reply to `srvr` is still useful.
        let _ = self.session.dial(deadline).and_then(|mut stream| {
            stream.write_all(b"srvr")?;
            stream.take(LONGEST_STATUS).read_to_string(&mut text)
        });
        let value = |label| text.lines().find_map(|line| line.strip_prefix(label))?.split(['-', ',']).next();
        let labels = [("version", "Zookeeper version: "), ("role", "Mode: ")];
        labels.into_iter().filter_map(|(name, label)| Some((name, value(label)?.into()))).collect()
    }
}

fn quorum(voters: usize, named: usize) -> Option<Finding> {
    Some(if voters == 1 && named > 1 {
        let what = "the URL names several hosts, but one is a server on its own";
        let why = "separate servers grant the same key at once";
        Finding::problem("quorum", what, why, "name only the members of one ensemble")
    } else if voters < 3 {
        let why = "the failure of one server stops every job";
        Finding::note("quorum", "the ensemble has fewer than three voters", why, "run three or five")
    } else if named < voters {
        let what = format!("the URL names {named} of {voters} voters");
        Finding::note("quorum", what, "rlock fails over only to the addresses in its URL", "name them all")
    } else {
        return None;
    })
}
