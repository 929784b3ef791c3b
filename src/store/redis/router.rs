//! The Redis store: sends each request to the master that has its key, and follows when that changes.
//!
//! Every new connection to a master named by sentinels checks its role. A replaced master accepts writes until it is
//! demoted, so the sentinels are queried again after a failure, and whenever their reply is older than `TOPOLOGY_TTL`.
//! While no sentinel replies, runs that know the master continue as long as all its replicas reply, and new runs exit
//! 69. READONLY from a demoted master never counts as a lost lock: the request goes to the new master.
//!
//! `SENTINEL FAILOVER` does not pause the old master, so for some seconds there are two, and no lock is requested while
//! a sentinel reports a failover. A plain `CLUSTER FAILOVER` pauses the old master, and loses nothing.

mod batch;
mod bulk;
mod confirm;
mod direct;
mod discovery;
mod doctor;
mod foreign;
mod migration;
mod related;
mod scout;
mod search;
mod store;
pub(super) mod topology;
pub(super) mod url;
mod wait;
mod write_fault;

use std::mem;
use std::time::Duration;

use self::confirm::ConfirmMemory;
use self::discovery::Discovery;
use self::topology::{Redirect, Topology, slot};
use self::url::Deployment;
use super::Redis;
use super::promotion::GraceLengths;
use super::wait::sleep;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::dial::Endpoint;
use crate::store::StoreErrorKind::{Cancelled, HostExhausted, Indeterminate, NotReplicated, Unavailable};
use crate::store::{Options, StoreError, StoreResult};
use crate::trace;

/// How long the sentinels' reply is cached: a replaced master takes writes until they demote it. Less than the shortest
/// renewal interval (2 s / 3), so that every renewal goes to the current master.
const TOPOLOGY_TTL: Duration = Duration::from_millis(500);
/// The longest that unresponsive sentinels may delay a request to a working master.
const LONGEST_CHECK: Duration = Duration::from_millis(250);
/// The pause before each try of one request, in milliseconds. The first redirect is followed at once; more mean that a
/// slot is on the move, which usually takes milliseconds.
const PAUSES_MS: [u64; 6] = [0, 0, 10, 20, 40, 80];

/// A store on the masters of a [`Deployment`].
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Router {
    /// The URL for messages. It stays the same when a server turns out to be part of a cluster.
    name: String,
    /// The URL names one server, and nothing has shown that there are others.
    is_direct: bool,
    /// Whether the URL's server has reported cluster mode, and the lookup of the other nodes is done.
    has_sought_cluster: bool,
    deployment: Deployment,
    options: Options,
    grace: GraceLengths,
    cancel: Cancel,
    /// Finds the masters. Created on the first request, because creating it can fail.
    discovery: Option<Discovery>,
    topology: Topology,
    /// When the topology was last asked for.
    checked: BootInstant,
    /// Whether the last topology query failed.
    is_unanswered: bool,
    trust: Trust,
    /// The last operation was an acquire request, and was held back from a master that is being replaced.
    is_failing_over: bool,
    /// Whether to query every sentinel instead of a majority. Set for a claim like that of `rlock acquire`, which has
    /// no process to reclaim a grant that a failover loses.
    queries_all: bool,
    /// Whether a reply is accepted only with evidence that it came from the current master.
    confirms: bool,
    memory: ConfirmMemory,
    /// A key that matched the last search, but was left out as a library's bookkeeping.
    unlisted_side_key: Option<String>,
    /// The masters that were used, the most recent first.
    nodes: Vec<Redis>,
}

/// Whether the next request asks for the topology first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trust {
    /// Refresh the topology only if it is stale, or the master's connection was lost.
    Usual,
    /// Refresh the topology, because a request has failed.
    Suspect,
    /// Do not refresh the topology: the last refresh was so slow that it may have caused the request to fail.
    Blind,
}

impl Router {
    fn new(deployment: Deployment, options: Options, cancel: Cancel) -> Self {
        Self {
            name: deployment.to_string(),
            is_direct: false,
            has_sought_cluster: false,
            deployment,
            options,
            grace: GraceLengths::default(),
            cancel,
            discovery: None,
            topology: Topology::default(),
            checked: BootInstant::now(),
            is_unanswered: false,
            trust: Trust::Usual,
            is_failing_over: false,
            queries_all: false,
            confirms: true,
            unlisted_side_key: None,
            memory: ConfirmMemory::default(),
            nodes: Vec::new(),
        }
    }

