//! Private servers of PostgreSQL and PgBouncer. `RLOCK_POSTGRES` names another directory of programs than Debian's.

use std::fs::{self, File};
use std::net::TcpStream;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

use nix::sys::signal::Signal;
use nix::unistd::{User, geteuid};
use rlock::clock::BootInstant;

use crate::process::installed_by;
use crate::{Certificates, Cmd, Killed, TestStore, free_port, signal_family, until};

/// No test crashes the host, and a shared disk can take longer than a short lease's try.
const SETTINGS: &str =
    "fsync = off\nshared_buffers = 16MB\ndynamic_shared_memory_type = mmap\nlisten_addresses = '127.0.0.1'";
/// `app` owns the database `app`, and needs no password.
const ACCESS: &str =
    "local all,replication all trust\nhost all,replication app,postgres all trust\nhost all all all md5\n";
const HOSTS_POOLER: &str = "/usr/sbin/pgbouncer";

/// It is built at its first use.
static CURRENT_POOLER: LazyLock<PathBuf> = LazyLock::new(|| installed_by("pgbouncer.sh").join("pgbouncer"));

pub fn postgres_program(name: &str) -> PathBuf {
    let debians = || Some(fs::read_dir("/usr/lib/postgresql").ok()?.flatten().map(|it| it.path()).max()?.join("bin"));
    let directory = std::env::var_os("RLOCK_POSTGRES").map(PathBuf::from).or_else(debians);
    directory.expect("PostgreSQL must be installed; scripts/test.sh --install does that").join(name)
}

/// The servers refuse to run as root.
fn unprivileged(program: &Path, dir: &Path, args: &[&str]) -> Cmd {
    let mut command = Command::new(program);
    command.args(args).current_dir(dir).stdin(Stdio::null());
    let wrapper = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"];
    if geteuid().is_root() { Cmd(command).under(&wrapper) } else { Cmd(command) }
}

fn give_away(path: &Path) {
    if geteuid().is_root() {
        chown(path, Some(User::from_name("postgres").unwrap().unwrap().uid.as_raw()), None).unwrap();
    }
}

/// A server, ended on drop.
pub struct PgServer {
    process: Option<Child>,
    pub port: u16,
    pub dir: tempfile::TempDir,
}

impl PgServer {
    /// With further lines of configuration, and with rlock's tables in the database `app`.
    pub fn with(lines: &str) -> Self {
        Self::empty(lines).with_tables()
    }

    /// Like [`Self::with`], but without tables.
    pub fn empty(lines: &str) -> Self {
        Self::placed(free_port(), lines, |command| command)
    }

    pub fn with_tables(self) -> Self {
        self.create_tables("app");
        self
    }

    /// Uses the library, since the binary under test may be a release without `init`.
    fn create_tables(&self, database: &str) {
        let socket =
            self.dir.path().to_str().unwrap().bytes().fold(String::new(), |all, it| all + &format!("%{it:02X}"));
        let mut store = crate::open(&format!("postgres://app@{socket}:{}/{database}", self.port)).0;
        store.recovers().unwrap().hold_no_lease();
        assert_eq!(store.create_tables(BootInstant::now() + crate::PATIENCE), Ok(true));
    }

    /// A server without tables. `place` moves its process.
    pub fn placed(port: u16, lines: &str, place: impl FnOnce(Cmd) -> Cmd) -> Self {
        let mut server = Self::made_by("initdb", &["-N", "-Upostgres", "--no-locale", "-EUTF8", "-Ddata"], port, lines);
        server.launch(place);
        server.psql("postgres", "CREATE ROLE app LOGIN").done().code(0);
        server.psql("postgres", "CREATE DATABASE app OWNER app").done().code(0);
        server
    }

    pub fn standby(&self) -> Self {
        self.placed_standby(free_port(), "127.0.0.1", |command| command)
    }

