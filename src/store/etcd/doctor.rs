//! `doctor` on etcd. Clocks are not compared: leases run on the leader's monotonic clock.

use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};

use super::client::Client;
use super::client::api::{self, ResponseHeader, as_number};
use super::{Etcd, SCHEME_AND_PORT, alarm};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::url::parse_host;
use crate::store::StoreErrorKind::Refused;
use crate::store::doctor::{DoctorReport, DoctorRequest, Finding, ServerReport, trial};
use crate::store::{StoreError, StoreResult};

/// With this many uncompacted revisions, `doctor` concludes that compaction has stopped.
const MANY_REVISIONS: i64 = 1_000_000;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the host and port of a member's first advertised client URL.
fn advertised(member: &Value) -> Option<(String, u16)> {
    let (scheme, port) = SCHEME_AND_PORT;
    parse_host(member["clientURLs"][0].as_str()?.split_once("://")?.1, scheme, port).ok()
}

/// Reads the identity of the member in use, with a request that any user may send. Fails if the member has no leader.
fn identify(member: &mut Client, deadline: BootInstant) -> StoreResult<ResponseHeader> {
    let no_lease: Value = member.call("kv/lease/timetolive", &json!({}), deadline)?;
    Ok(ResponseHeader::deserialize(&no_lease["header"]).unwrap_or_default())
}

/// Reads one member's identity and status.
fn query_member(member: &mut Client, request_timeout: Duration) -> StoreResult<(ResponseHeader, ServerReport)> {
    let header = identify(member, BootInstant::now() + request_timeout)?;
    // Ignore a failure here: newer etcd versions show the status only to root.
    let status: Value =
        member.call("maintenance/status", &json!({}), BootInstant::now() + request_timeout).unwrap_or_default();
    let role = as_number(&status["leader"]).map(|id: u64| if id == header.member_id { "leader" } else { "follower" });
    let mut facts = vec![
        ("version", status["version"].clone()),
        ("member", format!("{:x}", header.member_id).into()),
        ("role", role.into()),
        ("database_bytes", as_number::<u64>(&status["dbSize"]).into()),
    ];
    facts.retain(|(_, value)| !value.is_null());
    Ok((
        header,
        ServerReport {
            name: member.endpoints.to_string(),
            round_trip: member.round_trip(),
            facts,
            ..ServerReport::default()
        },
    ))
}

impl Etcd {
    pub(super) fn diagnosis(
        &mut self,
        request: &DoctorRequest,
        request_timeout: Duration,
    ) -> StoreResult<DoctorReport> {
        // A wrong login must fail here, since the next request ignores a refusal.
        identify(&mut self.client, BootInstant::now() + request_timeout)?;
        let list = self.client.call_if_allowed("cluster/member/list", BootInstant::now() + request_timeout)?;
        let voters: Vec<_> = items(&list["members"]).filter(|member| member["isLearner"] != true).collect();
        let mut report = self.check_members(&voters, request_timeout);
        if let Some(alarm) = alarm::find(&mut self.client, BootInstant::now() + request_timeout)? {
            report.findings.push(alarm);
            return Ok(report);
        }
        report.findings.extend(self.check_lock(request, request_timeout)?);
        match self.check_compaction(request, BootInstant::now() + request_timeout) {
            // `check_lock` has already reported missing permissions.
            Err(StoreError { kind: Refused, .. }) => {}
            finding => report.findings.extend(finding?),
        }
        Ok(report)
    }

    /// Notes a server that is not compacted.
    /// etcd hides its settings, so this tests whether an old revision is readable.
    fn check_compaction(&mut self, request: &DoctorRequest, deadline: BootInstant) -> StoreResult<Option<Finding>> {
        let name = format!("{}/", request.key.as_ref().unwrap_or(&request.scratch));
        let present = self.client.range(&api::single(name.as_bytes()), deadline)?.header.revision;
        let oldest = (present - MANY_REVISIONS).max(1);
        Ok(self.client.has_revision(name.as_bytes(), oldest, deadline)?.then(|| {
            let what = format!("none of the last {} revisions has been compacted", present - oldest + 1);
            let why = "every run adds some, and a full database stops the writes of all its clients";
            Finding::note(
                "compaction",
                what,
                why,
                "start each member with --auto-compaction-retention=1h, if it lacks that",
            )
        }))
    }

