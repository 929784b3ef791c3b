//! A release that the server refuses or does not answer, for one key or for some of several.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kit::{Done, Fate, Proxy, Server, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::subcommands::acquire_release::acquire;
use crate::cli::support::sandbox::ELSEWHERE;

/// Has the server refuse a release of `claim`.
fn refuse_release(fixture: &Fixture, claim: &str) {
    // A permanent error ends the release at its first answer, before any attempt can time out.
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "-evalsha", "-eval"]);
    fixture.rlock(["release", claim]).done().code(77);
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "+@all"]);
    assert!(fixture.is_held("job"));
}

/// Kills a release once it has sent its request, which reaches the server only if it `arrives`.
fn kill_release(fixture: &Fixture, claim: &str, options: &[&str], arrives: bool) {
    let (proxy, is_sent) = proxy_before_release(fixture, arrives);
    let release = fixture.rlock([&["release", claim, "--url", &proxy.url()], options].concat()).start();
    until("the request is sent", || is_sent.load(Ordering::SeqCst));
    release.signal(Signal::SIGKILL);
    release.done().died(Signal::SIGKILL);
}

/// A proxy that lets no response to a release through, and whether it has seen one.
fn proxy_before_release(fixture: &Fixture, arrives: bool) -> (Proxy, Arc<AtomicBool>) {
    let is_sent = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_sent);
    let proxy = Proxy::on_requests(fixture.server().port(), move |_, chunk| {
        let is_release = chunk.windows(8).any(|word| word == b"\r\ndrop\r\n");
        match (seen.fetch_or(is_release, Ordering::SeqCst), is_release) {
            (false, false) => Fate::Pass,
            (false, true) if arrives => Fate::PassAndClose,
            _ => Fate::Drop,
        }
    });
    (proxy, is_sent)
}

fn adopt(fixture: &Fixture, claim: &str) -> Done {
    fixture.run("job", &["-n", "printenv", "RLOCK_CLAIM"]).env("RLOCK_CLAIM", claim).done()
}

