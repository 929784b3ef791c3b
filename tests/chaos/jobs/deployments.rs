//! Replicated deployments on a [`Network`]. Their settings are the defaults, but for quicker failovers.
//!
//! Hosts 0 to 2 have a copy of the data each. Hosts 3 to 5 have the sentinels, or a cluster's other masters.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::Duration;

use kit::{Cmd, Killed, Network, PgServer, TestStore, until};

/// The hosts of the clients: beside the leader, beside the others, and one that reaches all.
pub(super) const NEAR: usize = 6;
pub(super) const FAR: usize = 7;
pub(super) const BETWEEN: usize = 8;
/// Every server takes its clients here.
const PORT: u16 = 7000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Sentinel,
    Cluster,
    Quorum,
    Etcd,
    Zk,
    Consul,
    /// A primary and a synchronous standby, which the test promotes.
    Postgres,
}

pub(super) struct Deployment {
    pub(super) kind: Kind,
    /// How long a master of Redis may be silent before it is replaced.
    timeout_ms: u64,
    servers: Vec<Killed>,
    databases: Vec<PgServer>,
    pub(super) network: Network,
    dir: tempfile::TempDir,
    pub(super) leader: usize,
}

impl TestStore for Deployment {
    fn start() -> Self {
        Self::of(Kind::Sentinel)
    }

    /// The leader comes first, so that every client begins there.
    fn url(&self) -> String {
        let list =
            |hosts: [usize; 3], comma| hosts.map(|host| format!("{}:{PORT}", Network::address(host))).join(comma);
        let members = [0, 1, 2].map(|step| (self.leader + step) % 3);
        match self.kind {
            Kind::Sentinel => format!("redis+sentinel://{}/locks", list([3, 4, 5], ",")),
            Kind::Cluster => format!("redis+cluster://{}", list([0, 4, 5], ",")),
            Kind::Quorum => format!("redis://{}?quorum-max-ttl=0", list(members, " redis://")),
            Kind::Etcd => format!("etcd://{}", list(members, ",")),
            Kind::Zk => format!("zk://{}/locks", list(members, ",")),
            Kind::Postgres => format!("postgres://app@{}/app", list(members, ",")),
            Kind::Consul => format!("consul://{}", list(members, ",")),
        }
    }
}

impl Deployment {
    pub(super) fn of(kind: Kind) -> Self {
        Self::with_timeout(kind, 3000)
    }

    pub(super) fn with_timeout(kind: Kind, timeout_ms: u64) -> Self {
        let dir = kit::tempdir();
        kit::clock_library(dir.path());
        let mut new = Self {
            kind,
            timeout_ms,
            servers: Vec::new(),
            databases: Vec::new(),
            network: Network::of(BETWEEN + 1),
            dir,
            leader: 0,
        };
        for host in 0..=BETWEEN {
            fs::create_dir(new.dir.path().join(host.to_string())).unwrap();
            new.write(host, "clock", "\0\0\0\0\0\0\0\0");
        }
        let hosts: &[usize] = match kind {
            Kind::Sentinel => &[0, 1, 2, 3, 4, 5],
            Kind::Cluster => &[0, 1, 2, 4, 5],
            Kind::Postgres => return new.with_databases(),
            _ => &[0, 1, 2],
        };
        new.servers = hosts.iter().map(|host| new.spawn(*host)).collect();
        until("all serve", || hosts.iter().all(|host| new.serves(*host)));
        kit::remove_consuls_folder();
        new.leader = until("one leads", || (0..3).find(|host| new.leads(*host)));
        new
    }

    fn with_databases(mut self) -> Self {
        let primary = PgServer::placed(PORT, "listen_addresses = '*'", |command| self.network.on(0, command));
        let primary = primary.with_tables();
        let standby = primary.placed_standby(PORT, &Network::address(0), |command| self.network.on(1, command));
        primary.set("synchronous_standby_names", "*");
        self.databases = vec![primary, standby];
        self
    }

    /// PostgreSQL leaves this and [`Self::heal`] to a program beside it.
    pub(super) fn fail_over(&self) {
        self.databases.iter().skip(1).for_each(PgServer::promote);
    }

    pub(super) fn heal(&self) {
        self.databases.iter().take(1).for_each(|replaced| replaced.signal(nix::sys::signal::Signal::SIGQUIT));
        self.network.heal();
    }

