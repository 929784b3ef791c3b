//! Asks the sentinels, or the other masters of a cluster, what they know of a master.

use std::sync::{Mutex, PoisonError};

use redis::cmd;

use super::question::{Question, Rejection, masters_needed, sentinels_needed};
use crate::clock::BootInstant;
use crate::net::dial::Endpoint;
use crate::store::StoreErrorKind::{Cancelled, Unavailable};
use crate::store::StoreResult;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::reply::text;
use crate::store::redis::inspect;
use crate::store::redis::router::Router;
use crate::store::redis::router::discovery::{Discovery, query_topology, sentinel_list};
use crate::store::redis::router::topology::Topology;

/// What the sentinels or other masters say of a master: its number of live replicas, or the most serious reason to
/// doubt it and the name of the server that gave it.
type Vote = Result<usize, (Rejection, String)>;

impl Router {
    /// Asks the sentinels or other masters whether `master` is still the master. The outer error means a cancel, or too
    /// few replies and no rejection.
    pub(super) fn ask_voters(
        &mut self,
        master: &Endpoint,
        question: &Question,
        deadline: BootInstant,
    ) -> StoreResult<Vote> {
        let deployment = self.deployment.clone();
        let cancel = self.cancel.clone();
        let rejections = Mutex::new(Vec::new());
        let accounted_for = self.discovery()?.sentinels_accounted_for();
        let ask = |peer: &mut Client| {
            let mut topology = query_topology(peer, &deployment, accounted_for, deadline)?;
            add_contacts(&mut topology, peer, deployment.service.as_deref(), master, deadline)?;
            let Err(rejection) = question.judge(&topology.view_of(master), deployment.seeds.len()) else {
                return Ok(topology);
            };
            rejections.lock().unwrap_or_else(PoisonError::into_inner).push((rejection, peer.name()));
            Err(Unavailable.error(format!("{} {rejection}", peer.name())))
        };
        let has_rejected = || !rejections.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
        let approvals = if self.is_cluster() {
            let others = self.other_masters(master, deadline)?;
            let seeds = others.iter().map(|other| deployment.node(other)).collect();
            let mut voters = Discovery::of(seeds, &deployment, &self.options)?;
            voters.poll(masters_needed(others.len()), &ask, &has_rejected, &cancel, deadline)
        } else {
            let needed = sentinels_needed(self.topology.sentinels, deployment.seeds.len());
            self.discovery()?.poll(needed, &ask, &has_rejected, &cancel, deadline)
        };
        let worst = rejections.into_inner().unwrap_or_else(PoisonError::into_inner).into_iter().min();
        match (approvals, worst) {
            (Ok(views), _) => Ok(Ok(views.iter().map(|view| view.replicas_of(master)).max().unwrap_or(0))),
            (Err(error), Some(rejection)) if error.kind != Cancelled => Ok(Err(rejection)),
            (Err(error), _) => Err(error),
        }
    }

    fn other_masters(&mut self, master: &Endpoint, deadline: BootInstant) -> StoreResult<Vec<Endpoint>> {
        // Fetch the full topology if only redirects have built it so far, since each names just one master.
        if self.topology.nodes.is_empty() {
            self.refresh(0, deadline)?;
        }
        let mut others = self.topology.masters();
        others.retain(|other| other != master);
        Ok(others)
    }
}

/// Removes the replicas that are down from the `topology` reported by `peer`, a sentinel or cluster node, and adds that
/// peer's last contact with `master`, as far as the user is permitted to read them.
fn add_contacts(
    topology: &mut Topology,
    peer: &mut Client,
    service: Option<&str>,
    master: &Endpoint,
    deadline: BootInstant,
) -> StoreResult<()> {
    if let Some(service) = service {
        if let Some(replicas) = sentinel_list(peer, "REPLICAS", service, deadline)? {
            topology.add_replicas(&replicas);
        }
        return Ok(());
    }
    let commands = [cmd("CLUSTER").arg("NODES").clone(), cmd("TIME")];
    let replies = peer.request((Purpose::FindSlots, None), deadline, |connection| connection.pipeline(&commands))?;
    if let (Some(nodes), Some(now_ms)) = (text(&replies[0]), inspect::now(&replies[1])) {
        topology.add_nodes(&nodes, master, now_ms);
    }
    Ok(())
}
