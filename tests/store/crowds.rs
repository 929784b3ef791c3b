//! More waiters on one host than a server admits by default.

#![expect(clippy::print_stdout, reason = "the figures are of interest")]

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use kit::{ConsulPrefix, Etcd, Fixture, Running, TestStore, ZkServer, ZooKeeper};
use rlock::clock::BootInstant;
use serde_json::json;

/// A small machine takes only one crowd of 500 at a time.
static CROWD: Mutex<()> = Mutex::new(());

/// Starts a holder and then `count` waiters, and lets it hold for two of its leases. Checks that it lives and that
/// waiters fail only if the server turns some away with `refusal`. Returns how many were served.
fn served<P: TestStore>(fixture: &Fixture<P>, count: usize, ttl: u64, refusal: &str) -> usize {
    let _alone = (count >= 500).then(|| CROWD.lock());
    fixture.fifo("go");
    let holder = fixture.run("job", &[&format!("--ttl={ttl}"), "-c", "echo > up; read x < go"]).start();
    fixture.written("up");
    let section = "mkdir inside && rmdir inside";
    let waiters: Vec<_> = (0..count).map(|_| fixture.run("job", &["-q", "-c", section]).start()).collect();
    // Time has to pass: nothing is to happen to the holder.
    thread::sleep(Duration::from_secs(2 * ttl));
    assert!(kit::is_alive(&holder.pid().to_string()), "{:?}", holder.done());
    fixture.go();
    holder.done().code(0);
    let (served, failed): (Vec<_>, Vec<_>) =
        waiters.into_iter().map(Running::done).partition(|done| done.status.success());
    assert!(failed.iter().all(|done| done.status.code() == Some(69) && !refusal.is_empty()), "{failed:?}");
    // On a busy machine, the last try of some ends in a timeout instead.
    assert!(failed.is_empty() || failed.iter().any(|done| done.stderr.contains(refusal)), "{failed:?}");
    println!("{} of {count} waiters were served", served.len());
    served.len()
}

/// Prints and returns the requests for each hand-over in a queue of `count`.
fn requests_per_hand_over<P: TestStore>(fixture: &Fixture<P>, count: usize, requests: impl Fn() -> u64) -> u64 {
    let holder = fixture.holder_until_go(&[]);
    let waiters: Vec<_> = (0..count).map(|_| fixture.run("job", &["-q", "true"]).start()).collect();
    fixture.waiting("job", count);
    let before = requests();
    let began = BootInstant::now();
    fixture.go();
    for run in waiters.into_iter().chain([holder]) {
        run.done().code(0);
    }
    let each = (requests() - before) / count as u64;
    println!("{count} waiters: {each} requests for each hand-over, {:?} in all", BootInstant::now().since(began));
    each
}

fn assert_flat<P: TestStore>(fixture: &Fixture<P>, requests: impl Fn() -> u64) {
    let _alone = CROWD.lock();
    let [few, many] = [20, 500].map(|count| requests_per_hand_over(fixture, count, &requests));
    assert!(many <= 2 * few, "{many} against {few}");
}

mod etcd {
    use super::*;

    #[test]
    #[ignore = "long: 500 waiters"]
    fn long_500_waiters_are_served_and_the_holder_lives() {
        assert_eq!(served(&Fixture::<Etcd>::new(), 500, 30, ""), 500);
    }

    #[test]
    #[ignore = "long: 500 waiters"]
    fn long_a_hand_over_takes_as_many_requests_with_500_waiters() {
        let fixture = Fixture::<Etcd>::new();
        assert_flat(&fixture, || kit::until("the count", || fixture.store.metric("grpc_server_started_total")));
    }
}

mod zk {
    use super::*;

    fn limited(connections: usize) -> Fixture<ZooKeeper> {
        Fixture::at(ZooKeeper::on(|dir| ZkServer::as_ensemble(dir, &format!("maxClientCnxns={connections}"))))
    }

    #[test]
    #[ignore = "needs ZooKeeper"]
    fn waiters_beyond_the_limit_of_connections_leave_the_holder_its_lease() {
        assert!(served(&limited(5), 80, 6, "maxClientCnxns") >= 3);
    }

    #[test]
    #[ignore = "long: 500 waiters"]
    fn long_of_500_waiters_those_admitted_are_served_and_the_holder_lives() {
        assert!(served(&limited(60), 500, 30, "maxClientCnxns") >= 55);
    }

    #[test]
    #[ignore = "long: 500 waiters"]
    fn long_a_hand_over_takes_as_many_requests_with_500_waiters() {
        let fixture = limited(0);
        assert_flat(&fixture, || fixture.store.received());
    }
}

mod consul {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use kit::{Fate, Proxy, consul_url};

    use super::*;

    #[test]
    #[ignore = "needs Consul"]
    fn waiters_beyond_the_rate_limit_leave_the_holder_its_lease() {
        let place = ConsulPrefix::with(&json!({"limits": {"rpc_rate": 10, "rpc_max_burst": 20}}));
        assert!(served(&Fixture::at(place), 12, 6, "rpc_rate") >= 6);
    }

    #[test]
    #[ignore = "long: 500 waiters"]
    fn long_of_500_waiters_those_admitted_are_served_and_the_holder_lives() {
        let place = ConsulPrefix::with(&json!({"limits": {"http_max_conns_per_client": 200}}));
        // Consul 1.7 hangs up instead of answering 429.
        let is_newer = std::env::var("RLOCK_CONSUL").is_ok_and(|version| version != "1.7");
        let refusal = if is_newer { "http_max_conns_per_client" } else { "broke the connection" };
        assert!(served(&Fixture::at(place), 500, 30, refusal) >= 90);
    }

    /// The server behind a proxy that counts requests.
    struct Counted(ConsulPrefix, Proxy, Arc<AtomicU64>);

    impl TestStore for Counted {
        fn start() -> Self {
            let place = ConsulPrefix::alone();
            let requests = Arc::new(AtomicU64::new(0));
            let count = Arc::clone(&requests);
            let proxy = Proxy::on_requests(place.agent.port, move |_, _| {
                count.fetch_add(1, Ordering::Relaxed);
                Fate::Pass
            });
            Self(place, proxy, requests)
        }

        fn url(&self) -> String {
            consul_url(&[self.1.port()], &self.0.prefix)
        }

        fn await_contenders(&self, key: &str, count: usize) {
            self.0.await_contenders(key, count);
        }
    }

    #[test]
    #[ignore = "long: 500 waiters"]
    fn long_a_hand_over_takes_as_many_requests_with_500_waiters() {
        let fixture = Fixture::<Counted>::new();
        assert_flat(&fixture, || fixture.store.2.load(Ordering::Relaxed));
    }
}
