//! The Redis under the command-line suite: one server, or the deployment that `RLOCK_DEPLOYMENT` names. That may
//! also be another kind of server, for the tests that know nothing of Redis.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::sys::signal::Signal;
use rlock::clock::BootInstant;

use crate::{Cluster, Fixture, PATIENCE, Quorum, Sentinel, Server, TestStore, Tls, deployment_name, until};

/// A waiter on a quorum pauses for at most a second between two tries; the rest is for a busy machine.
const LONGEST_PAUSE: Duration = Duration::from_millis(1500);

enum Deployment {
    Tcp([Server; 1]),
    Unix([Server; 1]),
    Tls(Tls),
    Sentinel(Sentinel),
    Cluster(Cluster),
    Three(Box<Quorum<3>>),
    Five(Box<Quorum<5>>),
    Other(Box<dyn TestStore + Send>),
}

impl Deployment {
    fn start() -> Self {
        match deployment_name().as_str() {
            // The tests about Redis need a server whatever the others run on.
            "tcp" | "local" | "group" => Self::Tcp([Server::start()]),
            "unix" => {
                // Some tests run rlock as another user.
                Self::Unix([Server::with(&["unixsocketperm 777"])])
            }
            "tls" => Self::Tls(Tls::start()),
            "sentinel" => Self::Sentinel(Sentinel::start()),
            "cluster" => Self::Cluster(Cluster::start()),
            "etcd" => Self::Other(Box::new(crate::Etcd::start())),
            "zk" => Self::Other(Box::new(crate::ZooKeeper::start())),
            "postgres" => Self::Other(Box::new(<crate::Postgres>::start())),
            "postgres_pooled" => Self::Other(Box::new(crate::Postgres::<true>::start())),
            "quorum3" => Self::Three(Box::new(Quorum::start())),
            "quorum5" => Self::Five(Box::new(Quorum::start())),
            "consul" => Self::Other(Box::new(crate::ConsulPrefix::alone())),
            other => panic!("RLOCK_DEPLOYMENT={other} is none of those in scripts/deployments.sh"),
        }
    }

    fn masters(&self) -> &[Server] {
        match self {
            Self::Tcp(one) | Self::Unix(one) => one,
            Self::Tls(place) => place.servers(),
            Self::Sentinel(place) => &place.servers()[..1],
            Self::Cluster(place) => &place.servers()[..3],
            Self::Three(place) => place.servers(),
            Self::Five(place) => place.servers(),
            Self::Other(_) => &[],
        }
    }

    fn servers_mut(&mut self) -> &mut [Server] {
        match self {
            Self::Tcp(one) | Self::Unix(one) => one,
            Self::Tls(place) => place.servers_mut(),
            Self::Sentinel(place) => place.servers_mut(),
            Self::Cluster(place) => place.servers_mut(),
            Self::Three(place) => place.servers_mut(),
            Self::Five(place) => place.servers_mut(),
            Self::Other(_) => &mut [],
        }
    }
}

fn own_pid(store: &dyn TestStore) -> String {
    store.own_server().expect("Fixture::alone").to_string()
}

/// A Redis deployment, and a connection to each of its masters.
pub struct Redis {
    deployment: Deployment,
    connections: RefCell<Vec<redis::Connection>>,
}

impl Redis {
    fn new(deployment: Deployment) -> Self {
        let connections = RefCell::new(deployment.masters().iter().map(Server::connect).collect());
        Self { deployment, connections }
    }
}

impl TestStore for Redis {
    fn start() -> Self {
        Self::new(Deployment::start())
    }

    fn url(&self) -> String {
        match &self.deployment {
            Deployment::Tcp([server]) => server.url(),
            Deployment::Unix([server]) => server.unix_url(),
            Deployment::Tls(place) => place.url(),
            Deployment::Sentinel(place) => place.url(),
            Deployment::Cluster(place) => place.url(),
            Deployment::Three(place) => place.url(),
            Deployment::Five(place) => place.url(),
            Deployment::Other(place) => place.url(),
        }
    }

    fn own_server(&self) -> Option<u32> {
        let [server] = self.deployment.masters() else { return None };
        Some(server.pid().as_raw().unsigned_abs())
    }

    fn redis_clients(&self) -> Vec<redis::Client> {
        let clients = self.deployment.masters().iter().map(|server| redis::Client::open(server.unix_url()).unwrap());
        clients.filter(|client| redis::Cmd::exists("job").exec(&mut client.clone()).is_ok()).collect()
    }

