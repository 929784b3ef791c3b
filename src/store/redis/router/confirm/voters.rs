//! Asks the sentinels, or the other masters of a cluster, what they know of a master.

use std::sync::{Mutex, PoisonError};

use redis::cmd;

use super::question::{Objection, Question, masters_needed, sentinels_needed};
use crate::clock::BootInstant;
use crate::net::dial::Endpoint;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::reply::text;
use crate::store::redis::inspect;
use crate::store::redis::router::Router;
use crate::store::redis::router::discovery::{Discovery, query_topology, sentinel_list};
use crate::store::redis::router::topology::Topology;
use crate::store::{StoreError, StoreResult};

/// How many replicas the voters take to be alive; or else the gravest objection, and whose it is.
type Vote = Result<usize, (Objection, String)>;

impl Router {
    /// Fails if too few voters answer, and none objects.
    pub(super) fn ask_voters(
        &mut self,
        master: &Endpoint,
        question: &Question,
        deadline: BootInstant,
    ) -> StoreResult<Vote> {
        let deployment = self.deployment.clone();
        let cancel = self.cancel.clone();
        let objections = Mutex::new(Vec::new());
        let accounted_for = self.discovery()?.sentinels_accounted_for();
        let ask = |peer: &mut Client| {
            let mut topology = query_topology(peer, &deployment, accounted_for, deadline)?;
            add_contacts(&mut topology, peer, deployment.service.as_deref(), master, deadline)?;
            let Err(objection) = question.judge(&topology.view_of(master), deployment.seeds.len()) else {
                return Ok(topology);
            };
            objections.lock().unwrap_or_else(PoisonError::into_inner).push((objection, peer.name()));
            Err(StoreError::Unavailable(format!("{} {objection}", peer.name())))
        };
        let has_objected = || !objections.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
        let vouching = if self.is_cluster() {
            let others = self.other_masters(master, deadline)?;
            let seeds = others.iter().map(|other| deployment.node(other)).collect();
            let mut voters = Discovery::of(seeds, &deployment, &self.options)?;
            voters.poll(masters_needed(others.len()), &ask, &has_objected, &cancel, deadline)
        } else {
            let needed = sentinels_needed(self.topology.sentinels, deployment.seeds.len());
            self.discovery()?.poll(needed, &ask, &has_objected, &cancel, deadline)
        };
        let gravest = objections.into_inner().unwrap_or_else(PoisonError::into_inner).into_iter().min();
        match (vouching, gravest) {
            (Ok(views), _) => Ok(Ok(views.iter().map(|view| view.replicas_of(master)).max().unwrap_or(0))),
            (Err(error), Some(objection)) if error != StoreError::Cancelled => Ok(Err(objection)),
            (Err(error), _) => Err(error),
        }
    }

    fn other_masters(&mut self, master: &Endpoint, deadline: BootInstant) -> StoreResult<Vec<Endpoint>> {
        // A redirect from the one node of the URL has named only one master.
        if self.topology.nodes.is_empty() {
            self.refresh(0, deadline)?;
        }
        let mut others = self.topology.masters();
        others.retain(|other| other != master);
        Ok(others)
    }
}

/// Leaves the replicas that are down out of a voter's `topology`, and adds its last contact with `master`, as far as the
/// login may read those.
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