    fn write(&self, host: usize, name: &str, text: &str) {
        fs::write(self.dir.path().join(format!("{host}/{name}")), text).unwrap();
    }

    /// Gives `command` the wall clock of this host. Programs in Go keep the true one.
    pub(super) fn with_clock(&self, host: usize, mut command: Cmd) -> Cmd {
        let dir = self.dir.path();
        command.0.envs(kit::preloading(&dir.join("clock.so")));
        command.env("RLOCK_TEST_CLOCK", dir.join(format!("{host}/clock")))
    }

    pub(super) fn set_clock(&self, host: usize, ahead_seconds: i64) {
        let clock = File::options().write(true).open(self.dir.path().join(format!("{host}/clock"))).unwrap();
        clock.write_all_at(&(ahead_seconds * 1_000_000_000).to_ne_bytes(), 0).unwrap();
    }

    fn spawn(&self, host: usize) -> Killed {
        let dir = self.dir.path().join(host.to_string());
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {} > log 2>&1", self.configure(host))]).current_dir(dir);
        Killed(self.network.on(host, self.with_clock(host, Cmd(shell))).0.spawn().unwrap())
    }

    /// Writes a server's files, and returns its command line.
    fn configure(&self, host: usize) -> String {
        let own = Network::address(host);
        let [first, second, third] = [0, 1, 2].map(Network::address);
        let timeout_ms = self.timeout_ms;
        let redis = format!("--port {PORT} --protected-mode no");
        let data = format!("redis-server {redis} --save '' --repl-diskless-sync no");
        match self.kind {
            Kind::Sentinel if host > 2 => {
                let lines = [
                    format!("monitor locks {first} {PORT} 2"),
                    format!("known-replica locks {second} {PORT}"),
                    format!("known-replica locks {third} {PORT}"),
                    format!("down-after-milliseconds locks {timeout_ms}"),
                    "failover-timeout locks 2000".into(),
                ];
                self.write(host, "config", &lines.map(|line| format!("sentinel {line}\n")).concat());
                format!("redis-server config --sentinel {redis}")
            }
            Kind::Sentinel if host > 0 => format!("{data} --replicaof {first} {PORT}"),
            Kind::Sentinel | Kind::Quorum => data,
            Kind::Postgres => unreachable!("PgServer configures it"),
            Kind::Cluster => {
                self.write(host, "nodes.conf", &cluster_nodes(host));
                format!(
                    "{data} --cluster-enabled yes --cluster-node-timeout {timeout_ms} --cluster-migration-barrier 9"
                )
            }
            Kind::Etcd => format!(
                "etcd --name {host} --listen-client-urls http://{own}:{PORT} --advertise-client-urls http://{own}:{PORT} \
                 --listen-peer-urls http://{own}:2380 --initial-advertise-peer-urls http://{own}:2380 \
                 --initial-cluster 0=http://{first}:2380,1=http://{second}:2380,2=http://{third}:2380"
            ),
            Kind::Zk => {
                let members = [0, 1, 2].map(|id| format!("server.{id}={}:2888:3888\n", Network::address(id))).concat();
                let timing = "tickTime=500\ninitLimit=10\nsyncLimit=5\nmaxSessionTimeout=60000";
                self.write(host, "myid", &host.to_string());
                self.write(host, "config", &format!("{members}{timing}\nclientPort={PORT}\ndataDir=./.\n"));
                "java -Xmx128m -XX:TieredStopAtLevel=1 -Dzookeeper.admin.enableServer=false \
                 -cp /usr/share/java/zookeeper.jar org.apache.zookeeper.server.quorum.QuorumPeerMain ./config"
                    .into()
            }
            Kind::Consul => format!(
                "{} agent -server -bootstrap-expect=3 -data-dir=data -node=host{host} -bind={own} -client={own} \
                 -http-port={PORT} -retry-join={first} -retry-interval=1s -hcl='disable_update_check=true' \
                 -hcl='performance {{ raft_multiplier=1 }}'",
                kit::quoted(kit::consul_program())
            ),
        }
    }