    /// Reports the status of the URL's hosts, and then of the cluster's voting servers that were not among them.
    fn check_members(&self, voters: &[&Value], request_timeout: Duration) -> DoctorReport {
        let mut report = DoctorReport::default();
        let mut responded = Vec::<ResponseHeader>::new();
        let hosts = &self.client.endpoints.hosts;
        let others =
            voters.iter().filter_map(|member| Some((advertised(member)?, Some(as_number::<u64>(&member["ID"])?))));
        for (host, id) in hosts.iter().map(|host| (host.clone(), None)).chain(others) {
            if id.is_some_and(|id| hosts.contains(&host) || responded.iter().any(|header| header.member_id == id)) {
                continue;
            }
            let mut member = self.client.only(host);
            match query_member(&mut member, request_timeout) {
                Ok((header, node)) => {
                    let why = "rlock fails over only to the URL's hosts";
                    let fix = "add it, unless the URL is a load balancer's";
                    if id.is_some() {
                        report
                            .findings
                            .push(Finding::note("members", "a member is not in the URL", why, fix).on(&node.name));
                    }
                    responded.push(header);
                    report.nodes.push(node);
                }
                Err(error) => report.add(member.endpoints.to_string(), Err(&error)),
            }
        }
        if responded.iter().any(|header| header.cluster_id != responded[0].cluster_id) {
            let what = "the URL names members of different clusters";
            let why = "each grants the same key to another holder";
            report.findings.push(Finding::problem("members", what, why, "name the members of one cluster"));
        }
        responded.sort_by_cached_key(|header| header.member_id);
        responded.dedup_by_key(|header| header.member_id);
        if voters.is_empty() {
            let why = "doctor has checked only the URL's hosts, and not the quorum";
            let fix = "run doctor once as etcd's user root";
            report.findings.push(Finding::note("members", "this user may not list the members", why, fix));
        } else if responded.len() <= voters.len() / 2 + 1 {
            let what = format!("the quorum has no member to spare: {} of {} answer", responded.len(), voters.len());
            let why = "if one fails, every command is stopped at the end of its lease";
            report.findings.push(Finding::note("quorum", what, why, "keep three or five members running"));
        }
        report
    }

    /// Acquires and releases a scratch key. It lies below the user's key, so that the same permissions apply.
    fn check_lock(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<Option<Finding>> {
        let below = request.key.as_ref().and_then(|key| Key::parse(&format!("{key}/{}", request.scratch)).ok());
        let request = DoctorRequest { scratch: below.unwrap_or_else(|| request.scratch.clone()), ..request.clone() };
        // Tie the trial claim to a process, like a run's. Otherwise its release would leave an etcd key behind, which
        // `etcdctl lock` would wait for.
        match trial(self, &request, true, request_timeout) {
            Err(StoreError { kind: Refused, text: refusal, .. }) if self.client.endpoints.user.is_some() => {
                let what = match &request.key {
                    Some(key) => format!("`{key}` cannot be locked"),
                    None => format!("`{}` cannot be locked (name a key of your jobs with --key)", request.scratch),
                };
                return Ok(Some(Finding::problem("permissions", what, "a run on such a key exits 77", refusal)));
            }
            result => result?,
        };
        Ok(self.ttl.filter(|granted| *granted != request.ttl).map(|granted| {
            let seconds = granted.as_secs();
            let why = "etcd counts whole seconds, and at least 1.5 election timeouts";
            Finding::note("ttl", format!("the lease in force is {seconds}s"), why, format!("pass --ttl {seconds}s"))
        }))
    }
}
