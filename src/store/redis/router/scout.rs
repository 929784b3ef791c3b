//! Finds out whether a request that is overdue would do better on another connection, or with another master.

use redis::{ConnectionLike as _, cmd};

use super::discovery::Discovery;
use super::topology::slot;
use super::{Router, Trust};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::store::redis::acl::rights::Purpose;
use crate::store::{StoreResult, policy};

impl Router {
    /// Creates a scout: a second client with a copy of this topology, which probes the masters of `keys` in turn.
    pub(super) fn scout_for(&self, keys: &[&Key]) -> Scout {
        let mut in_turn: Vec<Key> = Vec::new();
        for key in keys.iter().rev() {
            let master = self.topology.master(slot(key));
            if in_turn.iter().all(|other| self.topology.master(slot(other)) != master) {
                in_turn.insert(0, (*key).clone());
            }
        }
        let deployment = self.deployment.clone();
        let options = self.options.clone();
        let topology = self.topology.only_masters();
        let peers = self.discovery.as_ref().map(Discovery::endpoints).unwrap_or_default();
        let name = self.name.clone();
        let is_direct = self.is_direct;
        let open = move |cancel: &Cancel| {
            let known = peers.iter().filter(|peer| deployment.seeds.iter().all(|seed| seed.endpoint != **peer));
            let seeds = deployment.seeds.iter().cloned().chain(known.map(|peer| deployment.peer(peer))).collect();
            let mut router = Self::new(deployment.clone(), options.clone(), cancel.clone());
            router.name.clone_from(&name);
            router.is_direct = is_direct;
            router.topology = topology.only_masters();
            router.discovery = Discovery::of(seeds, &deployment, &options).ok().filter(|_| !is_direct);
            (router, in_turn.clone())
        };
        let may_have_spare = self.nodes.first().is_some_and(|node| node.client.may_have_spare());
        policy::scout(open, move |(router, keys), deadline| {
            let result = router.probe_master(&keys[0], deadline);
            keys.rotate_left(1);
            // Count a quick refusal as success if the client may have a spare connection, which the server may still
            // serve.
            if may_have_spare && !deadline.left().is_zero() { Ok(()) } else { result }
        })
    }

    fn probe_master(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        if self.trust == Trust::Usual {
            self.trust = Trust::Suspect;
        }
        let probe = cmd("PTTL").arg(key.as_str()).clone();
        self.route(key, deadline, |node| {
            node.client.request((Purpose::Inspect, Some(key)), deadline, |connection| {
                connection.req_command(&probe)?.extract_error().map(drop)
            })
        })
    }
}
