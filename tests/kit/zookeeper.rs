//! ZooKeeper: one server, a chroot on a server that all tests of a process share, and an ensemble of three. It is
//! Debian's, unless `RLOCK_ZOOKEEPER` names a directory of jars.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::{Ensemble, Killed, Proxy, TestStore, Way, free_port, until};

/// Options for a JVM that starts quickly and stays small.
const SMALL_JVM: [&str; 4] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx256m"];

/// Every ttl is granted as asked.
const SETTINGS: &str = "clientPortAddress=127.0.0.1\nadmin.enableServer=false\nforceSync=no\npreAllocSize=1024\n\
    maxClientCnxns=0\nminSessionTimeout=2000\nmaxSessionTimeout=86400000\n4lw.commands.whitelist=*\ndataDir=./.";

/// A class path with ZooKeeper and these further jars of Debian's.
fn class_path(jars: &[&str]) -> String {
    let all = ["zookeeper", "slf4j-simple"].iter().chain(jars);
    all.map(|jar| format!("/usr/share/java/{jar}.jar")).collect::<Vec<_>>().join(":")
}

/// What a Python expression gives with the kazoo client `zk`, whose session is then left to expire after `ms`.
fn kazoo(port: u16, ms: u64, expression: &str) -> Vec<u8> {
    let script = format!(
        "import os, kazoo.client; zk = kazoo.client.KazooClient('127.0.0.1:{port}', {ms} / 1000); zk.start(); \
         print({expression}, flush=True); os._exit(0)"
    );
    let done = Command::new("timeout").args(["60", "/usr/bin/python3", "-c", &script]).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    done.stdout
}

/// A server, killed on drop and when this process ends.
pub struct ZkServer {
    dir: PathBuf,
    process: Option<Killed>,
    pub port: u16,
}

impl ZkServer {
    /// A standalone server with its files in `dir`, and with extra configuration lines. A file `jvm-options` there
    /// has further options for the JVM.
    pub fn with(dir: &Path, lines: &str) -> Self {
        let server = Self::begin(dir, &format!("tickTime=100\n{lines}"));
        server.serves();
        server
    }

    /// The only member of an ensemble, once it takes requests.
    pub fn as_ensemble(dir: &Path, lines: &str) -> Self {
        fs::write(dir.join("myid"), "1").unwrap();
        let member = format!("server.1=127.0.0.1:{}:{}", free_port(), free_port());
        let server = Self::begin(
            dir,
            &format!("tickTime=100\nstandaloneEnabled=false\ninitLimit=50\nsyncLimit=50\n{member}\n{lines}"),
        );
        until("ZooKeeper serves", || server.status("Mode"));
        server
    }

    fn begin(dir: &Path, lines: &str) -> Self {
        let mut server = Self { dir: dir.into(), process: None, port: free_port() };
        fs::write(dir.join("zoo.cfg"), format!("{SETTINGS}\nclientPort={}\n{lines}\n", server.port)).unwrap();
        server.restart();
        server
    }

    /// Kills the server if it runs, and starts it with its data.
    pub fn restart(&mut self) {
        self.process = None;
        // A static is never dropped, but its pipe closes with the process.
        let script = r#"exec 3<&0; (read -r _ <&3; kill -9 $$; [ -e shared ] && rm -r "$PWD") & exec java "$@""#;
        let debian = || class_path(&["netty-codec", "netty-resolver", "netty-transport-native-unix-common"]);
        let jars = std::env::var("RLOCK_ZOOKEEPER").map_or_else(|_| debian(), |dir| dir + "/*");
        let mut command = Command::new("sh");
        command.args(["-c", script, "sh"]).args(SMALL_JVM).args(["-cp", &jars]);
        command.args(self.dir.join("jvm-options").exists().then_some("@jvm-options"));
        command.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-Dzookeeper.jmx.log4j.disable=true"]);
        command.args(["org.apache.zookeeper.server.quorum.QuorumPeerMain", "./zoo.cfg"]).current_dir(&self.dir);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(File::create(self.dir.join("log")).unwrap());
        self.process = Some(Killed(command.spawn().unwrap()));
    }

    /// Waits until the server takes requests, and has loaded the classes for a lock.
    pub fn serves(&self) {
        until("ZooKeeper serves", || {
            assert!(crate::is_alive(&self.pid().to_string()), "{:?}", fs::read_to_string(self.dir.join("log")));
            self.status("Mode")
        });
        let url = format!("zk://127.0.0.1:{}/warm", self.port);
        crate::rlock(["run", "--url", &url, "-k", "up", "--", "true"]).done().code(0);
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("a running server").0.id()
    }

    /// A line of the server's answer to `srvr`, such as `Mode` or `Received`.
    pub fn status(&self, name: &str) -> Option<String> {
        let mut socket = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        let mut text = String::new();
        socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        socket.write_all(b"srvr").and_then(|()| socket.read_to_string(&mut text)).ok()?;
        text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
    }
}

/// A chroot of its own on a shared server, since a JVM is slow to start.
pub struct ZooKeeper {
    pub port: u16,
    pub chroot: String,
    own: Option<(ZkServer, tempfile::TempDir)>,
}

impl ZooKeeper {
    /// On a server of its own.
    pub fn alone() -> Self {
        Self::on(|dir| ZkServer::with(dir, ""))
    }

    /// On a server that `start` makes in a directory.
    pub fn on(start: impl FnOnce(&Path) -> ZkServer) -> Self {
        let dir = crate::tempdir();
        let server = start(dir.path());
        Self { port: server.port, chroot: "/t".into(), own: Some((server, dir)) }
    }

