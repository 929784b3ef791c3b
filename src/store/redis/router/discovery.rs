//! Asks sentinels or cluster nodes where the masters are. Requests overlap, so a silent server delays only briefly.

use std::collections::HashMap;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{io, thread};

use redis::{ConnectionLike as _, RedisError, RedisResult, cmd};

use super::topology::Topology;
use super::url::Deployment;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::dial::Endpoint;
use crate::store::StoreErrorKind::{Config, HostExhausted, Indeterminate, Refused, Unavailable};
use crate::store::redis::RedisUrl;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::connection::Connection;
use crate::store::redis::client::errors::{self, CommandObstacle};
use crate::store::redis::client::peer::Peer;
use crate::store::redis::client::reads::malformed;
use crate::store::{Options, StoreError, StoreResult};

/// How long to wait for an answer before one more server is asked. It doubles each time, so that on a slow link not
/// every node of a large cluster is asked.
const HEAD_START: Duration = Duration::from_millis(10);
/// How long after the first sentinel's answer to wait for a majority.
const STRAGGLERS: Duration = Duration::from_millis(100);
/// How often a wait for replies checks for cancellation, since a channel and a `Cancel` cannot be polled together.
const CANCEL_CHECK: Duration = Duration::from_millis(5);

/// A request to one server.
type ServerQuery<'a> = &'a (dyn Fn(&mut Client) -> StoreResult<Topology> + Sync);
/// A predicate on the topologies received so far.
type Condition<'a> = &'a dyn Fn(&[Topology]) -> bool;

/// The servers that know the topology.
pub(super) struct Discovery {
    deployment: Deployment,
    options: Options,
    /// The sentinels or cluster nodes, in the order in which they are queried.
    peers: Vec<Client>,
    /// Sentinel's failover counter (`config-epoch`) in the last topology returned.
    epoch: u64,
    /// The number of sentinels in the last topology returned.
    sentinels: usize,
    /// A sentinel has failed, and may have been replaced by one that the URL does not name.
    has_missed_one: bool,
    /// Ends the requests that are no longer needed.
    stop: Cancel,
}

impl Discovery {
    pub(super) fn new(deployment: &Deployment, options: &Options) -> StoreResult<Self> {
        Self::of(deployment.seeds.clone(), deployment, options)
    }

    /// Creates a discovery that queries `seeds` instead of the servers in the URL.
    pub(super) fn of(seeds: Vec<RedisUrl>, deployment: &Deployment, options: &Options) -> StoreResult<Self> {
        let stop = Cancel::new().map_err(|err| exhausted(deployment, &err, "-n"))?;
        let options = deployment.seed_options(options);
        let peers = seeds.into_iter().map(|seed| Client::new(seed, &options, stop.clone())).collect();
        Ok(Self { deployment: deployment.clone(), options, peers, epoch: 0, sentinels: 0, has_missed_one: false, stop })
    }

    /// Returns the newest view among a majority of the sentinels, since one that is cut off still names the old master;
    /// or among those that answer in time. In a cluster any view will do: nodes redirect. `queries_all` includes the
    /// sentinel that leads a failover, which is the first to know of it.
    pub(super) fn topology(
        &mut self,
        queries_all: bool,
        cancel: &Cancel,
        deadline: BootInstant,
    ) -> StoreResult<Topology> {
        let is_cluster = self.deployment.service.is_none();
        let needed = if is_cluster { 1 } else { self.peers.len() / 2 + 1 };
        let wanted = if queries_all && !is_cluster { self.peers.len() } else { needed };
        let deployment = self.deployment.clone();
        let accounted_for = self.sentinels_accounted_for();
        let query = |peer: &mut Client| query_topology(peer, &deployment, accounted_for, deadline);
        let (mut views, errors) =
            self.query_peers(wanted, (STRAGGLERS, &|views| !views.is_empty()), &query, cancel, deadline);
        // Without a majority, ignore views from before the last known failover, which could name a replaced master.
        if views.len() < needed {
            views.retain(|view| view.epoch >= self.epoch);
        }
        let newest = views.into_iter().max_by_key(|view| (view.epoch, view.is_being_replaced));
        // Sentinels that answered are asked again soon. A cluster is asked again only after a failure, so the node
        // that answered may be the one that is cut off: it goes last, and its connection is not worth keeping.
        self.peers.sort_by_cached_key(|peer| peer.is_connected() == is_cluster);
        let kept = if is_cluster { 0 } else { needed };
        for peer in self.peers.iter_mut().skip(kept) {
            peer.disconnect();
        }
        if cancel.is_fired() {
            return Err(StoreError::cancelled());
        }
        let newest = newest.ok_or_else(|| self.failure(errors))?;
        self.epoch = newest.epoch;
        self.sentinels = newest.sentinels;
        for endpoint in newest.discovery_peers() {
            if self.peers.iter().all(|peer| peer.url().endpoint != *endpoint) {
                let at = if is_cluster { 0 } else { self.peers.len() };
                self.peers.insert(at, Client::new(self.deployment.peer(endpoint), &self.options, self.stop.clone()));
            }
        }
        Ok(newest)
    }

