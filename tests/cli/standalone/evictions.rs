//! A Redis server under `volatile-lru` evicts every key that has a TTL.

use kit::{Directory, Server, until};

type Fixture = kit::Fixture<kit::Redis>;

const DAY_MS: i64 = 86_400_000;

fn cache() -> Fixture {
    let fixture = Fixture::on(Server::with_own_clock(&["maxmemory-policy volatile-lru"]));
    // The rule in the manual lacks it.
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "-persist"]);
    fixture
}

fn evict(fixture: &Fixture) {
    fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    until("no key with a TTL is left", || {
        let keyspace: String = fixture.redis(&["INFO", "keyspace"]);
        !keyspace.contains("expires=") || keyspace.contains("expires=0,")
    });
    fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "100mb"]);
}

/// The key and the state of each job that `status` finds.
fn states(fixture: &Fixture) -> String {
    let jobs = fixture.rlock(["status", "--json"]).done().json();
    let state = |job: &serde_json::Value| format!("{}={}", job["key"], job["state"]).replace('"', "");
    jobs.iter().map(state).collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "needs Redis"]
fn failing_and_expected_jobs_survive_eviction() {
    let fixture = cache();
    fixture.run("failed", &["false"]).done().is(1, "");
    fixture.run("expected", &["--expect=1d", "true"]).done().is(0, "");
    fixture.run("plain", &["true"]).done().is(0, "");
    fixture.run("mended", &["false"]).done().is(1, "");
    fixture.run("mended", &["true"]).done().is(0, "");
    fixture.run("hidden", &["false"]).done().is(1, "");
    fixture.run("hidden", &["echo"]).done().code(0);
    fixture.rlock(["acquire", "-kabandoned", "--ttl=1h"]).done().code(0);
    let old = kit::Fixture::<Directory>::new();
    old.run("imported", &["false"]).done().is(1, "");
    fixture.write("export", old.rlock(["export"]).done().code(0).stdout);
    fixture.rlock(["import", "export"]).done().code(0);
    evict(&fixture);

    fixture.server().step_clock(DAY_MS / 2);
    assert_eq!(states(&fixture), "abandoned=failing failed=failing hidden=failing imported=failing expected=ok");
    fixture.server().step_clock(2 * DAY_MS);
    assert!(states(&fixture).contains("expected=overdue"));
}

#[test]
#[ignore = "needs Redis"]
fn jobs_that_cannot_be_evicted_are_removed_in_time() {
    let fixture = cache();
    fixture.run("old", &["false"]).done().is(1, "");
    fixture.run("retired", &["--expect=1d", "true"]).done().is(0, "");
    fixture.rlock(["retire", "retired"]).done().code(0);
    fixture.server().step_clock(10 * DAY_MS);
    fixture.run("young", &["false"]).done().is(1, "");
    fixture.server().step_clock(401 * DAY_MS);
    evict(&fixture);
    assert_eq!(states(&fixture), "old=failing young=failing");

    until("the old job is swept", || {
        fixture.run("other", &["true"]).done().is(0, "");
        fixture.redis::<Vec<String>>(&["KEYS", "old*"]).is_empty()
    });
    assert_eq!(states(&fixture), "young=failing other=ok");
    assert_eq!(fixture.redis::<Vec<String>>(&["KEYS", "retired*"]), [""; 0]);
}

#[test]
#[ignore = "needs Redis"]
fn doctor_reports_evictions() {
    let fixture = cache();
    let has_evicted = || fixture.rlock(["doctor"]).done().stdout.contains("has evicted keys");
    fixture.run("job", &["true"]).done().is(0, "");
    assert!(!has_evicted());
    evict(&fixture);
    assert!(has_evicted());
}
