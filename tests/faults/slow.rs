use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

use kit::{
    Cluster, ConsulPrefix, Etcd, Fate, Fixture, PgServer, Proxy, Quorum, Running, Sentinel, TestStore, Way, ZkServer,
    ZooKeeper, until,
};
use nix::sys::signal::Signal;

use super::links::{Links, ports};

const LATE: Duration = Duration::from_secs(5);
/// Longer than the default ttl, so that only renewals explain a job's survival.
const SPELL: Duration = Duration::from_secs(35);

/// A run at the default ttl whose command has started, and ends on `go`.
fn job<S: TestStore>(fixture: &Fixture<S>, url: &str, options: &[&str]) -> Running {
    fixture.fifo("go");
    let command = ["--", "sh", "-c", "echo in > in; read x < go"];
    let run = fixture.run("job", &[options, &command].concat()).env("RLOCK_URL", url).start();
    fixture.written("in");
    run
}

fn assert_survives<S: TestStore>(fixture: &Fixture<S>, mut run: Running) {
    assert!(!run.is_over(), "{}: {:?}", fixture.name(), run.done());
    fixture.go();
    run.done().code(0);
}

fn outlasts_late_answers<S: TestStore>(store: S, ports: impl FnOnce(&S) -> Vec<u16>) {
    let ports = ports(&store);
    outlasts_late_answers_at(&Fixture::at(store), &ports, Duration::ZERO);
}

fn outlasts_late_answers_at<S: TestStore>(fixture: &Fixture<S>, ports: &[u16], after: Duration) {
    let links = Links::before(&fixture.url(), ports);
    let run = job(fixture, links.url(), &[]);
    sleep(after);
    links.set(Way::Late(LATE));
    sleep(SPELL);
    links.set(Way::Open);
    assert_survives(fixture, run);
    fixture.freed("job");
}

/// The command ends while the holder's poll, if the store needs one, is overdue.
fn releases_when_late<S: TestStore>(store: S, port: impl FnOnce(&S) -> u16) {
    let fixture = Fixture::at(store);
    let links = Links::before(&fixture.url(), &[port(&fixture.store)]);
    let run = job(&fixture, links.url(), &["--ttl", "60s", "--store-timeout", "50s"]);
    links.set(Way::Late(LATE));
    sleep(Duration::from_millis(1500));
    fixture.go();
    run.done().is(0, "");
    assert!(!fixture.is_held("job"), "{}", fixture.name());
}

/// A grant takes two round trips and a login, so it is too old for the default ttl.
fn starts_when_late<S: TestStore>(store: S, port: impl FnOnce(&S) -> u16) {
    let fixture = Fixture::at(store);
    let links = Links::before(&fixture.url(), &[port(&fixture.store)]);
    links.set(Way::Late(LATE));
    let hasty = fixture.run("other", &["--store-timeout", "40s", "true"]).env("RLOCK_URL", links.url()).start();
    let run = job(&fixture, links.url(), &["--ttl", "60s", "--store-timeout", "50s"]);
    let hasty = hasty.done().code(69);
    assert!(hasty.stderr.contains("too long for this --ttl"), "{hasty:?}");
    links.set(Way::Open);
    assert_survives(&fixture, run);
}

/// The overdue poll and the record of `--once` take three late answers. The lease outlasts those, or the run would
/// rightly warn, but not the release that follows.
fn logs_a_success_when_late() {
    let fixture = Fixture::<PgServer>::new();
    let links = Links::before(&fixture.url(), &[fixture.store.port]);
    let run = job(&fixture, links.url(), &["--once=v1", "--ttl=21s"]);
    links.set(Way::Late(LATE));
    sleep(Duration::from_millis(1500));
    fixture.go();
    run.done().is(0, "");
    assert_eq!(fixture.rlock(["status", "--json"]).done().json()[0]["state"], "ok");
}

/// Its keys are renewed one after the other.
fn blames_the_store_for_a_loss() {
    let fixture = Fixture::<PgServer>::new();
    let links = Links::before(&fixture.url(), &[fixture.store.port]);
    let run = job(&fixture, links.url(), &["-k", "other"]);
    links.set(Way::Late(LATE));
    let done = run.done().code(79);
    assert!(!done.stderr.contains("starved"), "{done:?}");
}

