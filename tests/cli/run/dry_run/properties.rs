//! On random states, a dry run foretells the real run that follows, and writes nothing.

use std::collections::BTreeSet;
use std::fs::{self, File};

use kit::{Done, Running, TestStore as _, until};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::world::{World, install_programs};
use crate::cli::Fixture;

kit::core_tests!(the_verdict_is_what_the_real_run_then_does, a_dry_run_changes_nothing);

/// A part of each reason that a dry run must have given before a test may end, and its verdict.
fn wanted_reasons(fixture: &Fixture) -> BTreeSet<(&'static str, &'static str)> {
    let features = fixture.features();
    let has_grace = !fixture.store.redis_clients().is_empty() && fixture.quorum_size() == 0;
    let reasons = [
        ("start", "is free", true),
        ("start", "this is attempt 2", true),
        ("start", "has room", fixture.takes("-s") || fixture.has_permits()),
        ("wait", "is held by", true),
        ("wait", "other run", features.ordered),
        ("wait", "grants no lock", has_grace),
        ("skip", "is held by", true),
        ("skip", "was done", true),
        ("skip", "the schedule is new", true),
        ("give_up", "is held by", true),
        ("give_up", "has used up", true),
        ("give_up", "superseded by", features.supersede),
        ("give_up", "--max-queue", features.ordered),
        ("refused", "but by", true),
        ("", "frozen until", features.detached),
    ];
    reasons.into_iter().filter(|(.., applies)| *applies).map(|(verdict, why, _)| (verdict, why)).collect()
}

fn rehearse(world: &World<'_>, line: &[String]) -> (Done, Value) {
    let done = world.run(&[&["--dry-run".into(), "--json".into()], line].concat()).env("NOTE", "started").done();
    let view = done.json().pop().unwrap_or(Value::Null);
    (done, view)
}

/// Starts the real run. Returns its verdict, its exit code unless it has started or waited, and its messages.
fn observe(fixture: &Fixture, world: &World<'_>, line: &[String]) -> (&'static str, Option<i32>, String) {
    let mut command = world.run(&[&["--trace".into()], line].concat()).env("NOTE", "started");
    let mut run = Running::from(command.0.stderr(File::create(fixture.path("trace")).unwrap()).spawn().unwrap());
    let trace = || fs::read_to_string(fixture.path("trace")).unwrap();
    let waits = || [": waiting", "reclaim their locks"].iter().any(|sign| trace().contains(sign));
    until("the run waits or ends", || waits() || run.is_over());
    if waits() {
        run.signal(Signal::SIGTERM);
        run.ended();
        return ("wait", None, trace());
    }

    let code = run.done().status.code();
    let has_started = fs::remove_file(fixture.path("started")).is_ok();
    match code {
        _ if has_started => ("start", None, trace()),
        Some(0) => ("skip", code, trace()),
        Some(75) => ("give_up", code, trace()),
        _ => ("refused", code, trace()),
    }
}

#[test]
fn the_verdict_is_what_the_real_run_then_does() {
    let fixture = Fixture::new();
    install_programs(&fixture);
    let mut unseen = wanted_reasons(&fixture);

    for number in 0.. {
        if number >= kit::seeds(400) && unseen.is_empty() {
            break;
        }
        assert!(number < kit::seeds(400) + 400, "never seen: {unseen:?}");
        let mut world = World::new(&fixture, number);
        world.add_waiters();
        let line = world.last_line();
        let claims = world.claims();
        let (dry, view) = rehearse(&world, &line);
        assert!(!fixture.path("started").exists(), "the dry run has started the command");
        if world.claims() != claims {
            world.end();
            continue;
        }

        let (verdict, code, messages) = observe(&fixture, &world, &line);
        let case = format!("case {number}: {:#?}\n{view}\n{}\n{messages}", world.story, dry.stderr);
        let dry_code = match verdict {
            "start" => Some(0),
            "refused" => code,
            _ => Some(1),
        };
        assert_eq!(dry.status.code(), dry_code, "{case}");
        if verdict == "refused" {
            assert!(!dry.stderr.is_empty() && messages.contains(&dry.stderr), "{case}");
        }
        // A mistake in the options leaves no room for a verdict.
        if !(view.is_null() && verdict == "refused") {
            assert_eq!((&view["verdict"], &view["code"]), (&verdict.into(), &code.into()), "{case}");
            let why = view["why"].as_str().unwrap();
            unseen.retain(|(wanted, part)| !(verdict.starts_with(wanted) && why.contains(part)));
        }
        world.end();
    }
}

#[test]
fn a_dry_run_changes_nothing() {
    let fixture = Fixture::new();
    install_programs(&fixture);
    let files = ["--report=report".into(), "--metrics=metrics".into()];
    let mut would_write = BTreeSet::from(["is not done yet", "the schedule is new", "is held by", "was done"]);

    for number in 0.. {
        if number >= kit::seeds(200) && would_write.is_empty() {
            break;
        }
        assert!(number < kit::seeds(200) + 400, "never seen: {would_write:?}");
        let mut world = World::new(&fixture, number);
        let line = [&files[..], &world.last_line()].concat();
        // A holder may still be logging its start.
        let before =
            until("the store is quiet", || Some(fixture.store.writes()).filter(|it| *it == fixture.store.writes()));
        let (dry, view) = rehearse(&world, &line);

        let case = format!("case {number}: {:#?}\n{view}\n{}", world.story, dry.stderr);
        assert_eq!(fixture.store.writes(), before, "{case}");
        assert!(["started", "report", "metrics"].iter().all(|name| !fixture.path(name).exists()), "{case}");
        would_write.retain(|part| !view["why"].as_str().is_some_and(|why| why.contains(part)));
        world.end();
    }

    let before = fixture.store.writes();
    fixture.run("job", &["true"]).done().is(0, "");
    assert_ne!(fixture.store.writes(), before, "the test cannot see a write");
}