    /// Returns the views of the first `needed` servers on which `ask` succeeds.
    ///
    /// Once a server has disputed the master (`has_rejected`), unresponsive servers get only half of the time, which
    /// leaves time for a retry to succeed.
    pub(super) fn poll(
        &mut self,
        needed: usize,
        ask: ServerQuery<'_>,
        has_rejected: &dyn Fn() -> bool,
        cancel: &Cancel,
        deadline: BootInstant,
    ) -> StoreResult<Vec<Topology>> {
        let (votes, errors) =
            self.query_peers(needed, (deadline.left() / 2, &|_| has_rejected()), ask, cancel, deadline);
        if votes.len() >= needed {
            return Ok(votes);
        }
        if cancel.is_fired() {
            return Err(StoreError::cancelled());
        }
        let error = errors.into_iter().next().unwrap_or_else(|| self.failure(Vec::new()));
        let all = self.sentinels;
        let named = self.deployment.seeds.len();
        if named >= all {
            return Err(error);
        }
        let advice = format!("the URL names {named} of {all} sentinels: name them all, or allow '+sentinel|sentinels'");
        Err(StoreError { kind: Unavailable, text: format!("{error}; {advice}"), ..error })
    }

    /// Returns the addresses of the known sentinels or cluster nodes.
    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        self.peers.iter().map(|peer| peer.url().endpoint.clone()).collect()
    }

    /// Returns how many sentinels count as known. A sentinel that reports more is asked to list its peers.
    pub(super) fn sentinels_accounted_for(&self) -> usize {
        if self.has_missed_one { 1 } else { self.deployment.seeds.len() }
    }

    /// Closes one of the kept connections. Returns false if there is none.
    pub(super) fn close_one(&mut self) -> bool {
        let Some(peer) = self.peers.iter_mut().rfind(|peer| peer.is_connected()) else { return false };
        peer.disconnect();
        true
    }

    /// Queries servers, each on its own thread, until `needed` have replied. Once `are_usable` accepts the replies so
    /// far, waits at most `stragglers` longer.
    fn query_peers(
        &mut self,
        needed: usize,
        (stragglers, are_usable): (Duration, Condition<'_>),
        query: ServerQuery<'_>,
        cancel: &Cancel,
        deadline: BootInstant,
    ) -> (Vec<Topology>, Vec<StoreError>) {
        let mut views: Vec<Topology> = Vec::new();
        let mut repeats = 0;
        let mut errors = Vec::new();
        let deployment = &self.deployment;
        let (sender, replies) = channel();
        let total = self.peers.len();
        let mut idle = self.peers.iter_mut();
        let mut wanted = needed;
        let mut head_start = HEAD_START;
        let mut next = BootInstant::now() + head_start;
        let mut end = None;
        thread::scope(|scope| {
            while views.len() < needed && views.len() + repeats + errors.len() < total && !cancel.is_fired() {
                if end.is_some_and(|end| BootInstant::now() >= end) || (deadline.left().is_zero() && !errors.is_empty())
                {
                    break;
                }
                if BootInstant::now() >= next {
                    wanted += 1;
                    head_start *= 2;
                    next = BootInstant::now() + head_start;
                }
                let more = wanted + repeats + errors.len() - (total - idle.len());
                for peer in idle.by_ref().take(more) {
                    let sender = sender.clone();
                    let query = move || {
                        let _ = sender.send(query(peer));
                    };
                    let spawned = thread::Builder::new().name("discovery".into()).spawn_scoped(scope, query);
                    errors.extend(spawned.err().map(|err| exhausted(deployment, &err, "-u and -v")));
                }
                match replies.recv_timeout(CANCEL_CHECK) {
                    Ok(Ok(view)) if views.iter().any(|other| other.has_same_source(&view)) => repeats += 1,
                    Ok(Ok(view)) => views.push(view),
                    Ok(Err(error)) => errors.push(error),
                    // Every request ends by the deadline, unless its thread has panicked.
                    Err(_) if deadline.left().is_zero() => {
                        end.get_or_insert(deadline + CANCEL_CHECK);
                    }
                    Err(_) => {}
                }
                if are_usable(&views) {
                    end.get_or_insert(BootInstant::now() + stragglers);
                }
            }
            self.stop.fire();
        });
        self.stop.clear();
        self.has_missed_one |= !errors.is_empty();
        (views, errors)
    }

    /// Picks the most useful error: a permanent error if there is one, or else the first.
    fn failure(&self, errors: Vec<StoreError>) -> StoreError {
        let name = &self.deployment;
        let peer = if name.service.is_some() { "sentinel" } else { "node" };
        match errors.into_iter().min_by_key(StoreError::is_transient) {
            Some(StoreError { kind: Indeterminate, text: why, .. }) => {
                Indeterminate.error(format!("no {peer} of {name} answers: {why}"))
            }
            Some(error) => error,
            None => Indeterminate.error(format!("{name} did not answer in time")),
        }
    }
}

