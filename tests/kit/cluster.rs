//! A cluster of three masters, each with a replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{Fate, Proxy, Server, TestStore, free_port, hosts, until};

/// The slots of each master. The first has `job` (2906) and `b`, the second `c`, the third `a`.
const SHARDS: [(u16, u16); 3] = [(0, 5460), (5461, 10_922), (10_923, 16_383)];
/// How far above a node's port its bus port is.
const BUS: u16 = 10_000;

pub struct Cluster {
    servers: Vec<Server>,
    /// In front of each node's bus port, if the cluster can be partitioned.
    bus: Vec<Proxy>,
    is_partitioned: Arc<AtomicBool>,
}

impl TestStore for Cluster {
    fn start() -> Self {
        Self::with(&[])
    }

    fn url(&self) -> String {
        format!("redis+cluster://{}", hosts(&self.servers[..3]))
    }
}

impl Cluster {
    /// With extra configuration lines. It never fails over by itself, and its replicas may still be connecting.
    pub fn with(lines: &[&str]) -> Self {
        Self::build(6, false, &[&["cluster-node-timeout 3600000"], lines].concat())
    }

    /// Fails over once a master has been silent for 1.5 s. The first master has a second replica, server 6, so that
    /// its successor has one too; both are connected.
    pub fn with_failover() -> Self {
        let place = Self::build(7, true, &["cluster-node-timeout 1500", "cluster-migration-barrier 9"]);
        place.servers[0].await_replicas(2);
        place
    }

    /// Takes two seconds, for which a new master refuses requests. Promoting replicas would be quicker, but a failover
    /// while the nodes connect can send Redis 8.8 into an endless loop.
    fn build(count: usize, has_proxies: bool, lines: &[&str]) -> Self {
        let place = until("the nodes get their ports", || Self::spawn(count, has_proxies, lines));
        for server in &place.servers {
            let mut connection = server.connect();
            until("the node is up", || {
                let info: String = redis::cmd("CLUSTER").arg("INFO").query(&mut connection).unwrap();
                info.contains("cluster_state:ok")
            });
        }
        place
    }

    fn spawn(count: usize, has_proxies: bool, extra: &[&str]) -> Option<Self> {
        let ports: Vec<_> = (0..count).map(|_| free_port()).collect();
        let is_partitioned = Arc::new(AtomicBool::new(false));
        let proxy = |at: usize| {
            let is_partitioned = Arc::clone(&is_partitioned);
            Proxy::on_requests(ports[at] + BUS, move |_, message| {
                // A message's header has its sender's name at this offset.
                let crosses = at == 0 || message.get(40..80) == Some(name(0).as_bytes());
                if crosses && is_partitioned.load(Ordering::Relaxed) { Fate::Drop } else { Fate::Pass }
            })
        };
        let bus: Vec<_> = if has_proxies { (0..count).map(proxy).collect() } else { Vec::new() };
        let bus_port = |at: usize| bus.get(at).map_or(ports[at] + BUS, Proxy::port);
        let start = |own: usize| {
            let nodes = (0..count).map(|at| {
                let role = match at {
                    0..3 => format!("master - 0 0 {} connected {}", at + 1, slots(at)),
                    _ => format!("slave {} 0 0 0 connected", name(at % 3)),
                };
                let myself = if at == own { "myself," } else { "" };
                format!("{} 127.0.0.1:{}@{} {myself}{role}\n", name(at), ports[at], bus_port(at))
            });
            let nodes: String = nodes.chain(["vars currentEpoch 3 lastVoteEpoch 0\n".to_owned()]).collect();
            let announce = format!("cluster-announce-bus-port {}", bus_port(own));
            let lines = [&["cluster-enabled yes", "repl-diskless-sync no", &announce], extra].concat();
            Server::on_port(ports[own], lines.into_iter().map(str::to_owned).collect(), &[("nodes.conf", &nodes)])
        };
        let servers = (0..count).map(start).collect::<Option<_>>()?;
        Some(Self { servers, bus, is_partitioned })
    }

    /// The three initial masters, then their replicas in the same order.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    pub fn servers_mut(&mut self) -> &mut [Server] {
        &mut self.servers
    }

    /// The index of the initial master of `key`.
    pub fn shard_of(&self, key: &str) -> usize {
        let slot = self.slot(key);
        SHARDS.iter().position(|(_, last)| slot <= *last).unwrap()
    }

    fn slot(&self, key: &str) -> u16 {
        self.servers[5].query(&["CLUSTER", "KEYSLOT", key])
    }

    /// Cuts the first master off from every other node, but not from its clients.
    pub fn partition(&self) {
        assert!(!self.bus.is_empty(), "only a cluster with failover can be partitioned");
        self.is_partitioned.store(true, Ordering::Relaxed);
        self.servers[0].cut_replicas();
    }

    /// Begins to move the slot of `key` between two masters.
    pub fn migrate(&self, key: &str, from: usize, to: usize) -> Migration<'_> {
        let slot = self.slot(key).to_string();
        self.servers[to].query::<()>(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &name(from)]);
        self.servers[from].query::<()>(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &name(to)]);
        Migration { servers: &self.servers, slot, from, to }
    }
}

impl Server {
    /// A cluster of one node, with extra configuration lines. Like one endpoint with shards behind it, it has every
    /// key, but refuses a command whose keys are in different slots.
    pub fn sharded(lines: &[&str]) -> Self {
        let lines: Vec<_> = ["cluster-enabled yes"].iter().chain(lines).map(|&line| line.to_owned()).collect();
        let server = until("the node gets its port", || {
            let port = free_port();
            let node = format!("{} 127.0.0.1:{port}@{} myself,master - 0 0 1 connected 0-16383\n", name(0), port + BUS);
            Self::on_port(port, lines.clone(), &[("nodes.conf", &node)])
        });
        let mut connection = server.connect();
        until("the node is up", || redis::Cmd::exists("job").exec(&mut connection).is_ok());
        server
    }
}

/// A slot on its way between two masters.
pub struct Migration<'a> {
    servers: &'a [Server],
    slot: String,
    from: usize,
    to: usize,
}

impl Migration<'_> {
    /// The keys that have yet to move, sorted.
    pub fn remaining(&self) -> Vec<String> {
        let mut keys: Vec<String> = self.servers[self.from].query(&["CLUSTER", "GETKEYSINSLOT", &self.slot, "1000"]);
        keys.sort();
        keys
    }

    /// Moves one key. Fails if the target has it already.
    pub fn carry(&self, key: &str) {
        let port = self.servers[self.to].port().to_string();
        self.servers[self.from].query::<()>(&["MIGRATE", "127.0.0.1", &port, key, "0", "10000"]);
    }

    /// Moves the remaining keys and hands the slot over.
    pub fn finish(self) {
        self.remaining().iter().for_each(|key| self.carry(key));
        for at in [self.to, self.from, 3 - self.to - self.from] {
            self.servers[at].query::<()>(&["CLUSTER", "SETSLOT", &self.slot, "NODE", &name(self.to)]);
        }
    }
}

/// The node ID of the server at this index.
fn name(at: usize) -> String {
    format!("{:040}", at + 1)
}

fn slots(shard: usize) -> String {
    format!("{}-{}", SHARDS[shard].0, SHARDS[shard].1)
}
