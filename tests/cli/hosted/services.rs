//! One profile for each kind of service. `docs/stores/redis.md` says what they lack.

use kit::{Certificates, Cluster, Fate, Kvrocks, Proxy, Sentinel, Server, Tls, promptly};

use super::{Fixture, rlock, serving, without};
use crate::cli::doctor::finds;

/// What no provider offers.
const ADMINISTRATION: &str = "CONFIG DEBUG SAVE BGSAVE BGREWRITEAOF SHUTDOWN REPLICAOF SLAVEOF MODULE";
/// The default of most providers.
const EVICTION: &str = "maxmemory 100mb\nmaxmemory-policy volatile-lru";
const NO_TRACKING: &str = "rename-command CLIENT ''";

/// Runs the main jobs. `doctor` must find exactly `findings`, and exit 0 once the problems are accepted.
#[track_caller]
fn works(fixture: &Fixture, findings: &str) {
    keys_pass_on(fixture);
    force_release_stops_a_holder(fixture);
    for (line, output) in [("--permits 2 echo ran", "ran\n"), ("--once x echo ran", "ran\n"), ("--once x echo ran", "")]
    {
        assert_eq!(rlock(fixture, &format!("run -k c {line}")).done().code(0).stdout, output);
    }
    let is_incomplete = findings.contains("incomplete");
    let problems: Vec<_> = findings.split(' ').filter(|name| !name.starts_with('(')).collect();
    let code = if is_incomplete { 78 } else { i32::from(!problems.is_empty()) };
    finds(&fixture.url(), "", code, findings.trim_start_matches("incomplete "));
    let report = rlock(fixture, &format!("doctor --json --accept={}", problems.join(","))).done().code(0);
    assert_eq!(report.json()[0]["safe"], true);
}

/// `a`, `b` and `c` are in different slots, and on different masters of a cluster.
fn keys_pass_on(fixture: &Fixture) {
    fixture.fifo("go");
    let holder = fixture.holder("b", &["-c", "read x < go"]);
    let first = fixture.waiter("b", 1, &["-q", "-k", "a", "-k", "c", "-c", "echo first >> order"]);
    let second = fixture.waiter("b", 2, &["-q", "-c", "echo second >> order"]);
    let listed = rlock(fixture, "list --json").done().code(0);
    assert_eq!(listed.json().iter().map(|line| &line["key"]).collect::<Vec<_>>(), ["a", "b"], "{listed:?}");
    rlock(fixture, "run -n -k a true").done().code(75);
    fixture.go();
    for run in [holder, first, second] {
        run.done().is(0, "");
    }
    assert_eq!(fixture.lines("order"), ["first", "second"]);
    rlock(fixture, "check a b c --max-age 1h").done().code(0);
    let metrics = rlock(fixture, "metrics").done().code(0).stdout;
    assert!(["a", "b", "c"].iter().all(|key| metrics.contains(&format!("key=\"{key}\""))), "{metrics}");
}

/// With this ttl, only a wake-up can tell the holder.
fn force_release_stops_a_holder(fixture: &Fixture) {
    let mut holder = fixture.holder("b", &["-k", "a", "--ttl=1h", "-c", "echo > up; sleep 100"]);
    fixture.written("up");
    rlock(fixture, "force-release --yes b").done().code(0);
    promptly("the holder stops", || holder.is_over());
    holder.done().assert_own_message(79, &["force-release"]);
    assert_eq!(fixture.keys(), [""; 0]);
}

/// `ElastiCache` with cluster mode off, Azure Cache for Redis, Memorystore for Redis.
#[test]
#[ignore = "needs openssl"]
fn a_primary_with_a_replica() {
    let user = "user app on >pw ~* +@all -@admin -@dangerous +info +role";
    let tls = Tls::with(&["tls-auth-clients no", "repl-diskless-sync no", user, EVICTION, &without(ADMINISTRATION)]);
    let replica = Server::with(&[&format!("replicaof 127.0.0.1 {}", tls.servers()[0].port())]);
    tls.servers()[0].query::<()>(&["SET", "other", "x"]);
    tls.servers()[0].await_replicas(1);
    let url = format!("rediss://app:pw@localhost:{}?tls-ca={}", tls.port(), tls.certificates.path("ca.pem"));
    works(&serving(url, (tls, replica)), "persistence replication min_replicas (eviction) (maintenance)");
}

