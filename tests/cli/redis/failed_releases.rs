//! A release that the server refuses or does not answer, for one key or for some of several.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kit::{Done, Fate, Proxy, Server, until};
use nix::sys::signal::Signal;

use super::Fixture;
use super::nested::adoption::ELSEWHERE;
use super::subcommands::acquire_release::acquire;

/// Has the server refuse a release of `claim`.
fn refuse_release(stage: &Fixture, claim: &str) {
    // A permanent error ends the release at its first answer, before any attempt can time out.
    stage.redis::<()>(&["ACL", "SETUSER", "default", "-evalsha", "-eval"]);
    stage.rlock(["release", claim]).done().code(77);
    stage.redis::<()>(&["ACL", "SETUSER", "default", "+@all"]);
    assert!(stage.is_held("job"));
}

/// Kills a release once it has sent its drop, which reaches the server only if it `arrives`.
fn kill_release(stage: &Fixture, claim: &str, options: &[&str], arrives: bool) {
    let (proxy, is_sent) = proxy_before_drop(stage, arrives);
    let release = stage.rlock([&["release", claim, "--url", &proxy.url()], options].concat()).start();
    until("the drop is sent", || is_sent.load(Ordering::SeqCst));
    release.signal(Signal::SIGKILL);
    release.done().died(Signal::SIGKILL);
}

/// A proxy that lets no answer to a drop through, and whether it has seen one.
fn proxy_before_drop(stage: &Fixture, arrives: bool) -> (Proxy, Arc<AtomicBool>) {
    let is_sent = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_sent);
    let proxy = Proxy::on_requests(stage.server().port(), move |_, chunk| {
        let is_drop = chunk.windows(8).any(|word| word == b"\r\ndrop\r\n");
        match (seen.fetch_or(is_drop, Ordering::SeqCst), is_drop) {
            (false, false) => Fate::Pass,
            (false, true) if arrives => Fate::PassAndClose,
            _ => Fate::Drop,
        }
    });
    (proxy, is_sent)
}

fn adopt(stage: &Fixture, claim: &str) -> Done {
    stage.run("job", &["-n", "printenv", "RLOCK_CLAIM"]).env("RLOCK_CLAIM", claim).done()
}

/// Ends the claim on `job` as its expiry would, and lets another run have the key.
fn overtake(stage: &Fixture) {
    stage.rlock(["force-release", "--yes", "job"]).done().code(0);
    stage.run("job", &["true"]).done().is(0, "");
}

#[test]
fn after_a_refused_release_the_claim_is_adopted_and_its_loss_is_reported() {
    let stage = Fixture::single();
    let claim = acquire(&stage, &["--ttl=1h"]);
    refuse_release(&stage, &claim);
    adopt(&stage, &claim).is(0, &format!("{claim}\n"));
    overtake(&stage);
    stage.rlock(["release", &claim]).done().notes(79, "may have overlapped");
    stage.rlock(["release", &claim]).done().is(0, "");
}

