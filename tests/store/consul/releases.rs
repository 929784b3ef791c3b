//! What a repeated or late `release` says.

use std::fs;

use kit::{Done, EXITS_ON_TERM};

use super::{Fixture, destroy};

fn acquire(fixture: &Fixture, kind: &str) -> String {
    fixture.rlock(["acquire", "--ttl=30s", "-k", "job", kind]).done().code(0).stdout.trim().into()
}

/// Another host is one without the claim file.
fn release(fixture: &Fixture, claim: &str, is_elsewhere: bool) -> Done {
    if !is_elsewhere {
        return fixture.rlock(["release", claim]).done();
    }
    let mut files = fs::read_dir("/dev/shm").unwrap().flatten().map(|file| file.path());
    let claim_file = files.find(|path| path.to_string_lossy().contains(&claim[..32])).unwrap();
    fs::rename(&claim_file, claim_file.with_extension("hidden")).unwrap();
    let done = release(fixture, claim, false);
    fs::rename(claim_file.with_extension("hidden"), claim_file).unwrap();
    done
}

#[test]
#[ignore = "needs Consul"]
fn a_release_may_be_repeated_on_any_host_while_another_holds() {
    for hosts in [[true, true, false], [false, true, false]] {
        let fixture = Fixture::new();
        let claim = acquire(&fixture, "-x");
        release(&fixture, &claim, hosts[0]).is(0, "");
        let _next = fixture.holder_until_go(&[]);
        release(&fixture, &claim, hosts[1]).is(0, "");
        release(&fixture, &claim, hosts[2]).is(0, "");
    }
}

#[test]
#[ignore = "needs Consul"]
fn a_late_release_is_79_if_any_program_has_had_the_key() {
    for (kind, rival, code) in
        [("-x", "", 0), ("-x", "rlock", 79), ("-x", "consul", 79), ("--permits=2", "", 0), ("--permits=2", "rlock", 79)]
    {
        let fixture = Fixture::new();
        let claim = acquire(&fixture, kind);
        destroy(&fixture.store, &fixture.store.sessions("job")[0].0);
        match rival {
            "rlock" => fixture.run("job", &["true"]).done().is(0, ""),
            "consul" => {
                fixture
                    .store
                    .agent
                    .client(&["lock", &format!("{}/job", fixture.store.prefix), "true"])
                    .done()
                    .is(0, "");
            }
            _ => {}
        }
        release(&fixture, &claim, false)
            .assert_message(code, &[if code == 0 { "expired" } else { "may have overlapped" }]);
    }
}

#[test]
#[ignore = "needs Consul"]
fn a_late_release_of_a_permit_that_another_has_had_is_79_while_a_peer_holds() {
    let fixture = Fixture::new();
    let claim = acquire(&fixture, "--permits=2");
    let session = fixture.store.sessions("job").remove(0).0;
    let _peer = fixture.run("job", &["--permits=2", "-c", EXITS_ON_TERM]).start();
    // A grant is in the log by the time its command starts.
    fixture.written("pid");
    destroy(&fixture.store, &session);
    fixture.run("job", &["--permits=2", "true"]).done().is(0, "");
    release(&fixture, &claim, false).assert_message(79, &["overlapped"]);
    release(&fixture, &claim, true).is(0, "");
    release(&fixture, &claim, false).is(0, "");
}

#[test]
#[ignore = "needs Consul"]
fn another_host_may_repeat_a_release_after_its_tombstone_has_ended() {
    let fixture = Fixture::new();
    let claim = acquire(&fixture, "-x");
    release(&fixture, &claim, false).is(0, "");
    fixture.store.agent.call("DELETE", &format!("kv/{}/job/?recurse", fixture.store.prefix), "");
    let _next = fixture.holder_until_go(&[]);
    release(&fixture, &claim, true).is(0, "");
}
