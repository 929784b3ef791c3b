//! Long leases of `acquire`, and `--next`.

use std::process::Stdio;
use std::time::Duration;

use kit::{Running, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::subcommands::acquire_release::acquire;
use crate::cli::support::sandbox::ELSEWHERE;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[test]
fn a_freeze_goes_before_the_queue_and_tells_blocked_runs_why() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().next);
    let holder = fixture.holder_until_go(&[]);
    let deploy = fixture.through("sh", &["-c", r#"exec "$R" run -k job touch deployed 2> waited"#]).start();
    assert!(fixture.written("waited").contains("is held by"));
    let freeze = fixture.rlock(["acquire", "-qk", "job", "--ttl=3d", "--next", "--label=release freeze"]).start();
    fixture.waiting("job", 2);
    fixture.go();
    holder.done().is(0, "");
    let claim = freeze.done().code(0).stdout;
    assert!(fixture.left("job") > DAY * 29 / 10);
    let key = fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0);
    // Up to the hour, since the local store converts to the wall clock each time.
    let until = format!(", until {}", &key["holders"][0]["until_at"].as_str().unwrap()[..13]);
    fixture.run("job", &["-n", "true"]).done().assert_message(75, &["(rlock acquire, release freeze)", &until]);
    let waited = fixture.run("job", &["-w", "1500ms", "true"]).done().code(75).stderr;
    assert!(waited.lines().all(|line| line.contains("release freeze") && line.contains(&until)), "{waited}");
    let told = || fixture.lines("waited").iter().filter(|line| line.contains(&until)).count();
    kit::promptly("the deploy names the freeze", || told() > 0);
    assert!(!fixture.path("deployed").exists());
    fixture.rlock(["release", claim.trim()]).done().is(0, "");
    deploy.done().code(0);
    assert_eq!(told(), 1);
}

#[test]
fn waiters_that_go_next_keep_their_own_order() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().next);
    let holder = fixture.holder_until_go(&[]);
    // More than a local record has room for.
    let waiter = |at: usize| {
        let option = if at.is_multiple_of(2) { "--next" } else { "-x" };
        fixture.waiter("job", at, &["-q", option, "-c", &format!("echo {at} >> order")])
    };
    let waiters: Vec<_> = (1..=12).map(waiter).collect();
    fixture.go();
    for run in waiters.into_iter().chain([holder]) {
        run.done().is(0, "");
    }
    assert_eq!(fixture.lines("order").join(" "), "2 4 6 8 10 12 1 3 5 7 9 11");
}

#[test]
fn acquire_and_renew_take_up_to_thirty_days_where_the_store_does() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    if fixture.features().greatest_ttl < DAY * 30 {
        return fixture.rlock(["acquire", "-k", "job", "--ttl=30d"]).done().assert_only_message(78, "--ttl");
    }
    let claim = acquire(&fixture, &["--ttl=3d"]);
    assert!((DAY * 2..DAY * 4).contains(&fixture.left("job")));
    fixture.rlock(["renew", &claim, "--ttl=30d"]).done().is(0, "");
    assert!(fixture.left("job") > DAY * 29);
    let advice = fixture.rlock(["renew", &claim, "--ttl=3d"]).done();
    advice.assert_message(0, &["not shortened", "release this claim"]);
    assert_eq!(advice.stderr.contains("--next"), fixture.features().next, "{advice:?}");
    fixture.rlock(["release", &claim]).done().is(0, "");
}

#[test]
fn renew_says_that_it_cannot_shorten_a_freeze_and_its_advice_can() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().next);
    let claim = acquire(&fixture, &["--ttl=30d"]);
    fixture.rlock(["renew", &claim, "--ttl=3d"]).done().assert_message(0, &["not shortened", "29d", "--next"]);
    let deploy = fixture.waiter("job", 1, &["-q", "touch", "deployed"]);
    let shorter = fixture.rlock(["acquire", "-qk", "job", "--ttl=3d", "--next"]).start();
    fixture.waiting("job", 2);
    fixture.rlock(["release", &claim]).done().is(0, "");
    let claim = shorter.done().code(0).stdout;
    assert!((DAY * 2..=DAY * 3).contains(&fixture.left("job")) && !fixture.path("deployed").exists());
    fixture.rlock(["release", claim.trim()]).done().is(0, "");
    deploy.done().is(0, "");
}

#[test]
fn a_fix_under_a_freeze_leaves_its_end_where_it_was() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().next);
    let claim = acquire(&fixture, &["--ttl=3d"]);
    let fix = |args| fixture.run("job", args).env("RLOCK_CLAIM", &claim).done();
    // Time has to pass, or a renewal would not show.
    std::thread::sleep(Duration::from_secs(1));
    let before = fixture.left("job");
    fix(&["echo", "fixed"]).is(0, "fixed\n");
    assert!((DAY * 29 / 10..=before).contains(&fixture.left("job")));
    fixture.run("job", &["-n", "true"]).done().assert_message(75, &[" left, until 2"]);
    fix(&["--supersede", "true"]).assert_message(0, &["--supersede has no effect", "uses an outer lock"]);
    fixture.rlock(["release", &claim]).done().is(0, "");
}

#[test]
#[ignore = "needs root"]
fn another_host_is_told_how_to_end_a_freeze_that_a_fix_has_used() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().next);
    let claim = acquire(&fixture, &["--ttl=3d"]);
    fixture.run("job", &["true"]).env("RLOCK_CLAIM", &claim).done().is(0, "");
    let force = |option| fixture.rlock(["force-release", "--yes", option, "job"]).under(&ELSEWHERE).done();
    let waited = force("-w3").code(75).stderr;
    assert_eq!(waited.matches("if you know that it has, --now frees the key").count(), 1, "{waited}");
    force("--now").code(0);
    assert!(!fixture.is_held("job"));
}

#[test]
fn an_acquire_that_is_killed_before_it_has_printed_leaves_only_short_leases() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let _holder = fixture.holder_until_go(&[]);
    let (_reader, full) = kit::full_pipe();
    let mut unread = fixture.rlock(["acquire", "-q", "-k", "unread", "--ttl=1h"]);
    let unread = Running::from(unread.0.stdout(full).stderr(Stdio::null()).spawn().unwrap());
    let halfway = fixture.rlock(["acquire", "-q", "-k", "early", "-k", "job", "--ttl=1h"]).start();
    fixture.waiting("job", 1);
    for (run, key) in [(unread, "unread"), (halfway, "early")] {
        until("it holds", || fixture.is_held(key));
        run.signal(Signal::SIGKILL);
        run.ended();
        assert!(fixture.left(key) < Duration::from_secs(70), "{key}");
    }
}

kit::core_tests![
    a_freeze_goes_before_the_queue_and_tells_blocked_runs_why,
    acquire_and_renew_take_up_to_thirty_days_where_the_store_does
];
