//! Gathers what `doctor` needs to know about every server and sentinel. `failover.rs` judges them as a whole.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::cmd;

use super::Router;
use super::discovery::is_unknown_subcommand;
use crate::clock::BootInstant;
use crate::store::StoreResult;
use crate::store::doctor::{DoctorReport, DoctorRequest, in_parallel};
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::doctor::failover::{sentinel_findings, shard_findings};
use crate::store::redis::doctor::findings::Usage;
use crate::store::redis::doctor::survey::Survey;
use crate::store::redis::url::RedisUrl;

impl Router {
    pub(super) fn diagnosis(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        let user = self.deployment.data.user.clone();
        let usage = Usage {
            request,
            user,
            replicas: self.options.replicas,
            confirms: self.confirms,
            recovery_grace: self.grace.new,
            routing: None,
        };
        if !self.is_direct {
            return self.diagnose_all(usage, step);
        }
        let survey = self.named_node().client.survey(&usage, step)?;
        let mut report = survey.diagnose(&usage);
        // Survey the rest of the cluster too, except for a quorum server, whose redirects are never followed.
        if survey.mode() == Some("cluster") && request.sit_out.is_none() && self.is_named_node_in_cluster(step)? {
            match self.join_cluster(step)? {
                Ok(()) if self.is_direct && !survey.is_replica() => {}
                Ok(()) => return self.diagnose_all(usage, step),
                Err(error) => report.findings.push(survey.unknown_masters(&error, &usage)),
            }
        }
        Ok(report)
    }

    /// Diagnoses every master, replica and sentinel. Fails only if no master answers.
    fn diagnose_all(&mut self, usage: Usage<'_>, step: Duration) -> StoreResult<DoctorReport> {
        self.is_direct = false;
        self.refresh(0, BootInstant::now() + step)?;
        let deployment = &self.deployment;
        let options = &self.options;
        let cancel = &self.cancel;
        let request = usage.request;
        let usage = Usage { routing: Some(deployment.commands()), ..usage };
        let survey = |node: &_| Client::new(deployment.node(node), options, cancel.clone()).survey(&usage, step);
        let masters = self.topology.masters();
        let mut replies = in_parallel(&masters, survey);
        if replies.iter().all(Result::is_err)
            && let Some(Err(error)) = replies.first()
        {
            return Err(error.clone());
        }
        let mut replicas: Vec<_> = self.topology.nodes.iter().filter(|node| !masters.contains(node)).cloned().collect();
        replies.extend(in_parallel(&replicas, survey));
        // Find further replicas in the masters' INFO: a Sentinel topology lists none, and a cluster omits new replicas.
        // This is only a fallback, because those addresses may be internal.
        let seen = |master: &Survey| replies.iter().flatten().filter(|other| other.follows(master)).count() as u64;
        let short = replies.iter().flatten().filter(|server| server.replicas() > Some(seen(server)));
        let more: Vec<_> = short.flat_map(Survey::replica_endpoints).filter(|node| !replicas.contains(node)).collect();
        replies.extend(in_parallel(&more, survey));
        replicas.extend(more);

        let mut report = DoctorReport::default();
        for (node, reply) in masters.iter().chain(&replicas).zip(&replies) {
            report.add(deployment.node(node).to_string(), reply.as_ref().map(|survey| survey.diagnose(&usage)));
        }
        report.findings.extend(shard_findings(&replies.into_iter().flatten().collect::<Vec<_>>(), request));
        if let Some(service) = &deployment.service {
            let options = deployment.seed_options(options);
            let query = |seed: &RedisUrl| sentinel(Client::new(seed.clone(), &options, cancel.clone()), service, step);
            let replies = in_parallel(&deployment.seeds, query);
            for (seed, reply) in deployment.seeds.iter().zip(&replies) {
                let alone = |survey: &Survey| DoctorReport { nodes: vec![survey.node()], ..DoctorReport::default() };
                report.add(seed.to_string(), reply.as_ref().map(alone));
            }
            let sentinels: Vec<_> = replies.into_iter().flatten().collect();
            report.findings.extend(sentinel_findings(&sentinels, deployment.seeds.len(), request));
        }
        Ok(report)
    }
}

/// Surveys a sentinel and its view of `service`. Needs no more permissions than a run.
fn sentinel(mut peer: Client, service: &str, step: Duration) -> StoreResult<Survey> {
    let deadline = BootInstant::now() + step;
    let info = peer.request((Purpose::FindMaster, None), deadline, |connection| {
        match cmd("SENTINEL").arg("MASTER").arg(service).query(connection) {
            Err(err) if is_unknown_subcommand(&err) => Ok(BTreeMap::new()),
            info => info,
        }
    })?;
    let mut survey = Survey { info, round_trip: peer.round_trip().unwrap_or_default(), ..peer.blank_survey() };
    peer.read_info(&mut survey, step)?;
    survey.add_info("role:sentinel");
    Ok(survey)
}
