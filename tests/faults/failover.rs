use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kit::{Cluster, EXITS_ON_TERM, Fixture, Running, SERVICE, Sentinel, Server, TestStore, is_alive, until};
use nix::sys::signal::Signal;

/// What happens to the master of `job`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Planned,
    Killed,
    /// Silent for everybody.
    Frozen,
    /// Cut off from its peers, while it still serves its clients.
    Partitioned,
}

/// A deployment whose server 0 is the master of `job`.
trait Replicated: TestStore + Sized {
    const REPLICAS: [usize; 2];

    fn fixture() -> Fixture<Self>;
    fn nodes(&mut self) -> &mut [Server];
    fn hand_over(&self);
    fn isolate(&self);
    /// Sets how long a node may be silent before it counts as failed, and returns the former setting.
    fn set_failure_timeout(&self, ms: &str) -> String;
    /// Lets only one node stand for election, so that the vote cannot split.
    fn allow_one_candidate(&self);

    /// Injects the fault, and returns the new master.
    fn inject(&mut self, fault: Fault) -> &Server {
        match fault {
            Fault::Planned => self.hand_over(),
            Fault::Killed => self.nodes()[0].stop(),
            Fault::Frozen => self.nodes()[0].freeze(),
            Fault::Partitioned => self.isolate(),
        }
        let nodes = &*self.nodes();
        until("a replica is promoted", || Self::REPLICAS.iter().map(|at| &nodes[*at]).find(|node| node.is_master()))
    }
}

impl Replicated for Sentinel {
    const REPLICAS: [usize; 2] = [1, 2];

    fn fixture() -> Fixture<Self> {
        Fixture::at(Self::with_failover())
    }

    fn nodes(&mut self) -> &mut [Server] {
        self.servers_mut()
    }

    fn set_failure_timeout(&self, ms: &str) -> String {
        const SETTING: &str = "down-after-milliseconds";
        let mut settings: HashMap<String, String> = self.sentinels()[0].query(&["SENTINEL", "MASTER", SERVICE]);
        for sentinel in self.sentinels() {
            sentinel.query::<()>(&["SENTINEL", "SET", SERVICE, SETTING, ms]);
        }
        settings.remove(SETTING).unwrap()
    }

    fn allow_one_candidate(&self) {
        // A sentinel whose quorum is out of reach still votes, but starts no failover.
        for voter in &self.sentinels()[..2] {
            voter.query::<()>(&["SENTINEL", "SET", SERVICE, "quorum", "4"]);
        }
    }

    fn hand_over(&self) {
        self.fail_over();
    }

    fn isolate(&self) {
        self.partition();
    }
}

impl Replicated for Cluster {
    const REPLICAS: [usize; 2] = [3, 6];

    fn fixture() -> Fixture<Self> {
        Fixture::at(Self::with_failover())
    }

    fn nodes(&mut self) -> &mut [Server] {
        self.servers_mut()
    }

    fn set_failure_timeout(&self, ms: &str) -> String {
        const SETTING: &str = "cluster-node-timeout";
        let mut settings: HashMap<String, String> = self.servers()[0].query(&["CONFIG", "GET", SETTING]);
        for node in self.servers() {
            node.query::<()>(&["CONFIG", "SET", SETTING, ms]);
        }
        settings.remove(SETTING).unwrap()
    }

