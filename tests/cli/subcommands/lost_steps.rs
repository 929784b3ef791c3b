//! An `acquire` that follows a CI job is revoked like a run.

use kit::{Proxy, Way, is_alive, until};

use super::Fixture;
use crate::cli::support::github_job::{BackgroundStep, GitHubJob};
use crate::cli::support::overlap::{PROBE, next_run, with_work};
use crate::cli::support::suspend::stop_between_operations;

kit::core_tests!(the_step_is_dead_before_the_next_run, a_release_stops_nothing);

fn locked<'a>(fixture: &'a Fixture, options: &str) -> GitHubJob<'a, kit::Deployed> {
    let mut job = GitHubJob::start(fixture, "a");
    job.step(&format!(r#"rlock acquire -k job {options} --format env >> "$GITHUB_ENV""#), 0);
    job
}

/// A job with two keys whose renewer pauses at its first signal: before it with `delay_enter`, after with `delay_exit`.
fn with_slow_renewer<'a>(fixture: &'a Fixture, delay: &str) -> GitHubJob<'a, kit::Deployed> {
    let mut job = GitHubJob::start(fixture, "a");
    let slow = format!("strace -Dfo trace --inject=pidfd_send_signal,kill:{delay}=2s:when=1");
    job.step(&format!(r#"{slow} rlock acquire -k job -k other --format env >> "$GITHUB_ENV" 2> /dev/null"#), 0);
    job
}

fn assert_was_slow(fixture: &Fixture) {
    assert!(fixture.lines("trace").iter().any(|line| line.contains("(DELAYED)")));
}

fn force_release(fixture: &Fixture) {
    let said = fixture.rlock(["force-release", "--yes", "job"]).done().code(0).stderr;
    assert!(!said.contains("did not stop"), "{said}");
}

#[test]
fn the_step_is_dead_before_the_next_run() {
    for (options, step, is_stubborn) in [
        ("", "perl work; exit", false),
        ("--follow-job --ttl 3s -k other", "env -i perl work; exit", true),
        ("", "(setsid perl work &); sleep 600; exit", false),
        ("", "rlock run -k job perl work; exit", false),
    ] {
        let fixture = with_work();
        kit::needs!(fixture.features().detached);
        if is_stubborn {
            fixture.write("stubborn", "");
        }
        let mut job = locked(&fixture, options);
        job.begin_step(step);
        fixture.written("pid");
        let next = next_run(&fixture);
        fixture.waiting("job", 1);

        force_release(&fixture);
        next.done().is(0, "alone\n");
        let said = job.await_step(143);
        assert!(said.contains("the lease is lost") && said.contains("ran force-release"), "{step}: {said}");
        assert_eq!(fixture.lines("got")[0], "TERM", "{step}");

        assert_eq!(job.step("sleep 0.3; echo always", 0), "always\n");
        until("the renewer has ended", || !job.has_processes());
        assert_eq!(fixture.keys(), [""; 0]);
        let log = fixture.rlock(["history", "job"]).done().stdout;
        assert!(log.contains("force-released"), "{log}");
    }
}

/// The run and each renewer find the loss by themselves, in any order.
#[test]
fn the_command_of_a_run_gets_one_term() {
    for is_renewer_first in [false, true] {
        let fixture = with_work();
        kit::needs!(fixture.features().detached);
        fixture.write("stubborn", "");
        let mut job = locked(&fixture, "");
        let renewer = fixture.held("job").owner().pid.unwrap().to_string();
        job.begin_step("rlock run -k job perl work & echo $! > run; wait");
        fixture.written("pid");
        let late = if is_renewer_first { fixture.written("run") } else { renewer };
        stop_between_operations(&late);

        let force = fixture.rlock(["force-release", "--yes", "job"]).start();
        fixture.written("got");
        // The renewer may have resumed the run already.
        let _ = rlock::sys::kill(nix::unistd::Pid::from_raw(late.parse().unwrap()), libc::SIGCONT);
        force.done().code(0);
        assert_eq!(fixture.lines("got"), ["TERM"], "{is_renewer_first}");
    }
}

/// The run finds the loss by itself, and has stopped its command long before the renewer's first signal.
#[test]
#[ignore = "needs strace"]
fn a_step_does_not_go_on_after_its_run_while_the_renewer_is_slow() {
    let fixture = with_work();
    kit::needs!(fixture.features().detached);
    let mut job = with_slow_renewer(&fixture, "delay_enter");
    job.begin_step("rlock run -k job perl work || touch went-on");
    fixture.written("pid");

    force_release(&fixture);
    job.await_step(143);
    assert!(!fixture.path("went-on").exists());
    assert_was_slow(&fixture);
}

/// The next step begins while the work has not yet got TERM, and the store still holds `other` for the job.
#[test]
#[ignore = "needs strace"]
fn a_run_in_the_next_step_takes_the_lock_anew_while_the_renewer_is_slow() {
    for key in ["job", "other"] {
        let fixture = with_work();
        kit::needs!(fixture.features().detached);
        let mut job = with_slow_renewer(&fixture, "delay_exit");
        job.begin_step("perl work &> /dev/null; exit");
        fixture.written("pid");

        let force = fixture.rlock(["force-release", "--yes", "job"]).start();
        job.await_step(143);
        assert_eq!(job.step(&format!("rlock run -qk {key} -c '{PROBE}'"), 0), "alone\n", "{key}");
        force.done().code(0);
        assert_was_slow(&fixture);
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_step_is_dead_before_an_unrenewed_lease_ends() {
    let store = kit::Fixture::single();
    let proxy = Proxy::before(store.server().port());
    let fixture = with_work();
    fixture.write("stubborn", "");
    let mut job = locked(&fixture, &format!("--url {} --follow-job --ttl 4s", proxy.url()));
    job.begin_step("perl work; exit");
    fixture.written("pid");

    proxy.set(Way::Lost, Way::Lost);
    let probe = ["-q", "--url", &store.url(), "-c", PROBE];
    fixture.run("job", &probe).done().is(0, "alone\n");
    assert!(job.await_step(143).contains("the lease is lost"));
    assert_eq!(fixture.lines("got"), ["TERM"]);
}

#[test]
fn a_release_during_the_stop_waits_for_the_step() {
    let fixture = with_work();
    kit::needs!(fixture.features().detached);
    fixture.write("stubborn", "");
    let mut job = locked(&fixture, "--follow-job --ttl 6s");
    job.begin_step("perl work &> /dev/null; exit");
    fixture.written("pid");
    let next = next_run(&fixture);
    fixture.waiting("job", 1);

    let force = fixture.rlock(["force-release", "--yes", "job"]).start();
    job.await_step(143);
    job.step(r#"rlock release "$RLOCK_CLAIM""#, 0);
    next.done().is(0, "alone\n");
    force.done().code(0);
}

/// Writes a script whose trap runs `line`, writes its exit code to `code`, and then waits for [`Fixture::go`].
fn write_deploy(fixture: &Fixture, line: &str) {
    fixture.fifo("go");
    fixture.write("deploy", format!("trap 'set +e; {line}; echo $? > code; read < go' EXIT; echo > began; sleep 600"));
}

/// The renewer keeps the keys until the step is dead, so a trap that waited for them would be killed. After `bash`,
/// the step's own shell dies first.
#[test]
fn the_trap_of_a_stopped_step_does_not_wait_for_its_own_lock() {
    for (call, line, code) in [
        ("source", r#"rlock release "$RLOCK_CLAIM""#, "0"),
        ("bash", r#"rlock release "$RLOCK_CLAIM""#, "0"),
        ("bash", r#"rlock run -k third -c "rlock release $RLOCK_CLAIM,\$RLOCK_CLAIM""#, "0"),
        ("bash", "rlock run -k job touch ran", "64"),
        ("source", "rlock run -k other -w 1m touch ran", "64"),
        ("source", "RLOCK_CLAIM= rlock acquire -k other", "64"),
    ] {
        let fixture = Fixture::new();
        kit::needs!(fixture.features().detached);
        write_deploy(&fixture, line);
        let mut job = locked(&fixture, "-k other --follow-job --ttl 5m");
        job.begin_step(&format!("{call} ./deploy; exit"));
        fixture.written("began");

        let force = fixture.rlock(["force-release", "--yes", "job"]).start();
        assert_eq!(fixture.written("code"), code, "{call}: {line}");
        assert!(fixture.is_held("job") && fixture.is_held("other"), "{call}: {line}");
        fixture.go();
        assert!(job.await_step(143).contains("this stopped step"), "{call}: {line}");
        force.done().code(0);
        fixture.freed("other");
        assert!(!fixture.path("ran").exists());
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_release_in_the_trap_of_a_stopped_step_needs_no_store() {
    let store = kit::Fixture::single();
    let proxy = Proxy::before(store.server().port());
    let fixture = Fixture::new();
    write_deploy(&fixture, &format!(r#"rlock release --url {} "$RLOCK_CLAIM""#, proxy.url()));
    let mut job = locked(&fixture, &format!("--url {}", proxy.url()));
    job.begin_step("bash deploy; exit");
    fixture.written("began");

    proxy.set(Way::Lost, Way::Lost);
    assert_eq!(fixture.written("code"), "0");
    fixture.go();
    assert!(job.await_step(143).contains("this stopped step"));
}

#[test]
fn a_second_loss_spares_the_steps_after_the_failure_unless_they_took_that_lock() {
    let fixture = with_work();
    kit::needs!(fixture.features().detached);
    let mut job = locked(&fixture, "");
    job.step("rlock acquire -k second", 0);
    job.begin_step("echo yes > began; sleep 600");
    fixture.written("began");
    force_release(&fixture);
    job.await_step(143);

    job.begin_step("rlock acquire -k third; perl work; exit");
    let work = fixture.written("pid");
    fixture.rlock(["force-release", "--yes", "second"]).done().code(0);
    assert!(is_alive(&work));
    fixture.rlock(["force-release", "--yes", "third"]).done().code(0);
    assert!(!is_alive(&work));
}

#[test]
fn force_release_says_if_no_renewer_has_stopped_the_step() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let _job = locked(&fixture, "--follow-job --ttl 3s");
    let shown = fixture.rlock(["inspect", "--json", "job"]).done().json();
    kit::send(&shown[0]["holders"][0]["pid"].to_string(), nix::sys::signal::Signal::SIGKILL);
    let said = fixture.rlock(["force-release", "--yes", "job"]).done().code(0).stderr;
    assert!(said.contains("did not stop the holder's steps"), "{said}");
}

#[test]
fn older_processes_and_other_jobs_are_spared() {
    let fixture = with_work();
    kit::needs!(fixture.features().detached);
    let [mut job, mut neighbour] = ["a", "b"].map(|name| GitHubJob::start(&fixture, name));
    job.step("sh -c 'echo $$ > tunnel; exec sleep 600' &> /dev/null & sleep 0.05", 0);
    job.step("rlock acquire -k job", 0);
    job.step("sh -c 'echo $$ > helper; exec sleep 600' &> /dev/null &", 0);
    neighbour.begin_step("echo $$ > neighbour; exec sleep 600");
    job.begin_step("exec perl work");
    let pids = ["tunnel", "neighbour", "helper", "pid"].map(|name| fixture.written(name));

    force_release(&fixture);
    assert_eq!(pids.map(|pid| is_alive(&pid)), [true, true, false, false]);
}

#[test]
fn a_loss_between_two_steps_kills_the_next_and_no_other() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = locked(&fixture, "");
    force_release(&fixture);
    let next = fixture.holder_until_go(&["-n"]);

    job.step("sleep 600; touch deployed", 137);
    job.step(r#"sleep 0.3; rlock renew "$RLOCK_CLAIM""#, 79);
    job.finish();
    until("the renewer has ended", || !job.has_processes());
    fixture.go();
    next.done().is(0, "");
}

#[test]
fn an_older_background_step_is_spared_and_the_younger_steps_fail() {
    let fixture = with_work();
    kit::needs!(fixture.features().detached);
    fixture.fifo("go");
    let mut job = GitHubJob::start(&fixture, "a");
    let server =
        job.background_step("(read < go; (sleep 600 & echo $! > orphan); sleep 600 & echo $! > child; wait) &");
    job.step("rlock acquire -k job", 0);
    fixture.go();
    let servers_processes = ["orphan", "child"].map(|name| fixture.written(name));
    let younger = ["(setsid sleep 600 & echo $! > helper)", "trap 'exit 0' TERM"].map(|it| job.background_step(it));
    job.begin_step("perl work; exit");
    fixture.written("pid");
    let next = next_run(&fixture);
    fixture.waiting("job", 1);

    force_release(&fixture);
    next.done().is(0, "alone\n");
    server.assert_is_spared();
    assert!(servers_processes.iter().all(|pid| is_alive(pid)));
    younger.iter().for_each(BackgroundStep::assert_has_failed);
    assert!(!is_alive(&fixture.written("helper")));
    assert!(job.await_step(143).contains("the lease is lost"));
    assert_eq!(job.step("sleep 0.3; echo always", 0), "always\n");
}

#[test]
fn a_background_step_that_took_the_lock_fails_with_the_step_beside_it() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    let own = job.background_step("rlock acquire -k job");
    job.begin_step("echo yes > began; sleep 600");
    fixture.written("began");

    force_release(&fixture);
    own.assert_has_failed();
    assert!(job.await_step(143).contains("the lease is lost"));
}

#[test]
fn a_loss_between_two_steps_kills_the_next_beside_an_older_background_step() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    let server = job.background_step("");
    job.step("rlock acquire -k job", 0);

    force_release(&fixture);
    server.assert_is_spared();
    job.step("sleep 600", 137);
    job.step("sleep 0.3", 0);
    server.assert_is_spared();
}

#[test]
fn a_second_loss_fails_the_background_step_that_only_its_lock_covers() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = locked(&fixture, "");
    let between = job.background_step("");
    job.step("rlock acquire -k second", 0);
    job.begin_step("echo yes > began; sleep 600");
    fixture.written("began");
    fixture.rlock(["force-release", "--yes", "second"]).done().code(0);
    between.assert_is_spared();
    job.await_step(143);

    let rollback = job.background_step("");
    force_release(&fixture);
    between.assert_has_failed();
    rollback.assert_is_spared();
}

/// The runner fails a step whose file of outputs has a line without `=` or `<<`.
#[test]
fn a_step_that_exits_0_on_term_has_an_invalid_output() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = locked(&fixture, "");
    fixture.write("outputs", "name=value");
    job.step(r#"echo "GITHUB_OUTPUT=$PWD/outputs" >> "$GITHUB_ENV""#, 0);
    job.begin_step("trap 'exit 0' TERM; echo yes > began; sleep 600 & wait");
    fixture.written("began");

    force_release(&fixture);
    job.await_step(0);
    let lines = fixture.lines("outputs");
    assert!(lines[0] == "name=value" && !lines[1].is_empty() && !lines[1].contains(['=', '<']), "{lines:?}");
}

#[test]
fn a_release_stops_nothing() {
    // Without the claim's file, `release` acts as on another host.
    for (keys, is_elsewhere) in [("", false), ("-k other", false), ("", true), ("-k other", true)] {
        let fixture = with_work();
        kit::needs!(fixture.features().detached);
        let mut job = locked(&fixture, &format!("--follow-job --ttl 3s {keys}"));
        job.begin_step("perl work");
        fixture.written("pid");

        let id = fixture.held("job").id;
        if is_elsewhere {
            rlock::lock::claim_file::ClaimFile::find(id).unwrap().remove();
        }
        fixture.rlock(["release", &format!("{id}@job")]).done().code(0);
        let _next = fixture.holder("job", &["-n", "sleep", "600"]);
        std::thread::sleep(std::time::Duration::from_secs(2));
        assert_eq!(fixture.is_held("other"), !keys.is_empty());
        fixture.write("end", "");
        assert_eq!(job.await_step(0), "", "{keys} {is_elsewhere}");
    }
}
