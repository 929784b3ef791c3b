//! `freeze` and `unfreeze`, and the runs that meet a freeze.

mod histories;
mod overlapping;

use std::time::Duration;

use kit::{Done, Running, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::sandbox::ELSEWHERE;

const HOUR: Duration = Duration::from_secs(3600);

/// A store in which `job:a` and `job:b` have run.
fn with_jobs() -> Fixture {
    let fixture = Fixture::new();
    for key in ["job:a", "job:b"] {
        fixture.run(key, &["true"]).done().is(0, "");
    }
    fixture
}

/// Whether the store can keep a key for hours without a process.
fn is_detached_for_hours(fixture: &Fixture) -> bool {
    fixture.features().detached && fixture.features().greatest_ttl > HOUR * 3
}

fn typed(fixture: &Fixture, line: &str) -> Done {
    fixture.rlock(line.split(' ')).done()
}

fn is_frozen(fixture: &Fixture, key: &str) -> bool {
    fixture.inspect(key).holders.iter().any(|held| held.owner().freeze)
}

/// Starts a job on `job:a` that runs `then` after [`Fixture::go`], and a freeze that has `job:b` and waits.
fn halfway(fixture: &Fixture, then: &str) -> (Running, Running) {
    fixture.fifo("go");
    let line = format!("touch began; read x < go; {then}");
    let job = fixture.through("sh", &["-c", r#"exec "$R" run -k job:a -- sh -c "$0""#, &line]).start();
    until("the job runs", || fixture.path("began").exists());
    let freeze = fixture.rlock(["freeze", "job:*", "--for=1h"]).start();
    until("job:b is frozen", || is_frozen(fixture, "job:b"));
    fixture.waiting("job:a", 1);
    (job, freeze)
}

#[test]
fn a_freeze_names_its_keys_tells_runs_why_and_ends_without_a_failure() {
    let fixture = with_jobs();
    if !is_detached_for_hours(&fixture) {
        return typed(&fixture, "freeze job:* --for=2h").assert_only_message(78, "this store cannot keep a key");
    }
    fixture.run("other", &["true"]).done().is(0, "");
    let frozen = fixture.rlock(["freeze", "job:*", "--for", "2h", "--reason", "database upgrade"]).done().code(0);
    let named: Vec<_> = frozen.stdout.lines().filter_map(|line| line.split_once(" is frozen until 2")).collect();
    assert_eq!(named.iter().map(|it| it.0).collect::<Vec<_>>(), ["`job:a`", "`job:b`"], "{frozen:?}");
    assert!(fixture.left("job:a") > HOUR * 19 / 10 && !fixture.is_held("other"));

    let why = ["is held by", "(rlock freeze, database upgrade)", "frozen until 2"];
    fixture.run("job:a", &["-n", "true"]).done().assert_message(75, &why);
    fixture.run("job:a", &["-q", "-w", "1", "true"]).done().assert_message(75, &why);
    fixture.run("job:a", &["--skip", "--warn-held=1", "false"]).done().is(0, "");
    fixture.run("job:a", &["-q", "-k", "other", "-w", "1", "true"]).done().code(75);
    let stopped = fixture.run("job:b", &["true"]).start();
    stopped.await_message();
    stopped.signal(Signal::SIGTERM);
    stopped.done().died(Signal::SIGTERM);
    typed(&fixture, "status -q").is(0, "");
    assert!(typed(&fixture, "inspect job:a").stdout.contains("rlock unfreeze "));

    let said = typed(&fixture, "unfreeze job:*").code(0).stdout;
    let ended: Vec<_> = said.lines().filter_map(|line| line.split_once(" is no longer frozen: ended the")).collect();
    assert_eq!(ended.iter().map(|it| it.0).collect::<Vec<_>>(), ["`job:a`", "`job:b`"], "{said}");
    assert!(ended[0].1.contains("(rlock freeze, database upgrade, rlock pid "), "{said}");
    typed(&fixture, "status -q").is(0, "");
    fixture.run("job:a", &["-n", "true"]).done().is(0, "");
    typed(&fixture, "unfreeze job:*").assert_only_message(1, "is not frozen");
}

#[test]
fn a_wait_that_times_out_in_a_freeze_hides_no_earlier_failure() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    fixture.run("job:a", &["-c", "exit 3"]).done().code(3);
    typed(&fixture, "freeze job:a --for=1h").code(0);
    fixture.run("job:a", &["-w", "1", "-c", "exit 3"]).done().code(75);
    let status = typed(&fixture, "status -q").code(1).stdout;
    assert!(status.contains("exit 3") && !status.contains("timed out"), "{status}");
}

#[test]
fn a_reader_that_times_out_behind_a_queued_freeze_has_not_failed() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered && fixture.features().detached);
    let reader = fixture.holder_until_go(&["-s"]);
    let freeze = fixture.rlock(["freeze", "job", "--for=1h"]).start();
    fixture.waiting("job", 1);
    fixture.run("job", &["-s", "-w", "1", "true"]).done().code(75);
    typed(&fixture, "status -q").is(0, "");
    fixture.go();
    reader.done().is(0, "");
    freeze.done().code(0);
}