/// `ElastiCache` with cluster mode on, `MemoryDB`, Azure Managed Redis, Memorystore for Valkey. The nodes announce
/// addresses, which their certificate does not name.
#[test]
#[ignore = "needs openssl"]
fn a_cluster_behind_one_name() {
    let certificates = Certificates::new();
    certificates.issue("server", "DNS:localhost");
    let lines = ["tls-cluster yes", "tls-auth-clients no", &certificates.only_tls(), &without("CONFIG")];
    let cluster = Cluster::with(&lines);
    for master in &cluster.servers()[..3] {
        master.await_replicas(1);
    }
    let url = format!("rediss://localhost:{}?tls-ca={}", cluster.servers()[0].port(), certificates.path("ca.pem"));
    works(&serving(url, (cluster, certificates)), "persistence (replication) (maintenance) (redundancy)");
}

/// `ElastiCache` Serverless.
#[test]
#[ignore = "needs Redis"]
fn a_serverless_cache() {
    let server = Server::sharded(&[EVICTION, NO_TRACKING, &without(ADMINISTRATION), &without("WAIT KEYS")]);
    works(&serving(server.url(), server), "persistence (eviction) (maintenance) (tracking)");
}

/// Redis Cloud and Redis Enterprise: shards behind a proxy that hides them, and no INFO in scripts.
#[test]
#[ignore = "needs Redis"]
fn a_sharded_database_without_the_cluster_api() {
    let lines = [EVICTION, NO_TRACKING, "rename-command INFO OFNI", &without("CONFIG CLUSTER ASKING ROLE")];
    let server = Server::sharded(&lines);
    let proxy = Proxy::rewriting(
        server.port(),
        &[
            ("\r\nINFO\r\n", "\r\nOFNI\r\n"),
            ("$7\r\ncluster\r\n", "$10\r\nstandalone\r\n"),
            ("_mode:cluster", "_hide:cluster"),
            ("cluster_enabled:1", "cluster_enabled:0"),
        ],
    );
    works(&serving(proxy.url(), (server, proxy)), "persistence eviction (maintenance) (recovery) (tracking)");
}

/// The discovery service of Redis Enterprise, as a sentinel that has no epochs, or no SENTINEL MASTER at all.
#[test]
#[ignore = "needs Redis"]
fn a_discovery_service() {
    let place = Sentinel::with(&[&without("ROLE")], &[]);
    let imitations: [&[_]; 2] = [&[("config-epoch", "other-number")], &[("\r\nMASTER\r\n", "\r\nNOSUCH\r\n")]];
    for pairs in imitations {
        let proxy = Proxy::rewriting(place.sentinels()[0].port(), pairs);
        let fixture = serving(format!("redis+sentinel://127.0.0.1:{}/locks", proxy.port()), proxy);
        keys_pass_on(&fixture);
        force_release_stops_a_holder(&fixture);
        assert_eq!(rlock(&fixture, "doctor --json").done().code(1).json()[0]["complete"], true);
    }
}

/// Upstash.
#[test]
#[ignore = "needs Redis"]
fn a_service_whose_info_hides_persistence_and_replication() {
    let server = Server::with(&["requirepass pw", NO_TRACKING, &without(ADMINISTRATION)]);
    let proxy = Proxy::rewriting(server.port(), &[("\naof_enabled:", "\nhidden_here:"), ("\nrole:", "\nhide:")]);
    works(
        &serving(proxy.url().replace("//", "//default:pw@"), (server, proxy)),
        "incomplete (fsync) (maintenance) (tracking)",
    );
}

/// Heroku.
#[test]
#[ignore = "needs openssl"]
fn a_self_signed_certificate_for_no_name() {
    let certificates = Certificates::new();
    certificates.openssl("req -x509 -key server.key -subj /CN=self -out server.pem");
    let lines = ["requirepass pw", "tls-auth-clients no", &certificates.only_tls(), &without(ADMINISTRATION)];
    let server = Server::with(&lines);
    works(
        &serving(format!("rediss://:pw@127.0.0.1:{}#insecure", server.port()), (server, certificates)),
        "persistence tls_verification (maintenance)",
    );
}

