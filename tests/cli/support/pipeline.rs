//! The patterns for a lock across steps, from this manual and earlier ones, as the scripts that CI systems run.

use kit::{Cmd, Fixture, TestStore};

use super::manual::{self, example};

/// What one shell runs.
pub(crate) struct Step {
    pub(crate) script: String,
    /// What another shell runs if that one fails or is cancelled. All later steps are then skipped.
    pub(crate) clean_up: String,
}

/// The lines of a GitLab job whose scripts come last.
pub(crate) fn gitlab_lines(job: &str) -> String {
    let (_, scripts) = job.split_once("script:").unwrap();
    scripts.lines().filter_map(|line| line.strip_prefix("    - ")).collect::<Vec<_>>().join("\n")
}

/// The lines of the single job that 0.4.0 advised.
pub(crate) fn released_gitlab_job() -> String {
    gitlab_lines(include_str!("released/gitlab-job.yml"))
}

/// The single step for GitHub that 0.4.0 advised.
pub(crate) const RELEASED_GITHUB_STEP: &str =
    r#"exec rlock run -k job:deploy -w 30m --wait-log 1m --label "run $GITHUB_RUN_ID" -- ./deploy.sh"#;

/// The steps of a pattern, whose first acquires `job:deploy`.
pub(crate) struct Pipeline {
    shell: &'static str,
    pub(crate) steps: Vec<Step>,
}

impl Pipeline {
    /// The last of these lines always runs.
    fn ending_always(shell: &'static str, lines: &[&str]) -> Self {
        let step = |line: &&str| Step { script: (*line).into(), clean_up: lines[lines.len() - 1].into() };
        Self { shell, steps: lines.iter().map(step).collect() }
    }

    pub(crate) fn github() -> Self {
        let text = include_str!("released/github-steps.yml");
        assert!(text.ends_with("    if: always()\n"));
        let lines: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("  - run: ")).collect();
        Self::ending_always("bash", &lines)
    }

    pub(crate) fn jenkins() -> Self {
        let text = example("Jenkins");
        let lines = text.lines().filter_map(|line| line.trim().strip_prefix("sh '")?.strip_suffix('\''));
        Self::ending_always("sh", &lines.collect::<Vec<_>>())
    }

    /// A cancelled pipeline runs no later job, not even one with `when: always`.
    pub(crate) fn gitlab() -> Self {
        let text = include_str!("released/gitlab-jobs.yml");
        let list = |job: &str, name: &str| {
            let lines = text.lines().skip_while(|line| *line != format!("{job}:")).skip(1);
            let lines = lines.take_while(|line| line.starts_with(' ')).skip_while(|line| *line != format!("  {name}:"));
            let items: Vec<_> = lines.skip(1).map_while(|line| line.strip_prefix("    - ")).collect();
            (!items.is_empty()).then(|| items.join("\n"))
        };
        let steps = |job: &str| {
            let after = list(job, "after_script").or_else(|| list("default", "after_script")).unwrap_or_default();
            // A job does not get the variables of its own report.
            let own = if job == "lock" { "unset RLOCK_CLAIM\n" } else { "" };
            let after = |status| format!("{own}CI_JOB_STATUS={status}\n{after}");
            [list(job, "script").expect(job), after("success")]
                .map(|script| Step { script, clean_up: after("canceled") })
        };
        Self { shell: "bash", steps: ["lock", "migrate", "deploy", "unlock"].into_iter().flat_map(steps).collect() }
    }

    /// The script under this heading of the manual.
    pub(crate) fn script(shell: &'static str, heading: &str) -> Self {
        // Unlike a step in CI, a script gets `-e` from nobody else.
        let script = format!("set +e\n{}", example(heading));
        Self { shell, steps: vec![Step { script, clean_up: String::new() }] }
    }

    /// The shell for one script, with the variables that earlier steps have put into `lock.env`.
    pub(crate) fn shell(&self, fixture: &Fixture<impl TestStore>, script: &str) -> Cmd {
        let mut shell = manual::shell(fixture, self.shell, script).env("GITHUB_ENV", "lock.env");
        shell.0.envs(["GITHUB_RUN_ID", "CI_PIPELINE_URL", "BUILD_URL"].map(|name| (name, "4711")));
        shell.0.env("WORKSPACE_TMP", fixture.path("a job@tmp"));
        shell.0.envs(fixture.lines("lock.env").iter().map(|line| line.split_once('=').unwrap()));
        shell
    }
}
