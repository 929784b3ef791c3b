//! Which master serves which key: hash slots, and the replies of sentinels and cluster nodes that say so. No I/O.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use redis::{RedisError, Value};

use crate::key::Key;
use crate::net::dial::Endpoint;
use crate::store::redis::client::reply::{items, text};

/// The number of hash slots in every cluster.
const SLOTS: u16 = 16_384;

/// The hash slot of `key` and the lock's other Redis keys: the CRC-16/XMODEM of its hash tag, or else of its name.
pub(super) fn slot(key: &Key) -> u16 {
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    let hashed = key.hash_tag().unwrap_or(key.as_str());
    hashed.bytes().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(byte) << 8), shift)) % SLOTS
}

/// One server's view of a deployment. Under Sentinel, one master has every slot.
#[derive(Debug, Default)]
pub(super) struct Topology {
    /// The master of each slot range. If ranges overlap, the first match wins.
    ranges: Vec<(RangeInclusive<u16>, Endpoint)>,
    /// A cluster's masters and replicas.
    pub(super) nodes: Vec<Endpoint>,
    /// The sentinel's configuration epoch, which grows with each failover; 0 in a cluster.
    pub(super) epoch: u64,
    /// A sentinel is replacing the master, and has not promoted its successor yet.
    pub(super) is_being_replaced: bool,
    /// How many sentinels there are, if a sentinel has said so.
    pub(super) sentinels: usize,
    /// The other sentinels, if this sentinel was asked to list them.
    peers: Vec<OtherSentinel>,
    shards: Vec<Shard>,
    /// The server's last contact with the monitored master, or with the master passed to [`Topology::add_nodes`].
    contact: Contact,
    /// The time since the sentinel last heard from any replica that it now considers down.
    lost_replica_ago: Option<Duration>,
}

/// Another sentinel.
#[derive(Debug)]
struct OtherSentinel {
    id: String,
    endpoint: Option<Endpoint>,
    contact: Contact,
}

/// A master, and how many replicas could take its place.
#[derive(Debug)]
struct Shard {
    master: Endpoint,
    /// The master's node id in a cluster.
    id: String,
    replicas: usize,
    /// The replicas' addresses, as far as the server has reported them.
    replica_endpoints: Vec<Endpoint>,
}

/// What a sentinel, or a node of a cluster, knows of one master.
#[derive(Debug)]
pub(super) struct View {
    /// Whether the server still lists the master as a master.
    pub(super) is_master: bool,
    pub(super) contact: Contact,
    /// How many replicas could replace the master.
    pub(super) replicas: usize,
    pub(super) replica_endpoints: Vec<Endpoint>,
    /// The time since the sentinel last heard from any replica that it now considers down.
    pub(super) lost_replica_ago: Option<Duration>,
    /// The sentinel's contact with each other sentinel, if it was asked to list them.
    pub(super) peers: Vec<Contact>,
}

/// One server's view of another server's liveness.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Contact {
    pub(super) is_suspect: bool,
    /// The time since the other server last replied to a ping, if known.
    pub(super) ago: Option<Duration>,
}

impl Contact {
    /// Parses a sentinel's contact with a server from that server's `state` in a SENTINEL reply.
    fn of(state: &HashMap<String, String>) -> Self {
        let flags = state.get("flags").map_or("", String::as_str);
        let ago = state.get("last-ok-ping-reply").and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
        Self { is_suspect: flags.contains("_down") || flags.contains("disconnected"), ago }
    }
}

impl Topology {
    /// One master with every slot.
    pub(super) fn of_one(master: Endpoint) -> Self {
        Self { ranges: vec![(0..=SLOTS - 1, master)], ..Self::default() }
    }

    /// Returns a copy that has only the mapping of slots to masters.
    pub(super) fn only_masters(&self) -> Self {
        Self { ranges: self.ranges.clone(), ..Self::default() }
    }

