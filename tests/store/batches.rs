//! `renew` and `release` of many claims take few round trips, and give the same results as for each claim alone.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kit::{
    Calls as _, Clocks, Distance, Done, Fate, Fixture, Proxy, TestStore, Way, acquire_request, ample, id, key, open,
    renew_request,
};
use rlock::claim::{AcquireRequest, ClaimId, Op, OpResult, RenewRequest, RenewResult};
use rlock::clock::BootInstant;
use rlock::job::{LogEvent, MOST_ENTRIES};
use rlock::key::Key;
use rlock::store::StoreErrorKind::Indeterminate;
use rlock::store::{Backend, OpRequest, StoreResult};

use crate::store::support::StoreExt as _;

const KEYS: [&str; 4] = ["job-a", "job-b", "job-c", "job-d"];
/// A lease that outlasts a test.
const LONG_MS: u64 = 50_000;

/// The tests of a store with batches. `$most` has the round trips of `renew` and of `release`, to all servers.
macro_rules! on_store {
    ($name:ident, $place:ty, $reason:literal, $most:expr $(, $test:ident)*) => {
        mod $name {
            #[test]
            #[ignore = $reason]
            fn the_claims_of_64_keys_take_few_round_trips() {
                super::the_claims_of_64_keys_take_few_round_trips(&kit::Fixture::<$place>::new(), $most);
            }

            on_store!(@each $place, $reason, each_claim_has_its_own_result, each_renewal_has_its_own_result $(, $test)*);
        }
    };
    (@each $place:ty, $reason:literal $(, $test:ident)*) => {$(
        #[test]
        #[ignore = $reason]
        fn $test() {
            super::$test(&kit::Fixture::<$place>::new());
        }
    )*};
}

macro_rules! over_http {
    ($name:ident, $place:ty, $reason:literal, $most:expr) => {
        on_store!(
            $name,
            $place,
            $reason,
            $most,
            a_connection_may_break_after_any_request,
            all_ends_are_logged_before_the_first_release,
            a_silent_server_costs_a_batch_one_try,
            a_server_may_close_each_connection,
            the_permits_of_one_key_may_share_a_batch
        );
    };
}

on_store!(cluster, kit::Cluster, "slow: takes 10 s", [30, 36]);
on_store!(quorum, kit::Quorum<3>, "needs Redis", [10, 12]);
on_store!(postgres, kit::PgServer, "needs PostgreSQL", [8, 12], a_connection_may_break_after_any_request);
on_store!(pooled, kit::Postgres<true>, "needs PostgreSQL and PgBouncer", [8, 12]);
over_http!(etcd, kit::Etcd, "needs etcd", [12, 22]);
over_http!(consul, kit::ConsulPrefix, "needs Consul", [14, 18]);

fn acquire<P: TestStore>(fixture: &Fixture<P>, keys: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let keys = keys.into_iter().map(|key| format!("--key={}", key.as_ref()));
    fixture.rlock(["acquire".into(), "--ttl=50s".into()].into_iter().chain(keys)).done().code(0).stdout.trim().into()
}

fn fields(done: &Done, name: &str) -> Vec<String> {
    done.json().iter().map(|line| line[name].as_str().unwrap().into()).collect()
}

/// The number of logged ends of runs on each of `keys`. None may be lost.
fn logged_ends(store: &mut dyn Backend, keys: &[impl AsRef<str>]) -> Vec<usize> {
    let keys: Vec<_> = keys.iter().map(|name| key(name.as_ref())).collect();
    let logs = store.history(&keys, MOST_ENTRIES, ample()).unwrap();
    assert!(logs.iter().flat_map(|log| &log.entries).all(|entry| entry.event != LogEvent::Lost));
    logs.iter().map(|log| log.entries.iter().filter(|entry| entry.event == LogEvent::Finished).count()).collect()
}