fn shows_the_status_of_a_late_redis() {
    let fixture = Fixture::single();
    fixture.run("job", &["true"]).done().code(0);
    let links = Links::before(&fixture.url(), &[fixture.server().port()]);
    links.set(Way::Late(LATE));
    let done = fixture.rlock(["status", "job", "--store-timeout=50s"]).env("RLOCK_URL", links.url()).done().code(0);
    assert_eq!(done.stderr.lines().count(), 1, "only the first request is tried again: {done:?}");
}

fn side_by_side(cases: &[fn()]) {
    crate::faults::in_parallel(cases, |case| case());
}

#[test]
#[ignore = "slow: 50 s"]
fn a_job_outlasts_a_redis_whose_every_answer_is_late() {
    side_by_side(&[
        || {
            let fixture = Fixture::single();
            outlasts_late_answers_at(&fixture, &[fixture.server().port()], Duration::ZERO);
        },
        || outlasts_late_answers(Sentinel::start(), |it| [ports(it.servers()), ports(it.sentinels())].concat()),
        || {
            // It begins just before the holder's last check ahead of a renewal.
            let fixture = Fixture::<Sentinel>::new();
            let all = [ports(fixture.store.servers()), ports(fixture.store.sentinels())].concat();
            outlasts_late_answers_at(&fixture, &all, Duration::from_millis(8500));
        },
        || outlasts_late_answers(Cluster::start(), |cluster| ports(cluster.servers())),
        || outlasts_late_answers(Quorum::<3>::start(), |quorum| ports(quorum.servers())),
        starts_and_releases_on_a_late_redis,
        || renews_while_it_decides(&["--once=v1"]),
        || renews_while_it_decides(&["--once-per=day", "--attempts=1"]),
        shows_the_status_of_a_late_redis,
    ]);
}

/// As at the default ttl with answers that are 5 s late, the queries under the lock take most of a lease.
fn renews_while_it_decides(options: &[&str]) {
    let fixture = Fixture::single();
    let links = Links::before(&fixture.url(), &[fixture.server().port()]);
    links.set(Way::Late(Duration::from_secs(2)));
    let run = job(&fixture, links.url(), &[&["--ttl=12s", "--store-timeout=7s"], options].concat());
    sleep(Duration::from_secs(12));
    links.set(Way::Open);
    assert_survives(&fixture, run);
}

fn starts_and_releases_on_a_late_redis() {
    let fixture = Fixture::single();
    // The server caches the scripts.
    fixture.run("job", &["--once=first", "true"]).done().code(0);
    let links = Links::before(&fixture.url(), &[fixture.server().port()]);
    links.set(Way::Late(LATE));
    fixture.run("job", &["--once=second", "echo", "ran"]).env("RLOCK_URL", links.url()).done().code(0);
    assert!(!fixture.is_held("job"));
    assert_eq!(fixture.run("job", &["--once=second", "echo", "ran"]).done().code(0).stdout, "");
}

#[test]
#[ignore = "needs PostgreSQL, etcd, ZooKeeper and Consul; slow: 60 s"]
fn a_job_outlasts_postgres_etcd_zk_and_consul_whose_every_answer_is_late() {
    const SESSIONS: &str = "maxSessionTimeout=30000";
    side_by_side(&[
        || outlasts_late_answers(PgServer::start(), |server| vec![server.port]),
        || outlasts_late_answers(Etcd::start(), |server| vec![server.port]),
        || outlasts_late_answers(ZooKeeper::on(|dir| ZkServer::with(dir, SESSIONS)), |server| vec![server.port]),
        || outlasts_late_answers(ZooKeeper::on(|dir| ZkServer::as_ensemble(dir, SESSIONS)), |it| vec![it.port]),
        || outlasts_late_answers(ConsulPrefix::alone(), |server| vec![server.agent.port]),
        || releases_when_late(PgServer::start(), |server| server.port),
        || releases_when_late(Etcd::start(), |server| server.port),
        || releases_when_late(ConsulPrefix::alone(), |server| server.agent.port),
        logs_a_success_when_late,
        blames_the_store_for_a_loss,
        || starts_when_late(Etcd::start(), |server| server.port),
    ]);
}

/// The other run's success passes for this run's record, so only the release can tell that the ID ran twice.
#[test]
#[ignore = "needs Redis"]
fn a_run_warns_if_its_lease_expires_before_its_success_is_recorded() {
    let fixture = Fixture::single();
    let proxy = Proxy::before(fixture.server().port());
    let run = job(&fixture, &proxy.url(), &["--once=v1", "--ttl=6s"]);
    proxy.set(Way::Held, Way::Open);
    fixture.go();
    fixture.freed("job");
    fixture.run("job", &["--once=v1", "echo", "ran"]).done().is(0, "ran\n");
    proxy.set(Way::Open, Way::Open);
    let done = run.done().code(0);
    assert!(done.stderr.contains("another may have run"), "{done:?}");
}

