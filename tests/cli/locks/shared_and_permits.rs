//! Shared locks, permits and their mixtures.

use std::collections::BTreeMap;
use std::thread;

use kit::{Random, Running, promptly, until};
use nix::sys::signal::Signal;
use rlock::claim::{AcquireRequest, AcquireResult, Entry, Limit, State};
use rlock::store::Limits;
use serde_json::{Value, json};

use super::Fixture;

/// The option that asks for `limit`, where 0 is no limit.
fn option(limit: u32) -> String {
    match limit {
        0 => "-s".into(),
        1 => "-x".into(),
        _ => format!("--permits={limit}"),
    }
}

/// Starts a run labelled `name`, whose command writes its pid to the file `name` and stays.
fn start(fixture: &Fixture, name: &str, options: &[&str]) -> Running {
    let line = format!("echo $$ > {name}; exec sleep 600");
    fixture.run("job", &[options, &["-q", "--label", name, "-c", &line]].concat()).start()
}

/// Like [`start`], and waits until the command runs.
fn enter(fixture: &Fixture, name: &str, options: &[&str]) -> Running {
    let run = start(fixture, name, options);
    fixture.written(name);
    run
}

fn stop(run: Running) {
    run.signal(Signal::SIGTERM);
    run.done().died(Signal::SIGTERM);
}

/// A shell line that records in `log` when it enters and leaves `body`.
fn logged(limit: u32, body: &str) -> String {
    format!("echo in {limit} >> log; {body}; echo out {limit} >> log")
}

/// The most commands that ran at once according to `log`. Fails if they ever exceeded the limit of one of them.
fn most_at_once(fixture: &Fixture) -> usize {
    let mut inside = Vec::<usize>::new();
    let mut most = 0;
    for line in fixture.lines("log") {
        let (way, limit) = line.split_once(' ').unwrap();
        let limit = limit.parse().unwrap();
        if way == "in" {
            inside.push(limit);
        } else {
            inside.remove(inside.iter().position(|other| *other == limit).unwrap());
        }
        assert!(inside.iter().all(|limit| *limit == 0 || inside.len() <= *limit), "inside at once: {inside:?}");
        most = most.max(inside.len());
    }
    most
}

#[test]
fn a_stream_of_readers_does_not_starve_a_writer() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    // A reader leaves only after another has entered, or once a writer waits: the key is never free by chance.
    let relay = "echo $$ > last; while [ \"$(cat last)\" = $$ ] && [ ! -e queued ]; do sleep 0.01; done";
    let reader = logged(0, relay);
    let first = enter(&fixture, "first", &["-s"]);
    let stream = |wait| {
        let line = format!(r#"until [ -e written ]; do "$R" run -k job -s -qq -E 0 {wait} -c "$0" || exit; done"#);
        fixture.through("sh", &["-c", &line, &reader]).start()
    };
    let streams = ["", "", "-n", "-n"].map(stream);
    until("readers come and go", || fixture.lines("log").len() > 20);
    let writer = fixture.run("job", &["-q", "-c", &logged(1, "sleep 0.1; touch written")]).start();
    until("the writer waits", || !fixture.inspect("job").queue.is_empty());
    fixture.write("queued", "");
    // Only readers hold the key, yet no new one gets in: two queue behind the writer and two are turned away.
    fixture.waiting("job", 3);
    until("the earlier readers have left", || fixture.inspect("job").holders.len() == 1);
    let before = fixture.lines("log").len();
    fixture.run("job", &["-s", "-n", "--", "true"]).done().assert_message(75, &["`job`", "not run"]);
    stop(first);
    for run in streams.into_iter().chain([writer]) {
        run.done().is(0, "");
    }
    assert_eq!(fixture.lines("log")[before..before + 2], ["in 1", "out 1"]);
    assert!(most_at_once(&fixture) > 1);
}

#[test]
#[ignore = "slow: takes 10 s, and every processor"]
fn two_hundred_contenders_use_all_permits_and_no_more() {
    let fixture = Fixture::new();
    kit::needs!(fixture.has_permits());
    // Beside other tests, the server could get too little of a processor for 200 waiters. Only root may prevent that.
    if let Some(server) = kit::TestStore::own_server(&fixture.store) {
        std::process::Command::new("renice").args(["-n", "-10", "-p", &server.to_string()]).output().unwrap();
    }
    fixture.write("closed", "");
    let line = logged(7, "while [ -e closed ]; do sleep 0.1; done; sleep 0.02");
    // On a busy machine, so many waiters can keep a request from the local store for longer than the defaults allow.
    let args = ["-q", "--permits", "7", "--ttl=10m", "--store-timeout=10m", "-c", &line];
    let runs: Vec<_> = (0..200).map(|_| fixture.run("job", &args).start()).collect();
    fixture.waiting("job", 200 - 7);
    until("seven run", || fixture.lines("log").len() == 7);
    std::fs::remove_file(fixture.path("closed")).unwrap();
    // The first of `runs` may be the last in the queue, which takes a busy machine longer than one wait lasts.
    for lines in (20..=400).step_by(20) {
        until(&format!("the log has {lines} lines"), || fixture.lines("log").len() >= lines);
    }
    for run in runs {
        run.done().is(0, "");
    }
    assert_eq!((most_at_once(&fixture), fixture.lines("log").len(), fixture.keys()), (7, 400, vec![]));
}