/// Ends the claim on `job` as its expiry would, and lets another run have the key.
fn overtake(fixture: &Fixture) {
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    fixture.run("job", &["true"]).done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn after_a_refused_release_the_claim_is_adopted_and_its_loss_is_reported() {
    let fixture = Fixture::single();
    let claim = acquire(&fixture, &["--ttl=1h"]);
    refuse_release(&fixture, &claim);
    adopt(&fixture, &claim).is(0, &format!("{claim}\n"));
    overtake(&fixture);
    fixture.rlock(["release", &claim]).done().assert_only_message(79, "may have overlapped");
    fixture.rlock(["release", &claim]).done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn after_a_release_that_was_declined_until_its_timeout_the_claim_is_adopted() {
    let fixture = Fixture::single();
    let claim = acquire(&fixture, &["--ttl=1h"]);
    fixture.redis::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    // If a try went unanswered, the claim would rightly not be adopted. This timeout leaves room for two whole tries.
    let clocks = kit::Clocks::new();
    let done = clocks.slow(fixture.rlock(["release", &claim, "--store-timeout=0.14"])).done().code(69);
    assert!(done.stderr.contains("NOREPLICAS"), "{done:?}");
    fixture.redis::<()>(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    assert_eq!(adopt(&fixture, &claim).stdout.trim_end(), claim);
}

#[test]
#[ignore = "needs Redis"]
fn after_an_unanswered_release_the_claim_is_not_adopted_and_its_loss_is_reported() {
    for options in [&[][..], &["--log-entries=0"]] {
        let fixture = Fixture::single();
        let claim = acquire(&fixture, &[&["--ttl=1h"], options].concat());
        kill_release(&fixture, &claim, options, false);
        adopt(&fixture, &claim).assert_only_message(75, "`job`");
        // The first request could still arrive, whatever became of the second.
        refuse_release(&fixture, &claim);
        adopt(&fixture, &claim).assert_only_message(75, "`job`");
        // The server forgets the claim without a tombstone.
        fixture.redis::<()>(&["DEL", "job"]);
        fixture.run("job", &[options, &["true"]].concat()).done().is(0, "");
        let release = || fixture.rlock([&["release", &claim], options].concat()).done();
        release().assert_only_message(79, "may have overlapped");
        release().is(0, "");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_release_that_timed_out_keeps_adopters_out_and_can_be_repeated() {
    let fixture = Fixture::single();
    let claim = acquire(&fixture, &["--ttl=1h"]);
    let (proxy, is_sent) = proxy_before_release(&fixture, false);
    fixture.rlock(["release", &claim, "--url", &proxy.url(), "--store-timeout=3"]).done().code(69);
    assert!(is_sent.load(Ordering::SeqCst));
    adopt(&fixture, &claim).assert_only_message(75, "`job`");
    fixture.rlock(["release", &claim]).done().is(0, "");
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs Redis"]
fn a_release_that_arrived_without_a_response_was_in_time() {
    for options in [&[][..], &["--log-entries=0"]] {
        let fixture = Fixture::single();
        let claim = acquire(&fixture, &[&["--ttl=1h"], options].concat());
        kill_release(&fixture, &claim, options, true);
        fixture.freed("job");
        fixture.run("job", &[options, &["true"]].concat()).done().is(0, "");
        fixture.rlock([&["release", &claim], options].concat()).done().is(0, "");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_key_that_is_refused_is_named_and_the_others_are_served() {
    // A key that can be read fails later than one that cannot.
    for rights in [&[][..], &["%R~*"]].into_iter().take(if Server::is_redis_6() { 1 } else { 2 }) {
        let fixture = Fixture::single();
        let take = || acquire(&fixture, &["-ka", "-kz", "--ttl=10m"]);
        let user = ["ACL", "SETUSER", "app", "on", "nopass", "+@all", "~a", "~a:*", "~z", "~z:*"];
        fixture.redis::<()>(&[&user, rights].concat());
        let url = fixture.server().url().replace("//", "//app@");
        let as_app = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", &url).done();
        let claims = take();
        as_app(&["renew", &claims, "--ttl=2h"]).assert_only_message(77, "`job`: renew failed: ");
        assert!(["a", "z"].iter().all(|key| fixture.left(key).as_secs() > 3_600));
        as_app(&["release", &claims]).assert_only_message(77, "`job`: release failed: ");
        assert_eq!(fixture.keys(), ["job"]);
        fixture.rlock(["release", &claims]).done().is(0, "");
        take();
        let done = as_app(&["force-release", "--yes", "a", "job", "z"]).code(77);
        assert!(done.stderr.contains("`job`: force-release failed: "), "{done:?}");
        assert_eq!(fixture.keys(), ["job"]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_store_that_is_down_gets_every_key_named() {
    let fixture = Fixture::single();
    let claims = acquire(&fixture, &["-ka", "--ttl=1h"]);
    let proxy = Proxy::before(fixture.server().port());
    proxy.refuse();
    let done = fixture.rlock(["release", &claims, "--url", &proxy.url(), "--store-timeout=0.2"]).done().code(69);
    assert!(
        ["`a`: release failed: ", "`job`: release failed: "].iter().all(|line| done.stderr.contains(line)),
        "{done:?}"
    );
}

#[test]
#[ignore = "needs root"]
fn a_release_in_the_wrong_database_says_that_it_found_nothing() {
    let fixture = Fixture::single();
    let claim = acquire(&fixture, &["--ttl=1h"]);
    let wrong = format!("{}/3", fixture.server().url());
    let done = fixture.rlock(["release", &claim, "--url", &wrong]).under(&ELSEWHERE).done();
    done.assert_message(0, &["`job`: nothing to release: ", "/3 has no record of the claim", "--url"]);
    assert!(fixture.is_held("job"));
}

#[test]
#[ignore = "needs Redis"]
fn the_log_overrules_a_claim_file_that_a_failed_release_of_version_0_1_emptied() {
    let fixture = Fixture::single();
    let claim = acquire(&fixture, &["--ttl=2s"]);
    let id = claim.split('@').next().unwrap();
    fixture.through("sh", &["-c", &format!("truncate -c -s 0 /dev/shm/rlock-*-{id}")]).done().is(0, "");
    fixture.run("job", &["-q", "true"]).done().is(0, "");
    fixture.rlock(["release", &claim]).done().code(79);
    fixture.rlock(["release", &claim]).done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_run_that_fails_at_its_last_key_says_how_to_free_the_others() {
    for signal in [None, Some(Signal::SIGTERM)] {
        let fixture = Fixture::single();
        acquire(&fixture, &["--ttl=1h"]);
        let proxy = Proxy::before(fixture.server().port());
        let options = ["-qka", "-kb", "--ttl=1h", "--store-timeout=3s", "--url", &proxy.url(), "echo"];
        let run = fixture.waiter("job", 1, &options);
        proxy.refuse();
        proxy.cut();
        signal.inspect(|signal| run.signal(*signal));
        let said = run.done().stderr;
        let (_, advice) =
            said.split_once("`a`: not released, so 2 of the run's keys may stay held for up to 1h").expect(&said);
        assert!(fixture.is_held("a") && fixture.is_held("b"));
        let command = advice.split_once("run: rlock").unwrap().1.trim().replace(&proxy.url(), &fixture.url());
        fixture.rlock(kit::pasted(&format!("{command} --yes"))).done().code(0);
        assert_eq!(fixture.keys(), ["job"]);
    }
}
