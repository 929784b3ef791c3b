//! The variables of `etcdctl`.

use kit::{Certificates, Cmd, Etcd, free_port};

use super::Fixture;
use super::access::enable_logins;

#[test]
#[ignore = "needs etcd"]
fn a_bare_scheme_takes_the_endpoints_and_the_command_gets_the_key_and_the_revision() {
    let fixture = Fixture::new();
    let endpoints = format!("127.0.0.1:{}, http://127.0.0.1:{}", free_port(), fixture.store.port);
    let line = r#"env -u ETCDCTL_ENDPOINTS ETCDCTL_API=3 \
        etcdctl --endpoints "${ETCDCTL_ENDPOINTS#* }" get -w fields "$ETCD_LOCK_KEY" > fields; echo $ETCD_LOCK_REV"#;
    let run =
        |url, endpoints| fixture.run("job", &["--url", url, "-c", line]).env("ETCDCTL_ENDPOINTS", endpoints).done();
    let revision = run("etcd:", &*endpoints).code(0).stdout;
    assert!(fixture.written("fields").contains(&format!("\"CreateRevision\" : {revision}")), "{revision}");
    run("etcd:", "unix:///etcd").assert_only_message(64, "takes its hosts from ETCDCTL_ENDPOINTS, which has a scheme");
    let _holder = fixture.holder_until_go(&[]);
    let address = format!("127.0.0.1:{}", fixture.store.port);
    let busy = fixture.run("job", &["-nv", "--url=etcd:", "true"]).env("ETCDCTL_ENDPOINTS", &address).done();
    busy.assert_only_message(75, &format!("--url etcd://{address}"));
    run("etcd:a", &endpoints).assert_only_message(64, "etcd://host");
}

#[test]
#[ignore = "needs etcd"]
fn the_login_of_etcdctl_serves_where_rlock_has_none() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--bcrypt-cost=4".into()]));
    enable_logins(&fixture.store);
    fixture.secret("password", "hunter2");
    let run = |user, option| fixture.run("job", &[option, "true"]).env("ETCDCTL_USER", user);
    run("app:hunter2", "-n").done().is(0, "");
    run("app", "-n").env("ETCDCTL_PASSWORD", "hunter2").done().is(0, "");
    run("app:wrong", "--password-file=password").done().is(0, "");
    run("app", "-n").env("ETCDCTL_PASSWORD", "wrong").done().assert_only_message(77, "and ETCDCTL_PASSWORD");
    run("app:other", "-n").env("ETCDCTL_PASSWORD", "hunter2").done().is(0, "");
    let as_root = format!("--url={}", fixture.url().replace("//", "//root@"));
    run("app:root", &as_root).done().assert_only_message(77, "wants a login");
}

#[test]
#[ignore = "needs etcd and openssl"]
fn the_certificates_of_etcdctl_serve_and_a_gateway_without_one_is_explained() {
    let certificates = Certificates::new();
    let start = || {
        let port = free_port();
        let fixture = Fixture::at(Etcd::with(|plain| {
            let files = [("trusted-ca", "ca.pem"), ("cert", "server.pem"), ("key", "server.key")];
            let mut options = Vec::from(files.map(|(name, file)| format!("--{name}-file={}", certificates.path(file))));
            // The gateway of etcd 3.6 may dial any of the listeners for clients.
            options.push(format!("--listen-metrics-urls=http://127.0.0.1:{plain}"));
            options.push(format!("--listen-client-urls=https://127.0.0.1:{port}"));
            options.push("--client-cert-auth".into());
            options
        }));
        (fixture, port)
    };
    let run = |(fixture, port): &(Fixture, u16), option: &str| -> Cmd {
        let run = fixture.run("job", &["-q", "--url=etcd:", option, "true"]);
        let files = [("ETCDCTL_CACERT", "ca.pem"), ("ETCDCTL_CERT", "client.pem"), ("ETCDCTL_KEY", "client.key")];
        let run = files.into_iter().fold(run, |run, (name, file)| run.env(name, certificates.path(file)));
        run.env("ETCDCTL_ENDPOINTS", format!("127.0.0.1:{port}"))
    };
    let server = start();
    run(&server, "-n").done().is(0, "");
    run(&server, "-n").env("ETCDCTL_CACERT", "/none").done().assert_only_message(78, "read ETCDCTL_CACERT /none");
    let strangers = Certificates::new();
    let other = format!("--tls-ca={}", strangers.path("ca.pem"));
    run(&server, &other).env("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "true").done().code(78);
    certificates.openssl(
        "req -x509 -key server.key -out server.pem -subj /CN=server -CA ca.pem -CAkey ca.key -addext \
         basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 -addext extendedKeyUsage=serverAuth",
    );
    run(&start(), "--store-timeout=3s").done().assert_message(69, &["clientAuth"]);
}

#[test]
#[ignore = "needs etcd"]
fn faulty_variables_for_tls_stop_no_run_without_it() {
    let fixture = Fixture::new();
    for name in ["ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "ETCDCTL_CACERT"] {
        fixture.run("job", &["true"]).env(name, "no good").done().is(0, "");
    }
}
