//! A run that the server refuses leaves no lock behind, and `doctor` advises only what can be done.

use kit::{Quorum, Redis, Server, TestStore as _, pasted};

use super::{rlock, without};
use crate::cli::doctor::finds;

type Fixture = kit::Fixture<Redis>;

/// The commands that `run` is advised to have.
fn commands_of_run() -> Vec<String> {
    let rule = kit::rlock(["doctor", "--acl=*", "--for=run", "--url=redis://db1"]).done().code(0).stdout;
    let names: Vec<_> =
        pasted(rule.trim()).iter().filter_map(|word| Some(word.strip_prefix('+')?.to_owned())).collect();
    assert!(names.len() > 25, "{rule}");
    names
}

/// Whether or not the command has run.
#[track_caller]
fn leaves_no_lock(fixture: &Fixture, url: &str, missing: &str) {
    let done = rlock(fixture, "run -q -k job --ttl 1h --store-timeout 2 touch ran").env("RLOCK_URL", url).done();
    assert!(!fixture.redis::<bool>(&["EXISTS", "job"]), "without {missing}: {done:?}");
    let has_run = std::fs::remove_file(fixture.path("ran")).is_ok();
    let codes: &[_] = if has_run { &[0] } else { &[77, 78] };
    assert!(codes.contains(&done.status.code().unwrap()), "without {missing}: {done:?}");
}

#[test]
#[ignore = "needs Redis"]
fn no_lock_or_waiter_remains_whichever_command_is_denied() {
    let fixture = Fixture::single();
    let url = fixture.url().replace("//", "//app:pw@");
    for name in commands_of_run() {
        // Redis 6 cannot deny a subcommand.
        let denied = format!("-{}", name.split('|').next().unwrap());
        fixture.redis::<()>(&["FLUSHALL"]);
        fixture.redis::<()>(&["ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", &denied]);
        leaves_no_lock(&fixture, &url, &name);
        rlock(&fixture, "acquire -k job --ttl 1h").done().code(0);
        let done = rlock(&fixture, "run -q -k job -w 0.1 --store-timeout 2 true").env("RLOCK_URL", &url).done();
        assert!(!done.status.success() && fixture.inspect("job").queue.is_empty(), "without {name}: {done:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn no_lock_remains_whichever_command_is_missing() {
    for name in commands_of_run() {
        let fixture = Fixture::on(Server::with(&[&without(name.split('|').next().unwrap())]));
        leaves_no_lock(&fixture, &fixture.url(), &name);
    }
}

#[test]
#[ignore = "needs Redis"]
fn no_lock_remains_without_wait() {
    for (line, code, advice) in
        [("rename-command WAIT ''", 78, "drop --wait-replicas"), ("user default on nopass ~* +@all -wait", 77, "+wait")]
    {
        let fixture = Fixture::on(Server::with(&[line]));
        rlock(&fixture, "run -k a --ttl 1h --wait-replicas 1 true").done().assert_message(code, &[advice]);
        rlock(&fixture, "run -n -k a true").done().is(0, "");
    }
}

#[test]
#[ignore = "needs Redis"]
fn doctor_does_not_advise_wait_replicas_without_wait() {
    let master = Server::with(&["repl-diskless-sync no", &without("WAIT")]);
    let _replica = Server::with(&[&format!("replicaof 127.0.0.1 {}", master.port())]);
    kit::until("the replica is online", || master.query::<String>(&["INFO"]).contains("state=online"));
    let text = kit::rlock(["doctor", "--url", &master.url()]).done().code(1).stdout;
    assert!(text.contains("the server has no WAIT") && !text.contains("pass --wait-replicas"), "{text}");
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_without_info_in_scripts_is_78() {
    let servers = [(); 3].map(|()| Server::with(&[&without("INFO")]));
    let urls = servers.each_ref().map(Server::url).join(" ");
    let done = kit::rlock(["run", "-k", "job", "true"]).env("RLOCK_URL", urls).done();
    done.assert_message(78, &["uptime", "quorum-max-ttl=0"]);

    let quorum = Quorum::<3>::start();
    for server in quorum.servers() {
        server.query::<()>(&["ACL", "SETUSER", "default", "-info"]);
    }
    kit::rlock(["run", "-k", "job", "true"]).env("RLOCK_URL", quorum.bare_url()).done().assert_message(77, &["+info"]);
}

#[test]
#[ignore = "needs Redis"]
fn an_accepted_finding_is_shown_but_does_not_count() {
    let fixture = Fixture::single();
    let url = fixture.url();
    for line in ["doctor", "doctor --accept fsync"] {
        assert!(rlock(&fixture, line).done().code(1).stdout.contains("--accept fsync,persistence\n"), "{line}");
    }
    finds(&url, "--accept fsync", 1, "persistence (fsync)");
    fixture.write("config", "accept = ['persistence', 'fsync']");
    let text = rlock(&fixture, "doctor --config config").done().code(0).stdout;
    assert!(text.contains("accepted: appendonly is off"), "{text}");
    rlock(&fixture, "doctor --accept persistance").done().assert_message(64, &["`persistance` is no check"]);
}
