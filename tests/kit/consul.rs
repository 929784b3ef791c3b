//! Real Consul servers.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::time::Duration;

use serde_json::{Value, json};

use crate::{Cmd, Killed, TestStore, free_port, is_alive, until};

/// The token with every permission, if a server has ACLs.
pub const CONSUL_ROOT: &str = "root-token";

/// The `consul` program of the version that `RLOCK_CONSUL` names. It is installed at its first use.
static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/consul.sh");
    let done = Command::new(script).arg("--path").stderr(Stdio::inherit()).output().unwrap();
    assert!(done.status.success(), "scripts/consul.sh cannot install Consul");
    Path::new(String::from_utf8(done.stdout).unwrap().trim_end()).join("consul")
});

pub fn consul_program() -> &'static str {
    PROGRAM.to_str().unwrap()
}

/// Removes the empty folder that Consul 1.7 creates at every start, whatever TMPDIR says.
pub fn remove_consuls_folder() {
    let _ = fs::remove_dir("/tmp/consul-test");
}

/// One server, killed on drop.
pub struct ConsulAgent {
    pub(crate) process: Option<Killed>,
    dir: tempfile::TempDir,
    pub port: u16,
}

impl Drop for ConsulAgent {
    fn drop(&mut self) {
        remove_consuls_folder();
    }
}

impl ConsulAgent {
    /// A server that keeps its state in memory, with this further configuration.
    pub fn with(config: &Value) -> Self {
        // Another process may take a port first.
        for _ in 0..5 {
            let mut agent = Self::configured(&std::env::temp_dir(), config);
            agent.spawn(&["-dev"]);
            if until("Consul serves or ends", || {
                if agent.has_ended() { Some(false) } else { agent.serves().then_some(true) }
            }) {
                return agent;
            }
        }
        panic!("Consul keeps exiting at startup with {config}");
    }

    pub(crate) fn configured(parent: &Path, config: &Value) -> Self {
        let dir = tempfile::tempdir_in(parent).unwrap();
        let port = free_port();
        let mut base = json!({
            "node_name": format!("node{port}"), "bind_addr": "127.0.0.1", "log_level": "warn",
            "disable_update_check": true, "connect": {"enabled": false},
            "session_ttl_min": "2s", "limits": {"http_max_conns_per_client": 5000},
            "ports": {"http": port, "server": free_port(), "serf_lan": free_port(), "serf_wan": -1, "dns": -1, "grpc": -1},
        });
        // Version 1.7 refuses this name, and later ones listen on a fixed port without it.
        if !PROGRAM.to_string_lossy().contains("consul-1.7/") {
            base["ports"]["grpc_tls"] = json!(-1);
        }
        fs::write(dir.path().join("1.json"), base.to_string()).unwrap();
        fs::write(dir.path().join("2.json"), config.to_string()).unwrap();
        Self { process: None, dir, port }
    }

    pub(crate) fn spawn(&mut self, options: &[&str]) {
        let log = File::options().create(true).append(true).open(self.dir.path().join("log")).unwrap();
        let mut command = Command::new(&*PROGRAM);
        command.args(["agent", "-config-dir=."]).args(options).current_dir(self.dir.path());
        // Consul leaves a folder in the temporary directory at each start.
        command.env("TMPDIR", self.dir.path());
        self.process = Some(Killed(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()));
    }

    fn has_ended(&mut self) -> bool {
        self.process.as_mut().is_none_or(|process| process.0.try_wait().unwrap().is_some())
    }

    /// A session needs a leader, and its node in the catalog.
    pub(crate) fn serves(&self) -> bool {
        let checks =
            self.try_call("GET", &format!("health/node/node{}?consistent", self.port), "", Duration::from_secs(2));
        checks.is_some_and(|checks| checks[0]["Status"] == "passing")
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().0.id()
    }

    pub fn url(&self) -> String {
        consul_url(&[self.port], "")
    }

    /// Consul's own client, with these arguments.
    pub fn client(&self, args: &[&str]) -> Cmd {
        let mut command = Command::new(&*PROGRAM);
        command.args(args).env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", self.port)).stdin(Stdio::null());
        Cmd(command).env("TMPDIR", self.dir.path())
    }

    /// The response to a request under `/v1/`; null if it is empty.
    #[track_caller]
    pub fn call(&self, method: &str, path: &str, body: &str) -> Value {
        self.try_call(method, path, body, crate::PATIENCE).expect(path)
    }

    pub fn try_call(&self, method: &str, path: &str, body: &str, timeout: Duration) -> Option<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        let mut response = String::new();
        stream.set_read_timeout(Some(timeout)).unwrap();
        let headers = format!("X-Consul-Token: {CONSUL_ROOT}\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{method} /v1/{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes()).ok()?;
        stream.read_to_string(&mut response).ok()?;
        let body = response.split_once("\r\n\r\n")?.1;
        if body.is_empty() { Some(Value::Null) } else { serde_json::from_str(body).ok() }
    }
}

/// The URL of servers at these ports, with short leases and no lock delay, which would only hide an overlap.
pub fn consul_url(ports: &[u16], prefix: &str) -> String {
    let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    format!("consul://{}/{prefix}?session-ttl-min=2s&lock-delay=0s", hosts.join(","))
}

