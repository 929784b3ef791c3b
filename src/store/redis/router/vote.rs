//! Asks a sentinel, or another master of a cluster, whether it vouches for a master that lacks some of its replicas.

use std::time::Duration;

use redis::{ConnectionLike as _, cmd};

use super::discovery::query_topology;
use super::topology::Topology;
use crate::clock::BootInstant;
use crate::net::dial::Endpoint;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::reply::text;
use crate::store::redis::{Redis, inspect};
use crate::store::{StoreError, StoreResult};

/// A cluster's master refuses writes once it has been cut off for this long: one and a half times the default
/// `cluster-node-timeout`. It stands in for the last contact where that cannot be read.
const LONGEST_ISOLATION: Duration = Duration::from_millis(22_500);

/// The objections that the next ping may end.
pub(super) const NO_CONTACT: &str = "has lost contact with it";
pub(super) const NO_PING_YET: &str = "may not have heard from it since a replica fell silent";

/// The state of a master whose answer is to be confirmed.
pub(super) struct Question {
    pub(super) master: Endpoint,
    /// For how long at least each connected replica that lacks the answer has been silent, if there is one.
    pub(super) silence: Option<Duration>,
    /// How many replicas are connected, if that has changed. Any other has been missing for at least `doubted_for`.
    pub(super) connected: Option<usize>,
    pub(super) doubted_for: Duration,
    /// Whether the server must have heard from the master since then.
    pub(super) needs_contact: bool,
}

impl Question {
    /// Succeeds if the `view` of the server `name` speaks for the master.
    pub(super) fn judge(&self, name: &str, view: &Topology) -> StoreResult<()> {
        // A replica that only the master has lost is not dead, so something has reset its connection.
        let is_one_cut_off = self.connected.is_some_and(|connected| connected < view.replicas_of(&self.master));
        let silence = if is_one_cut_off { Some(self.doubted_for) } else { self.silence };
        let is_older = silence.is_some_and(|silence| view.contact.ago.unwrap_or(LONGEST_ISOLATION) > silence);
        let objection = if !view.masters().contains(&self.master) {
            "names another"
        } else if view.contact.is_suspect || view.is_being_replaced {
            NO_CONTACT
        } else if is_older && self.needs_contact {
            NO_PING_YET
        } else {
            return Ok(());
        };
        Err(StoreError::Unavailable(format!("{name} {objection}")))
    }
}

/// The view of a sentinel, without the replicas that are down if the login may read that.
pub(super) fn view_of_sentinel(peer: &mut Redis, service: &str, deadline: BootInstant) -> StoreResult<Topology> {
    let mut view = query_topology(peer, Some(service), deadline)?;
    let command = cmd("SENTINEL").arg("REPLICAS").arg(service).clone();
    let reply = peer.request((Purpose::FindMaster, None), deadline, |connection| connection.req_command(&command))?;
    if let Some(replicas) = reply.extract_error().ok().and_then(|reply| redis::from_redis_value::<Vec<_>>(reply).ok()) {
        view.add_replicas(&replicas);
    }
    Ok(view)
}

/// The view of a cluster's node, with its last contact to `master` if the login may read that.
pub(super) fn view_of_node(peer: &mut Redis, master: &Endpoint, deadline: BootInstant) -> StoreResult<Topology> {
    let mut view = query_topology(peer, None, deadline)?;
    let commands = [cmd("CLUSTER").arg("NODES").clone(), cmd("TIME")];
    let replies = peer.request((Purpose::FindSlots, None), deadline, |connection| connection.pipeline(&commands))?;
    if let (Some(nodes), Some(now_ms)) = (text(&replies[0]), inspect::now(&replies[1])) {
        view.add_nodes(&nodes, master, now_ms);
    }
    Ok(view)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn a_sentinel_must_have_heard_from_the_master_since_a_replica_fell_silent() {
        for (state, port, silence_ms, vouches) in [
            ("last-ok-ping-reply=300", 1, Some(400), true),
            ("last-ok-ping-reply=500", 1, Some(400), false),
            ("last-ok-ping-reply=500", 1, None, true),
            ("last-ok-ping-reply=500 num-slaves=0", 1, Some(400), false),
            ("last-ok-ping-reply=500 num-slaves=2", 1, None, false),
            ("last-ok-ping-reply=0", 2, None, false),
            ("flags=s_down,master", 1, None, false),
            ("flags=master,disconnected", 1, None, false),
            ("flags=master", 1, Some(22_000), false),
            ("flags=master", 1, Some(23_000), true),
        ] {
            let fields = state.split(' ').filter_map(|field| field.split_once('='));
            let fields: HashMap<_, _> = fields.map(|(name, value)| (name.into(), value.into())).collect();
            let view = Topology::of_sentinel(&fields, ("db".into(), port)).unwrap();
            let master = Endpoint::Tcp { host: "db".into(), port: 1 };
            let question = Question {
                master,
                silence: silence_ms.map(Duration::from_millis),
                connected: Some(1),
                doubted_for: Duration::ZERO,
                needs_contact: true,
            };
            assert_eq!(question.judge("s", &view).is_ok(), vouches, "{state} {silence_ms:?}");
        }
    }
}