    /// Decodes the replies to `SENTINEL MASTER` and `SENTINEL GET-MASTER-ADDR-BY-NAME`. The first has an address too,
    /// but keeps the old one until a failover is complete.
    pub(super) fn of_sentinel(state: &HashMap<String, String>, (host, port): (String, u16)) -> Option<Self> {
        let master = endpoint(&host, port, None)?;
        let is_old_address = state.get("ip") == Some(&host) && state.get("port") == Some(&port.to_string());
        let has_flag = |flag| state.get("flags").is_some_and(|flags| flags.contains(flag));
        let is_being_replaced = has_flag("failover_in_progress") && is_old_address;
        let contact = if has_flag("failover_in_progress") && !is_old_address {
            // `state` still describes the old master. The sentinel has just promoted the new master, so contact is
            // fresh.
            Contact { is_suspect: false, ago: Some(Duration::ZERO) }
        } else {
            Contact::of(state)
        };
        let count = |name| state.get(name).and_then(|count| count.parse::<u16>().ok()).map_or(0, usize::from);
        let replicas = count("num-slaves");
        let sentinels = count("num-other-sentinels") + 1;
        let shards = vec![Shard { master: master.clone(), id: String::new(), replicas, replica_endpoints: Vec::new() }];
        // A service that only imitates sentinels may have no epochs.
        let epoch = state.get("config-epoch").map_or(Ok(0), |epoch| epoch.parse()).ok()?;
        Some(Self { epoch, is_being_replaced, sentinels, shards, contact, ..Self::of_one(master) })
    }

    /// Decodes the reply of `sender` to `CLUSTER SLOTS`. Slots whose master has no usable address are left out.
    pub(super) fn of_cluster(reply: &Value, sender: &Endpoint) -> Self {
        let number = |value: &Value| if let Value::Int(number) = value { u16::try_from(*number).ok() } else { None };
        let node = |value: &Value| {
            let [host, port, ..] = items(value) else { return None };
            endpoint(&text(host).unwrap_or_default(), number(port)?, Some(sender))
        };
        let mut topology = Self::default();
        for range in items(reply) {
            let [first, last, nodes @ ..] = items(range) else { continue };
            let slots = number(first).zip(number(last)).map(|(first, last)| first..=last);
            topology.ranges.extend(slots.zip(nodes.first().and_then(node)));
            topology.nodes.extend(nodes.iter().filter_map(node));
            if let Some(master) = nodes.first().and_then(node) {
                let id = items(&nodes[0]).get(2).and_then(text).unwrap_or_default().into();
                let replica_endpoints = nodes[1..].iter().filter_map(node).collect();
                topology.shards.push(Shard { master, id, replicas: nodes.len() - 1, replica_endpoints });
            }
        }
        Self { nodes: distinct(&topology.nodes), ..topology }
    }

    /// Updates the contact with `master` and its live replicas from a `CLUSTER NODES` reply, sent at `now_ms`.
    pub(super) fn add_nodes(&mut self, reply: &str, master: &Endpoint, now_ms: u64) {
        let Some(shard) = self.shards.iter_mut().find(|shard| shard.master == *master) else { return };
        shard.replicas = 0;
        shard.replica_endpoints.clear();
        for line in reply.lines() {
            let fields: Vec<_> = line.split(' ').collect();
            let [id, address, flags, follows, _, pong_ms, _, link, ..] = fields[..] else { continue };
            let has_flag = |wanted| flags.split(',').any(|flag| flag == wanted);
            let is_suspect = has_flag("fail") || has_flag("fail?") || link != "connected";
            if follows == shard.id && !is_suspect {
                let address = address.split('@').next().and_then(|address| address.rsplit_once(':'));
                shard.replicas += 1;
                shard
                    .replica_endpoints
                    .extend(address.and_then(|(host, port)| endpoint(host, port.parse().ok()?, None)));
            }
            if id == shard.id {
                let ago = pong_ms.parse().ok().map(|then_ms| Duration::from_millis(now_ms.abs_diff(then_ms)));
                self.contact = Contact { is_suspect, ago };
            }
        }
    }

    /// Updates the replicas from the reply to `SENTINEL REPLICAS`, keeping only those that the sentinel can reach.
    pub(super) fn add_replicas(&mut self, replicas: &[HashMap<String, String>]) {
        let (lost, in_reach): (Vec<_>, Vec<_>) = replicas.iter().partition(|state| Contact::of(state).is_suspect);
        self.lost_replica_ago = lost.into_iter().filter_map(|state| Contact::of(state).ago).min();
        for shard in &mut self.shards {
            shard.replicas = in_reach.len();
            shard.replica_endpoints = in_reach.iter().filter_map(|state| address_in(state)).collect();
        }
    }

    /// Adds the reply to `SENTINEL SENTINELS`.
    pub(super) fn add_peers(&mut self, states: &[HashMap<String, String>]) {
        let peer = |state: &HashMap<String, String>| OtherSentinel {
            id: state.get("runid").cloned().unwrap_or_default(),
            endpoint: address_in(state),
            contact: Contact::of(state),
        };
        self.peers = states.iter().map(peer).collect();
    }

