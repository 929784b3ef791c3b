use std::fs;
use std::os::unix::fs::symlink;
use std::thread::sleep;
use std::time::Duration;

use kit::{
    Calls as _, Clocks, Cluster, Cmd, ConsulPrefix, Directory, Etcd, Fixture, PgServer, Quorum, Running, Sentinel,
    Server, TestStore as _, ZkServer, ZooKeeper, until,
};
use rlock::clock::{BootInstant, wall_ms};

use super::in_parallel;
use super::links::{Links, ports};
use crate::cli::support::sandbox::HUNG;

/// With the default ttl, it covers the first renewal and ends before the lease. It outlasts [`SHORT_TTL`].
const STALL: Duration = Duration::from_secs(16);
const SHORT_TTL: &str = "--ttl=15s";
/// What the manual promises for one run and one server.
const MOST_CONNECTIONS: usize = 6;

/// What stalls.
#[derive(Clone, Copy, Debug)]
enum Stall {
    Everything,
    Reads,
    Writes,
    Logins,
    NameLookup,
    PasswordCommand,
    PasswordFile,
}

/// A store whose login takes any password.
struct Site {
    url: String,
    ports: Vec<u16>,
    is_read: fn(&[u8]) -> bool,
    is_write: fn(&[u8]) -> bool,
}

/// A run with a directory and proxies of its own. Its command ends once the file `go` exists.
struct Run {
    home: Fixture<Directory>,
    links: Links,
}

impl Run {
    fn on(site: &Site) -> Self {
        let home = Fixture::new();
        home.secret("password", "secret");
        Self { home, links: Links::before(&site.url, &site.ports) }
    }

    fn command(&self, key: &str, options: &[&str]) -> Cmd {
        let job = ["--store-timeout=50s", "-c", "echo > began; until test -e go; do sleep 0.5; done"];
        let password = options.iter().all(|it| !it.contains("password")).then_some("--password-file=password");
        self.home.run(key, &[options, password.as_slice(), &job].concat()).env("RLOCK_URL", self.links.url())
    }

    fn hold(&self, command: Cmd) -> Running {
        let running = command.start();
        self.home.written("began");
        running
    }

    fn assert_succeeds(&self, running: Running, stall: Stall) {
        self.home.write("go", "");
        let done = running.done();
        assert!(done.status.success(), "{stall:?} on {}: {done:?}", self.links.url());
    }
}

fn count_connections(runs: &[&Run], stall: Stall) {
    let end = BootInstant::now() + STALL;
    while !end.left().is_zero() {
        sleep(Duration::from_millis(700));
        let counts: Vec<_> = runs.iter().map(|run| run.links.connections()).collect();
        assert!(
            counts.iter().all(|count| *count <= MOST_CONNECTIONS),
            "{stall:?} on {}: {counts:?}",
            runs[0].links.url()
        );
    }
}

/// A holder and a waiter outlast a stall of the server, and so does a run that starts during it.
fn server_stalls(site: &Site, stall: Stall, ttl: &str, begin: impl Fn(&Links)) {
    let key = format!("{stall:?}");
    let [holder, waiter, newcomer] = [(); 3].map(|()| Run::on(site));
    let holding = holder.hold(holder.command(&key, &[ttl]));
    let waiting = waiter.command(&key, &[]).start();
    waiting.await_message();
    let all = [&holder, &waiter, &newcomer];
    for run in all {
        begin(&run.links);
    }
    let starting = newcomer.command(&format!("{key}-new"), &["--once=v1"]).start();
    count_connections(&all, stall);
    assert!(all.iter().any(|run| run.links.has_silenced_any()), "no {stall:?} on {}", site.url);
    for run in all {
        run.links.recover();
    }
    holder.assert_succeeds(holding, stall);
    waiter.assert_succeeds(waiting, stall);
    newcomer.assert_succeeds(starting, stall);
}