    fn is_cluster(&self) -> bool {
        self.deployment.service.is_none() && !self.is_direct
    }

    /// Whether holders ask every second who the master is. In a cluster that takes a new connection each time, and is
    /// needed only for a lease that a promoted replica might lack.
    fn follows_master(&self) -> bool {
        self.deployment.service.is_some() || self.memory.has_unreplicated_lease()
    }

    /// Returns the client of the master at `endpoint`, and moves it to the front of `nodes` as the most recently used.
    fn node(&mut self, endpoint: &Endpoint) -> &mut Redis {
        // Move the witnesses (the holders that each claim last saw) to the selected master.
        let witnesses = self.nodes.first_mut().map(|node| mem::take(&mut node.witnesses));
        if let Some(at) = self.nodes.iter().position(|node| node.client.url().endpoint == *endpoint) {
            self.nodes[..=at].rotate_right(1);
        } else {
            let mut node = Redis::new(self.deployment.node(endpoint), &self.options, self.cancel.clone());
            node.client.set_must_be_master(self.deployment.service.is_some());
            if let Some(last) = self.nodes.first() {
                node.client.inherit(&last.client);
            }
            self.nodes.insert(0, node);
        }
        let is_cluster = self.is_cluster();
        self.nodes[0].client.select(is_cluster);
        self.nodes[0].grace.set_lengths(self.grace);
        self.nodes[0].witnesses = witnesses.unwrap_or_default();
        &mut self.nodes[0]
    }

    fn discovery(&mut self) -> StoreResult<&mut Discovery> {
        let discovery = self.discovery.take().map_or_else(|| Discovery::new(&self.deployment, &self.options), Ok)?;
        Ok(self.discovery.insert(discovery))
    }

    /// Asks where the masters are. Ignores a reply whose epoch, Sentinel's failover counter, is below `least_epoch`.
    fn refresh(&mut self, least_epoch: u64, deadline: BootInstant) -> StoreResult<()> {
        let queries_all = self.queries_all;
        let cancel = self.cancel.clone();
        let found = self.discovery()?.topology(queries_all, &cancel, deadline);
        if !matches!(found, Err(StoreError { kind: Cancelled, .. })) {
            self.checked = BootInstant::now();
            self.is_unanswered = found.is_err();
        }
        let found = found?;
        if found.epoch >= least_epoch {
            let new = found.masters();
            trace_masters(&new);
            // Keep the most recently used node even if it is no longer a master, but disconnect it. The new master's
            // client inherits its round-trip estimate.
            let is_master = |node: &Redis| new.contains(&node.client.url().endpoint);
            let others = self.nodes.split_off(self.nodes.len().min(1));
            if let Some(node) = self.nodes.first_mut().filter(|node| !is_master(node)) {
                node.client.disconnect_all();
            }
            self.nodes.extend(others.into_iter().filter(is_master));
            self.topology = found;
        }
        Ok(())
    }

    /// Returns the master of `slot`. Rechecking a cached master uses only part of the time until `deadline`, and
    /// ignores failures, so that a lock survives an outage of the sentinels.
    fn locate(&mut self, slot: u16, deadline: BootInstant) -> StoreResult<Endpoint> {
        let trust = mem::replace(&mut self.trust, Trust::Usual);
        if let Some(master) = self.topology.master(slot) {
            let is_lost = |node: &Redis| node.client.url().endpoint == *master && !node.connection().is_up;
            let checked = if trust == Trust::Blind || deadline.left().is_zero() {
                Ok(())
            } else if trust == Trust::Suspect || self.nodes.iter().any(is_lost) {
                // Accept any value of Sentinel's failover counter: sentinels that were set up again restart it at 0.
                self.refresh(0, BootInstant::now() + deadline.left() / 2)
            } else if self.follows_master() && BootInstant::now().since(self.checked) > TOPOLOGY_TTL {
                self.refresh(self.topology.epoch, BootInstant::now() + LONGEST_CHECK.min(deadline.left() / 3))
            } else {
                Ok(())
            };
            if matches!(checked, Err(StoreError { kind: Cancelled, .. })) {
                return Err(StoreError::cancelled());
            }
        } else {
            self.refresh(0, deadline)?;
        }
        let unserved = || Unavailable.error(format!("{} has no master for hash slot {slot}", self.name));
        self.topology.master(slot).cloned().ok_or_else(unserved)
    }