    /// Returns further servers to query for the topology: a cluster's nodes, or the sentinels that are up.
    pub(super) fn discovery_peers(&self) -> impl Iterator<Item = &Endpoint> {
        let sentinels = self.peers.iter().filter(|peer| !peer.contact.is_suspect);
        self.nodes.iter().chain(sentinels.filter_map(|peer| peer.endpoint.as_ref()))
    }

    /// Whether both views came from one sentinel under two addresses. A sentinel lists every peer but not itself, so
    /// equal lists identify it.
    pub(super) fn has_same_source(&self, other: &Self) -> bool {
        let is_shared = |peer: &OtherSentinel| other.peers.iter().any(|theirs| theirs.id == peer.id);
        !self.peers.is_empty() && self.peers.len() == other.peers.len() && self.peers.iter().all(is_shared)
    }

    pub(super) fn view_of(&self, master: &Endpoint) -> View {
        View {
            is_master: self.masters().contains(master),
            contact: Contact { is_suspect: self.contact.is_suspect || self.is_being_replaced, ..self.contact },
            replicas: self.replicas_of(master),
            replica_endpoints: self.replica_endpoints(master).to_vec(),
            lost_replica_ago: self.lost_replica_ago,
            peers: self.peers.iter().map(|peer| peer.contact).collect(),
        }
    }

    pub(super) fn replica_endpoints(&self, master: &Endpoint) -> &[Endpoint] {
        self.shards.iter().find(|shard| shard.master == *master).map_or(&[], |shard| &shard.replica_endpoints)
    }

    /// How many replicas could take the place of `master`. Sentinels also count those that are down, and a cluster
    /// omits new ones.
    pub(super) fn replicas_of(&self, master: &Endpoint) -> usize {
        self.shards.iter().find(|shard| shard.master == *master).map_or(0, |shard| shard.replicas)
    }

    /// Whether a reply to `CLUSTER SLOTS` has more than one master, with or without a usable address.
    pub(super) fn has_several_masters(reply: &Value) -> bool {
        let mut masters = items(reply).iter().map(|range| items(range).get(2));
        masters.next().is_some_and(|first| masters.any(|other| other != first))
    }

    pub(super) fn master(&self, slot: u16) -> Option<&Endpoint> {
        self.ranges.iter().find(|(slots, _)| slots.contains(&slot)).map(|(_, master)| master)
    }

    pub(super) fn masters(&self) -> Vec<Endpoint> {
        distinct(self.ranges.iter().map(|(_, master)| master))
    }

    /// Assigns `slot` to `master`, after a `MOVED` redirect.
    pub(super) fn assign(&mut self, slot: u16, master: Endpoint) {
        self.ranges.retain(|(slots, _)| *slots != (slot..=slot));
        self.ranges.insert(0, (slot..=slot, master));
    }
}

/// The address of the server that a sentinel describes in `state`.
fn address_in(state: &HashMap<String, String>) -> Option<Endpoint> {
    endpoint(state.get("ip")?, state.get("port")?.parse().ok()?, None)
}

/// A cluster node's reason for not executing a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store::redis) enum Redirect {
    /// The slot belongs to the node at this address.
    Moved(Endpoint),
    /// The slot is migrating to this address, and the replying node lacks a key.
    Ask(Endpoint),
    /// The slot is migrating, and the replying node has only some of the keys.
    TryAgain,
}

impl Redirect {
    /// The redirect in an error reply of `sender`, if it is one.
    pub(in crate::store::redis) fn of(err: &RedisError, sender: &Endpoint) -> Option<Self> {
        let target = || {
            let (host, port) = err.detail()?.split_once(' ')?.1.rsplit_once(':')?;
            endpoint(host, port.parse().ok()?, Some(sender))
        };
        match err.code()? {
            "MOVED" => target().map(Self::Moved),
            "ASK" => target().map(Self::Ask),
            "TRYAGAIN" => Some(Self::TryAgain),
            _ => None,
        }
    }
}

/// Validates an announced address, which ends up in messages. An empty host means the sender's.
pub(in crate::store::redis) fn endpoint(host: &str, port: u16, sender: Option<&Endpoint>) -> Option<Endpoint> {
    let host = match sender {
        Some(Endpoint::Tcp { host: own, .. }) if host.is_empty() => own,
        _ => host.trim_matches(['[', ']']),
    };
    let is_plain = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:%".contains(c));
    // A domain name has at most 255 bytes.
    (is_plain && (1..=255).contains(&host.len()) && port != 0).then(|| Endpoint::Tcp { host: host.into(), port })
}

