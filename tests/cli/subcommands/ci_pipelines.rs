//! The shell lines are the manual's; what each CI system does around them is imitated.

use std::path::Path;

use kit::Done;
use nix::sys::signal::Signal;

use super::Fixture;
use crate::program;
use crate::support::manual::{self, example};
use crate::support::sandbox::ELSEWHERE;

/// Logs its name and a missing lock, then does what the test has put into `then`.
const WORK: &str = "#!/bin/sh\necho $0 >> log\nrlock ttl job:deploy > /dev/null || echo unlocked >> log\n. ./then\n";

/// Runs a line in a process group of its own, with the variables of `lock.env`.
fn step(fixture: &Fixture, wrapper: &[&str], shell: &str, line: &str) -> Done {
    let path = format!("bin:{}:{}", Path::new(program()).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut step = fixture.through(shell, &["-c", line]).env("PATH", path).env("GITHUB_ENV", "lock.env");
    step.0.envs(fixture.lines("lock.env").iter().map(|line| line.split_once('=').unwrap()));
    step.under(wrapper).under(&["setsid", "--wait"]).done()
}

/// Runs the lines until one fails, and the last one always.
fn pipeline(lines: &[&str], run: impl Fn(&str) -> Done) -> bool {
    let (last, others) = lines.split_last().unwrap();
    let is_green = others.iter().all(|line| run(line).status.success());
    run(last).is(0, "");
    is_green
}

/// Plays a pattern that succeeds, fails, is cancelled, and cannot acquire. `play` returns whether it succeeded.
fn always_releases(play: impl Fn(&Fixture) -> bool) {
    kit::needs!(Fixture::new().capabilities().detached);
    for (then, works) in [("true", 2), ("false", 1), ("kill -TERM 0", 1), ("", 0)] {
        let fixture = Fixture::new();
        fixture.write("work", WORK);
        fixture.write("then", then);
        fixture.through("sh", &["-c", "install work migrate.sh; install work deploy.sh"]).done().is(0, "");
        if works == 0 {
            fixture.write("rlock", format!("#!/bin/sh\n[ $1 != acquire ] && exec '{}' \"$@\"\n", program()));
            fixture.through("install", &["-D", "rlock", "bin/rlock"]).done().is(0, "");
        }
        assert_eq!(play(&fixture), works == 2, "{then}");
        assert_eq!(fixture.lines("log"), ["./migrate.sh", "./deploy.sh"][..works], "{then}");
        assert!(!fixture.is_held("job:deploy"), "{then}");
    }
}

#[test]
fn github_actions() {
    let text = example("ci.md", "GitHub Actions");
    let lines: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("  - run: ")).collect();
    always_releases(|fixture| pipeline(&lines, |line| step(fixture, &["env"], "bash", line)));
}

#[test]
#[ignore = "needs root"]
fn gitlab_ci_with_every_job_on_another_host() {
    let text = example("ci.md", "GitLab CI");
    let lines: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("    - ")).collect();
    always_releases(|fixture| pipeline(&lines, |line| step(fixture, &ELSEWHERE, "bash", line)));
}

#[test]
fn jenkins() {
    let text = example("ci.md", "Jenkins");
    let steps = text.lines().filter(|line| line.contains("sh '") || line.contains("script: '"));
    let lines: Vec<_> = steps.map(|line| line.split('\'').nth(1).unwrap()).collect();
    always_releases(|fixture| {
        pipeline(&lines, |line| {
            let done = step(fixture, &["env"], "sh", line);
            if line == lines[0] {
                fixture.write("lock.env", format!("RLOCK_CLAIM={}", done.stdout.trim()));
            }
            done
        })
    });
}

#[test]
fn shell_scripts() {
    for (heading, wrapper) in [
        ("Shell script", &["env"][..]),
        ("Shell script", &[program(), "run", "-k", "outer"]),
        ("Exporting the variables", &["env"]),
    ] {
        for shell in ["dash", "bash"] {
            always_releases(|fixture| step(fixture, wrapper, shell, &example("steps.md", heading)).status.success());
        }
    }
}

#[test]
fn the_example_jobs_take_turns_and_release_when_their_shell_is_cancelled() {
    let workflow = manual::read("examples/github-actions.yml");
    let github = workflow.split_once("- run: |\n").unwrap().1;
    let gitlab = manual::read("examples/gitlab-ci.yml").split_once("script:").unwrap().1.replace("\n    - ", "\n");
    let path = format!("{}:{}", Path::new(program()).parent().unwrap().display(), std::env::var("PATH").unwrap());
    for (script, id) in [(github, "GITHUB_RUN_ID"), (&gitlab, "CI_JOB_ID")] {
        let fixture = Fixture::new();
        fixture.write("script", script);
        fixture.write("work", "#!/bin/sh\necho $$ >> pids\nexec $WORK\n");
        fixture.through("install", &["work", "deploy.sh"]).done().is(0, "");
        let job = |work: &str, position| {
            let shell = fixture.through("bash", &["-eo", "pipefail", "script"]);
            let job = shell.env("PATH", &path).env(id, "4711").env("WORK", work).start();
            fixture.waiting("job:deploy", position);
            job
        };
        let running = job("sleep 100", 0);
        let pid = fixture.written("pids");
        assert!(fixture.held("job:deploy").record.contains(" 4711"));
        let waiting = job("true", 1);
        let failing = job("false", 2);
        let passing = job("true", 3);
        waiting.signal(Signal::SIGTERM);
        fixture.waiting("job:deploy", 2);
        running.signal(Signal::SIGTERM);
        assert_eq!(failing.done().code(1).stdout, "");
        assert_eq!(passing.done().code(0).stdout, "deployed\n");
        assert_eq!(fixture.lines("pids").len(), 3);
        assert!(!kit::is_alive(&pid) && !fixture.is_held("job:deploy"));
    }
}
