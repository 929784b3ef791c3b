//! What `doctor` says about a quorum: each server's own findings, and whether the servers are independent.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Quorum, tally};
use crate::store::StoreResult;
use crate::store::doctor::{DoctorReport, DoctorRequest, Finding, ServerReport, in_parallel};

impl Quorum {
    /// Diagnoses every server, and fails unless a majority answers. Unlike a lock request, it waits for the slowest.
    pub(super) fn diagnosis(&self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        let request = DoctorRequest { sit_out: Some(self.url.max_ttl.unwrap_or_default()), ..request.clone() };
        let servers = &self.url.servers;
        let options = &self.options;
        let cancel = &self.cancel;
        let replies = in_parallel(servers, |url| url.open(options, cancel).diagnose(&request, step));
        let replies: Vec<_> = replies.into_iter().map(Some).collect();
        let names: Vec<_> = servers.iter().map(ToString::to_string).collect();
        if !tally::has_majority(&replies) {
            return Err(tally::failure(&names, &replies));
        }
        let mut report = DoctorReport::default();
        for (name, reply) in names.into_iter().zip(replies.iter().flatten()) {
            report.add(name, reply.as_ref().cloned());
        }
        report.findings.extend(shared_dependencies(&report.nodes));
        Ok(report)
    }
}

/// Returns one finding for each group of servers that share a process, data or a machine, naming the strongest link.
fn shared_dependencies(nodes: &[ServerReport]) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for node in nodes {
        for tie in &node.ties {
            groups.entry(tie).or_default().push(node.name.clone());
        }
    }
    let mut findings: Vec<Finding> = Vec::new();
    for ((tie, identity), nodes) in groups {
        if nodes.len() > 1 && findings.iter().all(|known| known.nodes != nodes) {
            let what = format!("{} servers of the quorum share {} ({identity})", nodes.len(), tie.phrase());
            let why = "they vote as several but fail as one, so the quorum survives less than it seems to";
            let fix = "use unrelated masters on separate machines, each reached directly";
            findings.push(Finding { nodes, ..Finding::problem("independence", what, why, fix) });
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::doctor::Tie;

    #[test]
    fn only_the_closest_tie_of_a_group_is_named() {
        let found = |nodes: [&str; 3]| {
            let ties = |name: &str| {
                [Tie::Process, Tie::Data, Tie::Machine].into_iter().zip(name.chars().map(Into::into)).collect()
            };
            let nodes =
                nodes.map(|name| ServerReport { name: name.into(), ties: ties(name), ..ServerReport::default() });
            shared_dependencies(&nodes).into_iter().map(|finding| finding.what).collect::<String>()
        };
        assert_eq!(found(["abc", "bca", "cab"]), "");
        assert_eq!(found(["aaa1", "aaa2", "ccc"]), "2 servers of the quorum share one process (a)");
        assert_eq!(found(["aam", "bbm", "ccm"]), "3 servers of the quorum share one address (m)");
    }
}