fn the_claims_of_64_keys_take_few_round_trips<P: TestStore>(fixture: &Fixture<P>, most: [u64; 2]) {
    let all = [0..48, 48..96].map(|jobs| acquire(fixture, jobs.map(|job| format!("job-{job}")))).join(",");
    // One claim in 32 also tidies the store.
    let is_plain = |claim: &&str| !ClaimId::parse(&claim[..32]).unwrap().bits().is_multiple_of(32);
    let claims = all.split(',').filter(is_plain).take(64).collect::<Vec<_>>().join(",");
    let (distance, clocks) = (Distance::to(&fixture.url()), Clocks::new());
    let mut keys = Vec::new();
    for ((subcommand, outcome), most) in [("renew", "renewed"), ("release", "released")].into_iter().zip(most) {
        let rlock = fixture.rlock([subcommand, "--json", &claims]);
        let done = clocks.slow(rlock).env("RLOCK_URL", distance.url()).done().code(0);
        let round_trips = distance.take_usage().round_trips;
        println!("{subcommand} takes {round_trips} round trips");
        assert_eq!(fields(&done, "outcome"), [outcome; 64]);
        assert!(round_trips <= most, "{subcommand} takes {round_trips} round trips");
        keys = fields(&done, "key");
    }
    let held = fixture.keys();
    assert!(held.len() == 32 && keys.iter().all(|key| !held.contains(key)), "{held:?}");
    assert_eq!(logged_ends(&mut *open(&fixture.url()).0, &keys), [1; 64]);
}

fn each_claim_has_its_own_result<P: TestStore>(fixture: &Fixture<P>) {
    let claims = acquire(fixture, KEYS);
    fixture.rlock(["force-release", "--yes", "job-b"]).done().code(0);
    let rival = acquire(fixture, ["job-b"]);

    let renewed = fixture.rlock(["renew", "--json", "--ttl=59s", &claims]).done().code(79);
    assert_eq!(fields(&renewed, "key"), KEYS);
    assert_eq!(fields(&renewed, "outcome"), ["renewed", "lost", "renewed", "renewed"]);
    assert!(renewed.json()[3]["left_ms"].as_u64() > Some(LONG_MS));
    let released = fixture.rlock(["release", "--json", &claims]).done().code(79);
    assert_eq!(fields(&released, "key"), ["job-d", "job-c", "job-b", "job-a"]);
    assert_eq!(fields(&released, "outcome"), ["released", "released", "lost", "released"]);
    assert_eq!(fixture.keys(), ["job-b"]);
    assert_eq!(fields(&fixture.rlock(["release", "--json", &claims]).done().code(0), "outcome"), ["not_held"; 4]);
    fixture.rlock(["release", &rival]).done().code(0);
}

/// Acquires [`KEYS`] with the claims from 1 on, and returns a new client of `url` that has read them.
fn client_of_held_keys<P: TestStore>(fixture: &Fixture<P>, url: &str) -> Box<dyn Backend> {
    let mut holder = open(&fixture.url()).0;
    for (claim, name) in (1..).zip(KEYS) {
        let request = AcquireRequest { ttl_ms: LONG_MS, ..acquire_request(claim, false) };
        holder.send_acquire(&key(name), &request, ample()).unwrap();
    }
    let mut client = open(url).0;
    client.statuses(&KEYS.map(key), ample()).unwrap();
    client
}

/// Renews the claims of [`client_of_held_keys`] in one batch.
fn renew_all(store: &mut dyn Backend, deadline: BootInstant) -> Vec<Option<StoreResult<OpResult>>> {
    let renewal = |claim| Op::Renew(RenewRequest { process: false, token: None, ..renew_request(claim) });
    let ops: Vec<(Key, Op)> = (1..).zip(KEYS).map(|(claim, name)| (key(name), renewal(claim))).collect();
    let batch: Vec<_> = ops.iter().map(|(key, op)| OpRequest::new(key, op)).collect();
    let outcomes = store.batches().unwrap().apply_all(&batch, deadline).unwrap();
    outcomes.into_iter().map(|outcome| Some(outcome?.result)).collect()
}

fn are_renewed(results: &[Option<StoreResult<OpResult>>]) -> Vec<bool> {
    results.iter().map(|result| matches!(result, Some(Ok(OpResult::Renew(RenewResult::Renewed { .. }))))).collect()
}

