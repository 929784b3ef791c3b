use kit::{
    Calls as _, Certificates, SERVICE, Sentinel, Server, TestStore as _, after, hosts, key, open, renew_request, until,
};
use rlock::claim::RenewResult;
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::{Indeterminate, Refused, Unavailable};

use super::{APP, still_holds};
use crate::store::support::{StoreExt as _, is_misconfigured};

#[test]
#[ignore = "needs Redis"]
fn each_operation_is_one_request_after_one_role_check() {
    let place = Sentinel::with(&[APP], &[]);
    super::each_operation_is_one_request(&place.url(), place.servers());
    assert_eq!(["auth", "role"].map(|command| place.servers()[0].calls(command)), [1, 1]);
}

#[test]
#[ignore = "needs Redis"]
fn one_sentinel_is_enough_to_start_and_none_to_go_on() {
    let place = Sentinel::start();
    place.sentinels()[..2].iter().for_each(Server::freeze);
    let mut store = open(&place.url()).0;
    store.acquire("job", 1);
    place.sentinels()[2].freeze();
    let error = open(&place.url()).0.inspect(&key("job"), after(600));
    expect!(error, Err(StoreError { kind: Indeterminate, text, .. }) if text.contains("redis+sentinel://"));
    still_holds(&mut *store, "job", 1);
    kit::cut(&place.servers()[0], &*store);
    expect!(store.try_renew("job", 1), Ok(RenewResult::Renewed { .. }));
}

#[test]
#[ignore = "needs Redis"]
fn a_cancel_ends_the_wait_for_frozen_sentinels() {
    let place = Sentinel::start();
    place.sentinels().iter().for_each(Server::freeze);
    let (mut store, cancel) = open(&place.url());
    let deadline = kit::ample();
    std::thread::scope(|scope| {
        scope.spawn(|| cancel.fire());
        assert_eq!(store.inspect(&key("job"), deadline), Err(StoreError::cancelled()));
    });
    assert!(!deadline.left().is_zero());
}

#[test]
#[ignore = "needs Redis"]
fn a_frozen_master_costs_the_time_limit() {
    let place = Sentinel::start();
    let mut store = open(&place.url()).0;
    store.acquire("job", 1);
    place.servers()[0].freeze();
    for _ in 0..2 {
        expect!(
            store.send_renew(&key("job"), &renew_request(1), after(200)),
            Err(StoreError { kind: Indeterminate, .. })
        );
    }
    place.servers()[0].thaw();
    still_holds(&mut *store, "job", 1);
}

#[test]
#[ignore = "needs Redis"]
fn a_demoted_master_is_unavailable_even_if_it_takes_writes() {
    let place = Sentinel::start();
    let mut store = open(&place.url()).0;
    let master = &place.servers()[0];
    store.acquire("job", 1);
    master.query::<()>(&["FLUSHALL"]);
    master.query::<()>(&["REPLICAOF", "127.0.0.1", &kit::free_port().to_string()]);
    expect!(store.try_renew("job", 1), Err(StoreError { kind: Unavailable, text, .. }) if text.contains("READONLY"));
    master.query::<()>(&["CONFIG", "SET", "replica-read-only", "no"]);
    expect!(store.try_renew("job", 1), Err(StoreError { kind: Unavailable, text, .. }) if text.contains("replica"));
    expect!(store.inspect(&key("job"), kit::ample()), Err(StoreError { kind: Unavailable, .. }));
}

