//! Several freezes of one key.

use std::time::Duration;

use kit::{Done, until};
use nix::sys::signal::Signal;

use super::{Fixture, HOUR, halfway, is_detached_for_hours, is_frozen, typed, with_jobs};
use crate::cli::support::sandbox::ELSEWHERE;
use crate::cli::support::suspend::stop_between_operations;

/// The reason and the argument of each freeze of `key`, in the order in which they end.
fn freezes(fixture: &Fixture, key: &str) -> Vec<String> {
    let view = fixture.rlock(["inspect", "--json", key]).done().json().remove(0);
    let text = |it: &serde_json::Value, name: &str| it[name].as_str().unwrap_or("-").to_owned();
    view["freezes"].as_array().unwrap().iter().map(|it| text(it, "reason") + " " + &text(it, "argument")).collect()
}

fn refused_run(fixture: &Fixture, key: &str) -> Done {
    fixture.run(key, &["-n", "true"]).done().code(75)
}

#[test]
fn an_interrupt_leaves_a_freeze_that_has_returned() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture) && fixture.features().ordered);
    let job = fixture.holder_until_go(&[]);
    let first = fixture.rlock(["freeze", "job", "--for=1h"]).start();
    fixture.waiting("job", 1);
    // The second freeze keeps waiting for another key.
    let other = typed(&fixture, "acquire -k job:a --ttl=1h").code(0).stdout;
    let second = fixture.rlock(["freeze", "job", "job:a", "--for=1h"]).start();
    fixture.waiting("job", 2);
    fixture.go();
    job.done().is(0, "");
    first.done().code(0);
    second.signal(Signal::SIGINT);
    second.done().died(Signal::SIGINT);
    assert!(fixture.left("job") > HOUR * 9 / 10);
    fixture.rlock(["release", other.trim()]).done().is(0, "");
}

#[test]
fn an_interrupt_just_after_the_grant_leaves_the_other_freeze() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture) && fixture.features().ordered);
    let job = fixture.holder_until_go(&[]);
    let first = fixture.rlock(["freeze", "job", "--for=1h"]).start();
    fixture.waiting("job", 1);
    let second = fixture.rlock(["freeze", "job", "--for=1h"]).start();
    fixture.waiting("job", 2);
    // The key passes to the first freeze, which is too slow to notice before the interrupt.
    stop_between_operations(&first.pid().to_string());
    fixture.go();
    job.done().is(0, "");
    std::thread::sleep(Duration::from_secs(1));
    first.signal(Signal::SIGINT);
    first.signal(Signal::SIGCONT);
    first.done();
    second.done().code(0);
    assert!(fixture.left("job") > HOUR * 9 / 10);
}

#[test]
fn a_deploy_leaves_an_operators_freeze_in_either_order() {
    let (long, deploy) = ("freeze job:b --for=3h --reason=audit", "freeze job:* --for=10m --reason=deploy");
    for order in [[long, deploy], [deploy, long]] {
        let fixture = with_jobs();
        kit::needs!(is_detached_for_hours(&fixture));
        for line in order {
            typed(&fixture, line).code(0);
        }
        refused_run(&fixture, "job:b").assert_message(75, &["(rlock freeze, audit)", "and another freeze"]);
        assert_eq!(freezes(&fixture, "job:b"), ["deploy job:*", "audit job:b"]);

        let said = typed(&fixture, "unfreeze job:*").code(0).stdout;
        let lines: Vec<_> = said.lines().collect();
        assert!(lines[0].starts_with("`job:a` is no longer frozen: ended the freeze by"), "{said}");
        assert!(
            lines[1].starts_with("`job:b`: ended the freeze by") && lines[1].contains("deploy, rlock pid "),
            "{said}"
        );
        assert!(lines[2].starts_with("`job:b` is still frozen until 2") && lines[2].contains("audit"), "{said}");
        assert!(fixture.left("job:b") > HOUR * 29 / 10 && !fixture.is_held("job:a"));
        assert!(typed(&fixture, "status job:b").stdout.contains("audit"));

        // Even `-q` says so if a key's only freeze was made otherwise.
        assert!(typed(&fixture, "unfreeze -q job:*").code(0).stdout.contains("audit"));
        assert_eq!(fixture.keys(), [""; 0]);
    }
}

#[test]
fn the_end_of_the_longer_freeze_leaves_only_the_shorter_time() {
    let fixture = with_jobs();
    kit::needs!(fixture.features().detached);
    let most = fixture.features().greatest_ttl.min(HOUR);
    typed(&fixture, &format!("freeze job:a --for={}s", most.as_secs())).code(0);
    typed(&fixture, "freeze job:? --for=25s").code(0);
    let waiter = fixture.run("job:a", &["-q", "echo", "ran"]).start();
    if fixture.features().ordered {
        fixture.waiting("job:a", 1);
    }
    typed(&fixture, "unfreeze job:a").code(0);
    // On Redis, a waiter puts back a lease that the server seems to have lost.
    std::thread::sleep(Duration::from_secs(2));
    assert!(is_frozen(&fixture, "job:a") && fixture.left("job:a") < Duration::from_secs(27));
    typed(&fixture, "unfreeze job:?").code(0);
    waiter.done().is(0, "ran\n");
}