/// A holder's connections die in silence while something that a new one needs hangs.
fn source_hangs(site: &Site, stall: Stall, password: &str, hang: impl Fn(&Fixture<Directory>)) {
    let run = Run::on(site);
    let clocks = Clocks::new();
    let command = run.command(&format!("{stall:?}"), &[SHORT_TTL, password]);
    let command = command.env("RLOCK_URL", run.links.url().replace("127.0.0.1", "localhost"));
    let holding = run.hold(clocks.at(wall_ms(), command).env("RLOCK_TEST_NO_RESOLVER", "no-resolver").under(&HUNG));
    hang(&run.home);
    run.links.silence_present_connections();
    count_connections(&[&run], stall);
    run.assert_succeeds(holding, stall);
}

fn outlasts_each_stall(site: &Site) {
    use Stall::{Everything, Logins, NameLookup, PasswordCommand, PasswordFile, Reads, Writes};
    let file = "--password-file=password";
    let command = "--password-command=cat password || sleep 100";
    let remove_password = |home: &Fixture<Directory>| fs::remove_file(home.path("password")).unwrap();
    in_parallel([Everything, Reads, Writes, Logins, NameLookup, PasswordCommand, PasswordFile], |stall| match stall {
        Everything => server_stalls(site, stall, "--ttl=30s", |links| links.lose_requests(|_| true)),
        Reads => server_stalls(site, stall, "--ttl=30s", |links| links.lose_requests(site.is_read)),
        Writes => server_stalls(site, stall, "--ttl=30s", |links| links.lose_requests(site.is_write)),
        Logins => server_stalls(site, stall, SHORT_TTL, Links::silence_new_connections),
        NameLookup => source_hangs(site, stall, file, |home| home.write("no-resolver", "")),
        PasswordCommand => source_hangs(site, stall, command, remove_password),
        PasswordFile => source_hangs(site, stall, file, |home| {
            symlink("hung/file", home.path("link")).unwrap();
            fs::rename(home.path("link"), home.path("password")).unwrap();
        }),
    });
}

fn has_any(request: &[u8], words: &[&str]) -> bool {
    let text = String::from_utf8_lossy(request);
    words.iter().any(|word| text.contains(word))
}

fn with_user(url: &str, user: &str) -> String {
    url.replace("://", &format!("://{user}@"))
}

fn redis(url: &str, ports: Vec<u16>) -> Site {
    Site {
        url: with_user(url, "default"),
        ports,
        is_read: |request| has_any(request, &["\nPTTL\r", "\nBLPOP\r", "\nGET\r", "\nINFO\r", "\nMULTI\r"]),
        is_write: |request| has_any(request, &["\nEVAL"]),
    }
}

#[test]
#[ignore = "needs root and Redis; slow: 20 s"]
fn on_one_redis() {
    let server = Server::start();
    outlasts_each_stall(&redis(&server.url(), vec![server.port()]));
}

#[test]
#[ignore = "needs root and Redis; slow: 20 s"]
fn under_sentinel() {
    let store = Sentinel::start();
    outlasts_each_stall(&redis(&store.url(), [ports(store.servers()), ports(store.sentinels())].concat()));
}

#[test]
#[ignore = "needs root and Redis; slow: 20 s"]
fn in_a_cluster() {
    let store = Cluster::start();
    outlasts_each_stall(&redis(&store.url(), ports(store.servers())));
}

#[test]
#[ignore = "needs root and Redis; slow: 20 s"]
fn on_a_quorum() {
    let store = Quorum::<3>::start();
    outlasts_each_stall(&redis(&store.url(), ports(store.servers())));
}

#[test]
#[ignore = "needs root and PostgreSQL; slow: 20 s"]
fn on_postgres() {
    let server = PgServer::start();
    outlasts_each_stall(&Site {
        url: server.url(),
        ports: vec![server.port],
        is_read: |request| has_any(request, &["SELECT role", "SELECT claim", "SELECT version, created"]),
        is_write: |request| has_any(request, &["INSERT"]),
    });
}

#[test]
#[ignore = "needs root and etcd; slow: 20 s"]
fn on_etcd() {
    let server = Etcd::start();
    outlasts_each_stall(&Site {
        url: with_user(&server.url(), "app"),
        ports: vec![server.port],
        is_read: |request| has_any(request, &["kv/range", "/watch"]),
        is_write: |request| has_any(request, &["kv/txn", "/lease/"]),
    });
}

