//! Three sentinels that monitor one master with two replicas.

use crate::{Server, TestStore, free_port, until};

/// The name under which the sentinels monitor the master.
pub const SERVICE: &str = "locks";

pub struct Sentinel {
    // Declared first, so that they die first and start no failover.
    sentinels: Vec<Server>,
    servers: Vec<Server>,
}

impl TestStore for Sentinel {
    fn start() -> Self {
        Self::with(&[], &[])
    }

    fn url(&self) -> String {
        format!("redis+sentinel://{}/{SERVICE}", hosts(&self.sentinels))
    }
}

impl Sentinel {
    /// With extra configuration lines for the data servers and the sentinels. It never fails over by itself, and its
    /// replicas are connected.
    pub fn with(data_lines: &[&str], sentinel_lines: &[&str]) -> Self {
        let data = |role: &str| Server::with(&[&["repl-diskless-sync no", role], data_lines].concat());
        let master = data("");
        let follow = format!("replicaof 127.0.0.1 {}", master.port());
        let servers = vec![master, data(&follow), data(&follow)];
        let sentinels = until("the sentinels get their ports", || {
            let ports = [(); 3].map(|()| free_port());
            ports.iter().map(|port| sentinel(*port, &ports, &servers, sentinel_lines)).collect::<Option<_>>()
        });
        servers[0].await_replicas(2);
        Self { sentinels, servers }
    }

    /// Fails over once the master has been silent for a second.
    pub fn with_failover() -> Self {
        let down = format!("sentinel down-after-milliseconds {SERVICE} 1000");
        // After a split vote, the next election comes twice this much later.
        let retry = format!("sentinel failover-timeout {SERVICE} 2000");
        let place = Self::with(&[], &[&down, &retry]);
        for sentinel in &place.sentinels {
            // After a stall of 2 s, a sentinel would do nothing for 30 s ("TILT"). Redis 6 lacks this setting.
            let _ = redis::cmd("SENTINEL").arg(&["DEBUG", "tilt-trigger", "3600000"]).exec(&mut sentinel.connect());
        }
        place
    }

    /// The data servers, the initial master first.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    pub fn servers_mut(&mut self) -> &mut [Server] {
        &mut self.servers
    }

    pub fn sentinels(&self) -> &[Server] {
        &self.sentinels
    }

    pub fn sentinels_mut(&mut self) -> &mut [Server] {
        &mut self.sentinels
    }

    /// The index of the server that this sentinel calls the master.
    pub fn master_of(&self, sentinel: usize) -> usize {
        let (_, port): (String, u16) =
            self.sentinels[sentinel].query(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE]);
        self.servers.iter().position(|server| server.port() == port).unwrap()
    }

    /// Starts a planned failover.
    pub fn fail_over(&self) {
        self.fail_over_by(0);
    }

    /// Starts a planned failover that this sentinel leads.
    pub fn fail_over_by(&self, sentinel: usize) {
        let mut leader = self.sentinels[sentinel].connect();
        until("a replica is fit", || redis::cmd("SENTINEL").arg("FAILOVER").arg(SERVICE).exec(&mut leader).is_ok());
    }

    /// Cuts the initial master off from its replicas and the sentinels, but not from its clients: it refuses every
    /// command that its peers send.
    pub fn partition(&self) {
        let rule = "ACL SETUSER default -ping -info -publish -subscribe -slaveof -replicaof";
        self.servers[0].cut_replicas();
        self.servers[0].query::<()>(&rule.split(' ').collect::<Vec<_>>());
    }
}

/// A sentinel that knows its peers and the replicas from the start; discovering them would take seconds.
fn sentinel(port: u16, ports: &[u16], servers: &[Server], extra: &[&str]) -> Option<Server> {
    let mut lines = vec![
        format!("sentinel myid {port:040}"),
        format!("sentinel monitor {SERVICE} 127.0.0.1 {} 2", servers[0].port()),
        format!("sentinel down-after-milliseconds {SERVICE} 3600000"),
    ];
    let peers = ports.iter().filter(|peer| **peer != port);
    lines.extend(peers.map(|peer| format!("sentinel known-sentinel {SERVICE} 127.0.0.1 {peer} {peer:040}")));
    lines.extend(servers[1..].iter().map(|one| format!("sentinel known-replica {SERVICE} 127.0.0.1 {}", one.port())));
    lines.extend(extra.iter().map(|&line| line.to_owned()));
    Server::on_port(port, lines, &[])
}

/// The servers as a URL lists them.
pub fn hosts(servers: &[Server]) -> String {
    servers.iter().map(|server| format!("127.0.0.1:{}", server.port())).collect::<Vec<_>>().join(",")
}

impl Server {
    /// Runs one command; an error reply fails the test.
    #[track_caller]
    pub fn query<T: redis::FromRedisValue>(&self, args: &[&str]) -> T {
        redis::Cmd::new().arg(args).query(&mut self.connect()).unwrap()
    }

    /// Waits until `count` replicas have everything that this master has written so far.
    pub fn await_replicas(&self, count: usize) {
        let numbers = |name: &str| -> Vec<u64> {
            let info: String = self.query(&["INFO", "replication"]);
            info.split(name).skip(1).map(|rest| rest.split([',', '\r']).next().unwrap().parse().unwrap()).collect()
        };
        let written = numbers("master_repl_offset:")[0];
        until("the replicas catch up", || {
            // Asks the replicas for their offsets, and paces this loop.
            self.query::<()>(&["WAIT", "99", "20"]);
            numbers("state=online,offset=").iter().filter(|offset| **offset >= written.max(1)).count() >= count
        });
    }

    /// Disconnects this master's replicas for good.
    pub fn cut_replicas(&self) {
        self.query::<()>(&["ACL", "SETUSER", "default", "-psync", "-sync"]);
        self.query::<()>(&["CLIENT", "KILL", "TYPE", "replica"]);
    }

    pub fn is_master(&self) -> bool {
        let mut client = redis::Client::open(self.unix_url()).unwrap();
        // Sentinel disconnects all clients of a server whose role it changes.
        let info: String = until("it answers", || redis::cmd("INFO").arg("replication").query(&mut client).ok());
        info.contains("role:master")
    }
}