fn exhausted(name: &Deployment, err: &io::Error, limits: &str) -> StoreError {
    HostExhausted.error(format!("{name}: cannot be reached: {err} (see ulimit {limits})"))
}

/// Asks a sentinel or a cluster node for its view. A sentinel also names the others, if there are more than
/// `accounted_for`.
pub(super) fn query_topology(
    peer: &mut Client,
    deployment: &Deployment,
    accounted_for: usize,
    deadline: BootInstant,
) -> StoreResult<Topology> {
    let mut view = query_masters(peer, deployment.service.as_deref(), deadline)?;
    if let Some(service) = deployment.service.as_ref()
        && view.sentinels > accounted_for
    {
        view.add_peers(&sentinel_list(peer, "SENTINELS", service, deadline)?.unwrap_or_default());
    }
    Ok(view)
}

/// The states of the `REPLICAS` or the `SENTINELS` that a sentinel knows; `None` if the login may not read them.
pub(super) fn sentinel_list(
    peer: &mut Client,
    what: &str,
    service: &str,
    deadline: BootInstant,
) -> StoreResult<Option<Vec<HashMap<String, String>>>> {
    let command = cmd("SENTINEL").arg(what).arg(service).clone();
    let reply = peer.request((Purpose::FindMaster, None), deadline, |connection| connection.req_command(&command))?;
    Ok(reply.extract_error().ok().and_then(|reply| redis::from_redis_value(reply).ok()))
}

/// Asks a sentinel about `service`, or a cluster node about its slots.
fn query_masters(peer: &mut Client, service: Option<&str>, deadline: BootInstant) -> StoreResult<Topology> {
    let name = peer.name();
    let sender = peer.url().endpoint.clone();
    let mut detail = String::new();
    let purpose = if service.is_some() { Purpose::FindMaster } else { Purpose::FindSlots };
    peer.set_peer(if service.is_some() { Peer::Sentinel } else { Peer::ClusterNode });
    let view = peer.request((purpose, None), deadline, |connection| {
        let view = match service {
            Some(service) => query_sentinel(connection, service),
            None => {
                cmd("CLUSTER").arg("SLOTS").query(connection).map(|reply| Some(Topology::of_cluster(&reply, &sender)))
            }
        };
        view.inspect_err(|err| detail = err.detail().unwrap_or_default().to_ascii_lowercase())
    });
    let config = |what: &str| Err(Config.error(format!("{name} {what}")));
    match (view, service) {
        (Err(_), Some(service)) if detail.contains("no such master") => {
            config(&format!("monitors no service `{service}`; SENTINEL MASTERS shows the names"))
        }
        (Err(_), Some(_)) if detail.contains("unknown command") => {
            config("is not a sentinel; name the sentinels (usually on port 26379), or leave out `+sentinel`")
        }
        (Err(error), None) if error == peer.sentinel_error() => Err(error),
        (Err(_), None) if detail.contains("unknown command") || detail.contains("support disabled") => {
            config("is not a cluster node; leave out `+cluster`")
        }
        (Err(error @ StoreError { kind: Refused | Config, .. }), Some(_)) => {
            Err(StoreError { text: for_sentinels(&error.text), ..error })
        }
        (view, _) => view?
            .filter(|view| !view.masters().is_empty())
            .ok_or_else(|| Unavailable.error(format!("{name} knows no master with a usable address"))),
    }
}

/// Rewrites `--tls-` options in an error to the URL's `sentinel-tls-` parameters, which leave data servers unaffected.
fn for_sentinels(text: &str) -> String {
    text.replace("--tls-", "the URL's sentinel-tls-")
}

fn query_sentinel(connection: &mut Connection, service: &str) -> RedisResult<Option<Topology>> {
    // Read the epoch before the address, so that an old address is never paired with a new epoch.
    let commands = ["MASTER", "GET-MASTER-ADDR-BY-NAME"].map(|what| cmd("SENTINEL").arg(what).arg(service).clone());
    let [state, address] = connection.pipeline(&commands)?.try_into().map_err(|_| malformed())?;
    // Tolerate a missing SENTINEL MASTER: the client protocol requires only GET-MASTER-ADDR-BY-NAME.
    let state = match state.extract_error() {
        Err(err) if is_unknown_subcommand(&err) => HashMap::new(),
        state => redis::from_redis_value(state?)?,
    };
    let no_such_master = || (redis::ErrorKind::Client, "SENTINEL", "no such master".to_owned()).into();
    let address: Option<_> = redis::from_redis_value(address.extract_error()?)?;
    address.map_or_else(|| Err(no_such_master()), |address| Ok(Topology::of_sentinel(&state, address)))
}

/// Whether a sentinel lacks the subcommand that `err` is the reply to.
pub(super) fn is_unknown_subcommand(err: &RedisError) -> bool {
    let detail = err.detail().unwrap_or_default().to_ascii_lowercase();
    detail.contains("unknown sentinel subcommand") || errors::obstacle(err) == Some(CommandObstacle::Lacking)
}