fn each_renewal_has_its_own_result<P: TestStore>(fixture: &Fixture<P>) {
    let mut client = client_of_held_keys(fixture, &fixture.url());
    let mut other = open(&fixture.url()).0;
    other.release("job-b", 2);
    other.apply(OpRequest::new(&key("job-c"), &Op::Revoke { id: id(3), ttl_ms: LONG_MS }), ample()).result.unwrap();

    let results = renew_all(&mut *client, ample());
    assert_eq!(are_renewed(&results), [true, false, false, true]);
    assert_eq!(results[2], Some(Ok(OpResult::Renew(RenewResult::Revoked))));
    assert!(!fixture.is_held("job-b"));
}

/// Starts a proxy before the store's only server, and returns it with the URL through it.
fn proxied<P: TestStore>(fixture: &Fixture<P>, start: impl FnOnce(u16) -> Proxy) -> (Proxy, String) {
    let url = fixture.url();
    let port = url.split("127.0.0.1:").nth(1).unwrap().split(|c: char| !c.is_ascii_digit()).next().unwrap();
    let proxy = start(port.parse().unwrap());
    let url = url.replacen(&format!(":{port}"), &format!(":{}", proxy.port()), 1);
    (proxy, url)
}

fn a_connection_may_break_after_any_request<P: TestStore>(fixture: &Fixture<P>) {
    let left = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&left);
    let fate =
        move |_, _: &[u8]| if counted.fetch_sub(1, Ordering::SeqCst) == 1 { Fate::PassAndClose } else { Fate::Pass };
    let (_proxy, url) = proxied(fixture, |port| Proxy::on_requests(port, fate));
    for request in 1..=12 {
        let claims = acquire(fixture, KEYS);
        for (args, outcome) in [(&["renew", "--ttl=59s"][..], "renewed"), (&["release"], "released")] {
            left.store(request, Ordering::SeqCst);
            let done = fixture.rlock([args, &["--json", &claims]].concat()).env("RLOCK_URL", &url).done().code(0);
            assert_eq!(fields(&done, "outcome"), [outcome; 4], "{request}");
        }
        assert_eq!(fixture.keys(), [""; 0]);
        assert_eq!(logged_ends(&mut *open(&fixture.url()).0, &KEYS), [request; 4]);
    }
}

fn all_ends_are_logged_before_the_first_release<P: TestStore>(fixture: &Fixture<P>) {
    let claims = acquire(fixture, KEYS);
    let seen = Arc::new(Mutex::new(None));
    let (first, store) = (Arc::clone(&seen), fixture.url());
    let fate = move |_, chunk: &[u8]| {
        if String::from_utf8_lossy(chunk).contains("delete") {
            first.lock().unwrap().get_or_insert_with(|| logged_ends(&mut *open(&store).0, &KEYS));
        }
        Fate::Pass
    };
    let (_proxy, url) = proxied(fixture, |port| Proxy::on_requests(port, fate));
    Clocks::new().slow(fixture.rlock(["release", &claims])).env("RLOCK_URL", url).done().code(0);
    assert_eq!(*seen.lock().unwrap(), Some(vec![1; 4]));
}

fn a_silent_server_costs_a_batch_one_try<P: TestStore>(fixture: &Fixture<P>) {
    let (proxy, url) = proxied(fixture, Proxy::before);
    let mut client = client_of_held_keys(fixture, &url);
    proxy.set(Way::Lost, Way::Lost);
    // The second batch finds no open connection.
    for connections in [1, 2] {
        let results = renew_all(&mut *client, BootInstant::now() + Duration::from_millis(500));
        assert!(results.iter().all(|result| matches!(result, Some(Err(error)) if error.kind == Indeterminate)));
        kit::until("the proxy has seen the connections", || proxy.made() >= connections);
        assert_eq!(proxy.made(), connections);
        client = open(&url).0;
    }
}