    fn serves(&self, host: usize) -> bool {
        match self.kind {
            Kind::Sentinel if host > 2 => redis(host, "INFO").contains("slaves=2,sentinels=3"),
            Kind::Cluster if !redis(host, "CLUSTER INFO").contains("cluster_state:ok") => false,
            Kind::Sentinel | Kind::Cluster if host == 0 => redis(host, "INFO").matches("state=online").count() == 2,
            Kind::Sentinel | Kind::Cluster | Kind::Quorum => redis(host, "PING").contains("PONG"),
            Kind::Etcd => http(host, "metrics").contains("etcd_server_has_leader 1"),
            Kind::Zk => ask(host, "srvr").contains("Mode"),
            Kind::Consul => http(host, &format!("v1/health/node/host{host}")).contains("passing"),
            Kind::Postgres => host < self.databases.len(),
        }
    }

    pub(super) fn leads(&self, host: usize) -> bool {
        match self.kind {
            Kind::Sentinel | Kind::Cluster | Kind::Quorum => redis(host, "INFO").contains("role:master"),
            Kind::Etcd => http(host, "metrics").contains("etcd_server_is_leader 1"),
            Kind::Zk => ask(host, "srvr").contains("Mode: leader"),
            Kind::Consul => http(host, "v1/status/leader").contains(&Network::address(host)),
            Kind::Postgres => host == 1 && self.databases[host].sql("SELECT pg_is_in_recovery()") == "f",
        }
    }

    /// Lets only the last sentinel, or a cluster's last replica, stand for election, so that the vote cannot split.
    pub(super) fn allow_one_candidate(&self) {
        let (others, command): (&[usize], _) = match self.kind {
            // A sentinel whose quorum is out of reach still votes, but starts no failover.
            Kind::Sentinel => (&[3, 4], "SENTINEL SET locks quorum 4"),
            Kind::Cluster => (&[1], "CONFIG SET cluster-replica-no-failover yes"),
            kind => unreachable!("{kind:?} has no such setting"),
        };
        for host in others {
            until("the server takes the setting", || redis(*host, command).starts_with("+OK"));
        }
    }

    pub(super) fn disconnect_replicas(&self) {
        redis(self.leader, "CLIENT KILL TYPE replica");
    }

    /// Adds a user with the advised rule, but without `+wait` and `+cluster|nodes`, and returns its URL.
    pub(super) fn with_advised_login(&self) -> String {
        let name = format!("{:?}: '~job:*' ", self.kind).to_lowercase();
        let rules =
            include_str!("../../interface/1aa683d7/acl.txt").replace(" +wait", "").replace(" '+cluster|nodes'", "");
        let rule = rules.lines().find_map(|line| line.strip_prefix(&name)).unwrap();
        for host in 0..NEAR {
            redis(host, &format!("ACL SETUSER old on >secret ~* {rule}"));
        }
        // This login learns of a cluster's replicas only once they are known to have data.
        redis(0, "SET data 1");
        let knows_all =
            |host: &usize| (0..3).all(|node| redis(*host, "CLUSTER SLOTS").contains(&Network::address(node)));
        until("the replicas are listed", || self.kind != Kind::Cluster || [4, 5].iter().all(knows_all));
        self.url().replace("://", "://old:secret@")
    }
}

/// Host 0 is the master of nearly all slots.
fn cluster_nodes(own: usize) -> String {
    let line = |host: usize| {
        let role = match host {
            0 => "master - 0 0 1 connected 2-16383".into(),
            1 | 2 => format!("slave {:040} 0 0 0 connected", 1),
            _ => format!("master - 0 0 {} connected {}", host - 2, host - 4),
        };
        let myself = if host == own { "myself," } else { "" };
        format!("{:040} {}:{PORT}@1{PORT} {myself}{role}\n", host + 1, Network::address(host))
    };
    [0, 1, 2, 4, 5].map(line).concat() + "vars currentEpoch 3 lastVoteEpoch 0\n"
}

fn redis(host: usize, command: &str) -> String {
    ask(host, &format!("{command}\r\nQUIT\r\n"))
}

fn http(host: usize, path: &str) -> String {
    ask(host, &format!("GET /{path} HTTP/1.0\r\n\r\n"))
}

/// What a server answers within a second, which may be nothing.
fn ask(host: usize, request: &str) -> String {
    let mut reply = String::new();
    if let Ok(mut stream) = TcpStream::connect((Network::address(host), PORT)) {
        stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        let _ = stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut reply));
    }
    reply
}
