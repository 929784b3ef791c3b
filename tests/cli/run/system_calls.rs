//! What a run costs its host, in system calls.

use std::thread::sleep;
use std::time::Duration;

use kit::until;

use super::Fixture;

const STRACE: [&str; 4] = ["strace", "-f", "-o", "trace"];

/// The calls in the trace so far, without the check that a debug build makes before each `close`.
fn calls(fixture: &Fixture) -> Vec<String> {
    let is_call = |line: &String| !["F_GETFD", " resumed>", " --- ", " +++ "].iter().any(|text| line.contains(text));
    fixture.lines("trace").into_iter().filter(is_call).collect()
}

#[test]
#[ignore = "needs strace"]
fn a_long_wait_for_background_work_takes_under_50_calls_a_second() {
    let runs = [&["-q"][..], &["-q", "--hold-tree"]].map(|options| {
        let fixture = Fixture::new();
        fixture.fifo("end");
        let line = "(echo > begun; exec cat end) & exit";
        let run = fixture.run("job", &[options, &["-c", line]].concat()).under(&STRACE).start();
        until("the work has begun", || fixture.path("begun").exists());
        (fixture, run)
    });

    sleep(Duration::from_secs(10));
    let before = runs.each_ref().map(|(fixture, _)| calls(fixture).len());
    sleep(Duration::from_secs(20));
    let during = [0, 1].map(|at| calls(&runs[at].0).split_off(before[at]));

    for ((fixture, run), calls_during) in runs.into_iter().zip(during) {
        assert!(calls_during.len() < 20 * 50, "{} calls: {calls_during:#?}", calls_during.len());
        assert!(fixture.is_held("job"));

        let before = calls(&fixture).len();
        fixture.write("end", "");
        run.done().is(0, "");
        let is_wake_up = |call: &String| call.contains(" kill(") && call.contains("SIGCHLD");
        assert!(calls(&fixture)[before..].iter().any(is_wake_up), "the keeper has not reported the end");
    }
}

#[test]
#[ignore = "needs strace"]
fn a_plain_run_reads_no_time_zone() {
    let fixture = Fixture::new();
    for (argument, needs_zone) in [("db1", false), ("dump-02:30", true)] {
        fixture.run("job", &["true", argument]).under(&STRACE).done().is(0, "");
        assert_eq!(calls(&fixture).iter().any(|call| call.contains("/etc/localtime")), needs_zone, "{argument}");
    }
}

/// The calls of a run inside `depth` others. The key of each is `job` and `suffix`, which may have its `$level`.
fn calls_at_depth(depth: usize, suffix: &str) -> usize {
    let fixture = Fixture::new();
    let script = format!(
        r#"level=$1
        [ $level = 0 ] && exec strace -f -o trace "$R" run -k job{suffix} true
        exec "$R" run -k job{suffix} sh nest $((level - 1))"#
    );
    fixture.write("nest", &script);
    fixture.through("sh", &["nest", &depth.to_string()]).done().is(0, "");
    calls(&fixture).len()
}

#[test]
#[ignore = "needs strace"]
fn each_run_around_a_nested_run_adds_only_a_few_calls() {
    for (suffix, most) in [("$level", 10), ("", 5)] {
        let [shallow, deep] = [10, 30].map(|depth| calls_at_depth(depth, suffix));
        assert!(deep < shallow + 20 * most, "job{suffix}: {shallow} and {deep}");
    }
}
