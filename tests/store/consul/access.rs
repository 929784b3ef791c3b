//! ACLs, TLS and `doctor`.

use kit::{CONSUL_ROOT, Certificates, ConsulAgent, Directory, Fixture, free_port, until};
use serde_json::json;

/// The policy of the manual.
const RULES: &str = r#"key_prefix "jobs/" { policy = "write" } session_prefix "" { policy = "write" }"#;

#[test]
#[ignore = "needs Consul and openssl"]
fn a_token_from_a_file_is_enough_over_tls_and_may_be_rotated() {
    let fixture = Fixture::<Directory>::new();
    let files = Certificates::new();
    let port = free_port();
    let agent = ConsulAgent::with(&json!({
        "primary_datacenter": "dc1", "session_ttl_min": "5s",
        "acl": {
            "enabled": true, "default_policy": "deny", "enable_key_list_policy": true, "tokens": {"master": CONSUL_ROOT},
        },
        "ports": {"https": port}, "verify_incoming_https": true,
        "ca_file": files.path("ca.pem"), "cert_file": files.path("server.pem"), "key_file": files.path("server.key"),
    }));
    let policy = json!({"Name": "jobs", "Rules": RULES}).to_string();
    until("ACLs are ready", || agent.try_call("PUT", "acl/policy", &policy, kit::PATIENCE));
    let issue = || {
        let token = agent.call("PUT", "acl/token", r#"{"Policies": [{"Name": "jobs"}]}"#);
        fixture.secret("token", &format!("{}\n", token["SecretID"].as_str().unwrap()));
        format!("acl/token/{}", token["AccessorID"].as_str().unwrap())
    };
    let first = issue();
    let url = format!("consuls://127.0.0.1:{port}?session-ttl-min=2s&{}", files.query(""));
    let anonymous = |line: &str| fixture.rlock(line.split(' ')).env("RLOCK_URL", &url);
    let rlock = |line: &str| anonymous(&format!("--password-file=token {line}"));
    for refused in
        [anonymous("run -k jobs/a true"), rlock("run -k other true"), rlock("inspect other"), rlock("doctor")]
    {
        refused.done().assert_message(77, &["ACL token"]);
    }
    assert_eq!(agent.call("GET", "session/list", ""), json!([]));
    let refused = rlock("run -k jobs/a\u{a0}b true").done().code(78).stderr;
    let [warning, error] = refused.lines().collect::<Vec<_>>()[..] else { panic!("{refused}") };
    assert!(warning.contains("only looks like another key") && error.contains("use only letters"), "{refused}");
    fixture.secret("quoted", "'token'");
    anonymous("--password-file=quoted list").done().assert_message(77, &["the password has a pair of literal quotes"]);
    rlock("run -k jobs/a --ttl=2s true").done().assert_message(78, &["longer --ttl"]);
    anonymous(&format!("list --url consul://127.0.0.1:{port}")).done().assert_message(78, &["consuls://"]);
    rlock("list --tls-server-name=other").done().assert_message(78, &["not for other"]);
    for url in [url.replace("ca.pem", "server.pem"), url.replace("ca.pem", "none") + "&tls-insecure=yes"] {
        fixture.run("jobs/a", &["--password-command=cat token", "true"]).env("RLOCK_URL", url).done().is(0, "");
    }

    fixture.fifo("go");
    fixture.write("stay", "echo > up; read x < go");
    let holder = rlock("run -k jobs/a --permits=2 sh stay").start();
    fixture.written("up");
    issue();
    agent.call("DELETE", &first, "");
    for line in ["list jobs/*", "metrics jobs/*"] {
        assert!(rlock(line).done().code(0).stdout.contains("jobs/a"));
    }
    for line in ["history jobs/a", "stats jobs/*", "run -k jobs/b --once=a true"] {
        rlock(line).done().assert_message(77, &[r#"key_prefix ".rlock1/" { policy = "write" }"#]);
    }
    fixture.go();
    holder.done().is(0, "");
    rlock("inspect jobs/a").done().code(1);

    // This key's tickets would lie outside `jobs/`.
    let claim = rlock("acquire --ttl=30s -k jobs").done().code(0).stdout;
    let waiter = rlock("run -k jobs true").start();
    rlock("run -k jobs -w 2 true").done().code(75);
    rlock(&format!("release {}", claim.trim())).done().is(0, "");
    waiter.done().code(0);

    let problems = |line: &str| -> Vec<_> {
        let all = rlock(line).done().json()[0]["findings"].as_array().unwrap().clone();
        all.iter().filter(|finding| finding["severity"] == "problem").map(|finding| finding["check"].clone()).collect()
    };
    // This policy leaves out the log.
    assert_eq!(problems("doctor --json --key jobs/a --ttl=60s"), ["permissions"]);
    assert_eq!(problems("doctor --json --key jobs/a --ttl=61s"), ["lock-delay", "permissions", "settings"]);
    fixture.secret("token", CONSUL_ROOT);
    assert!(problems("doctor --json").contains(&json!("persistence")));
}

#[test]
#[ignore = "needs Consul"]
fn a_holder_that_the_token_may_not_see_is_not_taken_for_lost() {
    let fixture = Fixture::<Directory>::new();
    let agent = ConsulAgent::with(&json!({
        "primary_datacenter": "dc1",
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": CONSUL_ROOT}},
    }));
    let rules = r#"key_prefix "jobs/" { policy = "read" } key_prefix ".rlock1/" { policy = "read" }"#;
    let policy = json!({"Name": "jobs", "Rules": rules}).to_string();
    until("ACLs are ready", || agent.try_call("PUT", "acl/policy", &policy, kit::PATIENCE));
    let token = agent.call("PUT", "acl/token", r#"{"Policies": [{"Name": "jobs"}]}"#);
    fixture.secret("reader", token["SecretID"].as_str().unwrap());
    fixture.secret("root", CONSUL_ROOT);
    let rlock = |line: &str| fixture.rlock(line.split(' ')).env("RLOCK_URL", agent.url()).done().code(0);
    for key in ["hidden/a", "jobs/a"] {
        rlock(&format!("--password-file=root acquire --ttl=1h -k {key}"));
    }
    let shown = rlock("--password-file=reader stats --json").json();
    let losses: Vec<_> = shown.iter().map(|key| [&key["key"], &key["lost"]]).collect();
    assert_eq!(json!(losses), json!([["jobs/a", 0]]));

    rlock("--password-file=root run -k hidden/b true");
    let check = fixture.rlock(["--password-file=reader", "check", "--max-held=1h"]).env("RLOCK_URL", agent.url());
    let lines = check.done().code(77).stdout;
    assert!(lines.starts_with("RLOCK UNKNOWN - hidden/b") && lines.contains("OK - jobs/a"), "{lines}");
}

#[test]
#[ignore = "needs Consul"]
fn doctor_finds_a_second_datacenter_in_the_url() {
    let [one, other] = ["dc1", "dc2"].map(|name| ConsulAgent::with(&json!({"datacenter": name})));
    for (port, has_two) in [(other.port, true), (one.port, false)] {
        let report = kit::rlock(["doctor", "--url", &kit::consul_url(&[one.port, port], "")]).done().code(1).stdout;
        assert_eq!(report.contains("different datacenters"), has_two, "{report}");
    }
}

#[test]
#[ignore = "needs Consul"]
fn with_several_agents_a_session_has_a_node_of_its_own_if_the_token_allows_that() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"master": CONSUL_ROOT}});
    let agent = ConsulAgent::with(&json!({"primary_datacenter": "dc1", "acl": acl}));
    let second = kit::Proxy::before(agent.port);
    let url = kit::consul_url(&[agent.port, second.port()], "");
    let advised = r#"key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }"#;
    for (name, more) in [("old", ""), ("new", r#"node "rlock-sessions" { policy = "write" }"#)] {
        let policy = json!({"Name": name, "Rules": format!("{advised} {more}")}).to_string();
        until("ACLs are ready", || agent.try_call("PUT", "acl/policy", &policy, kit::PATIENCE));
        let token = agent.call("PUT", "acl/token", &json!({"Policies": [{"Name": name}]}).to_string());
        let rlock = |args: &[&str]| {
            kit::rlock(args).env("RLOCK_URL", &url).env("CONSUL_HTTP_TOKEN", token["SecretID"].as_str().unwrap()).done()
        };
        rlock(&["acquire", "--ttl=30s", "-k", name]).code(0);
        let sessions = agent.call("GET", "session/node/rlock-sessions", "");
        assert_eq!(sessions.as_array().map_or(0, Vec::len), usize::from(name == "new"));
        assert_eq!(rlock(&["doctor"]).stdout.contains("rlock-sessions"), name == "old");
    }
}