#[test]
fn bad_requests_freeze_nothing() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    typed(&fixture, "freeze job:* jbo:* --for=1h").assert_only_message(1, "no job matches `jbo:*`");
    typed(&fixture, "unfreeze jbo:*").assert_only_message(1, "no job matches `jbo:*`");
    typed(&fixture, "freeze job:*").assert_only_message(64, "--for");
    typed(&fixture, "freeze --for=1h").assert_only_message(64, "PATTERN");
    typed(&fixture, "freeze job:* --for=31d").assert_only_message(78, "shorter --for");
    typed(&fixture, "pause job:a").assert_only_message(64, "rlock freeze");
    typed(&fixture, "resume job:a").assert_only_message(64, "rlock unfreeze");
    let inside = fixture.through("sh", &["-c", r#""$R" run -k job:b -- "$R" freeze 'job:*' --for=1h"#]).done();
    inside.assert_only_message(64, "could never end");
    let script = r#"exec 9< .; "$R" hold -k job:b 9 && "$R" freeze job:b --for=1h"#;
    fixture.through("sh", &["-c", script]).done().assert_only_message(64, "could never end");
    fixture.freed("job:b");
    assert_eq!(fixture.keys(), [""; 0]);
    typed(&fixture, "freeze job:new --for=1h").assert_message(0, &["has no recorded run"]);
    assert!(is_frozen(&fixture, "job:new"));
}

#[test]
fn a_freeze_waits_for_a_running_command_and_counts_from_its_return() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    let (job, freeze) = halfway(&fixture, "echo finished");
    // A freeze that is killed now must not block the key for an hour.
    assert!(fixture.left("job:b") < HOUR / 10);
    let unrelated = fixture.waiter("job:b", 1, &["-q", "echo", "late"]);
    std::thread::sleep(Duration::from_secs(2));
    let before_ms = fixture.inspect("job:b").now_ms;
    fixture.go();
    job.done().is(0, "finished\n");
    freeze.done().assert_message(0, &["waiting: `job:a` is held by", "(sh) for "]);
    // etcd rounds down the time that is left.
    assert!(fixture.held("job:b").until_ms + 1000 >= before_ms + 3_600_000);
    typed(&fixture, "unfreeze job:*").code(0);
    unrelated.done().is(0, "late\n");
}