#[test]
#[ignore = "needs Redis"]
fn a_sentinel_that_missed_a_failover_is_overruled() {
    let old = Sentinel::start();
    let new = Sentinel::with(&[], &[&format!("sentinel config-epoch {SERVICE} 1")]);
    let [stale, current] = [&old, &new].map(|place| hosts(&place.sentinels()[..1]));
    // rlock does not wait for a sentinel that answers over 100 ms later than the first.
    let clocks = kit::Clocks::new();
    let mut claim = 0;
    for hosts in [format!("{stale},{current}"), format!("{current},{stale}")] {
        let url = format!("redis+sentinel://{hosts}/{SERVICE}");
        // Chance alone would give no such series.
        for _ in 0..30 {
            claim += 1;
            clocks.slow(kit::rlock(["run", "--url", &url, "-k", &claim.to_string(), "true"])).done().code(0);
        }
        assert_eq!(old.servers()[0].query::<usize>(&["DBSIZE"]), 0, "the old master has granted a key");

        claim += 1;
        old.sentinels()[0].freeze();
        let mut store = open(&url).0;
        store.acquire(&claim.to_string(), claim);
        old.sentinels()[0].thaw();

        // Nor does the stale one count later, when it is the only one that answers.
        new.sentinels()[0].freeze();
        kit::cut(&new.servers()[0], &*store);
        still_holds(&mut *store, &claim.to_string(), claim);
        new.sentinels()[0].thaw();
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_release_goes_to_the_new_master_while_the_old_one_still_takes_writes() {
    let place = Sentinel::start();
    let mut store = open(&place.url()).0;
    store.acquire("job", 1);
    place.servers()[0].await_replicas(2);
    place.fail_over();
    until("the sentinels agree", || (0..3).all(|at| place.master_of(at) != 0));
    // Lets the last answer of the sentinels grow old.
    std::thread::sleep(std::time::Duration::from_millis(600));
    store.release("job", 1);
    assert!(!place.servers()[place.master_of(0)].query::<bool>(&["EXISTS", "job"]));
}

#[test]
#[ignore = "needs Redis"]
fn sentinels_and_servers_have_separate_logins() {
    let place = Sentinel::with(&[APP, "user blind on >pw ~* +@all -role"], &["requirepass other"]);
    let url = |login: &str, query: &str| format!("{}/3?{query}", place.url().replace("://", &format!("://{login}@")));
    let refusal = |login, query| expect!(open(&url(login, query)).0.try_acquire("job", 1), Err(StoreError { kind: Refused, text, .. }) => text);
    for query in ["", "sentinel-password=wrong", "sentinel-user=app&sentinel-password=other"] {
        let text = refusal(":other", query);
        assert!(text.starts_with("the sentinel ") && text.contains("sentinel-password-file="), "{text}");
    }
    assert!(!refusal("app:wrong", "sentinel-password=other").contains("sentinel"));
    assert!(refusal("blind:pw", "sentinel-password=other").contains("+role"));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "other\n").unwrap();
    open(&url("app:pw", &format!("sentinel-password-file={}", file.path().display()))).0.acquire("job", 1);
    assert_eq!(open(&format!("{}/3", place.servers()[0].url())).0.names(None), ["job"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_wrong_service_or_kind_of_server_is_named() {
    let place = Sentinel::start();
    let sentinels = hosts(place.sentinels());
    let servers = hosts(place.servers());
    for (url, why) in [
        (format!("redis+sentinel://127.0.0.1:{},{sentinels}/other", kit::free_port()), "no service `other`"),
        (format!("redis+sentinel://{servers}/{SERVICE}"), "not a sentinel"),
        (format!("redis+cluster://{servers}"), "not a cluster node"),
        (format!("redis+cluster://{sentinels}"), "write redis+sentinel://"),
        (place.sentinels()[0].url(), "write redis+sentinel://"),
    ] {
        is_misconfigured(open(&url).0.try_acquire("job", 1), why);
    }
}

#[test]
#[ignore = "needs openssl"]
fn sentinels_have_the_servers_tls_settings_or_their_own() {
    let ours = Certificates::new();
    let theirs = Certificates::new();
    let shared = ours.only_tls();
    let own = theirs.only_tls();
    let plain = String::new();
    let files = ours.query("");
    let their_files = theirs.query("sentinel-");
    for (data, sentinel, scheme, query) in [
        (&shared, &shared, "rediss", files.clone()),
        (&shared, &own, "valkeys", format!("{files}&{their_files}")),
        (&shared, &plain, "rediss", format!("{files}&sentinel-tls=no")),
        (&plain, &own, "valkey", format!("sentinel-tls=yes&{their_files}")),
    ] {
        let place = Sentinel::with(&[data], &[sentinel]);
        let url = place.url().replace("redis", scheme);
        open(&format!("{url}?{query}")).0.acquire("job", 1);
        if scheme == "valkeys" {
            is_misconfigured(open(&format!("{url}?{files}")).0.try_acquire("job", 1), "sentinel-tls-ca");
        }
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_tls_scheme_for_plain_servers_is_named() {
    let place = Sentinel::start();
    let certificates = Certificates::new();
    let url = format!("rediss+cluster://{}?{}", hosts(place.servers()), certificates.query(""));
    is_misconfigured(open(&url).0.try_acquire("job", 1), "write redis+cluster://");
}
