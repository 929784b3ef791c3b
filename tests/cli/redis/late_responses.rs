//! Adoption and release when the server is late, is down or has lost its data.

use kit::{Proxy, Way, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::subcommands::acquire_release::acquire;
use crate::cli::support::job::Job;

#[test]
#[ignore = "needs Redis"]
fn a_claim_whose_release_is_still_on_its_way_is_not_adopted() {
    let fixture = Fixture::single();
    let proxy = Proxy::before(fixture.server().port());
    let [outer, inner, stranger] = ["outer", "inner", "stranger"].map(|name| Job::new(&fixture, name));
    let owner = outer.run("job", &["--url", &proxy.url(), "--store-timeout=3s"]).start();
    let claim = outer.inside().claim;
    let next = fixture.waiter("job", 1, &["sh", "stranger"]);
    proxy.set(Way::Held, Way::Open);
    outer.exit(0);
    owner.done().code(0);
    let mut adopter = inner.run("job", &[]).env("RLOCK_CLAIM", &claim).start();
    until("it has decided", || inner.has_started() || adopter.is_over() || fixture.inspect("job").queue.len() == 2);
    proxy.set(Way::Open, Way::Open);
    stranger.inside();
    stranger.exit(0);
    inner.exit(0);
    next.done().code(0);
    adopter.done().is(0, "");
    assert_ne!(inner.inside().claim, claim);
}

#[test]
#[ignore = "needs Redis"]
fn an_adopter_does_not_start_without_the_stores_response_and_can_be_interrupted() {
    let fixture = Fixture::single();
    let claim = acquire(&fixture, &[]);
    let proxy = Proxy::before(fixture.server().port());
    proxy.set(Way::Open, Way::Held);
    let adopter =
        |option| fixture.run("job", &["--url", &proxy.url(), "-q", option, "echo"]).env("RLOCK_CLAIM", &claim);
    let mut run = adopter("--store-timeout=1h").start();
    until("it has connected", || proxy.made() > 0);
    run.signal(Signal::SIGTERM);
    kit::promptly("it ends", || run.is_over());
    assert_eq!(run.done().died(Signal::SIGTERM).stdout, "");
    for option in ["--store-timeout=1s", "--wait=0.5"] {
        let mut run = adopter(option).start();
        kit::promptly(option, || run.is_over());
        assert_eq!(run.done().code(69).stdout, "");
    }
    assert!(fixture.is_held("job"));
}

#[test]
#[ignore = "needs Redis"]
fn a_release_that_failed_can_be_repeated() {
    let fixture = Fixture::new();
    let claim = acquire(&fixture, &[]);
    let down = format!("redis://127.0.0.1:{}", kit::free_port());
    for verb in ["renew", "release"] {
        fixture.rlock([verb, &claim, "--url", &down, "--store-timeout=1s"]).done().code(69);
    }
    fixture.rlock(["release", &claim]).done().is(0, "");
    assert!(!fixture.is_held("job"));
}

/// On a quorum only the owner puts a claim back.
#[test]
#[ignore = "needs Redis"]
fn an_adopter_reclaims_an_acquired_claim_that_the_server_lost() {
    let fixture = Fixture::new();
    let inner = Job::new(&fixture, "inner");
    let adopter = inner.run("job", &[]).env("RLOCK_CLAIM", acquire(&fixture, &["--ttl=9s"])).start();
    let token = inner.inside().token;
    fixture.redis::<()>(&["FLUSHALL"]);
    if fixture.quorum_size() > 0 {
        adopter.done().code(79);
        return assert!(!fixture.is_held("job"));
    }
    assert_eq!(fixture.held("job").token.to_string(), token);
    adopter.await_message();
    inner.exit(5);
    adopter.done().assert_message(5, &["had lost the lock"]);
}

#[test]
#[ignore = "needs Redis"]
fn an_adopter_outlasts_a_loss_while_its_owner_is_stopped() {
    let fixture = Fixture::new();
    let [outer, inner] = ["outer", "inner"].map(|name| Job::new(&fixture, name));
    let owner = outer.run("job", &["--ttl=9s"]).start();
    let adopter = inner.run("job", &["-v"]).env("RLOCK_CLAIM", outer.inside().claim).start();
    inner.inside();
    // Until its last thread has stopped, the owner could restore the claim itself.
    kit::freeze_server(&owner.pid().to_string());
    fixture.redis::<()>(&["FLUSHALL"]);
    let reclaims = fixture.quorum_size() == 0;
    if reclaims {
        fixture.held("job");
    } else {
        let before = fixture.server().calls("evalsha");
        kit::promptly("the adopter has tried again", || fixture.server().calls("evalsha") >= before + 3);
        assert!(!fixture.is_held("job"), "on a quorum an adopter restores nothing");
    }
    owner.signal(Signal::SIGCONT);
    fixture.held("job");
    adopter.await_message();
    inner.exit(5);
    outer.exit(6);
    let printed = adopter.done().code(5).stderr;
    assert!(
        printed.contains(if reclaims { "had lost the lock" } else { "its owner has not restored it" }),
        "{printed}"
    );
    owner.done().code(6);
}

#[test]
#[ignore = "needs Redis"]
fn an_acquire_that_cannot_release_its_first_key_says_how() {
    let fixture = Fixture::single();
    let _holder = fixture.holder_until_go(&[]);
    let proxy = kit::Proxy::before(fixture.server().port());
    let waiting = fixture.rlock(["acquire", "-q", "-ka", "-kjob", "--ttl=1h", "--url", &proxy.url()]).start();
    fixture.waiting("job", 1);
    proxy.set(kit::Way::Lost, kit::Way::Lost);
    waiting.signal(Signal::SIGTERM);
    let printed = waiting.done().stderr;
    assert!(fixture.is_held("a"));
    proxy.set(kit::Way::Open, kit::Way::Open);
    fixture.rlock(kit::pasted(printed.split_once("run: rlock ").unwrap().1.trim())).done();
    assert_eq!(fixture.keys(), ["job"]);
}

/// The main thread makes that request, which would time out only after 0.6 s.
#[test]
#[ignore = "needs Redis"]
fn a_signal_ends_the_first_request_within_200_ms() {
    let fixture = Fixture::single();
    let proxy = Proxy::before(fixture.server().port());
    proxy.set(Way::Open, Way::Held);
    let clocks = kit::Clocks::new();
    let run = clocks.slow(fixture.run("job", &["--url", &proxy.url(), "echo"])).start();
    until("it has connected", || proxy.made() > 0);
    run.signal(Signal::SIGTERM);
    // The release takes a new connection.
    let released = kit::within(kit::allowed(std::time::Duration::from_millis(200)), || proxy.made() > 1);
    assert!(released.is_some(), "it waits for the reply");
    proxy.set(Way::Open, Way::Open);
    assert_eq!(run.done().died(Signal::SIGTERM).stdout, "");
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs strace"]
fn a_run_that_is_denied_its_thread_takes_no_lock_and_starts_nothing() {
    let fixture = Fixture::single();
    // musl starts a thread with the first call, which glibc uses for the keeper.
    let ran = ["clone", "clone3"].into_iter().find_map(|call| {
        let strace = ["strace", "-otrace", &format!("--inject={call}:error=EAGAIN")];
        let done = fixture.run("job", &["--ttl", "2s", "-c", "echo ran"]).under(&strace).done();
        (!done.stderr.contains("guards the command")).then_some(done)
    });
    ran.unwrap().assert_only_message(71, "cannot start a thread");
    assert!(fixture.lines("trace").iter().any(|line| line.contains("INJECTED")) && !fixture.is_held("job"));
}

#[test]
#[ignore = "needs strace"]
fn a_harmless_signal_does_not_cost_a_short_wait_its_only_try() {
    let fixture = Fixture::single();
    let strace = ["strace", "-o/dev/null", "--inject=connect:signal=WINCH"];
    fixture.run("job", &["--wait", "1ms", "echo"]).under(&strace).done().is(0, "\n");
}

kit::long_forms![a_signal_ends_the_first_request_within_200_ms];
