//! Logins, permissions, TLS and `doctor`.

use std::fs;

use kit::{Certificates, ZkServer, ZooKeeper, open, until};

use super::Fixture;
use crate::store::support::StoreExt as _;

/// A server, and its port for TLS.
fn with_tls(certificates: &Certificates, lines: &str) -> (ZooKeeper, u16) {
    let port = kit::free_port();
    let both = ["server.key", "server.pem"].map(|file| fs::read(certificates.path(file)).unwrap());
    let lines = format!(
        "{lines}\nsecureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\nssl.keyStore.location=both.pem\n\
         ssl.trustStore.location={}",
        certificates.path("ca.pem")
    );
    let server = ZooKeeper::on(|dir| {
        fs::write(dir.join("both.pem"), both.concat()).unwrap();
        ZkServer::with(dir, &lines)
    });
    (server, port)
}

fn on_an_ensemble(lines: &str) -> Fixture {
    Fixture::at(ZooKeeper::on(|dir| ZkServer::as_ensemble(dir, lines)))
}

fn url_as(fixture: &Fixture, login: &str) -> String {
    fixture.url().replace("://", &format!("://{login}@"))
}

#[test]
#[ignore = "needs ZooKeeper"]
fn the_nodes_of_a_user_can_be_read_by_all_and_changed_by_that_user() {
    let fixture = Fixture::new();
    let url = |login: &str| fixture.url().replace("://", &format!("://{login}@"));
    open(&url("ann:right")).0.acquire("job", 1);
    assert_eq!(fixture.keys(), ["job"]);
    let force = |login| fixture.rlock(["force-release", "job", "--now", "--yes"]).env("RLOCK_URL", url(login)).done();
    // With -R, it would replace the ACLs of other applications' nodes too.
    force("ann:wrong").assert_message(77, &["denies access", "its parent with setAcl"]);
    force("ann:right%20").assert_message(77, &["the password ends in a space"]);
    force("ann").assert_message(78, &["--password-file"]);
    // Neither the chroot nor the log belongs to the user who has happened to create it.
    fixture.run("other/job", &["--once=a", "true"]).done().is(0, "");
    assert!(!fixture.rlock(["history", "job"]).done().code(0).stdout.contains("force"));
    force("ann:right").code(0);
}

