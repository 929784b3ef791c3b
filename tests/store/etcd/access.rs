//! Logins, TLS, and servers that cannot serve.

use kit::{Certificates, Etcd, Fate, Proxy, TestStore as _, etcd_url, free_port, open, until};
use rlock::claim::RenewResult;

use super::Fixture;
use crate::store::support::StoreExt as _;

/// User `app` may use the keys that begin with `job`.
pub(in crate::store) fn enable_logins(etcd: &Etcd) {
    let root = ["user add root:root", "role add root", "user grant-role root root"];
    let app = ["user add app:hunter2", "role add app", "role grant-permission app --prefix readwrite job"];
    for line in root.into_iter().chain(app).chain(["user grant-role app app", "auth enable"]) {
        etcd.etcdctl(line);
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_login_is_renewed_and_each_refusal_explained() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--bcrypt-cost=4".into()]));
    let url = |login: &str| fixture.url().replace("//", &format!("//{login}@"));
    let rlock = |login, line: &str| fixture.rlock(line.split(' ')).env("RLOCK_URL", url(login)).done();
    let mut store = open(&url("app:hunter2")).0;
    store.acquire("job:held", 1);
    enable_logins(&fixture.store);
    expect!(store.try_renew("job:held", 1), Ok(RenewResult::Renewed { .. }));
    // This invalidates all tokens.
    fixture.store.etcdctl("--user root:root auth disable");
    fixture.store.etcdctl("auth enable");
    store.release("job:held", 1);
    fixture.secret("password", "hunter2\n");
    rlock("app", "--password-file password run -k job true").is(0, "");
    fixture.write("fetch", "cat password");
    fixture.run("job", &["--password-command=sh fetch", "true"]).env("RLOCK_URL", url("app")).done().is(0, "");
    rlock("", "run -k job true").assert_message(77, &["wants a login"]);
    rlock("app:wrong", "run -k job true").assert_message(77, &["refuses the login of user app"]);
    rlock("app:wrong", "doctor").assert_message(77, &["refuses the login of user app"]);
    rlock("app:hunter2%20", "run -k job true").assert_message(77, &["the password ends in a space"]);
    rlock("app:hunter2", "run -k other true").assert_message(77, &["grant-permission"]);
    rlock("app:hunter2", "list job*").code(0);
    let report = rlock("app:hunter2", "doctor --key job").code(1).stdout;
    assert!(report.contains("cannot keep the log") && report.contains("1 problem found"), "{report}");
    assert!(rlock("app:hunter2", "doctor").code(1).stdout.contains("grant-permission"));
}

#[test]
#[ignore = "needs etcd and openssl"]
fn tls_works_but_a_common_name_does_not_go_with_logins() {
    let certificates = Certificates::new();
    let port = free_port();
    let fixture = Fixture::at(Etcd::with(|plain| {
        let files = [("trusted-ca", "ca.pem"), ("cert", "server.pem"), ("key", "server.key")];
        let mut options = Vec::from(files.map(|(name, file)| format!("--{name}-file={}", certificates.path(file))));
        options.push(format!("--listen-client-urls=http://127.0.0.1:{plain},https://127.0.0.1:{port}"));
        options.extend(["--client-cert-auth", "--bcrypt-cost=4"].map(String::from));
        options
    }));
    let url = |port| format!("etcds://app:hunter2@127.0.0.1:{port}?{}", certificates.query(""));
    let run = |url: &str| fixture.run("job", &["-q", "true"]).env("RLOCK_URL", url);
    let holder = fixture.holder_until_go(&[]);
    let waiter = run(&url(port)).start();
    until("both watch", || fixture.store.metric("etcd_debugging_mvcc_watcher_total") == Some(2));
    fixture.go();
    holder.done().code(0);
    waiter.done().is(0, "");
    run(&format!("etcds://127.0.0.1:{port}")).done().assert_message(78, &["--tls-ca"]);
    run(url(port).split('&').next().unwrap()).done().assert_message(77, &["--tls-cert"]);
    run(&format!("{}&tls-server-name=other", url(port))).done().assert_message(78, &["not for other"]);
    run(&url(port).replace("ca.pem", "server.pem")).done().is(0, "");
    run(&format!("{}&tls-insecure=yes", url(port).replace("ca.pem", "none"))).done().is(0, "");
    enable_logins(&fixture.store);
    run(&url(port)).done().assert_message(77, &["common name (CN)"]);
    certificates.openssl(
        "req -x509 -key client.key -out client.pem -subj /O=jobs -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE",
    );
    run(&url(port)).done().is(0, "");
}

#[test]
#[ignore = "needs etcd"]
fn a_server_without_the_gateway_and_bad_urls_are_explained() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--enable-grpc-gateway=false".into()]));
    fixture.run("job", &["true"]).done().assert_message(78, &["enable-grpc-gateway"]);
    for (url, part) in [("etcd://a,", "etcd://host:2379"), ("etcd://a/x", "path"), ("etcd://a?tls-ca=/c", "etcds://")] {
        fixture.run("job", &["--url", url, "true"]).done().assert_message(64, &[part]);
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_full_database_grants_nothing_but_renews_and_releases() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--quota-backend-bytes=300000".into()]));
    let mut store = open(&fixture.url()).0;
    store.acquire("job", 1);
    until("it is full", || !fixture.store.client(&["put", "data", &"x".repeat(100_000)]).done().status.success());
    expect!(store.try_acquire("other", 2), Err(error) if error.to_string().contains("alarm disarm"));
    assert!(fixture.rlock(["doctor"]).done().code(1).stdout.contains("NOSPACE"));
    expect!(store.try_renew("job", 1), Ok(RenewResult::Renewed { .. }));
    open(&fixture.url()).0.release("job", 1);
}

#[test]
#[ignore = "needs etcd"]
fn doctor_finds_a_dead_host_and_a_second_cluster_in_the_url() {
    let fixture = Fixture::new();
    let other = Etcd::start();
    let url = etcd_url(&[free_port(), fixture.store.port, other.port]);
    let output = fixture.rlock(["doctor", "--url", &url]).done().code(1).stdout;
    assert!(["cannot be reached", "different clusters", "leader"].iter().all(|part| output.contains(part)), "{output}");
}

#[test]
#[ignore = "needs etcd"]
fn doctor_goes_on_without_the_list_of_members() {
    // What etcd 3.6.9 answers to any user but root.
    const DENIED: &str = "HTTP/1.1 403 Forbidden\r\nContent-Length: 52\r\n\r\n\
        {\"code\":7,\"message\":\"etcdserver: permission denied\"}";
    let fixture = Fixture::new();
    let proxy = Proxy::on_requests(fixture.store.port, |_, request| {
        if String::from_utf8_lossy(request).contains("member/list") { Fate::Reply(DENIED) } else { Fate::Pass }
    });
    let output = fixture.rlock(["doctor", "--url", &etcd_url(&[proxy.port()])]).done().code(0).stdout;
    assert!(["leader", "may not list the members", "compacted"].iter().all(|part| output.contains(part)), "{output}");
    assert!(!output.contains("to spare"), "{output}");
}

#[test]
#[ignore = "needs etcd"]
fn the_role_of_etcdctl_lock_is_enough_to_run_and_the_log_names_its_grant() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--bcrypt-cost=4".into()]));
    enable_logins(&fixture.store);
    let grant = |prefix| {
        fixture.store.etcdctl(&format!("--user root:root role grant-permission app --prefix readwrite {prefix}"))
    };
    grant("/locks/backup/");
    let url = fixture.url().replace("//", "//app:hunter2@");
    let rlock = |line: &str| fixture.rlock(line.replace('#', "/locks/backup").split(' ')).env("RLOCK_URL", &url);
    fixture.write("stay", "echo > up; exec sleep 600");
    let holder = rlock("run -k # sh stay").start();
    fixture.written("up");
    let waiter = rlock("run -q -k # true").start();
    until("it waits", || rlock("inspect #").done().code(0).stdout.contains("queue"));
    assert!(rlock("list #").done().code(0).stdout.contains("/locks/backup"));
    let forced = rlock("force-release -y --reason=stuck #").done().code(0);
    assert!(forced.stderr.contains("is not told the --reason"), "{forced:?}");
    holder.done().code(79);
    waiter.done().is(0, "");
    let claim = rlock("acquire --ttl=30s -k #").done().code(0).stdout;
    for line in ["renew", "release", "release"] {
        rlock(&format!("{line} {}", claim.trim())).done().is(0, "");
    }
    assert_eq!(rlock("inspect #").done().code(1).stderr, "");
    rlock("acquire --ttl=30s -k job").done().code(0);
    let metrics = rlock("metrics job*").done().code(0).stdout;
    assert!(metrics.contains("rlock_holders{") && !metrics.contains("runs_total"), "{metrics}");
    assert!(rlock("doctor -k #").done().code(1).stdout.contains("cannot keep the log"));
    for line in ["history #", "stats", "run -k # --once=a true", "run -k # --supersede true"] {
        rlock(line).done().assert_message(77, &["--prefix readwrite :rlock1:/"]);
    }
    grant(":rlock1:/");
    rlock("run -n -k # --once=a --supersede true").done().is(0, "");
    rlock("check # --max-age=1h").done().code(0);
}

#[test]
#[ignore = "needs etcd"]
fn a_waiter_whose_role_leaves_out_the_root_is_removed_by_one_that_has_it() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--bcrypt-cost=4".into()]));
    enable_logins(&fixture.store);
    let url = |login| fixture.url().replace("//", &format!("//{login}@"));
    let mut root = open(&url("root:root")).0;
    root.acquire("job/a", 1);
    let waiter = fixture.run("job/a", &["-q", "true"]).env("RLOCK_URL", url("app:hunter2")).start();
    let claim = until("it waits", || root.status("job/a").queue.pop()).id.to_string();
    fixture
        .rlock(["force-release", "-y", "--claim", &claim, "job/a"])
        .env("RLOCK_URL", url("root:root"))
        .done()
        .code(0);
    waiter.done().assert_message(75, &["removed this run from the queue"]);
}
