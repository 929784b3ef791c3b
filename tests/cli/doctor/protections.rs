//! What `doctor` says of the recovery from lost data, and of the rights that it takes.

use kit::{Server, until};
use serde_json::Value;

use super::{apply_fixes, as_app, at, doctor, durable, finds, paste};

const CACHE: [&str; 2] = ["maxmemory 100mb", "maxmemory-policy volatile-lru"];

fn text<'a>(report: &'a Value, check: &str, field: &str) -> &'a str {
    let finding = report["findings"].as_array().unwrap().iter().find(|finding| finding["check"] == check);
    finding.expect(check)[field].as_str().unwrap()
}

/// Holds `job` until the server shows that its claim is pinned and its key tracked.
fn is_protected(server: &Server, url: &str) {
    let _holder = at(url, "run -k job sleep 600").start();
    until("the claim is pinned", || server.query::<bool>(&["EXISTS", "job:rlock1:pins:{job}"]));
    until("the key is tracked", || server.query::<String>(&["INFO", "clients"]).contains("tracking_clients:1"));
}

#[test]
#[ignore = "needs Redis"]
fn each_missing_protection_is_named_with_the_rule_that_grants_it() {
    let server = durable(&[CACHE[0], CACHE[1], "user app on >pw ~* +@all -info -client -scan"]);
    let url = as_app(&server.url());
    at(&url, "run -k job true").done().is(0, "");
    let report = finds(&url, "", 77, "(permissions) (recovery) (tracking)");
    assert!(text(&report, "recovery", "why").contains("no recovery grace"), "{report}");
    assert!(text(&report, "tracking", "why").contains("within a second"), "{report}");
    paste(&server, text(&report, "recovery", "fix"));
    let report = finds(&url, "", 0, "(permissions) (eviction) (tracking) (sweep)");
    assert_eq!(text(&report, "sweep", "fix"), "ACL SETUSER app +scan");
    apply_fixes(&server, &report);
    finds(&url, "", 0, "(eviction)");
    is_protected(&server, &url);
}

#[test]
#[ignore = "needs Redis"]
fn the_rule_for_run_has_the_protections() {
    let server = Server::with(&[CACHE[0], CACHE[1], "user app on >pw"]);
    let url = as_app(&server.url());
    paste(&server, &doctor(&url, "--acl job --for run").stdout);
    let report = doctor(&url, "--json -k job").json().remove(0);
    assert!(
        !["\"recovery\"", "\"tracking\"", "\"sweep\""].iter().any(|name| report.to_string().contains(name)),
        "{report}"
    );
    is_protected(&server, &url);
}

#[test]
#[ignore = "needs Redis"]
fn a_command_that_the_server_lacks_gets_no_rule() {
    let server = durable(&["rename-command HELLO ''"]);
    assert!(text(&finds(&server.url(), "", 0, "(tracking)"), "tracking", "fix").starts_with("have it enabled"));
    at(&server.url(), "run -k job sleep 0.3").done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn the_reason_says_what_the_grace_covers() {
    let server = Server::start();
    for (grace, code, expected, why) in [
        ("0", 1, "persistence fsync", "so a second command can start"),
        ("3s", 1, "persistence fsync", "`run` reclaims its lock, but"),
        ("30s", 0, "(persistence) (fsync)", "outlasts the ttl"),
        ("30s", 0, "(persistence) (fsync)", "records of --once are lost too"),
    ] {
        let report = finds(&server.url(), &format!("--recovery-grace {grace}"), code, expected);
        assert!(text(&report, "persistence", "why").contains(why), "{report}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_has_neither_grace_nor_pins() {
    let servers = [(); 3].map(|()| Server::with(&CACHE));
    let url = servers.each_ref().map(Server::url).join(" ") + "?quorum-max-ttl=0";
    let report = finds(&url, "--recovery-grace 1h", 1, "persistence fsync eviction independence");
    assert!(!report.to_string().contains("grace"), "{report}");
}
