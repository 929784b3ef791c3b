//! Faults in a cluster of three, while one run holds and 20 wait.

use std::time::Duration;

use kit::{
    Ensemble as _, EtcdCluster, Fixture, Running, TestStore as _, after, etcd_url, key, open, send, until, within,
};
use nix::sys::signal::Signal;
use rlock::store::OpRequest;

use crate::store::support::StoreExt as _;

const WAITERS: usize = 20;
/// Rides out 6 s without a leader.
const TTL: Duration = Duration::from_secs(15);

/// A cluster whose leader is the first member that its clients try.
struct Crowd {
    fixture: Fixture<EtcdCluster>,
    leader: usize,
    holder: Running,
    waiters: Vec<Running>,
}

impl Crowd {
    /// A waiter's command fails if the holder's is alive, or if another waiter's runs.
    fn new() -> Self {
        let fixture = Fixture::<EtcdCluster>::new();
        let leader = until("one leads", || fixture.store.leader());
        let mut ports = fixture.store.ports();
        ports.rotate_left(leader);
        let url = etcd_url(&ports);
        let ttl = TTL.as_secs().to_string();
        let start = |script| fixture.run("job", &["--url", &url, "-q", "--ttl", &ttl, "-c", script]).start();
        fixture.fifo("go");
        let holder = start("echo $RLOCK_TOKEN >>tokens; echo $$ >pid; read x <go");
        fixture.written("pid");
        // The keeper leaves a zombie until after the release, so `kill -0` would not do.
        let script = "! test -e /proc/$(cat pid)/cwd && mkdir in && echo $RLOCK_TOKEN >>tokens && rmdir in";
        let waiters = (0..WAITERS).map(|_| start(script)).collect();
        fixture.waiting("job", WAITERS);
        Self { fixture, leader, holder, waiters }
    }

    #[track_caller]
    fn holds_for(&mut self, time: Duration) {
        assert!(within(time, || self.holder.is_over()).is_none(), "the holder was disturbed");
    }

    fn ends(mut self, code: i32) {
        self.fixture.store.await_health();
        if code == 0 {
            // A deposed leader looks for expired leases twice a second.
            self.holds_for(Duration::from_secs(1));
            self.fixture.go();
        }
        self.holder.done().code(code);
        for waiter in self.waiters {
            waiter.done().code(0);
        }
        let tokens: Vec<u64> = self.fixture.lines("tokens").iter().map(|line| line.parse().unwrap()).collect();
        assert!(tokens.len() == 1 + WAITERS && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    }
}

/// It wakes when, by its own clock, every lease has expired.
#[test]
#[ignore = "needs etcd"]
fn a_frozen_leader_disturbs_nobody() {
    let mut crowd = Crowd::new();
    let pid = crowd.fixture.store.pid(crowd.leader).to_string();
    let mut ports = crowd.fixture.store.ports();
    let entry = crowd.fixture.inspect("job").facts.remove(1);
    kit::freeze_server(&pid);
    crowd.holds_for(TTL);
    ports.rotate_left(crowd.leader);
    let mut store = open(&etcd_url(&ports)).0;
    store.inspect(&key("job"), after(500)).unwrap_err();
    assert_ne!(store.status("job").facts[1], entry, "the holder has a lease that the old leader does not know");
    send(&pid, Signal::SIGCONT);
    crowd.ends(0);
}

#[test]
#[ignore = "long: three etcd servers, and a fault that outlasts a lease"]
fn long_a_killed_leader_disturbs_nobody() {
    let mut crowd = Crowd::new();
    crowd.fixture.store.kill(crowd.leader);
    crowd.holds_for(TTL);
    let url = crowd.fixture.store.members[(crowd.leader + 1) % 3].url();
    let output = crowd.fixture.rlock(["doctor", "--url", &url]).done().code(1).stdout;
    assert!(output.contains("2 of 3 answer") && output.contains("not in the URL"), "{output}");
    crowd.fixture.store.restart(crowd.leader);
    crowd.ends(0);
}

#[test]
#[ignore = "long: three etcd servers, and a fault that outlasts a lease"]
fn long_a_leader_that_is_cut_off_disturbs_nobody() {
    let mut crowd = Crowd::new();
    crowd.fixture.store.isolate(crowd.leader, true);
    crowd.holds_for(TTL);
    assert_eq!(crowd.fixture.store.members[crowd.leader].metric("etcd_server_has_leader"), Some(0));
    crowd.fixture.store.isolate(crowd.leader, false);
    crowd.ends(0);
}

#[test]
#[ignore = "long: three etcd servers, and a fault that outlasts a lease"]
fn long_a_restart_of_all_disturbs_nobody() {
    let mut crowd = Crowd::new();
    (0..3).for_each(|member| crowd.fixture.store.kill(member));
    (0..3).for_each(|member| crowd.fixture.store.restart(member));
    crowd.holds_for(TTL);
    crowd.ends(0);
}

#[test]
#[ignore = "long: three etcd servers, and a fault that outlasts a lease"]
fn long_without_a_majority_the_command_dies_within_its_lease() {
    let mut crowd = Crowd::new();
    let followers = [1, 2].map(|after| (crowd.leader + after) % 3);
    let pid = crowd.fixture.written("pid");
    for member in followers {
        crowd.fixture.store.kill(member);
    }
    within(TTL, || !kit::is_alive(&pid)).unwrap();
    for member in followers {
        crowd.fixture.store.restart(member);
    }
    crowd.ends(79);
}

#[test]
#[ignore = "needs etcd"]
fn a_leader_that_is_cut_off_renews_nothing() {
    let mut cluster = EtcdCluster::start();
    let leader = until("one leads", || cluster.leader());
    let mut store = open(&cluster.members[leader].url()).0;
    store.acquire("job", 1);
    cluster.isolate(leader, true);
    store
        .apply(OpRequest::new(&key("job"), &rlock::claim::Op::Renew(kit::renew_request(1))), after(500))
        .result
        .unwrap_err();
}