fn a_server_may_close_each_connection<P: TestStore>(fixture: &Fixture<P>) {
    let closing = &[(" 200 OK\r\n", " 200 OK\r\nConnection: close\r\n")];
    let (_proxy, url) = proxied(fixture, |port| Proxy::rewriting(port, closing));
    let claims = acquire(fixture, KEYS);
    for subcommand in ["renew", "release"] {
        fixture.rlock([subcommand, &claims]).env("RLOCK_URL", &url).done().is(0, "");
    }
    assert_eq!(fixture.keys(), [""; 0]);
}

/// Their writes conflict with each other.
fn the_permits_of_one_key_may_share_a_batch<P: TestStore>(fixture: &Fixture<P>) {
    let permit = || fixture.rlock(["acquire", "--ttl=50s", "--permits=4", "-kjob"]).done().code(0).stdout;
    let claims = [(); 4].map(|()| permit().trim().to_owned()).join(",");
    let renewed = fixture.rlock(["renew", "--json", "--ttl=59s", &claims]).done().code(0);
    assert_eq!(fields(&renewed, "outcome"), ["renewed"; 4]);
    assert!(fixture.inspect("job").holders.iter().map(|held| held.ttl_ms).eq([59_000; 4]));
    assert_eq!(fields(&fixture.rlock(["release", "--json", &claims]).done().code(0), "outcome"), ["released"; 4]);
    assert!(fixture.inspect("job").is_free());
    assert_eq!(logged_ends(&mut *open(&fixture.url()).0, &["job"]), [4]);
}

#[test]
#[ignore = "needs etcd"]
fn a_batch_on_etcd_renews_its_login_once_and_needs_no_log() {
    let fixture = Fixture::at(kit::Etcd::with(|_| vec!["--bcrypt-cost=4".into()]));
    let logins = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&logins);
    let fate = move |_, chunk: &[u8]| {
        counted.fetch_add(String::from_utf8_lossy(chunk).matches("auth/authenticate").count(), Ordering::SeqCst);
        Fate::Pass
    };
    let (_proxy, url) = proxied(&fixture, |port| Proxy::on_requests(port, fate));
    let url = url.replace("//", "//app:hunter2@");
    let claims = acquire(&fixture, ["job/a", "job/b", "job/c"]);
    let mut client = client_of_held_keys(&fixture, &url);
    super::etcd::access::enable_logins(&fixture.store);

    logins.store(0, Ordering::SeqCst);
    assert_eq!(are_renewed(&renew_all(&mut *client, ample())), [true; 4]);
    assert_eq!(logins.load(Ordering::SeqCst), 1);
    let released = fixture.rlock(["release", "--json", &claims]).env("RLOCK_URL", &url).done().code(0);
    assert_eq!(fields(&released, "outcome"), ["released"; 3]);
    assert!(client.status("job/a").is_free());
}

#[test]
#[ignore = "needs Redis"]
fn a_batch_leaves_out_a_key_that_has_moved_to_another_master() {
    let fixture = Fixture::<kit::Cluster>::new();
    let mut client = client_of_held_keys(&fixture, &fixture.url());
    let from = fixture.store.shard_of("job-b");
    fixture.store.migrate("job-b", from, (from + 1) % 3).finish();
    let results = renew_all(&mut *client, ample());
    assert_eq!(are_renewed(&results), [true, false, true, true]);
    assert_eq!(results[1], None);
}

#[test]
#[ignore = "needs Redis"]
fn a_batch_restores_the_copies_that_a_server_of_a_quorum_lacks() {
    let fixture = Fixture::<kit::Quorum<3>>::new();
    let claims = acquire(&fixture, KEYS);
    let server = &fixture.store.servers()[0];
    let copies = || server.query::<usize>(&[&["EXISTS"], &KEYS[..]].concat());
    server.query::<()>(&["FLUSHALL"]);
    let clocks = Clocks::new();
    for (subcommand, count) in [("renew", 4), ("release", 0)] {
        server.query::<()>(&["SCRIPT", "FLUSH"]);
        clocks.slow(fixture.rlock([subcommand, &claims])).done().code(0);
        assert_eq!(copies(), count);
    }
}