fn escaped(key: &str) -> String {
    key.bytes().map(|byte| format!("%{byte:02x}")).collect::<Vec<_>>().concat()
}

/// A key prefix of its own on a server that concurrent tests share.
pub struct ConsulPrefix {
    pub agent: Arc<ConsulAgent>,
    pub prefix: String,
}

impl ConsulPrefix {
    /// On a server of its own, where no other test's crowd delays the answers.
    pub fn alone() -> Self {
        Self::with(&json!({"disable_http_unprintable_char_filter": true}))
    }

    /// On a server of its own with this further configuration.
    pub fn with(config: &Value) -> Self {
        Self { agent: Arc::new(ConsulAgent::with(config)), prefix: "test".into() }
    }

    /// rlock's sessions for `key`, each with the pid of its process.
    pub fn sessions(&self, key: &str) -> Vec<(String, String)> {
        let all = self.agent.call("GET", "session/list", "");
        let name = format!("rlock at '{}/{key}', pid ", self.prefix);
        let own = |session: &Value| {
            Some((session["ID"].as_str()?.into(), session["Name"].as_str()?.strip_prefix(&name)?.into()))
        };
        all.as_array().unwrap().iter().filter_map(own).collect()
    }

    /// Everything that is stored under the prefix, except the records; null if nothing is.
    pub fn stored(&self) -> Value {
        let all = self.agent.call("GET", &format!("kv/{}/?recurse", self.prefix), "");
        let mut pairs = all.as_array().cloned().unwrap_or_default();
        pairs.retain(|pair| !pair["Key"].as_str().unwrap().starts_with(&format!("{}/.rlock1/", self.prefix)));
        if pairs.is_empty() { Value::Null } else { pairs.into() }
    }
}

impl TestStore for ConsulPrefix {
    fn own_server(&self) -> Option<u32> {
        (Arc::weak_count(&self.agent) == 0).then(|| self.agent.pid())
    }

    fn start() -> Self {
        static SHARED: Mutex<Weak<ConsulAgent>> = Mutex::new(Weak::new());
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let mut shared = SHARED.lock().unwrap();
        let agent = shared.upgrade().unwrap_or_else(|| Self::alone().agent);
        *shared = Arc::downgrade(&agent);
        Self { agent, prefix: format!("test{}", COUNT.fetch_add(1, Ordering::Relaxed)) }
    }

    fn url(&self) -> String {
        consul_url(&[self.agent.port], &self.prefix)
    }

    fn writes(&self) -> String {
        let all = self.agent.call("GET", &format!("kv/{}/?recurse", self.prefix), "");
        let versions = all.as_array().into_iter().flatten().map(|pair| json!([pair["Key"], pair["ModifyIndex"]]));
        versions.collect::<Value>().to_string()
    }

    fn hold_in_a_higher_layout(&self, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
        let ttl = ms.map_or(String::new(), |ms| format!("{}ms", ms.max(2000)));
        let terms = json!({"Name": "rlock at 'job'", "TTL": ttl, "LockDelay": "0s"});
        let session = self.agent.call("PUT", "session/create", &terms.to_string());
        let agent = Arc::clone(&self.agent);
        let lock = format!("kv/{}/job/.lock", self.prefix);
        // The flags of `consul lock`.
        let acquire = format!("{lock}?acquire={}&flags=3304740253564472344", session["ID"].as_str().unwrap());
        assert_eq!(agent.call("PUT", &acquire, r#"{"rlock":2}"#), true);
        Box::new(move || agent.call("GET", &lock, "").to_string().into())
    }

    /// A waiter is a live process with a session that holds nothing.
    fn await_contenders(&self, key: &str, count: usize) {
        until(&format!("{count} wait for {key}"), || {
            let sessions = self.sessions(key);
            let stored =
                self.agent.call("GET", &format!("kv/{}/{}/.lock?recurse", self.prefix, escaped(key)), "").to_string();
            // A reply that came too late leaves a process with a spare session.
            let pids = sessions.iter().map(|(_, pid)| pid);
            let mut pids: HashSet<_> = pids.filter(|pid| is_alive(pid) || is_rlock_in_container(pid)).collect();
            for (_, holder) in sessions.iter().filter(|(session, _)| stored.contains(session)) {
                pids.remove(holder);
            }
            // Listing the sessions is costly: leave the server most of its time.
            std::thread::sleep(Duration::from_millis(sessions.len() as u64 * 5));
            pids.len() == count
        });
    }
}

/// Whether a live rlock has the number `pid` in its own pid namespace.
fn is_rlock_in_container(pid: &str) -> bool {
    let is_it = |status: String| {
        let pids = status.lines().find(|line| line.starts_with("NSpid:")).unwrap_or_default();
        let pids: Vec<_> = pids.split_whitespace().skip(1).collect();
        status.starts_with("Name:\trlock\n")
            && matches!(pids[..], [outer, .., inner] if inner == pid && is_alive(outer))
    };
    let processes = fs::read_dir("/proc").unwrap().flatten();
    processes.filter_map(|process| fs::read_to_string(process.path().join("status")).ok()).any(is_it)
}