fn distinct<'a>(endpoints: impl IntoIterator<Item = &'a Endpoint>) -> Vec<Endpoint> {
    let mut seen = Vec::new();
    for endpoint in endpoints {
        if !seen.contains(endpoint) {
            seen.push(endpoint.clone());
        }
    }
    seen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str, port: u16) -> Endpoint {
        Endpoint::Tcp { host: host.into(), port }
    }

    #[test]
    fn a_slot_depends_only_on_the_hash_tag() {
        // 0x31C3 is the standard CRC-16/XMODEM check value for "123456789".
        for name in ["123456789", "a{123456789}b{c}"] {
            assert_eq!(slot(&Key::parse(name).unwrap()), 0x31C3);
        }
    }

    proptest::proptest! {
        #[test]
        fn a_masters_line_is_found_among_any_others(noise in "[^m]*", ago_ms in 0..9000_u64, is_suspect: bool) {
            let shards = vec![Shard { master: at("db", 1), id: "m".into(), replicas: 0, replica_endpoints: Vec::new() }];
            let mut view = Topology { shards, ..Topology::default() };
            let flags = if is_suspect { "master,fail?" } else { "master,nofailover" };
            let own = format!("m db:1@2 {flags} - 0 {} 1 connected 0-9", 9000 - ago_ms);
            let replicas = "a db:3@4 slave m 0 0 1 connected\nb db:5@6 slave,fail m 0 0 1 connected";
            view.add_nodes(&format!("{noise}\n{own}\n{replicas}"), &at("db", 1), 9000);
            assert_eq!(view.contact, Contact { is_suspect, ago: Some(Duration::from_millis(ago_ms)) });
            assert_eq!(view.replicas_of(&at("db", 1)), 1);
            assert_eq!(view.replica_endpoints(&at("db", 1)), [at("db", 3)]);
        }
    }

    proptest::proptest! {
        #[test]
        fn a_sentinel_is_known_by_the_others_that_it_lists(ip: String, port: String, first in 0..3_u8, second in 0..3_u8) {
            let view_of = |own: u8| {
                let state = |id: u8| [("runid", id.to_string()), ("ip", ip.clone()), ("port", port.clone())];
                let others = (0..3).filter(|id| *id != own).map(|id| state(id).map(|(name, value)| (name.into(), value)).into());
                let mut view = Topology::default();
                view.add_peers(&others.collect::<Vec<_>>());
                view
            };
            assert_eq!(view_of(first).has_same_source(&view_of(second)), first == second);
            assert_eq!(view_of(first).discovery_peers().next().cloned(), port.parse().ok().and_then(|port| endpoint(&ip, port, None)));
        }
    }

    #[test]
    fn redirects_are_read_in_every_form() {
        for (line, wanted) in [
            ("MOVED 7 10.0.0.2:7001", Some(Redirect::Moved(at("10.0.0.2", 7001)))),
            ("MOVED 7 ::1:7001", Some(Redirect::Moved(at("::1", 7001)))),
            ("MOVED 7 [::1]:7001", Some(Redirect::Moved(at("::1", 7001)))),
            ("ASK 7 :7001", Some(Redirect::Ask(at("db1", 7001)))),
            ("TRYAGAIN later", Some(Redirect::TryAgain)),
            ("MOVED 7 ?:7001", None),
            ("MOVED 7 a\u{1b}b:7001", None),
            ("MOVED 7 db2:0", None),
            ("MOVED", None),
            ("ERR 7 db2:7001", None),
        ] {
            let err = redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).and_then(Value::extract_error);
            assert_eq!(Redirect::of(&err.unwrap_err(), &at("db1", 7000)), wanted, "{line}");
        }
    }

    #[test]
    fn a_replica_never_stands_in_for_a_master_without_an_address() {
        let reply = "*2 *3 :0 :9 *2 $-1 :1 *4 :10 :20 *2 $1 ? :2 *2 $3 db3 :3 ".replace(' ', "\r\n");
        let mut topology = Topology::of_cluster(&redis::parse_redis_value(reply.as_bytes()).unwrap(), &at("db1", 7));
        assert_eq!((topology.master(9), topology.master(10)), (Some(&at("db1", 1)), None));
        assert_eq!(topology.nodes, [at("db1", 1), at("db3", 3)]);
        topology.assign(9, at("db4", 4));
        assert_eq!((topology.master(8), topology.master(9)), (Some(&at("db1", 1)), Some(&at("db4", 4))));
    }
}