#[test]
fn unfreeze_ends_nothing_by_guess_and_all_on_request() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    for line in ["freeze job:a --for=2h --reason=old", "freeze job:a --for=1h --reason=new", "freeze job:* --for=3h"] {
        typed(&fixture, line).code(0);
    }
    let refused = typed(&fixture, "unfreeze job:[a]");
    refused.assert_message(1, &["none of several freezes", "--all"]);
    assert_eq!(refused.stdout.matches("is still frozen").count(), 3, "{refused:?}");
    assert!(typed(&fixture, "inspect job:a").stdout.contains("rlock unfreeze --all "));

    typed(&fixture, "unfreeze job:a").code(0);
    assert_eq!(freezes(&fixture, "job:a"), ["old job:a", "- job:*"]);
    assert_eq!(typed(&fixture, "unfreeze --all job:a").code(0).stdout.matches("ended the freeze by").count(), 2);
    assert!(!fixture.is_held("job:a") && is_frozen(&fixture, "job:b"));
}

#[test]
fn unfreeze_fails_for_each_argument_that_finds_nothing_to_end() {
    let fixture = with_jobs();
    kit::needs!(fixture.features().detached);
    typed(&fixture, "freeze job:a --for=2s").code(0);
    fixture.freed("job:a");
    typed(&fixture, "unfreeze job:a").assert_only_message(1, "`job:a` is not frozen");

    typed(&fixture, "freeze job:b --for=1m").code(0);
    typed(&fixture, "unfreeze job:a job:b").assert_message(1, &["`job:a` is not frozen"]);
    assert!(!fixture.is_held("job:b"));
    // A glob may also match jobs that are not frozen.
    typed(&fixture, "freeze job:b --for=1m").code(0);
    typed(&fixture, "unfreeze job:*").code(0);
}

#[test]
fn the_claims_of_a_freeze_renew_and_release_only_that_freeze() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    let claims = typed(&fixture, "freeze job:a --for=10m --format=word --reason=deploy").code(0).stdout;
    let claims = claims.trim();
    typed(&fixture, "freeze job:? --for=1h --reason=audit").code(0);
    fixture.rlock(["renew", "--ttl=2h", claims]).done().is(0, "");
    assert_eq!(freezes(&fixture, "job:a"), ["audit job:?", "deploy job:a"]);

    for _ in 0..2 {
        fixture.rlock(["release", claims]).done().assert_only_message(0, "is still frozen");
        assert_eq!(freezes(&fixture, "job:a"), ["audit job:?"]);
    }
    assert!(fixture.left("job:a") < HOUR * 11 / 10);
    fixture.rlock(["renew", claims]).done().code(79);
}

#[test]
fn a_repeated_release_leaves_a_freeze_that_was_there_first() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    typed(&fixture, "freeze job:a --for=1h --reason=audit").code(0);
    let claims = typed(&fixture, "freeze job:a --for=10m --format=word").code(0).stdout;
    for _ in 0..2 {
        fixture.rlock(["release", claims.trim()]).done().assert_only_message(0, "is still frozen");
        assert_eq!(freezes(&fixture, "job:a"), ["audit job:a"]);
    }
}

#[test]
fn of_two_freezes_that_have_printed_claims_each_releases_only_itself() {
    let printed = |fixture: &Fixture, reason: &str| {
        let length = if reason == "audit" { "3h" } else { "10m" };
        typed(fixture, &format!("freeze job:a --for={length} --format=word --reason={reason}")).code(0).stdout
    };
    for order in [["audit", "deploy"], ["deploy", "audit"]] {
        let fixture = with_jobs();
        kit::needs!(is_detached_for_hours(&fixture));
        let mut claims = order.map(|reason| (reason, printed(&fixture, reason)));
        claims.sort();
        let [audit, deploy] = claims.each_ref().map(|(_, claims)| claims.trim());

        // A step passes the claims on to its command.
        let renewal = ["-c", r#""$R" renew --ttl=4h "$RLOCK_CLAIM""#];
        fixture.run("job:a", &renewal).env("R", kit::binary()).env("RLOCK_CLAIM", deploy).done().is(0, "");
        assert_eq!(freezes(&fixture, "job:a"), ["audit job:a", "deploy job:a"]);
        for _ in 0..2 {
            fixture.rlock(["release", deploy]).done().assert_only_message(0, "is still frozen");
            assert_eq!(freezes(&fixture, "job:a"), ["audit job:a"]);
        }
        fixture.rlock(["renew", deploy]).done().assert_only_message(79, "`job:a`");

        fixture.rlock(["release", audit]).done().is(0, "");
        for claims in [audit, deploy] {
            fixture.rlock(["release", claims]).done().is(0, "");
            let passed_on = fixture.run("job:a", &["-n", "printenv", "RLOCK_CLAIM"]).env("RLOCK_CLAIM", claims).done();
            assert_eq!(passed_on.code(0).stdout.matches('@').count(), 1);
        }
    }
}

#[test]
fn a_deploy_that_outlasts_its_freeze_releases_no_other() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    typed(&fixture, "freeze job:a --for=1h --format=word --reason=audit").code(0);
    let claims = typed(&fixture, "freeze job:a --for=2s --format=word").code(0).stdout;
    until("it has expired", || freezes(&fixture, "job:a").len() == 1);
    fixture.rlock(["release", claims.trim()]).done().assert_only_message(0, "is still frozen");
    assert_eq!(freezes(&fixture, "job:a"), ["audit job:a"]);

    fixture.rlock(["force-release", "--yes", "--claim", claims.trim()]).done().code(0);
    assert!(!fixture.is_held("job:a"));
}