#[test]
#[ignore = "needs root and ZooKeeper; slow: 20 s"]
fn on_zookeeper() {
    let server = ZooKeeper::on(|dir| ZkServer::with(dir, "maxSessionTimeout=30000"));
    // The kind of a request follows its length and its number.
    outlasts_each_stall(&Site {
        url: with_user(&server.url(), "app"),
        ports: vec![server.port],
        is_read: |request| matches!(request.get(8..12), Some([0, 0, 0, 3 | 4 | 8 | 12])),
        is_write: |request| matches!(request.get(8..12), Some([0, 0, 0, 1 | 2 | 5 | 14 | 15 | 19])),
    });
}

#[test]
#[ignore = "needs root and Consul; slow: 20 s"]
fn on_consul() {
    let server = ConsulPrefix::alone();
    outlasts_each_stall(&Site {
        url: server.url(),
        ports: vec![server.agent.port],
        is_read: |request| request.starts_with(b"GET "),
        is_write: |request| request.starts_with(b"PUT "),
    });
}

#[test]
#[ignore = "needs Redis; slow: 12 s"]
fn a_redis_that_pauses_its_writes_gets_few_requests() {
    let fixture = Fixture::single();
    fixture.redis::<()>(&["CLIENT", "PAUSE", "12000", "WRITE"]);
    let mut run = fixture.run("job", &["true"]).start();
    until("the run is over", || {
        let clients: String = fixture.redis(&["CLIENT", "LIST"]);
        assert!(clients.matches("flags=b").count() <= 3, "{clients}");
        run.is_over()
    });
    run.done().code(0);
}

#[test]
#[ignore = "needs Redis; slow: 20 s"]
fn the_last_good_password_serves_a_new_master() {
    let fixture = Fixture::at(Sentinel::start());
    fixture.secret("password", "secret");
    let url = with_user(&fixture.url(), "default");
    let holder = fixture.holder_until_go(&["--url", &url, SHORT_TTL, "--password-command=cat password || sleep 100"]);
    fs::remove_file(fixture.path("password")).unwrap();
    fixture.store.fail_over();
    sleep(STALL);
    assert!(fixture.is_held("job"));
    fixture.go();
    holder.done().code(0);
}

#[test]
#[ignore = "needs Redis; slow: 16 s"]
fn the_frozen_master_of_another_key_costs_no_lease() {
    let fixture = Fixture::at(Cluster::start());
    let other = ["x", "y", "z"].into_iter().find(|key| fixture.store.shard_of(key) != fixture.store.shard_of("job"));
    let other = other.unwrap();
    let mut blocker = kit::open(&fixture.url()).0;
    blocker.send_acquire(&kit::key(other), &kit::acquire_request(1, false), kit::ample()).unwrap();
    let run = fixture.waiter(other, 1, &["-k", "job", "--ttl=6s", "true"]);
    let master = &fixture.store.servers()[fixture.store.shard_of(other)];
    master.freeze();
    let lapse = kit::within(Duration::from_secs(10), || !fixture.is_held("job"));
    master.thaw();
    assert_eq!(lapse, None);
    fixture.rlock(["force-release", "--now", "--yes", other]).done().code(0);
    run.done().code(0);
}

#[test]
#[ignore = "needs etcd; slow: 40 s"]
fn a_run_keeps_its_first_key_through_an_outage_while_it_waits_for_the_second() {
    let fixture = Fixture::at(Etcd::start());
    let links = Links::before(&fixture.url(), &[fixture.store.port]);
    let holder = fixture.holder_until_go(&[]);
    let run =
        fixture.waiter("job", 1, &["--url", links.url(), "-k", "a", "--ttl=2m", "--store-timeout=1m", "echo", "ran"]);
    links.lose_requests(|_| true);
    sleep(Duration::from_secs(36));
    links.recover();
    fixture.go();
    holder.done().code(0);
    assert_eq!(run.done().code(0).stdout, "ran\n");
}
