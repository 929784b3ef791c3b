//! Who adopts a claim, and how long the key stays held.

use std::time::Duration;

use kit::{Cmd, Running, children, dies, promptly, send, until};
use nix::sys::signal::Signal;
use rlock::claim::ClaimId;
use rlock::clock::BootInstant;
use rlock::lock::claim_file::ClaimFile;

use super::Fixture;
use crate::cli::program;
use crate::cli::support::job::Job;
use crate::cli::support::sandbox::ELSEWHERE;

/// A run of `job` whose shell line can start rlock as `"$R"`.
fn around(fixture: &Fixture, options: &[&str], line: &str) -> Cmd {
    fixture.run("job", &[options, &["-c", line]].concat()).env("R", program())
}

/// Queues `sh stranger` for `job`.
fn queue_stranger(fixture: &Fixture) -> Running {
    fixture.waiter("job", 1, &["-q", "--", "sh", "stranger"])
}

/// Asserts that the present claim still holds `job` after its present lease has ended.
#[track_caller]
pub(crate) fn outlasts_its_lease(fixture: &Fixture) {
    let before = fixture.held("job");
    until("the lease is over", || {
        let status = fixture.inspect("job");
        assert!(status.holders.iter().any(|held| held.id == before.id), "{status:?}");
        status.now_ms > before.until_ms
    });
}