#[test]
#[ignore = "slow: takes 4 s"]
fn racing_kinds_keep_every_limit() {
    let fixture = Fixture::new();
    let limits = match fixture.features().limits {
        Limits::ExclusiveAndPermits => vec![1, 1, 3, 3, 3, 3, 3, 3],
        _ => vec![0, 0, 0, 0, 1, 2, 2, 3, 3, 5, 5, 5],
    };
    thread::scope(|scope| {
        for limit in limits.into_iter().filter(|limit| fixture.grants(Limit::of(*limit))) {
            let starter = fixture.starter();
            let line = logged(limit, "sleep 0.01");
            let run = move |_| starter.run("job", &["-q", &option(limit), "-c", &line]).done().is(0, "");
            scope.spawn(move || (0..8).for_each(run));
        }
    });
    assert!(most_at_once(&fixture) > 1);
}

#[test]
fn the_smallest_limit_governs_while_its_claim_holds() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().limits == Limits::Any);
    let _five = enter(&fixture, "five", &["--permits", "5"]);
    let two = enter(&fixture, "two", &["--permits", "2"]);
    let codes =
        || [0, 1, 2, 3, 9].map(|n| fixture.run("job", &["-n", &option(n), "true"]).done().status.code().unwrap());
    assert_eq!(codes(), [75; 5]);
    fixture.run("job", &["-n", "-s", "true"]).done().assert_message(75, &["(2 permits)"]);
    stop(two);
    let _reader = enter(&fixture, "reader", &["-s"]);
    assert_eq!(codes(), [0, 75, 75, 0, 0]);
}

/// Runs arrive and leave at random. After each step, the store and the running commands must match `claim.rs`.
/// `RLOCK_SEED` repeats a history; `RLOCK_OPS` sets its length.
#[test]
#[ignore = "slow: takes 4 s"]
fn real_runs_follow_the_model() {
    let fixture = Fixture::new();
    let seed = kit::seed();
    kit::needs!(fixture.features().ordered);
    println!("RLOCK_SEED={seed}");
    let mut rng = Random::new(seed);
    let mut model = State::default();
    let mut runs = BTreeMap::new();
    let labels = |entries: &[Entry]| -> Vec<_> { entries.iter().map(|entry| entry.owner().label.unwrap()).collect() };
    for step in 0..kit::env_number("RLOCK_OPS").unwrap_or(150) {
        if rng.index(12) < runs.len() {
            let id = *runs.keys().nth(rng.index(runs.len())).unwrap();
            stop(runs.remove(&id).unwrap());
            model.at(0).release(id, 0);
        } else {
            let name = format!("run{step:07}");
            let limit = rng.pick(&[0, 0, 0, 1, 2, 3, 3, 5]);
            let wait = rng.percent(70);
            let run = start(&fixture, &name, &[&option(limit), if wait { "-w1h" } else { "-n" }]);
            let metadata = format!(r#""label":"{name}""#);
            let request =
                AcquireRequest { limit: Limit::of(limit), metadata, ..kit::acquire_request(step.into(), wait) };
            if let AcquireResult::Busy { .. } = model.at(0).acquire(&request) {
                run.done().code(75);
            } else {
                runs.insert(request.id, run);
            }
        }
        let holders = labels(&model.holders);
        let queue = labels(&model.queue);
        promptly(&format!("{holders:?} hold and {queue:?} wait"), || {
            let status = fixture.inspect("job");
            let mut holding = labels(&status.holders);
            holding.sort();
            holding == holders && labels(&status.queue) == queue
        });
        assert!(holders.iter().all(|name| kit::is_alive(&fixture.written(name))), "step {step}");
        assert!(!queue.iter().any(|name| fixture.path(name).exists()), "step {step}");
    }
}

#[test]
fn a_killed_holder_frees_its_permit_and_no_other() {
    let fixture = Fixture::new();
    kit::needs!(fixture.has_permits());
    let [lives, dies] = ["lives", "dies"].map(|name| enter(&fixture, name, &["--permits=2", "--ttl=6s"]));
    let _next = start(&fixture, "next", &["--permits=2"]);
    fixture.waiting("job", 1);
    dies.crash();
    fixture.written("next");
    assert!(!kit::is_alive(&fixture.written("dies")));
    fixture.run("job", &["-n", "--permits=2", "true"]).done().code(75);
    stop(lives);
}

#[test]
fn only_an_exclusive_run_gets_a_token() {
    let fixture = Fixture::new();
    for (option, limit) in [("-x", 1), ("--permits=1", 1), ("-s", 0), ("--permits=3", 3)] {
        if !fixture.takes(option) {
            fixture.run("job", &[option, "true"]).done().assert_message(78, &["not supported"]);
            continue;
        }
        let run = fixture.run("job", &[option, "--report", "report", "-c", "echo $RLOCK_KEY ${RLOCK_TOKEN-null}"]);
        let done = run.env("RLOCK_TOKEN", "7").done();
        let report = fixture.reports("report").pop().unwrap();
        done.is(0, &format!("job {}\n", report["token"]));
        assert_eq!((report["token"].is_u64(), &report["limit"]), (limit == 1, &json!(limit)), "{report}");
    }
}

#[test]
fn inspect_and_list_show_every_claim_and_the_limit_in_force() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    let view = |command| fixture.rlock([command, "--json", "job"]).done().json().remove(0);
    let kind = |view: &Value| json!([view["kind"], view["limit"]]);
    assert_eq!(kind(&view("inspect")), json!([null, null]));
    // More than the eight that a response to an acquire names.
    let mut runs: Vec<_> = (0..10).map(|at| enter(&fixture, &format!("reader{at}"), &["-s"])).collect();
    assert_eq!(kind(&view("inspect")), json!(["shared", 0]));
    runs.extend([20, 12].map(|limit| enter(&fixture, &format!("of{limit}"), &[&option(limit)])));
    runs.extend([(1, 1), (2, 0), (3, 4)].map(|(at, limit)| fixture.waiter("job", at, &[&option(limit), "true"])));
    for view in ["inspect", "list"].map(view) {
        let kinds = |list: &str| -> Vec<_> { view[list].as_array().unwrap().iter().map(kind).collect() };
        assert_eq!(kind(&view), json!(["permits", 12]));
        assert_eq!(json!(kinds("holders")[9..]), json!([["shared", 0], ["permits", 20], ["permits", 12]]));
        assert_eq!(json!(kinds("queue")), json!([["exclusive", 1], ["shared", 0], ["permits", 4]]));
        assert_eq!([0, 1, 2].map(|at| view["queue"][at]["position"].clone()), [1, 2, 3]);
    }
    let [text, table] = ["inspect", "list"].map(|command| fixture.rlock([command, "job"]).done().code(0).stdout);
    assert!(runs.iter().all(|run| text.contains(&format!("rlock pid {})", run.pid()))), "{text}");
    assert!(text.contains("12 permits") && !text.contains("token"), "{text}");
    assert!(table.contains("KIND") && table.contains("12 permits") && table.contains("11 more"), "{table}");
    fixture.run("job", &["-n", "true"]).done().assert_message(75, &["reader0", "11 more"]);
}

