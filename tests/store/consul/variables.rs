//! The variables of `consul`, and the ways to an agent that they can name.

use std::sync::{Arc, Mutex};

use kit::{CONSUL_ROOT, Certificates, ConsulAgent, ConsulPrefix, Directory, Fate, Proxy, free_port, until};
use serde_json::json;

use super::Fixture;

#[test]
#[ignore = "needs Consul and openssl"]
fn the_token_and_the_certificates_of_consul_serve_where_rlock_has_none() {
    let fixture = kit::Fixture::<Directory>::new();
    let files = Certificates::new();
    let port = free_port();
    let agent = ConsulAgent::with(&json!({
        "primary_datacenter": "dc1",
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": CONSUL_ROOT}},
        "ports": {"https": port}, "verify_incoming_https": true,
        "ca_file": files.path("ca.pem"), "cert_file": files.path("server.pem"), "key_file": files.path("server.key"),
    }));
    until("ACLs are ready", || agent.try_call("PUT", "kv/ready", "", kit::PATIENCE));
    fixture.secret("token", CONSUL_ROOT);
    let run = |option: &str| {
        let run = fixture.run("job", &[option, "printenv", "CONSUL_LOCK_HELD"]).env("RLOCK_URL", "consul:");
        let own =
            [("CONSUL_CACERT", "ca.pem"), ("CONSUL_CLIENT_CERT", "client.pem"), ("CONSUL_CLIENT_KEY", "client.key")];
        let run = own.into_iter().fold(run, |run, (name, file)| run.env(name, files.path(file)));
        run.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{port}")).env("CONSUL_HTTP_SSL", "true")
    };
    run("-n").env("CONSUL_HTTP_TOKEN", CONSUL_ROOT).done().is(0, "true\n");
    run("-n").env("CONSUL_HTTP_TOKEN", "wrong").done().assert_only_message(77, "replace CONSUL_HTTP_TOKEN with");
    run("-n").env("CONSUL_HTTP_TOKEN_FILE", "missing").done().assert_only_message(78, "correct CONSUL_HTTP_TOKEN_FILE");
    run("-n").env("CONSUL_HTTP_TOKEN", "wrong").env("CONSUL_HTTP_TOKEN_FILE", "token").done().is(0, "true\n");
    run("--password-file=token").env("CONSUL_HTTP_TOKEN_FILE", "missing").done().is(0, "true\n");
    run("--url=consuls:").env("CONSUL_HTTP_SSL", "").env("CONSUL_HTTP_TOKEN", CONSUL_ROOT).done().is(0, "true\n");
    let misnamed = || run("--password-file=token").env("CONSUL_TLS_SERVER_NAME", "other");
    misnamed().done().assert_only_message(78, "not for other");
    misnamed().env("CONSUL_HTTP_SSL_VERIFY", "false").done().is(0, "true\n");
    misnamed().env("CONSUL_HTTP_SSL_VERIFY", "no").done().assert_only_message(78, "neither true nor false");
}

#[test]
#[ignore = "needs Consul"]
fn a_unix_socket_and_a_datacenter_lead_to_the_same_locks() {
    let dir = kit::tempdir();
    let socket = dir.path().join("consul.sock").display().to_string();
    let fixture =
        Fixture::at(ConsulPrefix::with(&json!({"addresses": {"http": format!("127.0.0.1 unix://{socket}")}})));
    let _holder = fixture.holder_until_go(&[]);
    for url in ["consul:?prefix=test".into(), format!("consul://{socket}?prefix=/test/&dc=dc1")] {
        let run = fixture.run("job", &["-n", "--url", &url, "true"]);
        run.env("CONSUL_HTTP_ADDR", format!("unix://{socket}")).done().assert_only_message(75, "is held by");
    }
    let store = &fixture
        .rlock(["inspect", "--json", "job", "--url", &format!("{}&dc=dc1", fixture.url())])
        .done()
        .json()[0]["store"];
    assert_eq!(*store, format!("{}?dc=dc1", fixture.name()));
}

/// Only Consul Enterprise has namespaces, so a proxy hides them from the server.
#[test]
#[ignore = "needs Consul"]
fn every_request_and_every_operation_of_a_transaction_names_the_namespace() {
    let fixture = Fixture::new();
    let server = Proxy::rewriting(
        fixture.store.agent.port,
        &[("?ns=", "?xx="), ("\"Namespace\":\"team\",", "                   ")],
    );
    let sent = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&sent);
    let proxy = Proxy::on_requests(server.port(), move |_, chunk| {
        log.lock().unwrap().push(String::from_utf8_lossy(chunk).into_owned());
        Fate::Pass
    });
    let run = fixture.run("job", &["--url=consul:?prefix=spaced", "--once=a", "true"]).env("CONSUL_NAMESPACE", "team");
    run.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", proxy.port())).done().is(0, "");
    for request in sent.lock().unwrap().iter() {
        assert!(request.lines().next().unwrap().contains("?ns=team"), "{request}");
        assert_eq!(request.matches(r#""Namespace":"team""#).count(), request.matches(r#""Verb":"#).count());
    }
}

#[test]
#[ignore = "needs Consul"]
fn faulty_variables_for_tls_stop_no_run_without_it() {
    let fixture = Fixture::new();
    for name in ["CONSUL_HTTP_SSL_VERIFY", "CONSUL_TLS_SERVER_NAME", "CONSUL_CACERT"] {
        fixture.run("job", &["true"]).env(name, "no good").done().is(0, "");
    }
}
