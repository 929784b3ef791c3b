//! A store that answers reads but refuses writes, and a login that may not write.

use kit::{
    CONSUL_ROOT, Cluster, ConsulAgent, Directory, Done, Etcd, Fixture, PgServer, Quorum, Redis, Sentinel, Server,
    TestStore, ZooKeeper, until,
};
use serde_json::json;

use super::unlogged::assert_reported;

/// What the manual of 0.8.0 gave a login for `status`, `check` and `metrics`.
const OLD_RIGHTS: &str =
    "+exec +get +getrange +hvals +multi +pttl +scan +strlen +time +type +xrevrange +zrange +zscore";

/// Runs rlock on `url`.
fn at<'a, P: TestStore>(fixture: &'a Fixture<P>, url: &'a str) -> impl Fn(&[&str]) -> Done + Copy + 'a {
    move |args| fixture.rlock(args).env("RLOCK_URL", url).done()
}

#[track_caller]
fn assert_content(rlock: impl Fn(&[&str]) -> Done) {
    rlock(&["status", "-q"]).is(0, "");
    for args in [&["check"][..], &["check", "good"], &["check", "--max-held=1h"]] {
        rlock(args).code(0);
    }
    assert!(!rlock(&["metrics"]).code(0).stdout.contains(r#"key="*""#));
}

#[track_caller]
fn assert_runs_fail<P: TestStore>(fixture: &Fixture<P>) {
    fixture.run("other", &["--store-timeout=1s", "true"]).done().code(69);
}

fn used<P: TestStore>(store: P) -> Fixture<P> {
    let fixture = Fixture::at(store);
    fixture.run("good", &["-q", "--name=nightly", "true"]).done().is(0, "");
    fixture
}

/// Creates a login that may only read, and returns its URL.
pub(super) fn monitor(server: &Server, name: &str, more: &str) -> String {
    let line = format!("ACL SETUSER {name} on >pw ~good* {OLD_RIGHTS} {more}");
    server.query::<()>(&line.split_whitespace().collect::<Vec<_>>());
    server.url().replace("//", &format!("//{name}:pw@"))
}

fn demand_replicas(server: &Server, count: &str) {
    server.query::<()>(&["CONFIG", "SET", "min-replicas-to-write", count]);
}

/// Makes `server` the replica of a master that does not exist. It keeps its data.
fn demote(server: &Server) {
    server.query::<()>(&["REPLICAOF", "127.0.0.1", &kit::free_port().to_string()]);
}

fn one_server() -> Fixture<Redis> {
    let fixture = Fixture::<Redis>::single();
    fixture.run("good", &["--name=nightly", "true"]).done().is(0, "");
    fixture
}

#[test]
#[ignore = "needs Redis"]
fn a_redis_replica_is_reported_to_every_login_and_read_only_rights_are_not() {
    let fixture = one_server();
    let server = fixture.server();
    let logins = [("old", ""), ("informed", "+info"), ("advised", "+info +eval")];
    let urls: Vec<_> = logins.iter().map(|(name, more)| monitor(server, name, more)).chain([server.url()]).collect();
    let changes = || {
        let info: String = server.query(&["INFO", "persistence"]);
        info.lines().find(|line| line.starts_with("rdb_changes_since_last_save")).unwrap().to_owned()
    };
    let before = changes();
    for url in &urls {
        assert_content(at(&fixture, url));
    }
    assert_eq!(changes(), before);

    demote(server);
    assert_runs_fail(&fixture);
    for url in &urls {
        assert_reported(at(&fixture, url), "is a replica");
    }
    fixture.secret("config", "log-entries = 0\n");
    let without_log = fixture.rlock(["check", "--max-held=1h", "good"]).env("RLOCK_CONFIG", fixture.path("config"));
    for check in [fixture.rlock(["check", "--name=nightly"]), without_log] {
        let out = check.done().code(1).stdout;
        assert!(out.contains("is a replica"), "{out}");
    }
    server.query::<()>(&["REPLICAOF", "NO", "ONE"]);
    assert_content(at(&fixture, &urls[0]));
}

#[test]
#[ignore = "needs Redis"]
fn missing_replicas_are_reported_if_they_stop_runs() {
    let fixture = one_server();
    let server = fixture.server();
    let urls = [monitor(server, "informed", "+info"), monitor(server, "advised", "+info +eval"), server.url()];
    demand_replicas(server, "1");
    if Server::is_redis_6() {
        fixture.run("good", &["true"]).done().is(0, "");
        for url in &urls {
            assert_content(at(&fixture, url));
        }
        return;
    }
    assert_runs_fail(&fixture);
    for url in &urls {
        assert_reported(at(&fixture, url), "min-replicas-to-write");
    }

    server.query::<()>(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    let _replica = Server::with(&[&format!("replicaof 127.0.0.1 {}", server.port())]);
    until("it has a replica", || server.query::<String>(&["INFO", "replication"]).contains("good_slaves:1"));
    for url in &urls {
        assert_content(at(&fixture, url));
    }
    demand_replicas(server, "2");
    for url in &urls[1..] {
        assert_reported(at(&fixture, url), "min-replicas-to-write");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_server_that_holds_writes_back_is_reported() {
    let fixture = one_server();
    fixture.redis::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    let out = fixture.rlock(["check", "good", "--store-timeout=3s"]).done().code(1).stdout;
    assert!(out.contains("did not answer a trial write"), "{out}");
}

#[test]
#[ignore = "needs Redis"]
fn the_master_of_sentinels_and_each_master_of_a_cluster_is_asked() {
    let fixture = used(Sentinel::start());
    assert_content(|args| fixture.rlock(args).done());
    demand_replicas(&fixture.store.servers()[0], "9");
    assert_reported(|args| fixture.rlock(args).done(), "min-replicas-to-write");

    let fixture = used(Cluster::start());
    let servers = fixture.store.servers();
    for url in [fixture.url(), servers[0].url(), servers[5].url()] {
        assert_content(at(&fixture, &url));
    }
    demand_replicas(&servers[(fixture.store.shard_of("good") + 1) % 3], "9");
    assert_reported(|args| fixture.rlock(args).done(), "min-replicas-to-write");
}

#[test]
#[ignore = "needs Redis"]
fn a_cluster_that_is_down_but_serves_reads_is_reported() {
    let server = Server::sharded(&["cluster-allow-reads-when-down yes"]);
    let fixture = Fixture::<Directory>::new();
    let url = server.url();
    let rlock = at(&fixture, &url);
    rlock(&["run", "-q", "-k", "good", "true"]).is(0, "");
    assert_content(rlock);
    server.query::<()>(&["CLUSTER", "DELSLOTS", "0"]);
    until("it is down", || server.query::<String>(&["CLUSTER", "INFO"]).contains("cluster_state:fail"));
    rlock(&["run", "-k", "good", "--store-timeout=1s", "true"]).code(69);
    assert_reported(rlock, "CLUSTERDOWN");
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_is_reported_only_without_a_majority_that_takes_writes() {
    let mut fixture = used(Quorum::<3>::start());
    demote(&fixture.store.servers()[0]);
    fixture.run("good", &["true"]).done().code(0);
    let rlock = |fixture: &Fixture<_>, args: &[&str]| fixture.rlock(args).done();
    rlock(&fixture, &["check"]).code(0);
    assert_eq!(rlock(&fixture, &["status", "-q"]).code(0).stdout, "");

    demote(&fixture.store.servers()[1]);
    assert_reported(|args| rlock(&fixture, args), "is a replica");
    fixture.store.servers()[1].query::<()>(&["REPLICAOF", "NO", "ONE"]);
    rlock(&fixture, &["check"]).code(0);

    fixture.store.servers_mut()[2].stop();
    assert_runs_fail(&fixture);
    assert_reported(|args| rlock(&fixture, args), "is a replica");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_read_only_postgres_is_reported_and_a_read_only_role_is_not() {
    const READ_ONLY: &str = "default_transaction_read_only";
    let fixture = used(PgServer::with(""));
    let server = &fixture.store;
    let own = fixture.url();
    let monitor = own.replace("app@", "secure:secret@");
    server.sql("CREATE USER secure PASSWORD 'secret'");
    server.sql(&at(&fixture, &monitor)(&["doctor", "--acl=*", "--for=status,check,metrics"]).code(0).stdout);
    let alter = |what: &str| server.psql("postgres", &format!("ALTER {what}")).done().code(0);
    assert_content(at(&fixture, &monitor));

    server.set(READ_ONLY, "on");
    assert_runs_fail(&fixture);
    for url in [&own, &monitor] {
        assert_reported(at(&fixture, url), "is read-only");
    }
    server.set(READ_ONLY, "off");

    alter(&format!("ROLE secure SET {READ_ONLY} = on"));
    server.sql("REVOKE SELECT ON pg_settings FROM PUBLIC");
    assert_content(at(&fixture, &monitor));
    alter(&format!("DATABASE app SET {READ_ONLY} = yes"));
    for url in [&own, &monitor] {
        assert_reported(at(&fixture, url), "is read-only");
    }
    alter(&format!("DATABASE app SET {READ_ONLY} = off"));
    assert_content(at(&fixture, &monitor));

    alter(&format!("ROLE app SET {READ_ONLY} = on"));
    assert_runs_fail(&fixture);
    assert_reported(at(&fixture, &own), "is read-only");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_missing_synchronous_standby_is_reported() {
    let fixture = used(PgServer::with(""));
    let rlock = |args: &[&str]| fixture.rlock(args).done();
    let mut standby = fixture.store.standby();
    let count = |wanted: &str| fixture.store.sql("SELECT count(*) FROM pg_stat_replication") == wanted;
    until("the standby is connected", || count("1"));
    fixture.store.set("synchronous_standby_names", "*");
    assert_content(rlock);
    standby.crash();
    until("the standby is gone", || count("0"));
    assert_reported(rlock, "synchronous standby");

    // A role that may not see the standbys is still served.
    fixture.store.sql("SET synchronous_commit = local; REVOKE SELECT ON pg_stat_replication FROM PUBLIC");
    assert_content(rlock);
}

#[test]
#[ignore = "needs etcd"]
fn monitoring_writes_no_raft_entry() {
    let fixture = used(Etcd::with(|_| Vec::new()));
    let proposals = || fixture.store.metric("etcd_server_proposals_committed_total").unwrap();
    // A lease that expires adds an entry too.
    until("a round of checks writes nothing", || {
        let before = proposals();
        assert_content(|args| fixture.rlock(args).done());
        proposals() == before
    });
}

/// A member that has lost its majority takes no write. It must not answer a read as if all were well.
fn a_lone_member_is_reported(scheme: &str) {
    let dir = kit::tempdir();
    let mut ensemble = kit::ensemble(scheme, dir.path());
    let fixture = Fixture::<Directory>::new();
    let leader = until("there is a leader", || ensemble.leader());
    let url = ensemble.url_of(&[ensemble.ports()[leader]]);
    let rlock = at(&fixture, &url);
    rlock(&["run", "-q", "-k", "good", "true"]).code(0);
    assert_content(rlock);
    (0..3).filter(|member| *member != leader).for_each(|member| ensemble.kill(member));
    until("it has stepped down", || ensemble.leader().is_none());
    for args in [&["status"][..], &["metrics"], &["check", "good"], &["check", "good", "--max-held=1h"]] {
        rlock(&[args, &["--store-timeout=1s"]].concat()).code(69);
    }
}

#[test]
#[ignore = "needs ZooKeeper; slow: 15 s"]
fn zookeeper_without_a_leader_is_reported() {
    a_lone_member_is_reported("zk");
}

#[test]
#[ignore = "needs Consul; slow: 15 s"]
fn consul_without_a_leader_is_reported() {
    a_lone_member_is_reported("consul");
}

/// Checks runs and `doctor` with a login at `url` that may lock `key`, but may not write the log.
fn a_login_without_the_log<P: TestStore>(fixture: &Fixture<P>, url: &str, options: &[&str], key: &str) {
    let rlock = |args: &[&str]| fixture.rlock([options, args].concat()).env("RLOCK_URL", url);
    let run = |args: &[&str]| rlock(&[&["run", "-k", key], args, &["-c", "echo ran; exit 3"]].concat());
    for expect in ["--expect=1d", "--expect=30 2 * * *"] {
        let done = run(&[expect, "--skip", "-qq"]).done().code(3);
        assert!(done.stdout == "ran\n" && done.stderr.contains("was not logged"), "{done:?}");
    }
    fixture.secret("expecting", &format!("[keys.\"{key}\"]\nexpect = \"1d\"\n"));
    let done = run(&[]).env("RLOCK_CONFIG", fixture.path("expecting")).done().code(3);
    assert!(done.stderr.contains("was not logged"), "{done:?}");
    run(&[]).done().is(3, "ran\n");
    let holder = rlock(&["run", "-k", key, "-c", "echo > up; exec sleep 600"]).start();
    fixture.written("up");
    run(&["--expect=1d", "--skip"]).done().assert_only_message(0, "was not logged");
    drop(holder);

    let doctor = || rlock(&["doctor", "-k", key, "--accept=persistence,ttl"]);
    assert!(doctor().done().code(1).stdout.contains("problem: this login cannot keep the log"));
    fixture.secret("unlogged", "log-entries = 0\n");
    doctor().env("RLOCK_CONFIG", fixture.path("unlogged")).done().code(0);
}

#[test]
#[ignore = "needs etcd"]
fn an_expected_job_says_that_its_etcd_user_may_not_log() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--bcrypt-cost=4".into()]));
    let root = ["user add root:root", "role add root", "user grant-role root root"];
    let app = ["user add app:pw", "role add app", "role grant-permission app --prefix readwrite job"];
    for line in root.into_iter().chain(app).chain(["user grant-role app app", "auth enable"]) {
        fixture.store.etcdctl(line);
    }
    let url = fixture.url().replace("//", "//app:pw@");
    a_login_without_the_log(&fixture, &url, &[], "job");

    fixture.store.etcdctl("--user=root:root role grant-permission app --prefix readwrite :rlock1:/");
    at(&fixture, &url)(&["run", "-k", "job", "--expect=1d", "--skip", "true"]).is(0, "");
    at(&fixture, &url)(&["doctor", "-k", "job", "--accept=ttl"]).code(0);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn an_expected_job_says_that_its_zookeeper_user_may_not_log() {
    let fixture = Fixture::<ZooKeeper>::new();
    fixture.store.kazoo("zk.create('/open')\nzk.set_acls('/', READ_ACL_UNSAFE)");
    a_login_without_the_log(&fixture, &fixture.url(), &[], "open/job");
}

#[test]
#[ignore = "needs Consul"]
fn an_expected_job_says_that_its_consul_token_may_not_log() {
    let fixture = Fixture::<Directory>::new();
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"master": CONSUL_ROOT}});
    let agent = ConsulAgent::with(&json!({"primary_datacenter": "dc1", "acl": acl}));
    let rules = r#"key_prefix "job" { policy = "write" } key_prefix "" { policy = "read" }
        session_prefix "" { policy = "write" }"#;
    let policy = json!({"Name": "jobs", "Rules": rules}).to_string();
    until("ACLs are ready", || agent.try_call("PUT", "acl/policy", &policy, kit::PATIENCE));
    let token = agent.call("PUT", "acl/token", r#"{"Policies": [{"Name": "jobs"}]}"#);
    fixture.secret("token", token["SecretID"].as_str().unwrap());
    let url = format!("consul://127.0.0.1:{}", agent.port);
    a_login_without_the_log(&fixture, &url, &["--password-file=token"], "job");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_expected_job_says_that_its_postgres_role_may_not_log() {
    let fixture = used(PgServer::with(""));
    let url = fixture.url().replace("app@", "secure:secret@");
    let rlock = at(&fixture, &url);
    fixture.store.sql("CREATE USER secure PASSWORD 'secret'");
    fixture.store.sql(&rlock(&["doctor", "--acl=*"]).code(0).stdout);
    fixture.store.sql("REVOKE INSERT ON rlock.rlock_records FROM secure");
    let done = rlock(&["run", "-k", "job", "--expect=1d", "--skip", "-c", "echo ran; exit 3"]).code(3);
    assert!(done.stdout == "ran\n" && done.stderr.contains("was not logged"), "{done:?}");
    rlock(&["doctor", "--accept=fsync,ttl"]).code(1);
}