#[test]
#[ignore = "slow: takes 4 s"]
fn force_release_stops_one_named_holder_or_all_before_the_next_starts() {
    let fixture = Fixture::new();
    kit::needs!(fixture.takes("-s"));
    let mut readers: Vec<_> = (0..40).map(|at| enter(&fixture, &format!("reader{at}"), &["-s"])).collect();
    let alive = "for pid in $(cat reader*); do [ ! -e /proc/$pid/exe ] || echo $pid lives; done";
    let writer = fixture.waiter("job", 1, &["-q", "-c", alive]);
    let claim = fixture.inspect("job").holders[20].id.to_string();
    let named = fixture.rlock(["force-release", "--yes", "job", "--claim", &claim]).done();
    named.assert_message(0, &["(echo, reader20, ", "s; it is still held by ", "(echo, reader0) and 38 more"]);
    readers.remove(20).done().assert_message(79, &["force-release"]);
    assert!(fixture.inspect("job").revoked.is_empty() && !readers.iter_mut().any(Running::is_over));
    fixture.rlock(["force-release", "-q", "--yes", "job"]).done().assert_message(0, &["reader0", "38 more"]);
    writer.done().is(0, "");
    for reader in readers {
        reader.done().assert_message(79, &["force-release"]);
    }
}

#[test]
fn force_release_now_spares_the_waiters_that_take_the_freed_permits() {
    let fixture = Fixture::new();
    kit::needs!(fixture.has_permits());
    let old = ["a", "b", "c"].map(|name| enter(&fixture, name, &["--permits=3"]));
    let new = ["d", "e", "f"].map(|name| (name, start(&fixture, name, &["--permits=3"])));
    fixture.waiting("job", 3);
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().assert_message(0, &["2 more"]);
    for run in old {
        run.done().code(79);
    }
    for (name, run) in new {
        fixture.written(name);
        stop(run);
    }
}

kit::core_tests![
    a_killed_holder_frees_its_permit_and_no_other,
    a_stream_of_readers_does_not_starve_a_writer,
    force_release_now_spares_the_waiters_that_take_the_freed_permits,
    only_an_exclusive_run_gets_a_token,
    racing_kinds_keep_every_limit,
    the_smallest_limit_governs_while_its_claim_holds
];