    /// It finds this server at `address`.
    pub fn placed_standby(&self, port: u16, address: &str, place: impl FnOnce(Cmd) -> Cmd) -> Self {
        let source = format!("--dbname=host={address} port={} user=postgres", self.port);
        let lines = format!("listen_addresses = '{}'", self.sql("SHOW listen_addresses"));
        let mut standby = Self::made_by("pg_basebackup", &["-RN", "-cfast", "-Ddata", &source], port, &lines);
        standby.launch(place);
        until("the standby follows", || standby.sql("SELECT status FROM pg_stat_wal_receiver") == "streaming");
        standby
    }

    fn made_by(program: &str, args: &[&str], port: u16, lines: &str) -> Self {
        let server = Self { process: None, port, dir: crate::tempdir() };
        let dir = server.dir.path();
        give_away(dir);
        unprivileged(&postgres_program(program), dir, args).done().code(0);
        let config = format!("{SETTINGS}\nport = {port}\nunix_socket_directories = '{}'\n{lines}\n", dir.display());
        fs::write(dir.join("data/postgresql.conf"), config).unwrap();
        fs::write(dir.join("data/pg_hba.conf"), ACCESS).unwrap();
        server
    }

    fn launch(&mut self, place: impl FnOnce(Cmd) -> Cmd) {
        let dir = self.dir.path();
        let log = File::options().create(true).append(true).open(dir.join("log")).unwrap();
        let mut command = place(unprivileged(&postgres_program("postgres"), dir, &["-Ddata"]));
        self.process = Some(command.0.stdout(Stdio::null()).stderr(log).spawn().unwrap());
        until("PostgreSQL is ready", || {
            assert!(self.process.as_mut().unwrap().try_wait().unwrap().is_none(), "{}", self.log());
            fs::read_to_string(self.dir.path().join("data/postmaster.pid")).is_ok_and(|state| state.contains("\nready"))
        });
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    /// `psql` as the superuser.
    pub fn psql(&self, database: &str, statements: &str) -> Cmd {
        let mut command = Command::new(postgres_program("psql"));
        command.args(["-XAtq", "-Upostgres", "-d", database, "-p", &self.port.to_string(), "-c", statements]);
        command.arg("-h").arg(self.dir.path()).stdin(Stdio::null());
        Cmd(command)
    }

    #[track_caller]
    pub fn sql(&self, statements: &str) -> String {
        self.psql("app", statements).done().code(0).stdout.trim().into()
    }

    pub fn set(&self, name: &str, value: &str) {
        self.sql(&format!("ALTER SYSTEM SET {name} = '{value}'"));
        self.sql("SELECT pg_reload_conf()");
        until(&format!("{name} is set"), || self.sql(&format!("SHOW {name}")) == value);
    }

    /// Serves the certificate `NAME.pem`, with the lines of `access` before the usual ones.
    pub fn encrypt(&self, certificates: &Certificates, name: &str, access: &str) {
        let key = self.dir.path().join("data/server.key");
        fs::copy(certificates.path(&format!("{name}.key")), &key).unwrap();
        fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        give_away(&key);
        fs::write(self.dir.path().join("data/pg_hba.conf"), format!("{access}\n{ACCESS}")).unwrap();
        self.set("ssl_cert_file", &certificates.path(&format!("{name}.pem")));
        self.set("ssl_ca_file", &certificates.path("ca.pem"));
        self.set("ssl", "on");
    }

    pub fn signal(&self, signal: Signal) {
        self.process.iter().for_each(|process| signal_family(&process.id().to_string(), signal));
    }

    /// Ends it without a checkpoint, and without writing what it has buffered.
    pub fn crash(&mut self) {
        self.signal(Signal::SIGQUIT);
        self.signal(Signal::SIGCONT);
        if let Some(mut process) = self.process.take() {
            process.wait().unwrap();
        }
    }

    pub fn crash_and_restart(&mut self) {
        self.crash();
        self.launch(|command| command);
    }

    pub fn promote(&self) {
        assert_eq!(self.sql("SELECT pg_promote()"), "t");
    }

    /// A PgBouncer in transaction mode, and its port. `secure` has the password `secret` there.
    pub fn pooler(&self) -> (Killed, u16) {
        self.pooler_with("")
    }

    /// With further lines of configuration.
    pub fn pooler_with(&self, lines: &str) -> (Killed, u16) {
        self.pooler_of(Path::new(HOSTS_POOLER), lines)
    }

    /// The PgBouncer of Debian 13, whichever the host has.
    pub fn current_pooler_with(&self, lines: &str) -> (Killed, u16) {
        // The user postgres may be unable to enter the project's directory.
        let program = self.dir.path().join("pgbouncer");
        crate::copied(CURRENT_POOLER.to_str().unwrap(), &program);
        self.pooler_of(&program, lines)
    }

    fn pooler_of(&self, program: &Path, lines: &str) -> (Killed, u16) {
        let dir = self.dir.path();
        let port = free_port();
        let config = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\npool_mode = transaction\nmax_client_conn = 600\ndefault_pool_size = 5\n\
             auth_type = hba\nauth_hba_file = hba{port}\nauth_file = users{port}\n{lines}\n",
            self.port
        );
        let access = "host all app 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n";
        for (name, text) in [("config", &*config), ("hba", access), ("users", "\"app\" \"\"\n\"secure\" \"secret\"\n")]
        {
            fs::write(dir.join(format!("{name}{port}")), text).unwrap();
        }
        let mut command = unprivileged(program, dir, &["-q", &format!("config{port}")]);
        let pooler = Killed(command.0.spawn().unwrap());
        until("PgBouncer listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
        (pooler, port)
    }
}

impl Drop for PgServer {
    fn drop(&mut self) {
        self.crash();
    }
}

impl TestStore for PgServer {
    fn start() -> Self {
        Self::with("")
    }

