//! What `doctor` checks: each member, the size of the ensemble, the bounds of a session, and the permissions.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use super::Zk;
use super::client::jute::Packet;
use super::client::{GET_CONFIG, LONGEST_MS, ZkSession};
use crate::claim::{AcquireRequest, ClaimId, Limit, Op, OpResult, ReleaseResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::store::doctor::{
    DoctorReport, DoctorRequest, Finding, Offset, ServerReport, UNSYNCHRONISED_MS, in_parallel,
};
use crate::store::{Store, StoreResult};
use crate::text::short;

/// How much of the answer to `srvr` is read, in bytes; it has about 300.
const LONGEST_STATUS: u64 = 4096;

impl Zk {
    /// Examines all members at once, each through a store of its own.
    pub(super) fn examine_members(&self, exam: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        let ZkSession { site, options, cancel, .. } = &self.session;
        let results = in_parallel(&site.members.hosts, |host| {
            let mut alone = site.clone();
            alone.members.hosts = vec![host.clone()];
            let mut member = Self::new(&alone, options, cancel);
            (
                alone.members.to_string(),
                member.examine_member(exam, site.members.hosts.len(), BootInstant::now() + step),
            )
        });
        let mut checkup = DoctorReport::default();
        let is_down = results.iter().all(|(_, result)| result.is_err());
        for (name, result) in results {
            match result {
                Err(error) if is_down => return Err(error),
                result => checkup.add(name, result.as_ref().cloned()),
            }
        }
        Ok(checkup)
    }

    /// Examines the only member of this store; the user's URL has `named` members.
    fn examine_member(&mut self, exam: &DoctorRequest, named: usize, by: BootInstant) -> StoreResult<DoctorReport> {
        let least = self.negotiate(1, by)?;
        let most = self.negotiate(LONGEST_MS, by)?;
        let [config] = self.session.call([GET_CONFIG], by)?;
        let voters =
            config.ok().map(|config| String::from_utf8_lossy(&config.data).matches(":participant").count().max(1));
        self.session.call_all(&[Packet::Ping], by)?;
        let name = self.session.site.members.to_string();
        let round_trip = self.session.round_trip;
        let mut findings: Vec<_> = voters.and_then(|voters| quorum(voters, named)).into_iter().collect();
        if !(least..=most).contains(&exam.ttl) {
            let what = format!("a ttl of {} becomes {}", short(exam.ttl), short(exam.ttl.clamp(least, most)));
            let why = "the lease is a session, and the server keeps its timeout within bounds";
            let fix = format!(
                "give a --ttl from {} to {}, or change minSessionTimeout and maxSessionTimeout",
                short(least),
                short(most)
            );
            findings.push(Finding::problem("session", what, why, fix).on(&name));
        }
        if let Some(key) = &exam.key
            && let Some(recipe) = self.lineup(key, &[], by)?.0.blind
        {
            let what = "another program locks this key in another layout";
            let fix = format!("add ?layout={} to the URL", recipe.name());
            findings.push(Finding::problem("layout", what, "it does not wait for rlock, so both may run", fix));
        }
        let mut facts = self.status(by);
        facts.extend(voters.map(|voters| ("voters", voters.into())));
        facts.extend([("min_session_ms", ms(least).into()), ("max_session_ms", ms(most).into())]);
        if let Some(ahead) = self.trial(exam, by)?.filter(|clock| clock.apart_ms(Offset::default()) > UNSYNCHRONISED_MS)
        {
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

    /// The timeout of a new session that asks for this one.
    fn negotiate(&mut self, asked_ms: i32, by: BootInstant) -> StoreResult<Duration> {
        self.session.close();
        self.session.asked_ms = asked_ms;
        self.session.connect(by).map(|()| self.session.timeout())
    }

    /// Takes the scratch key and releases it, which takes a quorum and the permissions of a run, and shows the clock.
    fn trial(&mut self, exam: &DoctorRequest, by: BootInstant) -> StoreResult<Option<Offset>> {
        // The trials of all members run side by side.
        let id = ClaimId::from_bits(exam.id.bits() ^ u128::from(self.session.id()));
        let ttl_ms = ms(exam.ttl);
        let before = wall_ms();
        let ask =
            AcquireRequest { id, limit: Limit::SHARED, ttl_ms, process: true, wait: false, record: String::new() };
        self.obey(&exam.scratch, &Op::Ask(ask), by)?;
        let error_ms = wall_ms().saturating_sub(before).div_ceil(2);
        let said = self.obey(&exam.scratch, &Op::Drop { id, ttl_ms }, by)?;
        let OpResult::Drop(ReleaseResult::Held(held)) = said else { return Ok(None) };
        Ok(Some(Offset { ahead_ms: held.since_ms.wrapping_sub(before + error_ms).cast_signed(), error_ms }))
    }

    /// The version and the role, if the member answers `srvr`, as it does by default.
    fn status(&mut self, by: BootInstant) -> Vec<(&'static str, serde_json::Value)> {
        let mut text = String::new();
        // What has arrived before an error is still of use.
        let _ = self.session.dial(by).and_then(|mut stream| {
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