#[test]
#[ignore = "needs ZooKeeper and openssl"]
fn a_server_with_tls_and_short_sessions() {
    let certificates = Certificates::new();
    let (_server, port) = with_tls(&certificates, "maxSessionTimeout=6000");
    let url = format!("zks://127.0.0.1:{port}?{}", certificates.query(""));
    let rlock = |args: &[&str]| kit::rlock(args).env("RLOCK_URL", &url).done();
    let report = rlock(&["doctor"]).code(1).stdout;
    assert!(report.contains("30s becomes 6") && report.contains("standalone"), "{report}");
    let done = rlock(&["run", "-k", "job", "--", "sleep", "7"]).code(0);
    // A cold JVM may be slow enough for a second warning.
    assert_eq!(done.stderr.matches("a lease of 6s, not 30s").count(), 1, "{done:?}");
    let adopter = format!("{} run -k job sleep 7", kit::quoted(kit::binary()));
    rlock(&["run", "-k", "job", "-c", &adopter]).code(0);
    rlock(&["ttl", "job", "--url", &format!("zks://127.0.0.1:{port}")]).assert_message(78, &["--tls-ca"]);
    rlock(&["ttl", "job", "--tls-server-name=other"]).assert_message(78, &["not for other"]);
    for url in [url.replace("ca.pem", "server.pem"), url.replace("ca.pem", "none") + "&tls-insecure=yes"] {
        rlock(&["run", "-k", "job", "--ttl=6s", "--url", &url, "true"]).code(0);
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_user_with_the_rights_of_the_manual_removes_another_users_lock() {
    let fixture = Fixture::new();
    fixture.store.kazoo(
        "zk.create('/job', acl=[make_digest_acl(user, 'pw', read=True, write=True, create=True, delete=True) \
         for user in ('ann', 'bob')])",
    );
    let as_user =
        |user, line: &str| fixture.rlock(line.split(' ')).env("RLOCK_URL", url_as(&fixture, &format!("{user}:pw")));
    fixture.write("stay", "echo > up; exec sleep 600");
    let holder = as_user("ann", "run -k job sh stay").start();
    fixture.written("up");
    as_user("bob", "force-release -y job").done().assert_message(77, &["denies access"]);
    assert_eq!(as_user("bob", "history --json job").done().json().len(), 1, "a refused revocation is not logged");
    as_user("bob", "force-release -y --now --reason=stuck job").done().code(0);
    holder.done().assert_message(79, &["stuck"]);
}

#[test]
#[ignore = "needs ZooKeeper and openssl"]
fn nodes_below_one_that_only_a_certificate_opens_are_closed_too() {
    let certificates = Certificates::new();
    let (place, port) = with_tls(&certificates, "");
    let fixture = Fixture::at(place);
    fixture.store.kazoo("zk.create('/sec', acl=[make_acl('x509', 'CN=client', all=True)])");
    let url = format!("zks://127.0.0.1:{port}/t/sec?{}", certificates.query(""));
    fixture.fifo("go");
    let holder = fixture.run("a/job", &["-q", "--url", &url, "-c", "echo > up; read x < go"]).start();
    fixture.written("up");
    let anonymous = format!("--url={}/sec", fixture.url());
    for line in ["force-release -y a/job", "force-release -y --now a/job", "run -k a/other true", "history a/job"] {
        fixture.rlock([&*anonymous].into_iter().chain(line.split(' '))).done().code(77);
    }
    fixture.rlock([&*anonymous, "history", "unused"]).done().assert_only_message(77, "setAcl -R");
    fixture.go();
    holder.done().is(0, "");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_holder_and_a_waiter_outlast_a_new_password() {
    let fixture = on_an_ensemble("");
    let allow =
        |password| format!("[make_digest_acl('ann', '{password}', all=True), make_digest_acl('root', 'pw', all=True)]");
    fixture.store.kazoo(&format!("zk.create('/job', acl={})", allow("old")));
    fixture.secret("password", "old");
    let url = format!("--url={}", url_as(&fixture, "ann"));
    let run = |line| fixture.run("job", &["-q", &url, "--password-file=password", "--ttl=6s", "-c", line]).start();
    fixture.fifo("go");
    let holder = run("echo > up; read x < go");
    fixture.written("up");
    let waiter = run("true");
    let mut root = open(&url_as(&fixture, "root:pw")).0;
    until("it waits", || root.status("job").queue.len() == 1);
    fixture.store.kazoo(&format!("zk.add_auth('digest', 'root:pw')\nzk.set_acls('/job', {})", allow("new")));
    fixture.secret("password", "new");
    let mut renewed_until = || root.status("job").holders.first().expect("the holder").until_ms;
    let first = renewed_until();
    let later = run("true");
    until("the holder has outlived its lease", || renewed_until() > first + 6000);
    fixture.go();
    holder.done().is(0, "");
    waiter.done().is(0, "");
    later.done().is(0, "");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn doctor_with_a_key_agrees_with_run_and_changes_nothing() {
    let fixture = Fixture::new();
    fixture.store.kazoo(
        "zk.create('/closed', acl=READ_ACL_UNSAFE)\nzk.create('/open')\nzk.create('/gone', ephemeral=True)\n\
         zk.set_acls('/', READ_ACL_UNSAFE)",
    );
    for (key, code) in [("closed/job", 77), ("job", 77), ("gone/job", 78), ("open/a/job", 0)] {
        // The one key that can be locked has no log, which is a problem.
        let report = fixture.rlock(["doctor", "-k", key]).done().code(code.max(1)).stdout;
        assert_eq!(report.contains("cannot keep the log"), code == 0, "{report}");
        assert_eq!(fixture.store.kazoo("print(zk.get_children('/open'))"), "[]\n");
        fixture.run(key, &["true"]).done().code(code);
    }
    fixture.rlock(["history", "open/a/job"]).done().assert_only_message(0, "has no log entries");
    fixture.run("open/job", &["--once=a", "true"]).done().assert_only_message(77, "grant cdrw on");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn doctor_finds_a_second_ensemble_in_the_url() {
    let [one, other] = [(); 2].map(|()| on_an_ensemble(""));
    for (port, has_two) in [(other.store.port, true), (one.store.port, false)] {
        let url = format!("zk://127.0.0.1:{},127.0.0.1:{port}", one.store.port);
        let report = one.rlock(["doctor", "--url", &url]).done().code(1).stdout;
        assert_eq!(report.contains("different ensembles"), has_two, "{report}");
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn local_sessions_that_are_not_upgraded_are_refused_at_once() {
    let fixture = on_an_ensemble("localSessionsEnabled=true");
    for line in ["run -k job true", "doctor -k job"] {
        fixture.rlock(line.split(' ')).done().assert_only_message(78, "localSessionsUpgradingEnabled");
    }
}