    fn url(&self) -> String {
        postgres_url(&[self.port])
    }

    fn own_server(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }
}

pub fn postgres_url(ports: &[u16]) -> String {
    format!("postgres://app@{}/app", ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(","))
}

/// A database on a server that the running tests share, perhaps behind PgBouncer.
pub struct Postgres<const POOLED: bool = false> {
    pooler: Option<(Killed, u16)>,
    server: Arc<PgServer>,
    database: String,
}

fn shared_server() -> Arc<PgServer> {
    static SHARED: Mutex<Weak<PgServer>> = Mutex::new(Weak::new());
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    let server = shared.upgrade().unwrap_or_else(|| Arc::new(PgServer::empty("max_connections = 500")));
    *shared = Arc::downgrade(&server);
    server
}

impl<const POOLED: bool> TestStore for Postgres<POOLED> {
    fn start() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let server = shared_server();
        let database = format!("test{}", COUNT.fetch_add(1, Ordering::Relaxed));
        server.sql(&format!("CREATE DATABASE {database} OWNER app"));
        server.create_tables(&database);
        Self { pooler: POOLED.then(|| server.pooler()), server, database }
    }

    fn url(&self) -> String {
        let port = self.pooler.as_ref().map_or(self.server.port, |(_, port)| *port);
        format!("postgres://127.0.0.1:{port}/{}?user=app", self.database)
    }

    fn writes(&self) -> String {
        let rows = ["keys", "claims", "records"].map(|name| format!("SELECT xmin, xmax, ctid FROM rlock.rlock_{name}"));
        self.server.psql(&self.database, &rows.join(" UNION ALL ")).done().code(0).stdout
    }

    fn hold_in_a_higher_layout(&self, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
        let server = self.server.clone();
        let database = self.database.clone();
        let sql = move |statement: &str| server.psql(&database, statement).done().code(0).stdout.into_bytes();
        let until_ms = ms.map_or(i64::MAX as u64, |ms| rlock::clock::wall_ms() + ms);
        sql(&format!("INSERT INTO rlock.rlock_claims VALUES ('job', 'aside', 7, 'newer', 0, {until_ms}, '')"));
        Box::new(move || sql("SELECT * FROM rlock.rlock_claims WHERE key = 'job' ORDER BY claim"))
    }
}
