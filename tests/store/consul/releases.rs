//! What `release` says without a log.

use std::fs;

use kit::Done;

use super::{Fixture, destroy};

fn acquire(stage: &Fixture, kind: &str) -> String {
    stage.rlock(["acquire", "-k", "job", kind]).done().code(0).stdout.trim().into()
}

/// Another host is one without the claim's gate.
fn release(stage: &Fixture, claim: &str, is_elsewhere: bool) -> Done {
    if !is_elsewhere {
        return stage.rlock(["release", claim]).done();
    }
    let mut files = fs::read_dir("/dev/shm").unwrap().flatten().map(|file| file.path());
    let gate = files.find(|path| path.to_string_lossy().contains(&claim[..32])).unwrap();
    fs::rename(&gate, gate.with_extension("hidden")).unwrap();
    let done = release(stage, claim, false);
    fs::rename(gate.with_extension("hidden"), gate).unwrap();
    done
}

#[test]
#[ignore = "needs consul"]
fn a_release_may_be_repeated_on_any_host_while_another_holds() {
    for hosts in [[true, true, false], [false, true, false]] {
        let stage = Fixture::new();
        let claim = acquire(&stage, "-x");
        release(&stage, &claim, hosts[0]).is(0, "");
        let _next = stage.holder_until_go(&[]);
        release(&stage, &claim, hosts[1]).is(0, "");
        release(&stage, &claim, hosts[2]).is(0, "");
    }
}

#[test]
#[ignore = "needs consul"]
fn a_late_release_is_79_if_any_program_has_had_the_key() {
    for (kind, rival, code) in
        [("-x", "", 0), ("-x", "rlock", 79), ("-x", "consul", 79), ("--permits=2", "", 0), ("--permits=2", "rlock", 79)]
    {
        let stage = Fixture::new();
        let claim = acquire(&stage, kind);
        destroy(&stage.place, &stage.place.sessions("job")[0].0);
        match rival {
            "rlock" => stage.run("job", &["true"]).done().is(0, ""),
            "consul" => {
                stage.place.agent.client(&["lock", &format!("{}/job", stage.place.prefix), "true"]).done().is(0, "");
            }
            _ => {}
        }
        release(&stage, &claim, false).says(code, &[if code == 0 { "expired" } else { "may have overlapped" }]);
    }
}

#[test]
#[ignore = "needs consul"]
fn a_late_release_of_a_permit_that_another_has_had_is_79_while_a_peer_holds() {
    let stage = Fixture::new();
    let claim = acquire(&stage, "--permits=2");
    let session = stage.place.sessions("job").remove(0).0;
    let _peer = stage.holder_until_go(&["--permits=2"]);
    destroy(&stage.place, &session);
    stage.run("job", &["--permits=2", "true"]).done().is(0, "");
    release(&stage, &claim, false).says(79, &["may have overlapped"]);
    release(&stage, &claim, true).code(79);
    release(&stage, &claim, false).is(0, "");
}
