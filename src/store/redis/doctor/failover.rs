//! Judges for `doctor` whether a failover under Sentinel or in a cluster would work, and what it would cost. No I/O.

use std::collections::BTreeSet;

use super::survey::Survey;
use crate::clock::ms;
use crate::store::doctor::{DoctorRequest, Finding};
use crate::text::{short, short_ms};
use crate::timing;

/// What an election and the promotion add to the detection of a failure: each is started by a timer of up to 1 s.
const ELECTION_MS: u64 = 2000;
/// How many times the estimated failover time the suggested ttl must survive. A silent master is detected later than a
/// dead master, and an election may have to be repeated.
const HEADROOM: u64 = 2;

/// The findings about each master together with its replicas.
pub(in crate::store::redis) fn shard_findings(servers: &[Survey], request: &DoctorRequest) -> Vec<Finding> {
    let mut findings = Vec::new();
    for master in servers.iter().filter(|server| server.get("role") == Some("master")) {
        let replicas: Vec<_> = servers.iter().filter(|other| other.follows(master)).collect();
        findings.extend(replicas.iter().filter_map(|replica| clock_gap(master, replica, request)));
        let too_strict = |replica: &&Survey| Some(replica.demands_every_replica(master.replicas()?)?.on(&replica.name));
        findings.extend(replicas.iter().filter_map(too_strict));
        if master.replicas() == Some(0)
            || !replicas.is_empty() && replicas.iter().all(|one| one.machine == master.machine)
        {
            let what = "a master has no replica on another machine";
            let why = "its keys cannot be locked while it is down";
            findings.push(Finding::note("redundancy", what, why, "add a replica elsewhere").on(&master.name));
        }
        if master.mode() == Some("cluster") {
            findings.extend(slow_failover(master, "cluster-node-timeout", request));
        }
    }
    findings
}

fn clock_gap(master: &Survey, replica: &Survey, request: &DoctorRequest) -> Option<Finding> {
    let apart_ms = master.clock?.apart_ms(replica.clock?);
    let margin = timing::margin(request.ttl);
    let what =
        format!("a replica's clock is {} off its master's; the ttl allows {}", short_ms(apart_ms), short(margin));
    let why = "a failover to a clock that is ahead ends leases early, and a second command can start";
    let finding = Finding::problem("replica_clock", what, why, "run an NTP client on both");
    (apart_ms > ms(margin)).then(|| finding.on(&replica.name))
}

fn slow_failover(server: &Survey, setting: &str, request: &DoctorRequest) -> Option<Finding> {
    let takes_ms = server.number(setting)?.saturating_add(ELECTION_MS);
    let survived_ms = ms(timing::survived_outage(request.ttl, request.kill_delay, None));
    let [takes, ttl, survived] = [takes_ms, ms(request.ttl), survived_ms].map(short_ms);
    let what = format!("a failover takes about {takes}, and a ttl of {ttl} survives an outage of {survived}");
    let why = "when a master fails, commands may be stopped (79); a repeated election can outlast the advised ttl too";
    let fix = match request.ttl_surviving(takes_ms.saturating_mul(HEADROOM)) {
        Some(ttl) => format!("pass --ttl {ttl}s and --store-timeout {ttl}s or more; or lower {setting}"),
        None => format!("lower {setting}"),
    };
    (takes_ms > survived_ms).then(|| Finding::note("failover_time", what, why, fix).on(&server.name))
}

/// Returns the findings about the sentinels that replied. `named` is the number of sentinels in the URL.
pub(in crate::store::redis) fn sentinel_findings(
    sentinels: &[Survey],
    named: usize,
    request: &DoctorRequest,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for sentinel in sentinels {
        findings.extend(sentinel_count(sentinel, named).map(|finding| finding.on(&sentinel.name)));
        findings.extend(slow_failover(sentinel, "down-after-milliseconds", request));
    }
    let masters: BTreeSet<_> = sentinels.iter().filter_map(Survey::monitored).collect();
    if masters.len() > 1 {
        let what = format!("the sentinels name different masters: {}", Vec::from_iter(masters).join(", "));
        let why = "hosts that reach different sentinels can hold the same key on different servers";
        let fix = "unless a failover is under way, check that they reach each other and monitor the same servers";
        findings.push(Finding::problem("sentinels", what, why, fix));
    }
    findings
}