#[test]
fn three_deep_and_across_another_key_there_is_one_claim_and_one_token() {
    let fixture = Fixture::new();
    fixture.write("show", "echo $RLOCK_KEY $RLOCK_TOKEN $RLOCK_CLAIM; \"$@\"");
    let level = |key| format!(r#""$R" run -n -k {key} --report report -- sh show "#);
    let line = format!("sh show {} sh -c 'exit 7'", ["job", "job", "other", "job", "other"].map(level).concat());
    let done = around(&fixture, &["--report", "report"], &line).done().code(7);
    assert_eq!(done.stderr, "");
    let lines: Vec<Vec<_>> = done.stdout.lines().map(|line| line.split(' ').collect()).collect();
    let [first, second, third, other, across, again] = &lines[..] else { panic!("{done:?}") };
    assert!(first == second && first == third && other == again, "{lines:?}");
    assert!(other[2].starts_with(&format!("{},", first[2])) && other[2].ends_with("@other"), "{lines:?}");
    assert_eq!(across, &["job", first[1], other[2]]);
    let reports = fixture.reports("report");
    let adopted: Vec<_> = reports.iter().rev().map(|report| report["claims"][0]["adopted"] == true).collect();
    assert_eq!(adopted, [false, true, true, false, true, true]);
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn an_adopter_neither_releases_the_claim_nor_changes_its_ttl_or_owner() {
    let fixture = Fixture::new();
    let outer = Job::new(&fixture, "outer");
    let _owner = outer.run("job", &["--ttl", "1m"]).start();
    let claim = outer.inside().claim;
    let before = fixture.held("job");
    for options in [["--ttl", "2s"], ["--ttl", "1h"], ["--hold-at-least", "1s"], ["--label", "mine"], ["-k", "more"]] {
        let done = around(&fixture, &options, "exit 3").env("RLOCK_CLAIM", &claim).done();
        if options.concat().contains("--hold-at-least") {
            if fixture.features().detached {
                done.assert_message(3, &["not kept"]);
            } else {
                done.assert_message(78, &["--hold-at-least"]);
            }
        } else {
            done.is(3, "");
        }
        let after = fixture.held("job");
        assert_eq!((after.id, after.ttl_ms, &after.metadata), (before.id, 60_000, &before.metadata), "{options:?}");
        assert!(after.until_ms >= before.until_ms && outer.is_running() && fixture.keys() == ["job"], "{options:?}");
    }
    around(&fixture, &["--max-runtime", "50ms"], "sleep 100").env("RLOCK_CLAIM", &claim).done().code(124);
    around(&fixture, &[], "kill -KILL $$").env("RLOCK_CLAIM", &claim).done().died(Signal::SIGKILL);
    assert!(outer.is_running() && fixture.held("job").id == before.id);
}

#[test]
fn the_same_or_less_is_adopted_and_an_upgrade_is_refused() {
    let fixture = Fixture::new();
    let strongest_first = ["-x", "--permits=2", "--permits=3", "-s"].into_iter().filter(|kind| fixture.takes(kind));
    for (held, outer) in strongest_first.clone().enumerate() {
        for (wanted, inner) in strongest_first.clone().enumerate() {
            let line = format!("\"$R\" run -k job {inner} -c \"test $RLOCK_CLAIM = \\$RLOCK_CLAIM\"");
            let done = around(&fixture, &[outer], &line).done();
            if wanted < held {
                done.assert_message(64, &["`job`", "not run"]);
            } else {
                done.is(0, "");
            }
            assert!(!fixture.is_held("job"));
        }
    }
    kit::needs!(fixture.takes("-s"));
    around(&fixture, &["-s"], r#""$R" run -k job -s -c 'echo ${RLOCK_TOKEN-unset}'"#).done().is(0, "unset\n");
}

#[test]
fn the_owner_lingers_for_its_last_adopter_and_then_gives_its_commands_code() {
    let case = |kind| {
        let fixture = Fixture::new();
        kit::needs!(fixture.takes(kind));
        let [outer, inner, outside, stranger] =
            ["outer", "inner", "outside", "stranger"].map(|n| Job::new(&fixture, n));
        let line = format!(r#"setsid "$R" run -k job {kind} -- sh inner & exec sh outer"#);
        let mut owner = around(&fixture, &[kind, "--ttl", "6s"], &line).start();
        let claim = inner.inside().claim;
        let next = queue_stranger(&fixture);
        outer.exit(5);
        dies(&outer.inside().pid);
        // While the owner lingers, more may join, ahead of the queue.
        let adopter = outside.run("job", &[kind, "-q"]).env("RLOCK_CLAIM", &claim).start();
        let id = ClaimId::parse(claim.split('@').next().unwrap()).unwrap();
        until("it has joined", || {
            ClaimFile::is_used_by(id, adopter.pid()) && !children(&adopter.pid().to_string()).is_empty()
        });
        assert!(inner.is_running() && fixture.inspect("job").holders.len() == 1);
        inner.exit(0);
        assert_eq!(outside.inside().claim, claim);
        outlasts_its_lease(&fixture);
        assert!(!owner.is_over() && outside.is_running() && !stranger.has_started());
        outside.exit(6);
        stranger.exit(0);
        adopter.done().is(6, "");
        owner.done().code(5);
        next.done().is(0, "");
    };
    std::thread::scope(|scope| {
        for kind in ["-x", "-s", "--permits=2"] {
            scope.spawn(move || case(kind));
        }
    });
}

#[test]
#[ignore = "needs make"]
fn the_targets_of_a_parallel_make_take_turns_before_any_stranger() {
    let fixture = Fixture::new();
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let targets = names.map(|name| Job::new(&fixture, name));
    let [outer, stranger] = ["outer", "stranger"].map(|name| Job::new(&fixture, name));
    let all = names.join(" ");
    fixture.write("Makefile", format!(".PHONY: {all}\nall: {all}\n{all}:\n\t@\"$R\" run -qk job -- sh $@\n"));
    let owner = around(&fixture, &[], "sh outer && make -j8").env("MAKEFLAGS", "").start();
    let claim = outer.inside().claim;
    let next = queue_stranger(&fixture);
    outer.exit(0);
    let mut left = Vec::from_iter(&targets);
    while !left.is_empty() {
        let target = left.remove(until("a target starts", || left.iter().position(|target| target.has_started())));
        assert_eq!(target.inside().claim, claim);
        fixture.waiting("job", 1);
        assert!(!left.iter().any(|other| other.has_started()) && !stranger.has_started());
        target.exit(0);
    }
    stranger.exit(0);
    owner.done().is(0, "");
    next.done().is(0, "");
}

#[test]
fn adopters_in_the_tree_of_a_stopped_or_killed_owner_die_before_the_key_passes() {
    let case = |(signal, lingers)| {
        let fixture = Fixture::new();
        let [outer, inner, stranger] = ["outer", "inner", "stranger"].map(|name| Job::new(&fixture, name));
        let line = r#""$R" run -k job -- "$R" run -k job -c 'trap "" TERM; sh inner' & exec sh outer"#;
        let owner = around(&fixture, &["--ttl", "6s"], line).start();
        let _ = inner.inside();
        let first = outer.inside();
        let _next = queue_stranger(&fixture);
        if lingers {
            outer.exit(0);
            dies(&first.pid);
            let before = fixture.held("job").until_ms;
            until("it is renewed", || fixture.held("job").until_ms > before);
        }
        owner.signal(signal);
        promptly(&format!("the key passes after {signal}, lingering: {lingers}"), || stranger.has_started());
        assert!(!inner.is_running() && !kit::is_alive(&first.pid));
        owner.ended();
    };
    let cases = [(Signal::SIGTERM, false), (Signal::SIGTERM, true), (Signal::SIGKILL, false), (Signal::SIGKILL, true)];
    std::thread::scope(|scope| {
        for each in cases {
            scope.spawn(move || case(each));
        }
    });
}

#[test]
#[ignore = "needs Redis"]
fn an_adopter_outside_the_tree_keeps_the_key_whatever_happens_to_the_owner() {
    let case = |(signal, to_keeper)| {
        let fixture = Fixture::on_server();
        let [outer, inner, stranger] = ["outer", "inner", "stranger"].map(|name| Job::new(&fixture, name));
        let mut owner = outer.run("job", &["--ttl", "6s"]).start();
        let adopter = inner.run("job", &[]).env("RLOCK_CLAIM", outer.inside().claim).start();
        inner.inside();
        let next = queue_stranger(&fixture);
        send(&if to_keeper { owner.keeper() } else { owner.pid().to_string() }, signal);
        dies(&outer.inside().pid);
        if signal == Signal::SIGSTOP {
            owner.signal(Signal::SIGCONT);
        }
        // An owner that has lost only its keeper lingers.
        until("the owner is gone", || to_keeper || owner.is_over());
        outlasts_its_lease(&fixture);
        assert!(inner.is_running() && !stranger.has_started(), "{signal}");
        inner.exit(4);
        stranger.exit(0);
        adopter.done().is(4, "");
        next.done().is(0, "");
    };
    let cases = [(Signal::SIGTERM, false), (Signal::SIGKILL, false), (Signal::SIGSTOP, false), (Signal::SIGKILL, true)];
    std::thread::scope(|scope| {
        for each in cases {
            scope.spawn(move || case(each));
        }
    });
}

#[test]
#[ignore = "needs root"]
fn the_keeper_of_a_killed_adopter_holds_the_owner_back_until_the_tree_is_dead() {
    let fixture = Fixture::new();
    let [outer, inner, stranger] = ["outer", "inner", "stranger"].map(|name| Job::new(&fixture, name));
    let owner = outer.run("job", &["--ttl", "6s"]).start();
    let adopter = inner.run("job", &[]).env("RLOCK_CLAIM", outer.inside().claim).start();
    inner.inside();
    let _next = queue_stranger(&fixture);
    let suspended = crate::cli::support::suspend::suspend([&adopter.keeper()]);
    adopter.signal(Signal::SIGKILL);
    outer.exit(0);
    outlasts_its_lease(&fixture);
    assert!(inner.is_running() && !stranger.has_started());
    drop(suspended);
    stranger.inside();
    owner.done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn a_frozen_adopter_loses_its_command_by_the_claims_ttl_and_not_by_its_own() {
    let fixture = Fixture::on_server();
    let [outer, inner, stranger] = ["outer", "inner", "stranger"].map(|name| Job::new(&fixture, name));
    let owner = outer.run("job", &["--ttl", "6s"]).start();
    let options = ["--ttl", "1h", "--kill-after", "10m"];
    let adopter = around(&fixture, &options, "trap '' TERM; sh inner").env("RLOCK_CLAIM", outer.inside().claim).start();
    inner.inside();
    let _next = queue_stranger(&fixture);
    adopter.signal(Signal::SIGSTOP);
    owner.signal(Signal::SIGKILL);
    stranger.inside();
    adopter.signal(Signal::SIGCONT);
    adopter.done().code(79);
}

#[test]
fn force_release_stops_the_owner_and_every_adopter_long_before_a_renewal_is_due() {
    let fixture = Fixture::new();
    let jobs = ["outer", "a", "b", "c"].map(|name| Job::new(&fixture, name));
    let mut runs = vec![jobs[0].run("job", &["--ttl", "1h"]).start()];
    let claim = jobs[0].inside().claim;
    let together = if fixture.takes("-s") { "-s" } else { "--permits=3" };
    runs.extend(jobs[1..].iter().map(|job| job.run("job", &[together]).env("RLOCK_CLAIM", &claim).start()));
    assert!(jobs.iter().all(|job| job.inside().claim == claim));
    let _force = fixture.rlock(["force-release", "--yes", "job"]).start();
    promptly("all are stopped", || {
        let is_held = fixture.is_held("job");
        let runs = jobs.iter().any(Job::is_running);
        assert!(is_held || !runs);
        !runs
    });
    for run in runs {
        run.done().code(79);
    }
}

#[test]
fn a_stale_or_made_up_claim_gains_nothing() {
    let fixture = Fixture::new();
    let [removed, other, holder] = ["removed1", "other2", "holder3"].map(|name| Job::new(&fixture, name));
    let released = around(&fixture, &[], "printf $RLOCK_CLAIM").done().stdout;
    // This owner cannot notice its removal, so its claim file stays open.
    let frozen = removed.run("job", &["--ttl", "1h"]).start();
    let open = removed.inside().claim;
    frozen.signal(Signal::SIGSTOP);
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().code(0);
    let _other = other.run("other", &[]).start();
    let relabelled = other.inside().claim.replace("@other", "@job");
    let references = [released, open, relabelled, format!("{:032}@job", 7), "@job,,../x@job,%".to_owned()];
    for reference in &references {
        let done = around(&fixture, &["-n"], "printf $RLOCK_CLAIM").env("RLOCK_CLAIM", reference).done().code(0);
        assert!(!done.stdout.ends_with(reference) && !fixture.is_held("job"), "{reference}: {done:?}");
        // Nor does it hide the new claim from the next level.
        around(&fixture, &["-n"], r#""$R" run -n -k job true"#).env("RLOCK_CLAIM", reference).done().is(0, "");
    }
    let _holder = holder.run("job", &[]).start();
    holder.inside();
    for reference in &references {
        around(&fixture, &["-n"], "echo wrong")
            .env("RLOCK_CLAIM", reference)
            .done()
            .assert_only_message(75, "is held by");
    }
}

#[test]
fn a_waiting_or_finished_claim_is_not_adopted() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let finished = around(&fixture, &["--hold-at-least", "1h"], "printf $RLOCK_CLAIM").done().code(0).stdout;
    let _waiter = fixture.waiter("job", 1, &["true"]);
    for reference in fixture.inspect("job").queue.iter().map(|waiter| format!("{}@job", waiter.id)).chain([finished]) {
        around(&fixture, &["-n"], "echo wrong").env("RLOCK_CLAIM", reference).done().assert_only_message(75, "`job`");
    }
    fixture.waiting("job", 1);
}

#[test]
fn a_claim_in_another_store_is_not_adopted_and_not_forgotten() {
    let fixture = Fixture::new();
    let other = Fixture::new();
    let line = format!(r#""$R" --url {} run -n -k job -- "$R" run -n -k job -- echo ran"#, kit::quoted(other.url()));
    around(&fixture, &[], &line).done().is(0, "ran\n");
    let _holder = other.holder("job", &["sleep", "100"]);
    around(&fixture, &[], &line).done().assert_only_message(75, "is held by");
}

#[test]
fn waiting_for_an_ancestor_is_refused_at_once() {
    let fixture = Fixture::new();
    let bare = r#"env -i RLOCK_URL="$RLOCK_URL" RLOCK_CONFIG=/dev/null RLOCK_RECOVERY_GRACE=0 "$R""#;
    for (outer, inner) in [
        ("-x", "run -k job /bin/echo"),
        ("-x", "run -s -k job /bin/echo"),
        ("-s", "run -k job /bin/echo"),
        ("--permits=2", "run -k job /bin/echo"),
        ("-x", "run -k a -k job /bin/echo"),
        ("-x", r#"run -k other "$R" run -k job /bin/echo"#),
        ("-x", "acquire --ttl=30s -k job"),
    ] {
        let is_refused = inner.contains(" -s ") && !fixture.takes("-s")
            || inner.starts_with("acquire") && !fixture.features().detached;
        if !fixture.takes(outer) || is_refused {
            continue;
        }
        let began = BootInstant::now();
        around(&fixture, &[outer], &format!("{bare} {inner}")).done().assert_only_message(64, "RLOCK_CLAIM");
        let took = BootInstant::now().since(began);
        assert!(took < kit::allowed(Duration::from_secs(5)) && fixture.keys().is_empty(), "{inner}");
    }
    kit::needs!(fixture.takes("-s"));
    // A reader does not wait for a reader.
    around(&fixture, &["-s"], &format!("{bare} run -s -k job /bin/echo ran")).done().is(0, "ran\n");
}

#[test]
fn waiting_for_an_ancestor_that_is_an_adopter_is_refused_too() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let adopter = around(&fixture, &[], r#"env -u RLOCK_CLAIM "$R" run -qw 5 -k job echo"#);
    adopter
        .env("RLOCK_CLAIM", crate::cli::subcommands::acquire_release::acquire(&fixture, &[]))
        .done()
        .assert_only_message(64, "RLOCK_CLAIM");
}

#[test]
#[ignore = "needs root"]
fn a_claim_carried_to_another_host_is_refused() {
    let fixture = Fixture::new();
    let outer = Job::new(&fixture, "outer");
    let _owner = outer.run("job", &[]).start();
    let carried = around(&fixture, &[], "echo wrong").env("RLOCK_CLAIM", outer.inside().claim);
    carried.under(&ELSEWHERE).done().assert_only_message(64, "`job`");
    assert!(outer.is_running() && fixture.inspect("job").queue.is_empty());
}

#[test]
fn with_no_reenter_the_ancestor_is_a_holder_like_any_other() {
    let fixture = Fixture::new();
    around(&fixture, &[], r#""$R" run --no-reenter -n -k job echo"#).done().assert_only_message(75, "is held by");
    around(&fixture, &[], r#"env -u RLOCK_CLAIM "$R" run --no-reenter -qw 0.1 -k job echo"#)
        .done()
        .assert_only_message(75, "is held by");
    let [outer, stranger] = ["outer", "stranger"].map(|name| Job::new(&fixture, name));
    let owner = around(&fixture, &[], r#""$R" run -q --no-reenter -k job sh stranger & exec sh outer"#).start();
    fixture.waiting("job", 1);
    outer.exit(0);
    owner.done().code(0);
    assert!(stranger.inside().token.parse::<u64>().unwrap() > outer.inside().token.parse().unwrap());
    stranger.exit(0);
    fixture.freed("job");
}

#[test]
fn the_command_does_not_inherit_the_claim_file_and_none_is_left_behind() {
    let fixture = Fixture::new();
    let line = r#""$R" run -k job -c 'ls -l /proc/$$/fd | grep /dev/shm; ls /dev/shm/rlock-*-${RLOCK_CLAIM%@*}'"#;
    let claim_file = around(&fixture, &[], line).done().code(0).stdout;
    assert!(claim_file.lines().count() == 1 && !std::fs::exists(claim_file.trim_end()).unwrap(), "{claim_file}");
}

#[test]
#[ignore = "needs Redis"]
fn a_frozen_adopter_holds_its_owner_back_only_until_its_command_is_dead() {
    let fixture = Fixture::on_server();
    let [outer, inner, stranger] = ["outer", "inner", "stranger"].map(|name| Job::new(&fixture, name));
    let owner = outer.run("job", &["--ttl", "6s"]).start();
    let adopter = inner.run("job", &[]).env("RLOCK_CLAIM", outer.inside().claim).start();
    inner.inside();
    let _next = queue_stranger(&fixture);
    adopter.signal(Signal::SIGSTOP);
    outer.exit(4);
    promptly("the key passes", || stranger.has_started());
    owner.done().code(4);
    adopter.signal(Signal::SIGCONT);
    adopter.done().code(79);
}

#[test]
fn nothing_inside_a_run_can_prolong_its_lease() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    around(&fixture, &[], r#""$R" renew --ttl 24h $RLOCK_CLAIM"#)
        .done()
        .assert_message(64, &["belongs to an `rlock run`"]);
    around(&fixture, &[], r#""$R" run -k job --hold-at-least 1h true"#)
        .done()
        .assert_message(0, &["not kept", "outer run"]);
    assert!(!fixture.is_held("job"));
}

kit::core_tests![
    force_release_stops_the_owner_and_every_adopter_long_before_a_renewal_is_due,
    the_same_or_less_is_adopted_and_an_upgrade_is_refused,
    three_deep_and_across_another_key_there_is_one_claim_and_one_token
];

kit::long_forms![waiting_for_an_ancestor_is_refused_at_once];
