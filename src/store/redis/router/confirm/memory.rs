//! What a client remembers between its checks that a reply came from the current master. No I/O.

use std::collections::HashMap;
use std::mem;
use std::time::Duration;

use super::kind::ReplyKind;
use crate::claim::{ClaimId, OpResult};
use crate::clock::BootInstant;
use crate::net::dial::Endpoint;

/// The total delay from missing permissions at which a run prints a warning. A shorter delay may be due to host load.
const WARNING_THRESHOLD: Duration = Duration::from_secs(1);

/// What a request is about: a claim's id, or `None` for a record such as a `--once` ID.
pub(super) type RequestSubject = Option<ClaimId>;

/// A reply not yet shown to come from the current master. Kept so that evidence since then counts for a retry.
#[derive(Clone, Debug)]
pub(super) struct Unconfirmed {
    pub(super) master: Endpoint,
    pub(super) kind: ReplyKind,
    /// When the request was sent.
    pub(super) sent: BootInstant,
    /// When the master's `INFO replication` was first read. The following fields come from that reply.
    pub(super) since: BootInstant,
    pub(super) replid: String,
    pub(super) offset: u64,
    pub(super) connected: usize,
}

/// What a client has learnt of a master's replicas while checking that it is still the master.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaFacts {
    /// How many replicas were connected when the server was last confirmed as the master. Replicas that were already
    /// missing then are no sign of a new partition.
    pub(super) connected: Option<usize>,
    /// Whether this client could reach the replicas while they were in sync; `None` until they have been probed.
    pub(super) are_in_reach: Option<bool>,
}

#[derive(Debug, Default)]
pub(in crate::store::redis::router) struct ConfirmMemory {
    unconfirmed: HashMap<RequestSubject, Unconfirmed>,
    /// The facts about each master's replicas, by replication id. The id changes with each promotion and restart.
    replicas: HashMap<String, ReplicaFacts>,
    /// The claims whose latest lease has not reached every live replica.
    unreplicated: Vec<ClaimId>,
    delay: Duration,
    has_trusted_silence: bool,
}

impl ConfirmMemory {
    /// Returns any "busy" reply to claim `id` that is not yet shown to come from the current master, and its sender.
    pub(in crate::store::redis::router) fn refusal(&self, id: ClaimId) -> Option<(Endpoint, OpResult)> {
        match self.unconfirmed.get(&Some(id))? {
            Unconfirmed { master, kind: ReplyKind::Busy(answer), .. } => Some((master.clone(), answer.clone())),
            _ => None,
        }
    }

    /// Whether a failover could lose a lease. Its holder must then find the new master within the grace.
    pub(in crate::store::redis::router) fn has_unreplicated_lease(&self) -> bool {
        !self.unreplicated.is_empty()
    }

    pub(super) fn unconfirmed(&self, subject: RequestSubject) -> Option<&Unconfirmed> {
        self.unconfirmed.get(&subject)
    }

    pub(super) fn set_unconfirmed(&mut self, subject: RequestSubject, unconfirmed: Unconfirmed) {
        self.unconfirmed.insert(subject, unconfirmed);
    }

    pub(super) fn forget_unconfirmed(&mut self, subject: RequestSubject) {
        self.unconfirmed.remove(&subject);
    }

    pub(super) fn replicas(&mut self, replid: &str) -> &mut ReplicaFacts {
        self.replicas.entry(replid.into()).or_default()
    }

    pub(super) fn set_unreplicated(&mut self, id: ClaimId, is_unreplicated: bool) {
        self.unreplicated.retain(|other| *other != id);
        self.unreplicated.extend(is_unreplicated.then_some(id));
    }

    /// Notes that a renewal was confirmed by assuming that a silent replica is dead. Returns true the first time.
    pub(super) fn note_trusted_silence(&mut self) -> bool {
        !mem::replace(&mut self.has_trusted_silence, true)
    }

    /// Adds to the delay caused by missing permissions. Returns true once, when the total passes the warning threshold.
    pub(super) fn add_delay(&mut self, more: Duration) -> bool {
        let sum = self.delay + more;
        (mem::replace(&mut self.delay, sum)..sum).contains(&WARNING_THRESHOLD)
    }
}
