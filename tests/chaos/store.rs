//! A world's store, and the faults injected into it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use std::thread;
use std::time::Duration;

use kit::{Cmd, Proxy, Server, Way, rlock, until};

use crate::cluster::Cluster;
use crate::plan::{Backend, Fault, FaultKind, GRACE, HOSTS, NetworkFault, Plan, ServerFault};
use crate::traffic::Traffic;

/// Panics unless [`on_host`] works here: only root may mount, and not in every container.
fn require_mounts() {
    let dir = kit::tempdir();
    let done = on_host(rlock(["--version"]), dir.path(), 0).done();
    assert!(done.status.success(), "this test needs root, where mounts are allowed: {done:?}");
}

/// Gives the command this host's own `/run`, and with it its own default local store. The pid stays the same.
pub(crate) fn on_host(command: Cmd, dir: &Path, host: usize) -> Cmd {
    let run = dir.join(format!("host {host}"));
    fs::create_dir_all(&run).unwrap();
    fs::set_permissions(&run, fs::Permissions::from_mode(0o755)).unwrap();
    command.under(&[
        "unshare",
        "--mount",
        "sh",
        "-c",
        r#"mount -n --bind "$0" /run && exec "$@""#,
        run.to_str().unwrap(),
    ])
}

pub(crate) enum TestStore {
    Server(Box<ProxiedRedis>),
    Directory(Disk),
    Ensemble(Cluster),
}

/// A server and each host's proxy to it.
pub(crate) struct ProxiedRedis {
    server: Server,
    proxies: Vec<Proxy>,
    /// The offset of the server's clock in milliseconds; `None` if the clock cannot be set.
    clock: Option<i64>,
}

/// A directory, on a small tmpfs if the plan may mount.
pub(crate) struct Disk {
    folder: PathBuf,
    is_mounted: bool,
}

impl TestStore {
    pub(crate) fn start(plan: &Plan, dir: &Path, traffic: &Traffic) -> Self {
        if plan.may_mount {
            require_mounts();
        }
        match plan.backend {
            Backend::Directory => return Self::Directory(Disk::new(dir, plan.may_mount)),
            Backend::Ensemble(scheme) => return Self::Ensemble(Cluster::start(scheme, dir)),
            Backend::Server | Backend::Stepped => {}
        }
        fs::write(dir.join("pw"), "pw").unwrap();
        fs::set_permissions(dir.join("pw"), fs::Permissions::from_mode(0o600)).unwrap();
        let lines = [
            "appendonly yes",
            "appendfsync always",
            "lua-time-limit 20",
            "user app on >pw ~* +@all",
            "loglevel warning",
            if plan.evicts() { "maxmemory-policy volatile-lru" } else { "maxmemory-policy noeviction" },
        ];
        let own_clock = plan.backend == Backend::Stepped;
        let server = if own_clock { Server::with_own_clock(&lines) } else { Server::with(&lines) };
        if plan.has_grace {
            await_end_of_grace(&server);
        }
        let hosts = (0..HOSTS).map(|_| traffic.proxy(server.port())).collect();
        Self::Server(Box::new(ProxiedRedis { server, proxies: hosts, clock: own_clock.then_some(0) }))
    }

    /// The arguments before `run` for this host.
    pub(crate) fn args(&self, host: usize) -> Vec<String> {
        let url = match self {
            Self::Server(redis_server) => redis_server.proxies[host].url().replace("//", "//app@"),
            Self::Directory(disk) => return vec!["--url".into(), disk.url()],
            Self::Ensemble(ensemble) => return vec!["--url".into(), ensemble.url(Some(host))],
        };
        ["--url", &url, "--password-file", "pw"].map(str::to_owned).into()
    }

    /// The URL for an observer, which bypasses the proxies.
    pub(crate) fn url(&self) -> String {
        match self {
            Self::Server(redis_server) => redis_server.server.unix_url(),
            Self::Directory(disk) => disk.url(),
            Self::Ensemble(ensemble) => ensemble.url(None),
        }
    }

    pub(crate) fn begin(&mut self, fault: &Fault) {
        match (self, fault.what) {
            (store, FaultKind::Network { host, how }) => {
                store.proxies(host).iter().for_each(|proxy| disturb(proxy, how));
            }
            (Self::Ensemble(ensemble), FaultKind::Server(how)) => ensemble.begin(how),
            (Self::Server(redis_server), FaultKind::Server(how)) => redis_server.begin(how, fault.lasts),
            (Self::Directory(disk), FaultKind::FullDisk) => disk.fill(),
            _ => {}
        }
    }