    fn allow_one_candidate(&self) {
        self.servers()[Self::REPLICAS[1]].query::<()>(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"]);
    }

    fn hand_over(&self) {
        let successor = &self.servers()[3];
        // The masters ignore a candidate whose role or epoch has not got around yet.
        let id = successor.query::<String>(&["CLUSTER", "MYID"]);
        let info = ["CLUSTER", "INFO"];
        let epoch = |node: &Server| {
            node.query::<String>(&info).lines().find(|line| line.contains("current_epoch")).map(str::to_owned)
        };
        let knows = |node: &Server| {
            node.query::<String>(&["CLUSTER", "NODES"])
                .lines()
                .any(|line| line.starts_with(&id) && line.contains(" slave "))
        };
        until("the cluster has settled", || {
            self.servers()[..3].iter().all(|node| knows(node) && epoch(node) == epoch(successor))
        });
        // Redis gives up after 5 s and does not retry. The rest of the wait lets the paused clients renew.
        until("the replica takes over", || {
            successor.query::<()>(&["CLUSTER", "FAILOVER"]);
            kit::within(std::time::Duration::from_secs(12), || successor.is_master())
        });
    }

    fn isolate(&self) {
        self.partition();
    }
}

const WAITERS: usize = 20;
/// Records an overlap, which the kernel detects, and then its first argument and its token; then runs its second.
const DETECTS_OVERLAP: &str =
    r#"exec 9>>judge; flock -n 9 || echo $1 >> overlaps; echo $1 $RLOCK_TOKEN >> served; eval "$2""#;

/// Starts a holder that runs until [`Fixture::go`], and the waiters behind it.
fn crowd<P: TestStore>(fixture: &Fixture<P>, options: &[&str]) -> Vec<Running> {
    fixture.fifo("go");
    let start = |at: usize| {
        let command =
            ["-q", "--", "sh", "-c", DETECTS_OVERLAP, "sh", &at.to_string(), if at == 0 { "read x < go" } else { "" }];
        let run = fixture.waiter("job", at, &[options, &command].concat());
        fixture.written("served");
        run
    };
    (0..=WAITERS).map(start).collect()
}

/// Ends the holder's command; all must succeed, one at a time, in order and with growing tokens.
fn is_served_in_order<P: TestStore>(fixture: &Fixture<P>, mut runs: Vec<Running>) {
    assert!(!runs[0].is_over(), "{:?}", runs.remove(0).done());
    assert_eq!(fixture.lines("served").len(), 1);
    fixture.go();
    let served: Vec<_> = (0..runs.len()).collect();
    for run in runs {
        run.done().code(0);
    }
    let pair = |line: &String| {
        line.split_once(' ').map(|(at, token)| (at.parse::<usize>().unwrap(), token.parse::<u64>().unwrap()))
    };
    let (order, tokens): (Vec<_>, Vec<_>) = fixture.lines("served").iter().filter_map(pair).unzip();
    assert_eq!((order, fixture.lines("overlaps")), (served, vec![]));
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

/// Waits until the holder of `job` has renewed its lease on this server.
fn renews_on(master: &Server) {
    let value = || redis::cmd("GET").arg("job").query::<String>(&mut master.connect()).ok();
    let inherited = until("the new master has the lease", value);
    until("the lease is renewed there", || value().is_some_and(|now| now != inherited));
}

fn a_replicated_lock_survives<P: Replicated>(fault: Fault, replicas: &str) {
    let mut fixture = P::fixture();
    // A stall while the waiters start must not cause a failover of its own.
    let usual_timeout = fixture.store.set_failure_timeout("15000");
    // A place in the queue expires after 10 s, and a failover with a split vote can take longer.
    fixture.store.allow_one_candidate();
    let runs = crowd(&fixture, &["--ttl", "24s", "--kill-after", "1s", "--wait-replicas", replicas]);
    fixture.store.nodes()[0].await_replicas(2);
    fixture.store.set_failure_timeout(&usual_timeout);
    renews_on(fixture.store.inject(fault));
    is_served_in_order(&fixture, runs);
}

/// The price of asynchronous replication, as docs/stores/redis-failover.md describes it.
fn an_unreplicated_lock_is_granted_twice<P: Replicated>() {
    let mut fixture = P::fixture();
    fixture.store.nodes()[0].cut_replicas();
    let refused = fixture.run("b", &["--wait-replicas=1", "--store-timeout=3", "touch", "ran"]).done().code(69);
    assert!(refused.stderr.contains("0 of the 1 replicas"), "{refused:?}");
    let first =
        fixture.holder("job", &["--ttl", "10m", "--", "sh", "-c", DETECTS_OVERLAP, "sh", "first", EXITS_ON_TERM]);
    let pid = fixture.written("pid");
    let token = fixture.held("job").token;
    // Or it might reach the new master first, and restore its claim.
    first.signal(Signal::SIGSTOP);
    fixture.store.inject(Fault::Killed);
    fixture
        .run("job", &["--", "sh", "-c", DETECTS_OVERLAP, "sh", "second", "echo $RLOCK_TOKEN > token"])
        .done()
        .code(0);
    assert!(is_alive(&pid) && fixture.lines("overlaps") == ["second"] && !fixture.path("ran").exists());
    assert!(fixture.written("token").parse::<u64>().unwrap() > token);
    first.signal(Signal::SIGCONT);
    first.done().code(79);
}

/// Four clients take turns every 50 ms through a failover. Returns how many commands overlapped another.
#[expect(clippy::print_stdout, reason = "the long form reports its figures")]
fn overlaps_in_heavy_traffic<P: Replicated>(fault: Fault, replicas: &str, grace: &str) -> usize {
    let mut fixture = P::fixture();
    let is_over = AtomicBool::new(false);
    let args =
        ["-q", "--ttl", "6s", "--wait-replicas", replicas, "--", "sh", "-c", DETECTS_OVERLAP, "sh", "x", "sleep 0.05"];
    let starter = fixture.starter();
    let end = rlock::clock::BootInstant::now() + kit::PATIENCE;
    let client = || {
        let mut failures = Vec::new();
        while !is_over.load(Ordering::Relaxed) && !end.left().is_zero() {
            let done = starter.run("job", &args).env("RLOCK_RECOVERY_GRACE", grace).done();
            failures.extend(done.status.code().filter(|code| *code != 0));
        }
        failures
    };
    let failed: Vec<_> = thread::scope(|scope| {
        let clients = [(); 4].map(|()| scope.spawn(client));
        until("the key has passed a few times", || fixture.lines("served").len() > 10);
        fixture.store.inject(fault);
        let before = fixture.lines("served").len();
        until("it passes again", || fixture.lines("served").len() > before + 100);
        is_over.store(true, Ordering::Relaxed);
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    let name = std::any::type_name::<P>();
    let runs = fixture.lines("served").len();
    let overlaps = fixture.lines("overlaps").len();
    let options = format!("--wait-replicas {replicas} --recovery-grace {grace}");
    println!("{name}, {fault:?}, {options}: {runs} runs, {overlaps} overlaps, failures {failed:?}");
    overlaps
}

/// Runs both at once: each spends most of its time waiting.
fn both(sentinel: impl FnOnce() + Send, cluster: impl FnOnce()) {
    thread::scope(|scope| {
        scope.spawn(sentinel);
        cluster();
    });
}

fn survives(fault: Fault, replicas: &str) {
    both(
        || a_replicated_lock_survives::<Sentinel>(fault, replicas),
        || a_replicated_lock_survives::<Cluster>(fault, replicas),
    );
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_planned_failover_keeps_the_holder_and_the_queue() {
    survives(Fault::Planned, "1");
}

#[test]
#[ignore = "needs Redis"]
fn a_killed_master_leaves_the_holder_and_the_queue() {
    survives(Fault::Killed, "1");
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_partitioned_master_is_abandoned_with_the_queue_intact() {
    survives(Fault::Partitioned, "1");
}

#[test]
#[ignore = "slow: takes 10 s"]
fn without_wait_replicas_a_failover_can_grant_a_lock_twice() {
    both(an_unreplicated_lock_is_granted_twice::<Sentinel>, an_unreplicated_lock_is_granted_twice::<Cluster>);
}

#[test]
#[ignore = "long: takes minutes"]
fn long_a_replicated_lock_survives_every_failover() {
    for fault in [Fault::Planned, Fault::Killed, Fault::Frozen, Fault::Partitioned] {
        survives(fault, "0");
        survives(fault, "1");
    }
}

#[test]
#[ignore = "long: takes minutes"]
fn long_a_key_that_passes_during_a_failover_overlaps_only_where_the_manual_says_so() {
    for fault in [Fault::Planned, Fault::Killed, Fault::Partitioned] {
        for (replicas, grace) in [("0", "0"), ("1", "0"), ("0", "3s")] {
            let mut sentinel = 0;
            let mut cluster = 0;
            both(
                || sentinel = overlaps_in_heavy_traffic::<Sentinel>(fault, replicas, grace),
                || cluster = overlaps_in_heavy_traffic::<Cluster>(fault, replicas, grace),
            );
            assert!(sentinel + cluster == 0 || grace == "0");
            assert!(sentinel == 0 || replicas == "0" || fault == Fault::Planned);
            assert!(cluster == 0 || replicas == "0" && fault != Fault::Planned);
        }
    }
}

#[test]
#[ignore = "slow: takes 7 s"]
fn resharding_keeps_the_holder_and_the_queue() {
    let fixture = Fixture::<Cluster>::new();
    let runs = crowd(&fixture, &["--ttl", "9s"]);
    for (from, to) in [(0, 1), (1, 2)] {
        fixture.store.migrate("job", from, to).finish();
        renews_on(&fixture.store.servers()[to]);
    }
    // The last migration stays open, so the key passes by ASK.
    let migration = fixture.store.migrate("job", 2, 0);
    migration.remaining().iter().for_each(|name| migration.carry(name));
    is_served_in_order(&fixture, runs);
}

#[test]
#[ignore = "needs Redis"]
fn keys_on_three_masters_are_taken_in_order_and_any_can_be_force_released() {
    let fixture = Fixture::<Cluster>::new();
    let blocker = fixture.holder("b", &["--", "sleep", "60"]);
    let run = fixture.waiter("b", 1, &["-k", "c", "-k", "a", "-q", "--ttl", "10m", "--", "sh", "-c", EXITS_ON_TERM]);
    assert!(fixture.is_held("a") && fixture.inspect("c").is_unknown());
    blocker.signal(Signal::SIGTERM);
    fixture.written("pid");
    assert_eq!(fixture.rlock(["list", "--json"]).done().json().len(), 3);
    fixture.rlock(["force-release", "b", "--yes", "-w", "10s"]).done().code(0);
    run.done().assert_own_message(79, &["`b`"]);
    assert_eq!(fixture.keys(), [""; 0]);
    fixture.run("a{}b", &["--", "true"]).done().assert_message(64, &["hash tag", "`{tag}`"]);
}

/// With renewals, a wake-up connection, and the connections to the sentinels.
fn fits_in_16_descriptors<P: Replicated>() {
    let mut fixture = Fixture::<P>::new();
    fixture.through("sh", &["-c", r#"ulimit -n 16; exec "$R" run -k job --ttl 6s -- sleep 5"#]).done().is(0, "");
    assert!(fixture.store.nodes()[0].calls("hello") > 0);
}

#[test]
#[ignore = "needs Redis"]
fn a_run_fits_in_16_descriptors() {
    both(fits_in_16_descriptors::<Sentinel>, fits_in_16_descriptors::<Cluster>);
}

fn the_advised_command_removes<P: TestStore>(fixture: &Fixture<P>, master: &Server) {
    master.query::<()>(&["RPUSH", "a", "x"]);
    let advice = fixture.rlock(["force-release", "a", "--yes", "--now"]).done().stderr;
    let command = &advice[advice.find("redis-cli -u").expect(&advice)..advice.rfind(')').expect(&advice)];
    fixture.through("sh", &["-c", command]).done().is(0, "1\n");
}

#[test]
#[ignore = "needs Redis"]
fn the_advised_command_finds_the_master_of_a_foreign_key() {
    let sentinel = Fixture::<Sentinel>::new();
    let cluster = Fixture::<Cluster>::new();
    the_advised_command_removes(&sentinel, &sentinel.store.servers()[0]);
    the_advised_command_removes(&cluster, &cluster.store.servers()[2]);
}
