//! Queue order, and the messages of a wait.

use std::thread::sleep;
use std::time::Duration;

use rlock::clock::BootInstant;

use super::Fixture;

#[test]
#[ignore = "slow: takes 15 s"]
fn a_hundred_waiters_run_in_order_and_no_two_at_once() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    let holder = fixture.holder_until_go(&[]);
    let waiters: Vec<_> = (1..=100)
        .map(|at| {
            // mkdir detects an overlap: it fails if another command is inside.
            let line = format!("mkdir inside || echo OVERLAP >> order; echo {at} $RLOCK_TOKEN >> order; rmdir inside");
            fixture.waiter("job", at, &["-q", "--", "sh", "-c", &line])
        })
        .collect();
    fixture.go();
    for run in waiters.into_iter().chain([holder]) {
        run.done().code(0);
    }
    let lines = fixture.lines("order");
    let (places, tokens): (Vec<String>, Vec<u64>) = lines
        .iter()
        .map(|line| line.split_once(' ').unwrap_or_else(|| panic!("{lines:?}")))
        .map(|(place, token)| (place.to_owned(), token.parse::<u64>().unwrap()))
        .unzip();
    assert_eq!(places, (1..=100).map(|at| at.to_string()).collect::<Vec<_>>());
    assert!(tokens.windows(2).all(|pair| pair[0] < pair[1]), "{tokens:?}");
}

#[test]
fn a_wait_says_who_is_in_the_way() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["--", "sleep", "100"]);
    fixture.run("job", &["-w", "1500ms", "-qq", "--", "true"]).done().is(75, "");
    // A single -q leaves only the final line.
    fixture
        .run("job", &["-w", "1500ms", "-q", "--", "true"])
        .done()
        .assert_message(75, &["`job` is held by", "not run"]);
    fixture.run("job", &["-n", "-q", "--", "true"]).done().assert_message(75, &["`job` is held by", "not run"]);
    fixture.run("job", &["--skip", "--", "true"]).done().is(0, "");
    let done = fixture.run("job", &["-w", "1800ms", "--", "true"]).done().code(75);
    let lines: Vec<_> = done.stderr.lines().collect();
    let [waiting, busy] = lines[..] else { panic!("{done:?}") };
    for word in ["rlock: waiting 1", " so far", ": `job` is held by ", "(sleep) for "] {
        assert!(waiting.contains(word), "{word} in {waiting}");
    }
    assert!(busy.contains("1.8s") && busy.contains("(sleep) for "), "{busy}");
}

#[test]
fn the_end_of_a_reported_wait_is_reported_too() {
    let fixture = Fixture::new();
    let wait = |args: &[&str]| {
        let holder = fixture.holder_until_go(&[]);
        let waiter = fixture.waiter("job", 1, &[args, &["--", "true"]].concat());
        sleep(Duration::from_secs(2)); // Long enough for the wait to be reported.
        fixture.go();
        holder.done().code(0);
        waiter.done().code(0).stderr
    };
    let printed = wait(&[]);
    let [waiting, obtained] = &printed.lines().collect::<Vec<_>>()[..] else { panic!("{printed}") };
    assert!(
        waiting.starts_with("rlock: waiting ") && obtained.starts_with("rlock: `job`: obtained after "),
        "{printed}"
    );
    assert_eq!(wait(&["-q"]), "");
    fixture.run("job", &["--", "true"]).done().is(0, "");
}

#[test]
fn a_wait_is_reported_once_a_minute_however_the_queue_moves() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    let began = BootInstant::now();
    let before: Vec<_> = (0..8)
        .map(|at| {
            let line = format!("echo in > {at}; until [ -e queued ]; do sleep 0.05; done; sleep 0.4");
            let run = fixture.run("job", &["-q", "-c", &line]).start();
            if at == 0 {
                fixture.held("job");
            } else {
                fixture.waiting("job", at);
            }
            run
        })
        .collect();
    fixture.write("queued", "");
    let printed = fixture.run("job", &["--", "true"]).done().code(0).stderr;
    let minutes = usize::try_from(BootInstant::now().since(began).as_secs() / 60).unwrap();
    let waiting = printed.lines().filter(|line| line.starts_with("rlock: waiting ")).count();
    assert!((1..=1 + minutes).contains(&waiting), "{printed}");
    assert!(
        printed.lines().last().unwrap().contains("obtained after ") && printed.lines().count() == waiting + 1,
        "{printed}"
    );
    assert!((0..8).all(|at| fixture.path(&at.to_string()).exists()));
    for run in before {
        run.done().is(0, "");
    }
}

#[test]
fn a_short_store_timeout_does_not_fire_while_the_store_replies() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["--", "sleep", "100"]);
    for timeout in ["1s", "1300ms"] {
        fixture
            .run("job", &["--store-timeout", timeout, "-w", "2500ms", "-qq", "--", "touch", "ran"])
            .done()
            .is(75, "");
    }
}

#[test]
fn wait_log_sets_the_interval_between_lines() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&[]);
    fixture.write("config", "wait-log = 2");
    let waiters = [("--wait-log=1s", 3), ("--config=config", 2), ("--wait-log=1h", 1)]
        .map(|(option, lines)| (fixture.run("job", &[option, "-w3.8", "true"]).start(), lines));
    for (waiter, lines) in waiters {
        let done = waiter.done().code(75);
        assert_eq!(done.stderr.lines().filter(|line| !line.contains("not run")).count(), lines, "{done:?}");
    }
    fixture.run("job", &["--wait-log=0", "true"]).done().assert_message(64, &["--wait-log", "1s"]);
}