/// The proxy loses all that the run's present connections carry, and passes later ones.
#[test]
#[ignore = "needs Redis"]
fn a_connection_that_dies_in_silence_is_still_replaced() {
    let fixture = Fixture::single();
    let first_alive = Arc::new(AtomicUsize::new(0));
    let shared = first_alive.clone();
    let proxy = Proxy::on_requests(fixture.server().port(), move |number, _| {
        if number < shared.load(Ordering::SeqCst) { Fate::Drop } else { Fate::Pass }
    });
    let run = job(&fixture, &proxy.url(), &["--ttl", "12s"]);
    first_alive.store(proxy.made() + 1, Ordering::SeqCst);
    let lease_end = || fixture.inspect("job").holders[0].until_ms;
    let before = lease_end();
    until("the lease is renewed", || lease_end() > before);
    assert_survives(&fixture, run);
}

mod postgres {
    use super::*;

    #[test]
    #[ignore = "needs PostgreSQL and PgBouncer; slow: 45 s"]
    fn a_job_outlasts_a_busy_database() {
        side_by_side(&[queues_in_a_pooler, waits_for_a_standby, stalls_while_full]);
    }

    /// The application has two clients for each of the pool's five connections, so a request queues for two turns.
    fn queues_in_a_pooler() {
        let fixture = Fixture::<PgServer>::new();
        let (_pooler, port) = fixture.store.pooler();
        let url = kit::postgres_url(&[port]);
        let run = job(&fixture, &url, &[]);
        let psql = kit::postgres_program("psql");
        let work = [&[url.as_str(), "-Xq"][..], &["-c", "SELECT pg_sleep(2.5)"].repeat(8)].concat();
        let application = [(); 10].map(|()| fixture.through(psql.to_str().unwrap(), &work).start());
        sleep(SPELL);
        drop(application);
        assert_survives(&fixture, run);
    }

    /// Reads are answered at once, and only commits wait.
    fn waits_for_a_standby() {
        let fixture = Fixture::<PgServer>::new();
        let standby = fixture.store.standby();
        let link = Proxy::before(fixture.store.port);
        standby.set("primary_conninfo", &format!("host=127.0.0.1 port={} user=postgres", link.port()));
        until("the standby follows through the proxy", || {
            standby.sql("SELECT sender_port FROM pg_stat_wal_receiver WHERE status = 'streaming'")
                == link.port().to_string()
        });
        fixture.store.set("synchronous_standby_names", "*");
        let run = job(&fixture, &fixture.url(), &[]);
        link.set(Way::Late(LATE), Way::Open);
        sleep(SPELL);
        link.set(Way::Open, Way::Open);
        assert_survives(&fixture, run);
    }

    fn stalls_while_full() {
        let fixture = Fixture::<PgServer>::new();
        let run = job(&fixture, &fixture.url(), &[]);
        fixture.store.sql("ALTER ROLE app CONNECTION LIMIT 0");
        fixture.store.signal(Signal::SIGSTOP);
        sleep(Duration::from_millis(2500));
        fixture.store.signal(Signal::SIGCONT);
        sleep(SPELL);
        assert_survives(&fixture, run);
    }

    #[test]
    #[ignore = "needs PostgreSQL and PgBouncer"]
    fn runs_leave_no_connection_waiting_for_an_absent_standby() {
        let fixture = Fixture::<PgServer>::new();
        let server = &fixture.store;
        let (_pooler, port) = server.pooler();
        fixture.run("daily", &["--once=v1", "true"]).done().code(0);
        server.set("synchronous_standby_names", "absent");
        let hung = || server.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
        for url in [fixture.url(), kit::postgres_url(&[port])] {
            for line in [["--once=v1", "true"], ["--", "true"]] {
                let tick = fixture.run("daily", &[&["--store-timeout", "2s"], &line[..]].concat());
                let mut tick = tick.env("RLOCK_URL", &url).start();
                while !tick.is_over() {
                    assert!(hung().parse::<u32>().unwrap() <= 1, "{url} {line:?}");
                    sleep(Duration::from_millis(100));
                }
                tick.done().code(69);
                until("no commit hangs", || hung() == "0");
            }
        }
    }
}