    pub(crate) fn end(&mut self, what: FaultKind) {
        match (self, what) {
            // The next fault follows at once and sets the proxy.
            (_, FaultKind::Network { how: NetworkFault::Late(_), .. }) => {}
            (store, FaultKind::Network { host, .. }) => {
                store.proxies(host).iter().for_each(|proxy| proxy.set(Way::Open, Way::Open));
            }
            (Self::Ensemble(ensemble), FaultKind::Server(how)) => ensemble.end(how),
            (Self::Server(redis_server), FaultKind::Server(how)) => redis_server.end(how),
            (Self::Directory(disk), FaultKind::FullDisk) => disk.empty(),
            _ => {}
        }
    }

    /// Ends late replies too, which otherwise last until the proxy's next fault.
    pub(crate) fn open_proxies(&self) {
        (0..HOSTS).flat_map(|host| self.proxies(host)).for_each(|proxy| proxy.set(Way::Open, Way::Open));
    }

    fn proxies(&self, host: usize) -> &[Proxy] {
        match self {
            Self::Server(redis_server) => &redis_server.proxies[host..=host],
            Self::Ensemble(ensemble) => &ensemble.proxies[host],
            Self::Directory(_) => &[],
        }
    }

    /// The keys without a TTL. There must be none, except on a server that `evicts`: pins that still have a claim, and
    /// what raises an alarm, which a sweep removes.
    pub(crate) fn keys_without_ttl(&self, evicts: bool) -> Vec<String> {
        let Self::Server(redis_server) = self else { return Vec::new() };
        let mut redis = redis_server.server.connect();
        let keys: Vec<String> = redis::cmd("KEYS").arg("*").query(&mut redis).expect("KEYS");
        let mut left = |key: &String| redis::cmd("PTTL").arg(key).query::<i64>(&mut redis).expect("PTTL");
        let lasting: Vec<_> = keys.into_iter().filter(|key| left(key) == -1).collect();
        let mut is_kept_from_eviction = |key: &String| match key.split(':').nth(2) {
            Some("pins") => redis::cmd("HLEN").arg(key).query::<usize>(&mut redis).expect("HLEN") > 1,
            Some("log-open") => true,
            Some("log-totals") => {
                redis::cmd("GET").arg(key).query::<String>(&mut redis).expect("GET").contains(r#""expires_ms":"#)
            }
            _ => false,
        };
        lasting.into_iter().filter(|key| !(evicts && is_kept_from_eviction(key))).collect()
    }

    /// Whether this fault can be injected here.
    pub(crate) fn can(&self, what: FaultKind) -> bool {
        match (self, what) {
            (Self::Directory(disk), FaultKind::FullDisk) => disk.is_mounted,
            (
                Self::Server(redis_server),
                FaultKind::Server(ServerFault::ClockBack(_) | ServerFault::ClockForward(_)),
            ) => redis_server.clock.is_some(),
            _ => true,
        }
    }
}

fn await_end_of_grace(server: &Server) {
    let mut redis = server.connect();
    until("the server is past its grace", || {
        thread::sleep(Duration::from_millis(50));
        let info: redis::InfoDict = redis::cmd("INFO").arg("server").query(&mut redis).unwrap();
        info.get::<u64>("uptime_in_seconds").unwrap() > GRACE.as_secs()
    });
}

fn disturb(proxy: &Proxy, how: NetworkFault) {
    proxy.forget_the_lost();
    let (to_server, to_client) = match how {
        NetworkFault::LostLost => (Way::Lost, Way::Lost),
        NetworkFault::LostOpen => (Way::Lost, Way::Open),
        NetworkFault::OpenLost => (Way::Open, Way::Lost),
        NetworkFault::HeldHeld => (Way::Held, Way::Held),
        NetworkFault::HeldOpen => (Way::Held, Way::Open),
        NetworkFault::OpenHeld => (Way::Open, Way::Held),
        NetworkFault::Slow(ms) => (Way::Slow(Duration::from_millis(ms)), Way::Slow(Duration::from_millis(ms))),
        NetworkFault::Late(ms) => (Way::Open, Way::Slow(Duration::from_millis(ms))),
        NetworkFault::Drip => (Way::Open, Way::Drip(Duration::from_millis(30))),
        NetworkFault::Cut => return proxy.cut(),
    };
    proxy.set(to_server, to_client);
}

impl ProxiedRedis {
    fn execute(&self, args: &[&str]) {
        redis::cmd(args[0]).arg(&args[1..]).exec(&mut self.server.connect()).unwrap();
    }

