//! Server certificates that the user cannot reissue.

use std::fs;

use kit::{Cmd, Tls};

use crate::cli::doctor::finds;

/// A server whose certificate `openssl` has made with these arguments, from the request `csr`.
fn presenting(arguments: &str, version: &str) -> Tls {
    let tls = Tls::with(&["tls-auth-clients no", &format!("tls-protocols TLSv{version}")]);
    tls.certificates.openssl("req -new -key server.key -subj /CN=other -out csr");
    tls.certificates.openssl(&format!("{arguments} -out own.pem"));
    tls.servers()[0].query::<()>(&["CONFIG", "SET", "tls-cert-file", &tls.certificates.path("own.pem")]);
    tls
}

/// `rlock run` in the directory of the certificates.
fn run(tls: &Tls, query: &str, options: &str) -> Cmd {
    let mut run = kit::rlock(["run", "-k", "job", "-c", "echo ran"]);
    run.0.args(options.split_whitespace()).current_dir(tls.certificates.path(""));
    run.env("RLOCK_URL", format!("rediss://localhost:{}{query}", tls.port()))
}

#[test]
#[ignore = "needs openssl"]
fn a_certificate_in_tls_ca_is_trusted_as_itself() {
    let self_signed = "req -x509 -key server.key -subj /CN=localhost -addext subjectAltName=DNS:localhost";
    let nameless = "x509 -req -in csr -CA ca.pem -CAkey ca.key";
    for (arguments, version) in [(self_signed, "1.3"), (nameless, "1.3"), (nameless, "1.2")] {
        let tls = presenting(arguments, version);
        run(&tls, "", "--tls-ca own.pem").done().is(0, "ran\n");
        // Another certificate with the same key.
        run(&tls, "", "--tls-ca server.pem").done().assert_message(78, &["--tls-ca"]);
        run(&tls, "", "--tls-ca ca.pem").done().assert_message(78, &["--tls-ca"]);
    }
}

#[test]
#[ignore = "needs openssl"]
fn the_server_name_replaces_the_host() {
    let extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:cache";
    let tls =
        presenting(&format!("req -x509 -key server.key -subj /CN=x -CA ca.pem -CAkey ca.key {extensions}"), "1.3");
    fs::write(tls.certificates.path("config"), "tls-server-name = 'cache'").unwrap();
    let run = |query, options: &str| run(&tls, query, &format!("--tls-ca ca.pem {options}")).done();
    run("", "").assert_message(78, &["for cache, not for localhost", "--tls-server-name"]);
    run("", "--tls-server-name cache").is(0, "ran\n");
    run("", "--config config").is(0, "ran\n");
    run("?tls-server-name=cache", "").is(0, "ran\n");
    run("", "--tls-server-name db1").assert_message(78, &["for cache, not for db1"]);
    run("", "--tls-server-name cache:6379").assert_message(64, &["without a port"]);
    run("?tls-server-name=db1", "--tls-server-name cache").assert_message(64, &["would not be used"]);
}

#[test]
#[ignore = "needs openssl"]
fn verification_is_off_only_when_asked_and_doctor_says_so() {
    let tls = presenting("req -x509 -key server.key -subj /CN=self", "1.3");
    let path = |name| tls.certificates.path(name);
    fs::write(path("any"), "tls-insecure = true").unwrap();
    fs::write(path("other"), "url = 'rediss://other'\ntls-insecure = true").unwrap();
    for (query, options) in [("", "--tls-insecure"), ("#insecure", ""), ("?ssl_cert_reqs=none", "")] {
        run(&tls, query, options).done().is(0, "ran\n");
        run(&tls, query, &format!("--tls-ca own.pem {options}")).done().assert_message(64, &["would not be used"]);
    }
    run(&tls, "", "--config any").done().is(0, "ran\n");
    run(&tls, "", "--tls-ca own.pem --config any").done().is(0, "ran\n");
    for (query, options) in
        [("", ""), ("", "--config any"), ("", "--config other"), ("?ssl_cert_reqs=required", "--config any")]
    {
        run(&tls, query, &format!("--tls-ca ca.pem {options}")).done().assert_message(78, &["has a certificate"]);
    }
    let plain = tls.servers()[0].url();
    run(&tls, "", &format!("--tls-insecure --url {plain}")).done().assert_message(64, &["not encrypted"]);
    let url = format!("rediss://localhost:{}", tls.port());
    finds(&url, "--tls-insecure --accept persistence,fsync", 1, "tls_verification (persistence) (fsync)");
}

#[test]
#[ignore = "needs openssl"]
fn a_key_of_an_unknown_type_is_named_as_a_cause() {
    let certificates = kit::Certificates::new();
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -keyout server.key";
    certificates.openssl(&format!("req -x509 {key} -subj /CN=x -out server.pem"));
    let server = kit::Server::with(&["tls-auth-clients no", &certificates.only_tls()]);
    let url = format!("rediss://localhost:{}?tls-ca={}", server.port(), certificates.path("ca.pem"));
    kit::rlock(["ttl", "job", "--url", &url]).done().assert_message(78, &["P-521"]);
}
