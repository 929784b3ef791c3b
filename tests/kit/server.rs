//! A private `redis-server` in a temporary directory, killed on drop.

use std::fs::File;
use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;

/// A redis-server on a unix socket and on a TCP port of 127.0.0.1.
pub struct Server {
    dir: tempfile::TempDir,
    lines: Vec<String>,
    /// Its wall clock can be set.
    has_own_clock: bool,
    port: u16,
    child: Option<Child>,
}

impl Server {
    /// A server that keeps nothing on disk.
    pub fn start() -> Self {
        Self::with(&[])
    }

    /// A server with extra configuration lines, in which `$PORT` stands for its port.
    pub fn with(lines: &[&str]) -> Self {
        Self::at(lines, false)
    }

    /// A server whose wall clock [`Server::set_clock`] can shift; its other clocks are unaffected.
    pub fn with_own_clock(lines: &[&str]) -> Self {
        Self::at(lines, true)
    }

    fn at(lines: &[&str], has_own_clock: bool) -> Self {
        let dir = crate::tempdir();
        let lines = lines.iter().map(|&line| line.to_owned()).collect();
        let mut server = Self { dir, lines, has_own_clock, port: 0, child: None };
        server.set_clock(0);
        // Another process may take the port before the server binds it.
        for _ in 0..5 {
            server.port = free_port();
            if server.spawn() {
                return server;
            }
        }
        panic!("redis-server does not start: {}", server.log());
    }

