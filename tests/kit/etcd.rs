//! Private etcd servers, of whichever version is first in `PATH`.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use crate::{Cmd, Ensemble, Fate, Killed, Proxy, TestStore, free_port, until};

/// A single server has nobody to wait for.
const ALONE: [&str; 2] = ["--heartbeat-interval=20", "--election-timeout=100"];

/// No test crashes the host, and a shared disk can take longer than a short lease's try. etcd 3.3 lacks the option.
static NO_FSYNC: LazyLock<Option<&str>> = LazyLock::new(|| {
    Some("--unsafe-no-fsync").filter(|option| {
        Command::new("etcd").args([option, "--version"]).output().is_ok_and(|done| done.status.success())
    })
});

fn http(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// The URL of the members at these ports.
pub fn etcd_url(ports: &[u16]) -> String {
    format!("etcd://{}", ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(","))
}

/// An etcd server, killed on drop.
pub struct Etcd {
    process: Option<Killed>,
    command: Command,
    pub port: u16,
    _dir: tempfile::TempDir,
}

impl Etcd {
    /// `None` if etcd is not installed.
    pub fn start_in(dir: &Path) -> Option<Self> {
        Self::alone(dir, |_| Vec::new())
    }

    /// A server with further options, which may depend on its port.
    pub fn with(options: impl Fn(u16) -> Vec<String>) -> Self {
        let options = |port| [ALONE.map(String::from).into(), options(port)].concat();
        Self::alone(&std::env::temp_dir(), options)
            .expect("etcd must be installed; scripts/test.sh --install does that")
    }

    /// Retries with new ports if another process took them first.
    fn alone(dir: &Path, options: impl Fn(u16) -> Vec<String>) -> Option<Self> {
        for _ in 0..5 {
            let peer = free_port();
            let mut etcd = Self::configured(dir, peer, peer, &[peer]);
            etcd.process = Some(Killed(etcd.command.args(options(etcd.port)).spawn().ok()?));
            if until("etcd leads or ends", || if etcd.has_ended() { Some(false) } else { etcd.leads().then_some(true) })
            {
                return Some(etcd);
            }
        }
        panic!("etcd keeps exiting at startup");
    }

    /// A member that listens for peers on one port, and is known to them by another.
    fn configured(parent: &Path, listens: u16, known_as: u16, all: &[u16]) -> Self {
        let dir = tempfile::tempdir_in(parent).unwrap();
        let port = free_port();
        let mut command = Command::new("etcd");
        let cluster: Vec<_> = all.iter().map(|peer| format!("{peer}={}", http(*peer))).collect();
        command.args(["--name", &known_as.to_string(), "--initial-cluster", &cluster.join(",")]).args(*NO_FSYNC);
        command.args(["--listen-client-urls", &http(port), "--advertise-client-urls", &http(port)]);
        command.args(["--listen-peer-urls", &http(listens), "--initial-advertise-peer-urls", &http(known_as)]);
        command.current_dir(dir.path()).stdout(Stdio::null()).stderr(File::create(dir.path().join("log")).unwrap());
        Self { process: None, command, port, _dir: dir }
    }

    fn has_ended(&mut self) -> bool {
        self.process.as_mut().is_none_or(|process| process.0.try_wait().unwrap().is_some())
    }

    fn leads(&self) -> bool {
        self.metric("etcd_server_is_leader") == Some(1)
    }

    /// The sum of the metrics whose lines begin like this; `None` if the server does not answer soon.
    pub fn metric(&self, name: &str) -> Option<u64> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        let mut text = String::new();
        stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").and_then(|()| stream.read_to_string(&mut text)).ok()?;
        text.lines()
            .filter(|line| line.starts_with(name))
            .map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
            .sum()
    }

    /// The bytes of its database that are in use. Unlike the file, they grow page by page.
    pub fn database_bytes(&self) -> u64 {
        let status: serde_json::Value = serde_json::from_str(&self.etcdctl("endpoint status -wjson")).unwrap();
        status[0]["Status"]["dbSizeInUse"].as_u64().unwrap()
    }

    /// `etcdctl` with these arguments.
    pub fn client(&self, args: &[&str]) -> Cmd {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(["--endpoints", &http(self.port)]).args(args).stdin(Stdio::null());
        Cmd(command)
    }

    /// The output of an `etcdctl` that must succeed. Blanks separate the arguments.
    #[track_caller]
    pub fn etcdctl(&self, line: &str) -> String {
        self.client(&line.split(' ').collect::<Vec<_>>()).done().code(0).stdout
    }
}

