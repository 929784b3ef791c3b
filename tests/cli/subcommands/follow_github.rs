//! `--follow-job` on an imitation of GitHub's runner.

use kit::{Random, is_alive, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::github_job::GitHubJob;

kit::core_tests!(the_lock_is_renewed_until_the_job_ends);

fn acquire(options: &str) -> String {
    format!(r#"rlock acquire -k job {options} --format env >> "$GITHUB_ENV""#)
}

/// Waits until the lease of `key` has been extended.
fn renewed(fixture: &Fixture, key: &str) {
    let first = fixture.held(key).until_ms;
    until("the lease is renewed", || fixture.held(key).until_ms > first + 1500);
}

#[test]
fn the_lock_is_renewed_until_the_job_ends() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    assert_eq!(job.step(&acquire(""), 0), "");
    assert_eq!(job.step(r#"rlock run -n -k job true; rlock renew "$RLOCK_CLAIM""#, 0), "");
    renewed(&fixture, "job");
    job.finish();
    until("the renewer has ended", || !job.has_processes());
    assert!(!fixture.is_held("job"));
    let log = fixture.rlock(["history", "--json", "job"]).done().json();
    assert_eq!(log.iter().filter_map(|entry| entry["result"].as_str()).collect::<Vec<_>>(), ["released"]);
}

#[test]
fn neither_sign_of_the_end_counts_alone() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let [mut emptied, mut killed, mut untracked] = ["a", "b", "c"].map(|name| GitHubJob::start(&fixture, name));
    emptied.step(r#"rlock acquire -k a --follow-job; rm -r "$RUNNER_TEMP""#, 0);
    killed.step("rlock acquire -k b --follow-job", 0);
    untracked.step(r#"RUNNER_TRACKING_ID= rlock acquire -k c --follow-job; rm -r "$RUNNER_TEMP""#, 0);
    killed.kill_orphans();
    renewed(&fixture, "a");
    assert!(fixture.is_held("b") && fixture.is_held("c"));
}

#[test]
fn the_steps_of_a_dead_runner_end_before_the_lock_and_other_processes_stay() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let [mut job, mut neighbour] = ["a", "b"].map(|name| GitHubJob::start(&fixture, name));
    neighbour.begin_step("echo $$ > neighbour; exec sleep 600");
    job.step(&acquire("--follow-job --ttl 1h"), 0);
    job.step("RUNNER_TRACKING_ID= sh -c 'echo $$ > daemon; exec sleep 600' &> /dev/null &", 0);
    job.begin_step("echo $$ > step; rlock run -k job env -i sh -c 'echo $$ > guarded; exec sleep 600'");
    let pids = ["neighbour", "daemon", "step", "guarded"].map(|name| fixture.written(name));
    job.kill_runner();
    fixture.freed("job");
    assert_eq!(pids.map(|pid| is_alive(&pid)), [true, true, false, false]);
}

#[test]
fn a_release_ends_only_the_claim_that_it_names() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    job.step(&acquire("-k other --follow-job"), 0);
    assert_eq!(job.step(r#"rlock release -n "${RLOCK_CLAIM%,*}""#, 0), "");
    renewed(&fixture, "other");
    assert!(!fixture.is_held("job"));
    assert_eq!(job.step(r#"rlock release -n "$RLOCK_CLAIM""#, 0), "");
    until("the renewer has ended", || !job.has_processes());
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn a_wait_that_fails_leaves_nothing() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let _holder = fixture.holder_until_go(&[]);
    let mut job = GitHubJob::start(&fixture, "a");
    assert!(job.step(&acquire("--follow-job -n"), 75).contains("`job` is held by"));
    for (signal, code) in [(Signal::SIGINT, 130), (Signal::SIGKILL, 137)] {
        job.begin_step(&format!("echo $$ > pid; exec {}", acquire("--follow-job")));
        fixture.waiting("job", 1);
        kit::send(&fixture.written("pid"), signal);
        job.await_step(code);
        until("the renewer has ended", || !job.has_processes());
        assert_eq!(fixture.inspect("job").queue, []);
    }
}

#[test]
fn the_death_of_the_parent_ends_the_wait_even_if_term_is_ignored() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let _holder = fixture.holder_until_go(&[]);
    let mut job = GitHubJob::start(&fixture, "a");
    for trap in ["-", "''"] {
        job.begin_step(&format!(
            "trap {trap} TERM; echo $$ > pid; {}; exit",
            acquire("--follow-job --die-with-parent")
        ));
        fixture.waiting("job", 1);
        kit::send(&fixture.written("pid"), Signal::SIGKILL);
        job.await_step(137);
        until("the renewer has ended", || !job.has_processes());
        assert_eq!(fixture.inspect("job").queue, []);
    }
}

#[test]
fn the_variable_and_the_setting_leave_a_ttl_alone() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    fixture.write("config", "follow-job = true\nttl = '2m'");
    let mut job = GitHubJob::start(&fixture, "a");
    for (n, default) in ["RLOCK_FOLLOW_JOB=true", "RLOCK_CONFIG=config", "BY=default"].iter().enumerate() {
        let lines = format!("rlock acquire -k a{n}; rlock acquire -k freeze{n} --ttl 1m; rlock run -k b true");
        assert_eq!(job.step(&format!("export {default}; exec > /dev/null; {lines}"), 0), "");
    }
    assert_eq!(["a0", "a1"].map(|key| fixture.held(key).ttl_ms), [30_000, 120_000]);
    let output = job.step("RLOCK_FOLLOW_JOB=false rlock --config config acquire -k plain", 64);
    assert!(output.contains("acquire needs --ttl") && output.contains("turned off here"), "{output}");
    assert!(job.step("RLOCK_FOLLOW_JOB=maybe rlock acquire -k c", 78).contains("write true or false"));
    job.finish();
    until("the renewers have ended", || !job.has_processes());
    let held = ["a0", "a1", "a2", "plain", "freeze0", "freeze1", "freeze2"].map(|key| fixture.is_held(key));
    assert_eq!(held, [false, false, false, false, true, true, true]);
}

#[test]
fn outside_ci_only_the_flag_is_refused() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    fixture.write("config", "follow-job = true\n");
    for line in ["run -k a $FLAG true", "hold -k b $FLAG 9", "acquire -k c --ttl 1m $FLAG > /dev/null"] {
        let shell = || fixture.through("sh", &["-c", &format!(r#"exec 9</dev/null; "$R" {line}; exit"#)]);
        shell().env("FLAG", "--follow-job").done().assert_message(64, &["not a job of GitHub Actions or GitLab CI; "]);
        shell().env("RLOCK_CONFIG", "config").env("RLOCK_FOLLOW_JOB", "maybe").done().is(0, "");
    }
}

#[test]
fn a_cancel_ends_a_wait_in_the_steps_foreground_only() {
    for (line, deploys) in [
        ("rlock run -k job touch deployed; exit", false),
        ("exec 9</dev/null; rlock hold -k job 9; touch deployed", false),
        ("nohup rlock run -k job touch deployed; exit", true),
        ("rlock run -k job touch deployed & wait", true),
        ("RLOCK_FOLLOW_JOB=false rlock run -k job touch deployed; exit", true),
    ] {
        let fixture = Fixture::new();
        let holder = fixture.holder_until_go(&[]);
        let mut job = GitHubJob::start(&fixture, "a");
        job.begin_step(&format!("echo $$ > step; {line}"));
        fixture.waiting("job", 1);
        kit::send(&fixture.written("step"), Signal::SIGKILL);
        if deploys {
            std::thread::sleep(std::time::Duration::from_millis(500));
        } else {
            until("the wait has ended", || !job.has_processes());
        }
        fixture.go();
        holder.done().code(0);
        job.await_step(137);
        assert_eq!(fixture.path("deployed").exists(), deploys, "{line}");
    }
}

#[test]
fn the_flag_needs_the_first_process_of_its_step() {
    let fixture = Fixture::new();
    let mut job = GitHubJob::start(&fixture, "a");
    for line in ["rlock run -k job --follow-job true", "exec 9</dev/null; rlock hold -k job --follow-job 9"] {
        assert!(job.step(line, 64).contains("`shell: rlock run -k KEY -- bash -eo pipefail {0}`"));
    }
    job.begin_step("exec rlock run -k job --follow-job -c 'echo $$ > pid; exec sleep 600'");
    let pid = fixture.written("pid");
    let waited = GitHubJob::start(&fixture, "b").step("RLOCK_FOLLOW_JOB=1 rlock run -k job -w 2s true", 75);
    assert!(waited.contains("a cancel may not end this wait: GitHub signals only"), "{waited}");
    job.kill_runner();
    kit::dies(&pid);
    fixture.freed("job");
}

#[test]
#[ignore = "needs root"]
fn a_container_is_refused() {
    let fixture = Fixture::new();
    let mut job = GitHubJob::start(&fixture, "a");
    let output = job.step(&format!("unshare -rpf --mount-proc {}", acquire("--follow-job")), 64);
    assert!(output.contains("as from a container; pass a --ttl"), "{output}");
}

#[test]
fn giteas_runner_is_not_followed_by_acquire() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    for options in ["", "--follow-job"] {
        let output = job.step(&format!("GITEA_ACTIONS=true {}", acquire(options)), 64);
        assert!(output.contains("Gitea") && output.contains("shell: rlock run"), "{output}");
        assert!(!fixture.is_held("job"));
    }
    job.step("GITEA_ACTIONS=true rlock run -k job true", 0);
    job.step(&format!("GITEA_ACTIONS=true {}", acquire("--ttl 1m")), 0);
}

/// Jobs queue for one key. They end in a random order, each in a random way, while they wait or work.
#[test]
fn random_ends_leave_no_lock_and_cause_no_overlap() {
    for seed in 0..kit::seeds(20) {
        println!("seed {seed}");
        let fixture = Fixture::new();
        kit::needs!(fixture.features().detached);
        let mut random = Random::new(seed);
        let mut jobs = Vec::from(["a", "b", "c", "d"].map(|name| GitHubJob::start(&fixture, name)));
        for job in &mut jobs {
            let lock = acquire(random.pick(&["", "--follow-job --ttl 4m", "-k other"]));
            let guard = random.pick(&["", "rlock run -k job"]);
            let work = "sh -c 'exec 8> work; flock -n 8 || echo $$ >> overlaps; echo $$ >> pids; exec sleep 600'";
            job.begin_step(&format!(r#"{lock}; set -a; . "$GITHUB_ENV"; {guard} {work}"#));
        }
        while !jobs.is_empty() {
            until("a job works", || fixture.lines("pids").iter().any(|pid| is_alive(pid)));
            fixture.waiting("job", jobs.len() - 1);
            let job = jobs.remove(random.index(jobs.len()));
            if random.one_in(2) {
                job.finish();
            } else {
                job.kill_runner();
            }
            until("the job has no processes", || !job.has_processes());
        }
        assert_eq!(fixture.lines("overlaps"), [""; 0]);
        assert_eq!(fixture.keys(), [""; 0]);
    }
}