#[test]
fn a_freeze_that_gives_up_undoes_only_its_own_part() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    typed(&fixture, "freeze job:c --for=10m").code(0);
    let (job, freeze) = halfway(&fixture, "true");
    let is_undone = || {
        assert!(!fixture.is_held("job:b") && fixture.inspect("job:a").queue.is_empty());
        assert!(is_frozen(&fixture, "job:c") && fixture.left("job:c") < HOUR / 2);
    };
    freeze.signal(Signal::SIGINT);
    freeze.done().died(Signal::SIGINT);
    is_undone();
    typed(&fixture, "freeze job:* --for=1h -q -w1").assert_only_message(75, "nothing was frozen");
    is_undone();
    fixture.go();
    job.done().is(0, "");
    typed(&fixture, "status -q").is(0, "");
}

#[test]
fn a_freeze_gives_way_to_the_nested_runs_of_a_running_job() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    let nested = r#"for wait in "" -n --skip -w1; do "$R" run -q $wait -k job:b echo ran || exit; sleep 1; done"#;
    let (job, freeze) = halfway(&fixture, nested);
    fixture.go();
    job.done().is(0, "ran\nran\nran\nran\n");
    assert!(freeze.done().code(0).stderr.contains("`job:b`, so rlock gave way"));
    assert!(is_frozen(&fixture, "job:a") && is_frozen(&fixture, "job:b"));
    assert_eq!(typed(&fixture, "history job:b").stdout.matches("succeeded").count(), 5);
}

#[test]
fn a_freeze_gives_way_to_a_script_that_has_acquired_one_of_its_keys() {
    let fixture = with_jobs();
    kit::needs!(fixture.features().detached);
    let claim = typed(&fixture, "acquire -k job:a --ttl=1m").code(0).stdout;
    let freeze = fixture.rlock(["freeze", "job:*", "--for=1m"]).start();
    until("job:b is frozen", || is_frozen(&fixture, "job:b"));
    fixture.run("job:b", &["-q", "echo", "ran"]).done().is(0, "ran\n");
    fixture.rlock(["release", claim.trim()]).done().is(0, "");
    freeze.done().code(0);
    assert!(is_frozen(&fixture, "job:a") && is_frozen(&fixture, "job:b"));
    typed(&fixture, "unfreeze job:*").code(0);
    typed(&fixture, "status -q").is(0, "");
}

#[test]
fn a_freeze_that_runs_out_is_no_failure() {
    let fixture = with_jobs();
    kit::needs!(fixture.features().detached);
    typed(&fixture, "freeze job:* --for=2s").code(0);
    fixture.freed("job:b");
    typed(&fixture, "status -q").is(0, "");
}

#[test]
fn freezing_again_keeps_the_claims_that_the_maintenance_runs_under() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    let exports = typed(&fixture, "freeze job:* --for=1h --format=sh").code(0).stdout;
    let under = |line: &str| fixture.through("sh", &["-c", &format!("{exports} {line}")]);
    let waiter = fixture.waiter("job:a", 1, &["-q", "touch", "ran"]);
    under(r#""$R" run -k job:a -k job:b echo migrated"#).done().is(0, "migrated\n");
    let first = fixture.held("job:a").id;
    assert!(typed(&fixture, "freeze job:* --for=2h").code(0).stdout.contains("already frozen by"));
    typed(&fixture, "freeze job:* --for=1m").code(0);
    assert!(fixture.held("job:a").id == first && fixture.left("job:a") > HOUR * 19 / 10);
    under(r#""$R" run -k job:a -- "$R" unfreeze --all job:a"#).done().assert_only_message(64, "is still frozen");

    fixture.fifo("go");
    let step = under(r#""$R" run -k job:a -c 'touch began; read x < go; test ! -e ran'"#).start();
    until("the step runs", || fixture.path("began").exists());
    let unfreeze = fixture.rlock(["unfreeze", "--all", "job:*"]).start();
    unfreeze.await_message();
    fixture.go();
    step.done().is(0, "");
    unfreeze.done().assert_message(0, &["waiting for a command"]);
    waiter.done().is(0, "");
}

#[test]
fn unfreeze_leaves_other_claims_alone_and_cancels_a_freeze_that_waits() {
    let fixture = with_jobs();
    kit::needs!(fixture.features().ordered && fixture.features().detached);
    typed(&fixture, "acquire -k deploy --ttl=1h").code(0);
    let (job, freeze) = halfway(&fixture, "true");
    typed(&fixture, "unfreeze *").code(0);
    assert!(freeze.done().code(75).stderr.contains("somebody has ended the freeze"));
    assert!(fixture.is_held("deploy") && fixture.is_held("job:a") && !fixture.is_held("job:b"));
    fixture.go();
    job.done().is(0, "");
}

#[test]
fn releasing_the_claims_of_a_freeze_ends_it_too() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    fixture.run("job:a", &["--expect=2s", "true"]).done().is(0, "");
    let claims = typed(&fixture, "freeze job:* --for=1h --format=word").code(0).stdout;
    fixture.rlock(["release", claims.trim()]).done().is(0, "");
    until("the job is overdue", || typed(&fixture, "status -q").stdout.contains("overdue"));
}

#[test]
#[ignore = "needs root"]
fn another_host_ends_a_freeze() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    typed(&fixture, "freeze job:* --for=1h --format=sh").code(0);
    fixture.rlock(["unfreeze", "-q", "job:*"]).under(&ELSEWHERE).done().is(0, "");
    assert_eq!(fixture.keys(), [""; 0]);
    typed(&fixture, "status -q").is(0, "");
}