    /// Runs `send` on the master of `key`, following redirects and failovers. A request that may have been executed is
    /// never repeated here: the caller must know, or it would take a repeated release for a lost lock.
    fn route<T>(
        &mut self,
        key: &Key,
        deadline: BootInstant,
        send: impl FnMut(&mut Redis) -> StoreResult<T>,
    ) -> StoreResult<T> {
        self.route_request(key, false, deadline, send)
    }

    /// Implements [`Router::route`]. An acquire request is held back from a master that is being replaced: its
    /// successor may miss the grant.
    ///
    /// Only the sentinel that leads a failover knows of it before the promotion, and it may not be among those asked.
    /// The successor's grace covers that: the holder follows the sentinels and reclaims there.
    fn route_request<T>(
        &mut self,
        key: &Key,
        is_acquire: bool,
        deadline: BootInstant,
        mut send: impl FnMut(&mut Redis) -> StoreResult<T>,
    ) -> StoreResult<T> {
        if let Some(reply) = self.try_directly(deadline, &mut send) {
            return reply;
        }
        let slot = slot(key);
        let began = BootInstant::now();
        let mut master = self.locate(slot, deadline)?;
        self.is_failing_over = is_acquire && self.topology.is_being_replaced;
        if self.is_failing_over {
            let what = format!("the sentinels of {} are replacing its master", self.deployment);
            return Err(Unavailable.error(what));
        }
        let was_slow = BootInstant::now().since(began) > deadline.since(began) / 4;
        for pause in PAUSES_MS.map(Duration::from_millis) {
            if !pause.is_zero() {
                if deadline.left() < pause * 2 {
                    break;
                }
                sleep(&self.cancel, BootInstant::now() + pause)?;
            }
            let (error, redirect) = match self.try_at(&master, key, deadline, &mut send) {
                Ok(reply) => return Ok(reply),
                Err(error) => (error, self.nodes[0].client.take_redirect()),
            };
            match (error, redirect) {
                (StoreError { kind: Unavailable, .. }, Some(Redirect::Moved(target))) => {
                    trace::step_if_new(format_args!("slot {slot}"), &target, || {
                        format!("{key}: moved to the master {target}")
                    });
                    self.topology.assign(slot, target.clone());
                    master = target;
                }
                (StoreError { kind: Unavailable, .. }, Some(_)) => {}
                (error @ StoreError { kind: Unavailable | NotReplicated, .. }, _) => {
                    self.trust = Trust::Suspect;
                    let current = self.locate(slot, deadline)?;
                    if current == master {
                        return Err(worth_a_retry(error));
                    }
                    master = current;
                }
                (error @ StoreError { kind: Indeterminate, .. }, _) => {
                    self.trust = if was_slow { Trust::Blind } else { Trust::Suspect };
                    return Err(error);
                }
                (error @ StoreError { kind: HostExhausted, .. }, _) => {
                    let is_freed = self.free_descriptor();
                    if !is_freed {
                        return Err(error);
                    }
                }
                (error, _) => return Err(error),
            }
        }
        let what = format!("hash slot {slot} is still moving between masters (see redis-cli --cluster check)");
        Err(Unavailable.error(format!("{} is temporarily unavailable: {what}", self.name)))
    }

    /// Closes a connection to a sentinel, which matters less than one to the master. Returns false if there is none.
    fn free_descriptor(&mut self) -> bool {
        self.discovery.as_mut().is_some_and(Discovery::close_one)
    }
}

fn trace_masters(masters: &[Endpoint]) {
    if trace::is_on() {
        let mut names: Vec<_> = masters.iter().map(Endpoint::to_string).collect();
        names.sort();
        let list = names.join(", ");
        let subject = if names.len() == 1 { "master is" } else { "masters are" };
        trace::step_if_new("masters", &list, || format!("the {subject} {list}"));
    }
}

/// Makes `NotReplicated` retryable: a master with too few replicas may be about to be replaced, or newly promoted.
fn worth_a_retry(error: StoreError) -> StoreError {
    match error {
        error @ StoreError { kind: NotReplicated, .. } => StoreError { kind: Indeterminate, ..error },
        error => error,
    }
}