fn sentinel_count(sentinel: &Survey, named: usize) -> Option<Finding> {
    let all = sentinel.number("num-other-sentinels")?.saturating_add(1);
    let quorum = sentinel.number("quorum")?;
    let needed = quorum.max(all / 2 + 1);
    if needed >= all {
        let what = format!("a failover needs {needed} of {all} sentinels");
        let why = "if one is lost together with the master, no lock can be taken until somebody intervenes";
        return Some(Finding::problem("sentinels", what, why, "run three or more, with a quorum below their number"));
    }
    if quorum <= all / 2 {
        let what = format!("{quorum} of {all} sentinels can begin a failover");
        let why = "a master can be replaced while the others vouch for it, and its latest grants be lost";
        return Some(Finding::problem("sentinels", what, why, format!("raise their quorum to {needed}")));
    }
    let what = format!("the URL names {named} of {all} sentinels");
    let why = "a run starts only while one of those answers, and finds the others only with +sentinel|sentinels";
    (all > named as u64)
        .then(|| Finding::problem("sentinels", what, why, "name them all; SENTINEL RESET forgets retired ones"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::doctor::Offset;

    fn server(info: &str, machine: &str, ahead_ms: i64) -> Survey {
        let clock = Some(Offset { ahead_ms, error_ms: 2 });
        let mut survey = Survey { clock, machine: machine.into(), ..Survey::default() };
        survey.add_info(&info.replace(' ', "\n"));
        survey
    }

    #[test]
    fn a_replica_is_compared_with_its_own_master() {
        let found = |id: &str, machine, ahead_ms| {
            let replica = server(&format!("role:slave master_replid:{id}"), machine, ahead_ms);
            let servers = [server("role:master master_replid:a connected_slaves:1", "db1", 100), replica];
            shard_findings(&servers, &DoctorRequest::example()).iter().map(|finding| finding.check).collect::<Vec<_>>()
        };
        // The limit of 406 ms is the master's offset (100), the ttl's margin (302) and both measurement errors (2
        // each).
        assert!(found("a", "db2", 406).is_empty() && found("b", "db1", 407).is_empty());
        assert_eq!(found("a", "db1", 407), ["replica_clock", "redundancy"]);
    }

    #[test]
    fn the_advised_ttl_ends_the_finding() {
        let fix = |detection_ms: u64, ttl| {
            let ttl = std::time::Duration::from_secs(ttl);
            let request =
                DoctorRequest { ttl, kill_delay: timing::default_kill_delay(ttl), ..DoctorRequest::example() };
            slow_failover(&server(&format!("limit:{detection_ms}"), "", 0), "limit", &request)
                .map(|finding| finding.fix)
        };
        for (detection_ms, ttl) in [(1000, 20), (15_000, 70), (30_000, 110)] {
            let advice = format!("pass --ttl {ttl}s and --store-timeout {ttl}s or more; or lower limit");
            assert_eq!(fix(detection_ms, 2), Some(advice));
            assert_eq!(fix(detection_ms, ttl), None);
        }
        assert_eq!(fix(u64::MAX, 30).as_deref(), Some("lower limit"));
    }

    #[test]
    fn sentinels_must_agree_and_survive_the_loss_of_one() {
        const GOOD: &str = "ip:a port:1 quorum:2 num-other-sentinels:2 down-after-milliseconds:10398";
        for (change, expected) in [
            ("", ""),
            ("quorum:3", "a failover needs 3 of 3 sentinels"),
            ("quorum:1 num-other-sentinels:1", "a failover needs 2 of 2 sentinels"),
            ("quorum:1", "1 of 3 sentinels can begin a failover"),
            ("quorum:3 num-other-sentinels:4", "the URL names 3 of 5 sentinels"),
            ("port:2", "the sentinels name different masters: a:1, a:2"),
            ("down-after-milliseconds:30000", "a failover takes about 32s, and a ttl of 30s survives an outage of 12s"),
        ] {
            let sentinels = [server(GOOD, "", 0), server(&format!("{GOOD} {change}"), "", 0)];
            let found = sentinel_findings(&sentinels, 3, &DoctorRequest::example());
            assert_eq!(found.into_iter().map(|finding| finding.what).collect::<String>(), expected);
        }
    }
}