    /// What Python `code` prints with the kazoo client `zk`, whose root is the chroot. Its session outlives it.
    #[track_caller]
    pub fn kazoo(&self, code: &str) -> String {
        let script = format!(
            "import os, sys, kazoo.client\nfrom kazoo.security import *\n\
             zk = kazoo.client.KazooClient('127.0.0.1:{}', 60)\nzk.start(60)\nzk.ensure_path('{1}')\nzk.chroot = '{1}'\n\
             {code}\nsys.stdout.flush()\nos._exit(0)",
            self.port, self.chroot
        );
        let mut python = Command::new("/usr/bin/python3");
        python.args(["-c", &script]);
        // It may print more than a pipe holds, so read while it runs.
        let done = crate::Cmd(python).under(&["timeout", "60"]).0.output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap()
    }

    /// Compiles `tests/store/zk/Locker.java` into `dir`, and returns the arguments with which `java` runs it.
    pub fn curator(dir: &Path) -> Vec<String> {
        let jars = class_path(&["curator-client", "curator-framework", "curator-recipes", "guava"]);
        let mut javac = crate::isolated("javac");
        javac.args(SMALL_JVM.map(|option| format!("-J{option}"))).args(["-proc:none", "-cp", &jars, "-d"]).arg(dir);
        assert!(javac.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../store/zk/Locker.java")).status().unwrap().success());
        let rest =
            ["-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-cp", &format!("{jars}:{}", dir.display()), "Locker"];
        SMALL_JVM.into_iter().chain(rest).map(String::from).collect()
    }

    /// How many requests its own server has received.
    pub fn received(&self) -> u64 {
        until("the count", || self.own.as_ref().unwrap().0.status("Received")).parse().unwrap()
    }

    /// Its URL through a proxy on `port`.
    pub fn url_at(&self, port: u16) -> String {
        format!("zk://127.0.0.1:{port}{}", self.chroot)
    }
}

impl TestStore for ZooKeeper {
    fn own_server(&self) -> Option<u32> {
        self.own.as_ref().map(|(server, _)| server.pid())
    }

    fn start() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        static SERVER: LazyLock<ZkServer> = LazyLock::new(|| {
            let dir = crate::tempdir().keep();
            fs::write(dir.join("shared"), "").unwrap();
            ZkServer::with(&dir, "")
        });
        Self { port: SERVER.port, chroot: format!("/t{}", COUNT.fetch_add(1, Ordering::Relaxed)), own: None }
    }

    fn url(&self) -> String {
        self.url_at(self.port)
    }

    /// The last transaction that has created or changed a node. The server deletes empty containers by itself.
    fn writes(&self) -> String {
        self.kazoo(
            "def last(path):\n try: return max([zk.get(path)[1].mzxid] + [last(path + '/' + it) for it in zk.get_children(path)])\n \
             except kazoo.exceptions.NoNodeError: return 0\nprint(last('/'))",
        )
    }

    fn hold_in_a_higher_layout(&self, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
        let port = self.port;
        let job = format!("{}/job", self.chroot);
        let is_ephemeral = u8::from(ms.is_some());
        let options = format!("ephemeral=bool({is_ephemeral}), sequence=True, makepath=True");
        kazoo(port, ms.unwrap_or(10_000), &format!("zk.create('{job}/_c_0-rlock2-lock-', {options})"));
        Box::new(move || {
            kazoo(port, 10_000, &format!("[zk.get('{job}/' + name) for name in zk.get_children('{job}')]"))
        })
    }
}

/// Three members, which reach each other through proxies.
pub struct ZkEnsemble {
    pub members: Vec<ZkServer>,
    /// The two members of each proxy.
    links: Vec<([usize; 2], Proxy)>,
    isolated: [bool; 3],
}

impl Ensemble for ZkEnsemble {
    fn start_three(dir: &Path) -> Self {
        let ports = [(); 3].map(|()| [free_port(), free_port()]);
        let mut members = Vec::new();
        let mut links = Vec::new();
        for own in 0..3 {
            let mut config = String::from("tickTime=400\ninitLimit=10\nsyncLimit=4\n");
            for (other, ports) in ports.into_iter().enumerate() {
                let link = |port| {
                    // A leader opens its first port only once it is elected, and a follower may be quicker.
                    let patience = Duration::from_secs(if port == ports[0] { 2 } else { 0 });
                    links.push(([own, other], Proxy::before(port).patient(patience)));
                    links[links.len() - 1].1.port()
                };
                // Peers would call back any other address of its own directly, past the proxies.
                let (host, [data, votes]) =
                    if own == other { ("0.0.0.0", ports) } else { ("127.0.0.1", ports.map(link)) };
                writeln!(config, "server.{}={host}:{data}:{votes}", other + 1).unwrap();
            }
            let dir = dir.join(format!("zk{own}"));
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("myid"), (own + 1).to_string()).unwrap();
            members.push(ZkServer::begin(&dir, &config));
        }
        members.iter().for_each(ZkServer::serves);
        Self { members, links, isolated: [false; 3] }
    }

    fn url_of(&self, ports: &[u16]) -> String {
        format!("zk://{}/locks", ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(","))
    }

    fn ports(&self) -> Vec<u16> {
        self.members.iter().map(|member| member.port).collect()
    }

    fn pid(&self, member: usize) -> u32 {
        self.members[member].pid()
    }

    fn kill(&mut self, member: usize) {
        self.members[member].process = None;
    }

    fn restart(&mut self, member: usize) {
        self.members[member].restart();
    }

    fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| member.status("Mode").is_some_and(|mode| mode == "leader"))
    }

    fn isolate(&mut self, member: usize, is_isolated: bool) {
        self.isolated[member] = is_isolated;
        for (ends, proxy) in &self.links {
            let way = if ends.iter().any(|end| self.isolated[*end]) { Way::Held } else { Way::Open };
            proxy.set(way, way);
        }
    }
}