#[test]
#[ignore = "slow: takes 30 s, and needs root"]
fn another_host_frees_no_key_before_the_maintenance_has_stopped() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    let claims = typed(&fixture, "freeze job:a --for=1h --format=word").code(0).stdout;
    let step =
        fixture.run("job:a", &["-c", "echo $$ > step; exec sleep 600"]).env("RLOCK_CLAIM", claims.trim()).start();
    let is_dead = format!("! kill -0 {} 2> /dev/null", fixture.written("step"));
    let waiter = fixture.waiter("job:a", 1, &["-q", "-c", &is_dead]);
    fixture.rlock(["unfreeze", "job:a"]).under(&ELSEWHERE).done().assert_message(0, &["is stopped"]);
    waiter.done().is(0, "");
    step.done().code(79);
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_thousand_keys_need_few_descriptors() {
    let fixture = Fixture::new();
    kit::needs!(is_detached_for_hours(&fixture));
    // On a busy machine, all of these together take longer than a test waits for one command.
    let limited = |script: &str| fixture.through("sh", &["-c", &format!("set -e; ulimit -n 32; {script}")]).done();
    limited(r#""$R" freeze -q $(seq -f job:%g 1000) --for=1h --format=sh > claims"#).is(0, "");
    limited(r#". ./claims; "$R" run -k job:1000 echo ran"#).is(0, "ran\n");
    limited(r#". ./claims; "$R" freeze 'job:*' --for=2h | wc -l"#).is(0, "1000\n");
    limited(r#". ./claims; "$R" unfreeze --all 'job:*' | wc -l"#).is(0, "2000\n");
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn a_short_freeze_outlasts_the_undoing_of_one_that_it_has_joined() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    let (job, first) = halfway(&fixture, "");
    typed(&fixture, "freeze job:b --for=25s").code(0);
    first.signal(Signal::SIGTERM);
    first.done();
    assert!(is_frozen(&fixture, "job:b"));
    fixture.go();
    job.done().code(0);
}

#[test]
#[ignore = "slow: takes 20 s"]
fn two_freezes_that_wait_both_give_way() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    fixture.fifo("go");
    let job = fixture
        .through("sh", &["-c", r#""$R" run -k job:a -c 'echo > began; read x < go; "$R" run -qn -k job:b true'"#])
        .start();
    fixture.written("began");
    let short = fixture.rlock(["freeze", "job:*", "--for=8s"]).start();
    until("job:b is frozen", || is_frozen(&fixture, "job:b"));
    let long = fixture.rlock(["freeze", "job:*", "--for=1h"]).start();
    fixture.waiting("job:a", 2);
    let until_ms = fixture.held("job:b").until_ms;
    until("it is renewed", || fixture.held("job:b").until_ms > until_ms + 8000);
    fixture.go();
    for run in [job, short, long] {
        run.done().code(0);
    }
}

#[test]
#[ignore = "needs root"]
fn a_freeze_waits_behind_one_that_is_being_ended() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    let claims = typed(&fixture, "freeze job:a --for=1h --format=word").code(0).stdout;
    fixture.run("job:a", &["true"]).env("RLOCK_CLAIM", claims.trim()).done().code(0);
    let _unfreeze = fixture.rlock(["unfreeze", "job:a"]).under(&ELSEWHERE).start();
    until("it is revoked", || !fixture.inspect("job:a").revoked.is_empty());
    assert!(typed(&fixture, "freeze job:a --for=1h -w 1s").code(75).stderr.contains("gave up"));
}

#[test]
fn a_freeze_refuses_to_wait_for_a_standby_unless_it_is_told_to() {
    let fixture = with_jobs();
    kit::needs!(fixture.features().detached);
    fixture.fifo("go");
    let serve = |options: &[&str]| {
        let args = [&["-q", "--wait", "forever"], options, &["-c", "cat go"]].concat();
        let run = fixture.run("job:b", &args).start();
        until("it holds", || fixture.is_held("job:b"));
        run
    };
    let standby = serve(&[]);
    let refused = fixture.rlock(["freeze", "job:*", "--for=1m"]).start();
    refused.await_message();
    until("the freeze has left", || !fixture.is_held("job:a") && fixture.inspect("job:b").queue.is_empty());
    refused.done().assert_only_message(64, "`job:b` is held by a hot standby");
    typed(&fixture, "freeze -q job:* --for=1m -w1").assert_only_message(75, "gave up");
    std::thread::sleep(Duration::from_secs(1));
    fixture.go();
    standby.done().code(0);

    // A job with the same options has succeeded before, or says that it ends.
    for options in [&[][..], &["--name=new", "--max-runtime=1h"]] {
        let job = serve(options);
        let freeze = fixture.rlock(["freeze", "job:*", "--for=1m"]).start();
        freeze.await_message();
        fixture.go();
        job.done().code(0);
        freeze.done().assert_message(0, &["waiting"]);
        typed(&fixture, "unfreeze job:*").code(0);
    }
}

#[test]
fn a_waiting_freeze_postpones_no_alarm_until_it_is_complete() {
    let fixture = with_jobs();
    kit::needs!(is_detached_for_hours(&fixture));
    fixture.run("job:b", &["--expect=6s", "true"]).done().is(0, "");
    let (job, freeze) = halfway(&fixture, "true");
    until("job:b is overdue", || typed(&fixture, "status job:b").stdout.contains("overdue"));
    assert!(!typed(&fixture, "metrics").stdout.contains("\nrlock_frozen_until"));
    fixture.go();
    job.done().is(0, "");
    freeze.done().code(0);
    // Where waiters are not listed, the freeze may have let go of the key before the deadline, and the alarm stays.
    kit::needs!(fixture.features().ordered);
    assert!(typed(&fixture, "status job:b").code(0).stdout.contains("frozen"));
    typed(&fixture, "unfreeze job:*").code(0);
    typed(&fixture, "status -q").is(0, "");
}

kit::core_tests![
    a_waiting_freeze_postpones_no_alarm_until_it_is_complete,
    a_freeze_gives_way_to_the_nested_runs_of_a_running_job,
    a_freeze_names_its_keys_tells_runs_why_and_ends_without_a_failure,
    freezing_again_keeps_the_claims_that_the_maintenance_runs_under
];