#[test]
#[ignore = "needs Kvrocks"]
fn kvrocks() {
    let server = Kvrocks::with(&[]);
    let fixture = serving(server.url(), server);
    works(&fixture, "fsync (tracking)");
    assert_eq!(rlock(&fixture, "doctor --json").done().json()[0]["nodes"][0]["facts"]["flavour"], "Kvrocks");
}

/// As Dragonfly does by default. The script cannot wake the next claim, so its caller does.
#[test]
#[ignore = "needs Kvrocks"]
fn a_server_that_forbids_undeclared_keys() {
    let server = Kvrocks::with(&["lua-strict-key-accessing yes", "rocksdb.write_options.sync yes"]);
    works(&serving(server.url(), server), "(tracking)");
}

/// Envoy answers TIME itself, with all microseconds since 1970 in the second field.
#[test]
#[ignore = "needs Redis"]
fn a_proxy_with_its_own_time() {
    let server = Server::start();
    let proxy = Proxy::on_replies(server.port(), |chunk| {
        let text = String::from_utf8_lossy(chunk);
        let Some((before, rest)) = text.split_once("*2\r\n$10\r\n") else { return Fate::Pass };
        let [seconds, _, micros, after] = rest.splitn(4, "\r\n").collect::<Vec<_>>()[..] else { return Fate::Pass };
        Fate::Replace(format!("{before}*2\r\n$10\r\n{seconds}\r\n$16\r\n{seconds}{micros:0>6}\r\n{after}"))
    });
    let fixture = serving(proxy.url(), (server, proxy));
    rlock(&fixture, "run -k a true").done().is(0, "");
    rlock(&fixture, "check a --max-age 1h").done().code(0);
    finds(&fixture.url(), "", 1, "persistence fsync");
}

/// Envoy's INFO claims a cluster, and its reply to SCAN has that of each shard.
#[test]
#[ignore = "needs Redis"]
fn a_proxy_with_a_scan_for_each_shard() {
    let server = Server::with(&[&without("CLUSTER")]);
    let inner = Proxy::rewriting(server.port(), &[("_mode:standalone", "_mode:cluster\r\nx")]);
    let outer = Proxy::on_requests(inner.port(), |_, request| {
        let is_scan = String::from_utf8_lossy(request).contains("\r\nSCAN\r\n");
        if is_scan { Fate::Reply("*4\r\n$1\r\n0\r\n*0\r\n$1\r\n0\r\n*0\r\n") } else { Fate::Pass }
    });
    let fixture = serving(outer.url(), (server, inner, outer));
    rlock(&fixture, "list --store-timeout 5").done().assert_message(78, &["SCAN", "name the server behind it"]);
    rlock(&fixture, "acquire --ttl=30s -k a").done().code(0);
    assert_eq!(rlock(&fixture, "list --json a").done().code(0).json().len(), 1);
    finds(&fixture.url(), "", 1, "persistence fsync");
}

/// A plain read of a side key reaches another shard, and SCAN has a list for each.
#[test]
#[ignore = "needs Redis"]
fn a_proxy_that_ignores_hash_tags() {
    let server = Server::start();
    let inner = Proxy::rewriting(server.port(), &[("*2\r\n$3\r\nGET\r\n$23\r\na:", "*2\r\n$3\r\nGET\r\n$23\r\nb:")]);
    let outer = Proxy::on_requests(inner.port(), |_, request| {
        let is_scan = String::from_utf8_lossy(request).contains("\r\nSCAN\r\n");
        if is_scan { Fate::Reply("*2\r\n*2\r\n$1\r\n0\r\n*0\r\n*2\r\n$1\r\n0\r\n*0\r\n") } else { Fate::Pass }
    });
    let fixture = serving(outer.url(), (server, inner, outer));
    rlock(&fixture, "run -k a true").done().code(0);
    rlock(&fixture, "check a --max-age 1h").done().code(0);
    rlock(&fixture, "status --store-timeout 5").done().assert_message(78, &["SCAN", "shards"]);
}