impl TestStore for Etcd {
    fn own_server(&self) -> Option<u32> {
        self.process.as_ref().map(|process| process.0.id())
    }

    fn start() -> Self {
        Self::with(|_| Vec::new())
    }

    fn url(&self) -> String {
        etcd_url(&[self.port])
    }

    /// Deletions are left out, since leases expire by themselves.
    fn writes(&self) -> String {
        let names = ["etcd_mvcc_put_total", "etcd_debugging_lease_granted_total"];
        format!("{:?}", names.map(|name| until("etcd shows its metrics", || self.metric(name))))
    }

    fn hold_in_a_higher_layout(&self, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
        let granted = ms.map(|ms| self.etcdctl(&format!("lease grant {}", ms.div_ceil(1000))));
        let lease = granted.as_ref().map_or("0", |line| line.split(' ').nth(1).unwrap());
        self.etcdctl(&format!(r#"put --lease={lease} job/{lease:0>16} {{"rlock":2}}"#));
        let get = std::cell::RefCell::new(self.client(&["get", "--prefix", "job/"]));
        Box::new(move || get.borrow_mut().0.output().unwrap().stdout)
    }
}

/// Three members, which reach each other through proxies.
pub struct EtcdCluster {
    pub members: Vec<Etcd>,
    proxies: Vec<Proxy>,
    /// The port of the isolated member's proxy, or 0.
    isolated: Arc<AtomicU16>,
}

impl Ensemble for EtcdCluster {
    fn start_three(dir: &Path) -> Self {
        let isolated = Arc::new(AtomicU16::new(0));
        let listening = [(); 3].map(|()| free_port());
        let proxies = Vec::from(listening.map(|port| {
            let isolated = Arc::clone(&isolated);
            // A peer's request names the addresses of both ends in its headers.
            Proxy::on_requests(port, move |_, chunk| {
                let address = format!("127.0.0.1:{}\r\n", isolated.load(Ordering::Relaxed));
                if String::from_utf8_lossy(chunk).contains(&address) { Fate::Close } else { Fate::Pass }
            })
        }));
        let all: Vec<_> = proxies.iter().map(Proxy::port).collect();
        let members = (0..3).map(|at| Etcd::configured(dir, listening[at], all[at], &all)).collect();
        let mut cluster = Self { members, proxies, isolated };
        for at in 0..3 {
            cluster.members[at].command.args(["--heartbeat-interval=50", "--election-timeout=500", "--pre-vote"]);
            cluster.restart(at);
        }
        cluster.await_health();
        cluster
    }

    fn url_of(&self, ports: &[u16]) -> String {
        etcd_url(ports)
    }

    fn ports(&self) -> Vec<u16> {
        self.members.iter().map(|member| member.port).collect()
    }

    fn pid(&self, member: usize) -> u32 {
        self.members[member].process.as_ref().unwrap().0.id()
    }

    fn kill(&mut self, member: usize) {
        self.members[member].process = None;
    }

    fn restart(&mut self, member: usize) {
        self.members[member].process = Some(Killed(self.members[member].command.spawn().unwrap()));
    }

    fn leader(&self) -> Option<usize> {
        self.members.iter().position(Etcd::leads)
    }

    fn isolate(&mut self, member: usize, is_isolated: bool) {
        self.isolated.store(if is_isolated { self.proxies[member].port() } else { 0 }, Ordering::Relaxed);
        if is_isolated {
            self.proxies.iter().for_each(Proxy::cut);
        }
    }
}

impl EtcdCluster {
    /// Waits until every member serves.
    pub fn await_health(&self) {
        for member in &self.members {
            let mut store = crate::open(&member.url()).0;
            until("a member serves", || store.inspect(&crate::key("health"), crate::after(1000)).is_ok());
        }
    }
}

impl TestStore for EtcdCluster {
    fn start() -> Self {
        Self::start_three(&std::env::temp_dir())
    }

    fn url(&self) -> String {
        etcd_url(&self.ports())
    }
}