    fn begin(&mut self, how: ServerFault, lasts: Duration) {
        let ms = lasts.as_millis().to_string();
        match how {
            ServerFault::Freeze => self.server.freeze(),
            ServerFault::Restart => self.server.stop(),
            ServerFault::RestartEmpty => self.stop_and_forget(usize::MAX),
            ServerFault::Rollback(scripts) => self.stop_and_forget(scripts),
            ServerFault::ClientKill => self.execute(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]),
            ServerFault::ClientPause => self.execute(&["CLIENT", "PAUSE", &ms]),
            ServerFault::ScriptFlush => self.execute(&["SCRIPT", "FLUSH"]),
            ServerFault::FlushAll => self.execute(&["FLUSHALL"]),
            ServerFault::OutOfMemory | ServerFault::Eviction => self.execute(&["CONFIG", "SET", "maxmemory", "1"]),
            ServerFault::RightsTaken => self.execute(&["ACL", "SETUSER", "app", "-evalsha", "-eval", "-blpop"]),
            ServerFault::Demoted => self.execute(&["REPLICAOF", "127.0.0.1", &kit::free_port().to_string()]),
            ServerFault::ClockBack(ms) => self.step(-i64::try_from(ms).unwrap()),
            ServerFault::ClockForward(ms) => self.step(i64::try_from(ms).unwrap()),
            ServerFault::LeaderKilled | ServerFault::LeaderCutOff | ServerFault::FollowerKilled => unreachable!(),
            ServerFault::SlowScript => {
                let mut connection = self.server.connect();
                thread::spawn(move || {
                    let slow = "local function now() local t = redis.call('TIME'); return t[1] * 1000 + t[2] / 1000 end \
                        local stop = now() + ARGV[1] while now() < stop do end";
                    // The server may be killed before it replies.
                    let _ = redis::cmd("EVAL").arg(slow).arg(0).arg(ms).exec(&mut connection);
                });
            }
        }
    }

    fn end(&mut self, how: ServerFault) {
        match how {
            ServerFault::Freeze => self.server.thaw(),
            ServerFault::Restart | ServerFault::RestartEmpty | ServerFault::Rollback(_) => self.server.restart(),
            ServerFault::OutOfMemory | ServerFault::Eviction => self.execute(&["CONFIG", "SET", "maxmemory", "0"]),
            ServerFault::RightsTaken => self.execute(&["ACL", "SETUSER", "app", "+@all"]),
            ServerFault::Demoted => self.execute(&["REPLICAOF", "NO", "ONE"]),
            _ => {}
        }
    }

    /// Kills the server, and cuts the last transactions from its append-only file. Each script's writes make one.
    fn stop_and_forget(&mut self, transactions: usize) {
        self.server.stop();
        // Redis 6 has the first, later versions have the second.
        let names = ["appendonly.aof", "appendonlydir/appendonly.aof.1.incr.aof"];
        let paths = names.map(|name| self.server.socket().with_file_name(name));
        let path = paths.iter().find(|path| path.exists()).expect("an append-only file");
        let log = fs::read_to_string(path).unwrap();
        let start =
            log.to_ascii_uppercase().rmatch_indices("*1\r\n$5\r\nMULTI\r\n").nth(transactions - 1).map(|(at, _)| at);
        fs::write(path, &log[..start.unwrap_or(0)]).unwrap();
    }

    /// Steps the server's clock by this many milliseconds.
    fn step(&mut self, by: i64) {
        let Some(moved) = &mut self.clock else { return };
        *moved += by;
        self.server.set_clock(*moved);
    }
}

impl Disk {
    fn new(dir: &Path, may_mount: bool) -> Self {
        let folder = dir.join("disk");
        fs::create_dir(&folder).unwrap();
        if may_mount {
            let mut mount = Command::new("mount");
            mount.args(["-t", "tmpfs", "-o", "size=256k,mode=0700", "none"]).arg(&folder);
            assert!(mount.status().unwrap().success(), "no tmpfs can be mounted");
        }
        Self { folder, is_mounted: may_mount }
    }

    fn url(&self) -> String {
        format!("local:{}", self.folder.join("locks").display())
    }

    fn fill(&self) {
        // The write fails once the disk is full.
        let _ = fs::write(self.folder.join("filler"), vec![b'x'; 1 << 20]);
    }

    fn empty(&self) {
        // The file is missing if the disk was already full.
        let _ = fs::remove_file(self.folder.join("filler"));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.is_mounted {
            let _ = Command::new("umount").arg("-l").arg(&self.folder).output();
        }
    }
}