    fn hold_in_a_higher_layout(&self, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
        if let Deployment::Other(place) = &self.deployment {
            return place.hold_in_a_higher_layout(ms);
        }
        let clients = self.redis_clients();
        let mut set = redis::Cmd::set("job", r#"{"rlock":2,"holders":"aside"}"#);
        set.arg(ms.map(|ms| ("PX", ms)));
        for client in &clients {
            set.exec(&mut client.clone()).unwrap();
        }
        Box::new(move || redis::Cmd::get("job").query(&mut clients[0].clone()).unwrap())
    }

    fn writes(&self) -> String {
        if let Deployment::Other(place) = &self.deployment {
            return place.writes();
        }
        let count = |connection: &mut redis::Connection| {
            let info: String = redis::cmd("INFO").arg("persistence").query(connection).unwrap();
            info.lines().find(|line| line.starts_with("rdb_changes_since_last_save:")).unwrap().to_owned()
        };
        self.connections.borrow_mut().iter_mut().map(count).collect()
    }

    /// A quorum stores nothing of a waiter, so watch a server for claims that retry.
    fn await_contenders(&self, key: &str, count: usize) {
        if let Deployment::Other(place) = &self.deployment {
            return place.await_contenders(key, count);
        }
        let mut monitor = UnixStream::connect(self.deployment.masters()[0].socket()).unwrap();
        monitor.write_all(b"MONITOR\r\n").unwrap();
        monitor.set_read_timeout(Some(LONGEST_PAUSE)).unwrap();
        let began = BootInstant::now();
        let wake_list = format!(" \"{key}:rlock1:wake:");
        let mut requests = HashMap::<String, (u32, BootInstant)>::new();
        for line in BufReader::new(monitor).lines() {
            let line = line.unwrap_or_default();
            let now = BootInstant::now();
            if line.contains(" \"ask ")
                && let Some((_, rest)) = line.split_once(&wake_list)
            {
                let seen = requests.entry(rest[..32].to_owned()).or_insert((0, now));
                *seen = (seen.0 + 1, now);
            }
            requests.retain(|_, (_, last)| now.since(*last) < LONGEST_PAUSE);
            let repeating = requests.values().filter(|(times, _)| *times > 2).count();
            if repeating == count && requests.len() == count && (count > 0 || now.since(began) > LONGEST_PAUSE) {
                return;
            }
            assert!(now.since(began) < PATIENCE, "{repeating} wait for {key}, not {count}");
        }
    }
}

impl Fixture<Redis> {
    /// A fixture on one plain server whatever the deployment, for a test that puts a proxy before it or rewires it.
    pub fn single() -> Self {
        Self::on(Server::start())
    }

    /// A fixture whose servers may be frozen or killed.
    pub fn alone() -> Self {
        match deployment_name().as_str() {
            "zk" => Self::at(Redis::new(Deployment::Other(Box::new(crate::ZooKeeper::alone())))),
            "postgres" | "postgres_pooled" => {
                Self::at(Redis::new(Deployment::Other(Box::new(crate::PgServer::start()))))
            }
            _ => Self::new(),
        }
    }

    /// Whether [`Fixture::redis`] works.
    pub fn speaks_redis(&self) -> bool {
        !self.store.deployment.masters().is_empty()
    }

    fn signal_other(&self, signal: Signal) {
        if let Deployment::Other(place) = &self.store.deployment {
            crate::signal_family(&own_pid(&**place), signal);
        }
    }

    /// A fixture on a server with its own configuration.
    pub fn on(server: Server) -> Self {
        Self::at(Redis::new(Deployment::Tcp([server])))
    }

    /// The first master. In a cluster it has the key `job`.
    pub fn server(&self) -> &Server {
        &self.store.deployment.masters()[0]
    }

    pub fn server_mut(&mut self) -> &mut Server {
        &mut self.store.deployment.servers_mut()[0]
    }

    /// Freezes every master.
    pub fn freeze(&self) {
        self.store.deployment.masters().iter().for_each(Server::freeze);
        if let Deployment::Other(place) = &self.store.deployment {
            crate::freeze_server(&own_pid(&**place));
        }
        self.signal_other(Signal::SIGSTOP);
    }

    pub fn thaw(&self) {
        self.store.deployment.masters().iter().for_each(Server::thaw);
        self.signal_other(Signal::SIGCONT);
    }

    /// Kills every data server.
    pub fn stop(&mut self) {
        self.store.deployment.servers_mut().iter_mut().for_each(Server::stop);
        self.signal_other(Signal::SIGKILL);
    }

    /// Kills every data server and restarts it with its persisted data.
    pub fn restart(&mut self) {
        self.store.deployment.servers_mut().iter_mut().for_each(Server::restart);
        self.store.connections.replace(self.store.deployment.masters().iter().map(Server::connect).collect());
    }

    /// Runs a command on every master that serves its key, and returns the first reply. An error fails the test.
    #[track_caller]
    pub fn redis<T: redis::FromRedisValue>(&self, args: &[&str]) -> T {
        self.redis_on_each(args).remove(0)
    }

    /// [`Fixture::redis`] with all the replies, of which a quorum has several.
    #[track_caller]
    pub fn redis_on_each<T: redis::FromRedisValue>(&self, args: &[&str]) -> Vec<T> {
        let mut connections = self.store.connections.borrow_mut();
        let replies = connections.iter_mut().map(|connection| redis::Cmd::new().arg(args).query(connection));
        let served = replies.filter(|reply| !reply.as_ref().is_err_and(|error| error.code() == Some("MOVED")));
        served.collect::<Result<_, _>>().unwrap()
    }

    /// Waits until `key` has a value, and returns it.
    pub fn value(&self, key: &str) -> String {
        until(&format!("{key} is held"), || self.redis::<Option<String>>(&["GET", key]))
    }
}