    /// A server on a port that its peers know in advance, with these files in its directory; `None` if the port is taken.
    pub(crate) fn on_port(port: u16, lines: Vec<String>, files: &[(&str, &str)]) -> Option<Self> {
        let dir = crate::tempdir();
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).expect("a file");
        }
        let mut server = Self { dir, lines, has_own_clock: false, port, child: None };
        let is_up = server.spawn();
        assert!(is_up || server.log().contains("already in use"), "redis-server does not start: {}", server.log());
        is_up.then_some(server)
    }

    /// Whether the `redis-server` in PATH is a Redis 6, which rejects newer settings.
    pub fn is_redis_6() -> bool {
        let output = Command::new("redis-server").arg("--version").output().expect("redis-server is installed");
        String::from_utf8_lossy(&output.stdout).contains(" v=6.")
    }

    /// A client that does not introduce itself, which would show in [`Server::calls`].
    fn client(&self) -> redis::Client {
        let info: redis::ConnectionInfo = self.unix_url().parse().expect("a URL");
        let quiet = redis::RedisConnectionInfo::default().set_skip_set_lib_name();
        redis::Client::open(info.set_redis_settings(quiet)).expect("a client")
    }

    /// Its unix socket.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("socket")
    }

    /// Its port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its URL over the unix socket.
    pub fn unix_url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// Its URL over TCP.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// A direct connection for the test itself. Panics if the server does not reply.
    pub fn connect(&self) -> redis::Connection {
        let mut connection = self.client().get_connection_with_timeout(Duration::from_secs(10)).expect("a connection");
        // No read timeout: with one, even an ignored SIGCHLD interrupts a read, and the client does not repeat it.
        // Any reply proves that the server has accepted the connection.
        redis::ConnectionLike::req_command(&mut connection, redis::cmd("ECHO").arg("")).expect("a reply");
        connection
    }

    /// How often the server has run `command`, including from scripts.
    pub fn calls(&self, command: &str) -> u64 {
        let info: String = redis::cmd("INFO").arg("commandstats").query(&mut self.connect()).expect("INFO");
        let start = format!("cmdstat_{command}:calls=");
        let calls = info.lines().find_map(|line| line.strip_prefix(&start)?.split(',').next()?.parse().ok());
        calls.unwrap_or_default()
    }

    /// How many clients listen for a wake-up: waiters block, and holders track their keys.
    pub fn listeners(&self) -> usize {
        let clients: String = self.query(&["CLIENT", "LIST"]);
        clients.lines().filter(|client| client.contains(" flags=b ") || client.contains(" flags=t ")).count()
    }

    /// The server's log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Its process.
    pub fn pid(&self) -> Pid {
        let child = self.child.as_ref().expect("the server runs");
        Pid::from_raw(i32::try_from(child.id()).expect("a pid"))
    }

    /// Simulates a hung machine: connections stay open, but get no replies.
    pub fn freeze(&self) {
        crate::freeze_server(&self.pid().to_string());
    }

    /// Resumes a frozen server.
    pub fn thaw(&self) {
        kill(self.pid(), Signal::SIGCONT).expect("SIGCONT");
    }

    /// Sets the server's wall clock `ahead_ms` ahead of this host's.
    pub fn set_clock(&self, ahead_ms: i64) {
        let clock = File::options().create(true).truncate(false).write(true).open(self.dir.path().join("clock"));
        // In place: the server has it mapped.
        clock.and_then(|clock| clock.write_all_at(&(ahead_ms * 1_000_000).to_ne_bytes(), 0)).expect("the clock");
    }

    /// [`Server::set_clock`] for a running server, which may take a while to read its wall clock again.
    pub fn step_clock(&self, ahead_ms: i64) {
        self.set_clock(ahead_ms);
        let mut connection = self.connect();
        crate::until("the server has the new time", || {
            let (seconds, _): (i64, i64) = redis::cmd("TIME").query(&mut connection).expect("TIME");
            let expected_ms = i64::try_from(rlock::clock::wall_ms()).expect("the time") + ahead_ms;
            (expected_ms - seconds * 1000).abs() < 2000
        });
    }

    /// Kills the server, but keeps its directory and port for [`Server::restart`].
    pub fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Fails only if the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Kills the server if it is running, and restarts it on the same port.
    pub fn restart(&mut self) {
        self.stop();
        assert!(self.spawn(), "redis-server does not start again: {}", self.log());
    }

    /// Returns whether the server came up.
    fn spawn(&mut self) -> bool {
        crate::assert_marked_as_ignored();
        let path = self.dir.path();
        let mut config = format!(
            "port {}\nbind 127.0.0.1\nunixsocket \"{}\"\ndir \"{}\"\nsave \"\"\nappendonly no\n",
            self.port,
            self.socket().display(),
            path.display()
        );
        for line in &self.lines {
            config.push_str(&line.replace("$PORT", &self.port.to_string()));
            config.push('\n');
        }
        std::fs::write(path.join("redis.conf"), config).expect("the configuration");
        let log = File::options().create(true).append(true).open(path.join("log")).expect("the log");
        let mut command = Command::new("redis-server");
        if self.has_own_clock {
            command.envs(crate::preloading(&crate::clock_library(path))).env("RLOCK_TEST_CLOCK", path.join("clock"));
        }
        let child = command
            .arg(path.join("redis.conf"))
            .args(self.lines.iter().any(|line| line.starts_with("sentinel ")).then_some("--sentinel"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the log"))
            .stderr(log)
            .spawn()
            .expect("redis-server is installed");
        self.child = Some(child);
        self.answers()
    }

    /// Waits for PONG, or for the process to exit.
    fn answers(&mut self) -> bool {
        let until = BootInstant::now() + crate::PATIENCE;
        let client = self.client();
        while BootInstant::now() < until {
            let pong = client
                .get_connection_with_timeout(Duration::from_secs(1))
                .and_then(|mut connection| redis::cmd("PING").query::<String>(&mut connection));
            match pong {
                Ok(_) => return true,
                // The server is up, but wants a password.
                Err(error) if error.code().is_some_and(|code| code != "LOADING") => return true,
                Err(_) => {}
            }
            let ended = self.child.as_mut().is_none_or(|child| !matches!(child.try_wait(), Ok(None)));
            if ended {
                break;
            }
            thread::sleep(Duration::from_millis(5));
        }
        self.stop();
        false
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

/// An unused port on 127.0.0.1 that no other caller gets, in any process, even while its server is down. It and its
/// cluster bus port (10000 higher) are below 32768, where the kernel's own choices begin, so no proxy or client takes it.
pub fn free_port() -> u16 {
    const FIRST: u16 = 12_700;
    const COUNT: u16 = 10_000;
    const BLOCK: u16 = 100;
    /// A long run gives back what it took this many blocks ago.
    const MOST_BLOCKS: usize = 10;
    /// The next offset, and a listener on the first port of each block, which reserves the block for this process.
    static TAKEN: Mutex<(u16, Vec<TcpListener>)> = Mutex::new((0, Vec::new()));
    let (next, blocks) = &mut *TAKEN.lock().unwrap();
    for _ in 0..COUNT {
        let port = FIRST + *next;
        let opens_block = *next % BLOCK == 0;
        let bound = TcpListener::bind(("127.0.0.1", port)).ok();
        *next = (*next + if opens_block && bound.is_none() { BLOCK } else { 1 }) % COUNT;
        if opens_block {
            blocks.extend(bound);
            blocks.drain(..blocks.len().saturating_sub(MOST_BLOCKS));
        } else if bound.is_some() {
            return port;
        }
    }
    panic!("other processes have reserved all ports from {FIRST} on");
}

/// Gives a Lua script the function `expiry(key)`, which is PEXPIRETIME. Before Redis 7, a PTTL within a known
/// millisecond says the same.
pub fn with_expiry(script: &str) -> String {
    let function = "
local function expiry(key)
  if redis.REDIS_VERSION then return redis.call('PEXPIRETIME', key) end
  local function now() local clock = redis.call('TIME') return clock[1] * 1000 + math.floor(clock[2] / 1000) end
  local before, left, after = now(), redis.call('PTTL', key), now()
  return left < 0 and left or before == after and before + left or expiry(key)
end
";
    [function, script].concat()
}