#[test]
fn after_a_release_that_was_declined_until_its_timeout_the_claim_is_adopted() {
    // If any attempt goes unanswered, as the last one may, the claim is rightly not adopted.
    until("a declined release leaves the claim open", || {
        let stage = Fixture::single();
        let claim = acquire(&stage, &["--ttl=1h"]);
        stage.redis::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
        let said = stage.rlock(["release", &claim, "--store-timeout=0.5"]).done().code(69).stderr;
        stage.redis::<()>(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
        said.contains("NOREPLICAS") && adopt(&stage, &claim).stdout.trim_end() == claim
    });
}

#[test]
fn after_an_unanswered_release_the_claim_is_not_adopted_and_its_loss_is_reported() {
    for options in [&[][..], &["--log-entries=0"]] {
        let stage = Fixture::single();
        let claim = acquire(&stage, &[&["--ttl=1h"], options].concat());
        kill_release(&stage, &claim, options, false);
        adopt(&stage, &claim).notes(75, "`job`");
        // The first drop could still arrive, whatever became of the second.
        refuse_release(&stage, &claim);
        adopt(&stage, &claim).notes(75, "`job`");
        // The server forgets the claim without a tombstone.
        stage.redis::<()>(&["DEL", "job"]);
        stage.run("job", &[options, &["true"]].concat()).done().is(0, "");
        let release = || stage.rlock([&["release", &claim], options].concat()).done();
        release().notes(79, "may have overlapped");
        release().is(0, "");
    }
}

#[test]
fn a_release_that_timed_out_keeps_adopters_out_and_can_be_repeated() {
    let stage = Fixture::single();
    let claim = acquire(&stage, &["--ttl=1h"]);
    until("a release gets as far as its drop", || {
        let (proxy, is_sent) = proxy_before_drop(&stage, false);
        stage.rlock(["release", &claim, "--url", &proxy.url(), "--store-timeout=0.5"]).done().code(69);
        is_sent.load(Ordering::SeqCst)
    });
    adopt(&stage, &claim).notes(75, "`job`");
    stage.rlock(["release", &claim]).done().is(0, "");
    assert!(!stage.is_held("job"));
}

#[test]
fn a_release_that_arrived_without_an_answer_was_in_time() {
    for options in [&[][..], &["--log-entries=0"]] {
        let stage = Fixture::single();
        let claim = acquire(&stage, &[&["--ttl=1h"], options].concat());
        kill_release(&stage, &claim, options, true);
        stage.freed("job");
        stage.run("job", &[options, &["true"]].concat()).done().is(0, "");
        stage.rlock([&["release", &claim], options].concat()).done().is(0, "");
    }
}

#[test]
fn a_key_that_is_refused_is_named_and_the_others_are_served() {
    // A key that can be read fails later than one that cannot.
    for rights in [&[][..], &["%R~*"]].into_iter().take(if Server::is_redis_6() { 1 } else { 2 }) {
        let stage = Fixture::single();
        let take = || acquire(&stage, &["-ka", "-kz", "--ttl=10m"]);
        let user = ["ACL", "SETUSER", "app", "on", "nopass", "+@all", "~a", "~a:*", "~z", "~z:*"];
        stage.redis::<()>(&[&user, rights].concat());
        let url = stage.server().url().replace("//", "//app@");
        let as_app = |words: &[&str]| stage.rlock(words).env("RLOCK_URL", &url).done();
        let claims = take();
        as_app(&["renew", &claims, "--ttl=2h"]).notes(77, "`job`: renew failed: ");
        assert!(["a", "z"].iter().all(|key| stage.left(key).as_secs() > 3_600));
        as_app(&["release", &claims]).notes(77, "`job`: release failed: ");
        assert_eq!(stage.keys(), ["job"]);
        stage.rlock(["release", &claims]).done().is(0, "");
        take();
        let done = as_app(&["force-release", "--yes", "a", "job", "z"]).code(77);
        assert!(done.stderr.contains("`job`: force-release failed: "), "{done:?}");
        assert_eq!(stage.keys(), ["job"]);
    }
}

#[test]
fn a_store_that_is_down_gets_every_key_named() {
    let stage = Fixture::single();
    let claims = acquire(&stage, &["-ka", "--ttl=1h"]);
    let proxy = Proxy::before(stage.server().port());
    proxy.refuse();
    let done = stage.rlock(["release", &claims, "--url", &proxy.url(), "--store-timeout=0.2"]).done().code(69);
    assert!(
        ["`a`: release failed: ", "`job`: release failed: "].iter().all(|line| done.stderr.contains(line)),
        "{done:?}"
    );
}

#[test]
fn a_release_in_the_wrong_database_says_that_it_found_nothing() {
    let stage = Fixture::single();
    let claim = acquire(&stage, &["--ttl=1h"]);
    let wrong = format!("{}/3", stage.server().url());
    let done = stage.rlock(["release", &claim, "--url", &wrong]).under(&ELSEWHERE).done();
    done.says(0, &["`job`: nothing to release: ", "/3 has no record of the claim", "--url"]);
    assert!(stage.is_held("job"));
}

#[test]
fn the_log_overrules_a_claim_file_that_a_failed_release_of_version_0_1_emptied() {
    let stage = Fixture::single();
    let claim = acquire(&stage, &["--ttl=2s"]);
    let id = claim.split('@').next().unwrap();
    stage.through("sh", &["-c", &format!("truncate -c -s 0 /dev/shm/rlock-*-{id}")]).done().is(0, "");
    stage.run("job", &["-q", "true"]).done().is(0, "");
    stage.rlock(["release", &claim]).done().code(79);
    stage.rlock(["release", &claim]).done().is(0, "");
}