#[test]
#[ignore = "needs root"]
fn another_host_releases_its_own_freeze_and_ends_no_other_in_silence() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    let renamed = ["unshare", "--uts", "sh", "-c", r#"hostname web2 && exec "$@""#, "sh"];
    let on_web2 = |line: &str| fixture.rlock(line.split(' ')).under(&renamed).done().code(0).stdout;
    let claims = on_web2("freeze job:a --for=10m --format=word --reason=deploy");
    typed(&fixture, "freeze job:a --for=1h --format=word --reason=audit").code(0);
    on_web2(&format!("release {}", claims.trim()));
    assert_eq!(freezes(&fixture, "job:a"), ["audit job:a"]);
    assert!(on_web2("unfreeze -q job:a").contains("audit"));
}

#[test]
fn two_deploys_that_end_at_once_end_both_freezes() {
    let fixture = Fixture::new();
    kit::needs!(is_detached_for_hours(&fixture) && fixture.features().ordered);
    let keys: Vec<_> = (0..10).map(|number| format!("job:{number}")).collect();
    let keys = keys.join(" ");
    for _ in 0..2 {
        typed(&fixture, &format!("freeze -q --for=1h {keys}")).code(0);
    }
    let line = format!("unfreeze {keys}");
    for unfreeze in [(); 2].map(|()| fixture.rlock(line.split(' ')).start()) {
        assert_eq!(unfreeze.done().code(0).stdout.matches("ended the freeze").count(), 10);
    }
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn a_script_runs_under_no_freeze_but_its_own() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    typed(&fixture, "freeze job:? --for=1h").code(0);
    for _ in 0..2 {
        let claims = typed(&fixture, "freeze job:a --for=10m --format=word").code(0).stdout;
        let step = || fixture.run("job:a", &["-n", "echo", "ran"]).env("RLOCK_CLAIM", claims.trim()).done();
        step().is(0, "ran\n");
        typed(&fixture, "unfreeze job:a").code(0);
        let late = step();
        assert!(late.stdout.is_empty() && !late.status.success(), "{late:?}");
    }
}

#[test]
fn cancelling_a_waiting_freeze_leaves_the_complete_one() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture) && fixture.features().ordered);
    typed(&fixture, "freeze job:b --for=1h --reason=audit").code(0);
    let (job, waiting) = halfway(&fixture, "true");
    until("it has joined", || freezes(&fixture, "job:b").len() == 2);
    typed(&fixture, "unfreeze job:*").code(0);
    waiting.done().code(75);
    assert_eq!(freezes(&fixture, "job:b"), ["audit job:b"]);
    fixture.go();
    job.done().is(0, "");
}

#[test]
fn a_waiting_freeze_does_not_take_back_a_key_that_an_operator_has_freed() {
    for line in ["unfreeze job:b", "force-release --yes job:b"] {
        let fixture = with_jobs();
        kit::needs!(is_detached_for_hours(&fixture) && fixture.features().ordered);
        let (job, waiting) = halfway(&fixture, "true");
        typed(&fixture, line).code(0);
        assert!(waiting.done().code(75).stderr.contains("somebody has ended the freeze of `job:b`"));
        fixture.go();
        job.done().is(0, "");
    }
}

#[test]
#[ignore = "needs root"]
fn a_freeze_ends_in_30_s_although_its_end_is_interrupted() {
    for line in ["unfreeze job:a", "force-release --yes job:a"] {
        let fixture = with_jobs();
        kit::needs!(is_detached_for_hours(&fixture));
        let claims = typed(&fixture, "freeze job:a --for=1h --format=word").code(0).stdout;
        fixture.run("job:a", &["true"]).env("RLOCK_CLAIM", claims.trim()).done().code(0);
        let ending = fixture.rlock(line.split(' ')).under(&ELSEWHERE).start();
        until("it is revoked", || !fixture.inspect("job:a").revoked.is_empty());
        drop(ending);
        if line.starts_with("force") {
            typed(&fixture, "freeze job:a --for=1h -w 1s").code(75);
        }
        assert!(fixture.left("job:a") < Duration::from_secs(32), "{line}");
    }
}

kit::core_tests![
    a_deploy_leaves_an_operators_freeze_in_either_order,
    the_end_of_the_longer_freeze_leaves_only_the_shorter_time
];
