//! The CI job that this process runs in, for `--follow-job`: detects the CI system and the end of the job.

mod github;
mod gitlab;
mod inherited;
mod kubernetes;

use std::env;
use std::time::Duration;

pub(crate) use self::github::{GitHubJob, JobWatch, is_in_job};
pub(crate) use self::gitlab::{is_of_gitlab, is_under_su};
use self::inherited::{is_on, lineage};
use crate::child::Process;

/// How often rlock checks whether the CI job has ended.
pub(crate) const CHECK_EVERY: Duration = Duration::from_millis(100);

/// A CI system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    /// GitHub Actions, or a runner that imitates it, such as act.
    GitHub,
    GitLab,
    Other,
}

impl System {
    /// Detects the CI system from environment variables. Returns `None` outside CI.
    pub(crate) fn detect() -> Option<Self> {
        let variables = [
            ("GITHUB_ACTIONS", Self::GitHub),
            (gitlab::VARIABLE, Self::GitLab),
            ("JENKINS_URL", Self::Other),
            ("CI", Self::Other),
        ];
        variables.into_iter().find(|(name, _)| is_on(name)).map(|(_, system)| system)
    }
}

/// Whether the CI runner says that this host or container is thrown away after the job.
pub(crate) fn is_disposable() -> bool {
    is_on("CI_DISPOSABLE_ENVIRONMENT") || env::var_os("RUNNER_ENVIRONMENT").is_some_and(|kind| kind == "github-hosted")
}

/// Whether this process is among those that Jenkins signals when it aborts a step.
pub(crate) fn is_jenkins_step() -> bool {
    is_on("JENKINS_SERVER_COOKIE")
}

/// Whether this process descends from a runner of GitHub Actions.
pub(crate) fn is_github_step() -> bool {
    github::runner().is_some()
}

/// The processes whose end shows that a CI job is over or cancelled.
#[derive(Clone, Debug)]
pub(crate) struct JobProcesses {
    /// The processes that live as long as the job. `None` stands for a process that has already ended.
    lifelong: Vec<Option<Process>>,
    /// On Kubernetes, the job's command that has started rlock, such as a script. A cancel signals nothing below it.
    caller: Option<Process>,
}

impl JobProcesses {
    /// Returns the processes of the GitLab job; `None` if its shell is not visible in /proc.
    pub(crate) fn of_gitlab() -> Option<Self> {
        if let Some(shell) = kubernetes::shell_above() {
            return Some(Self { lifelong: vec![Process::of(shell)], caller: kubernetes::caller_below(shell) });
        }
        if let Some(scripts) = kubernetes::scripts_directory() {
            return Some(Self { lifelong: vec![kubernetes::shell_of_orphan(&scripts)], caller: None });
        }
        let shells = gitlab::shells();
        (!shells.is_empty()).then(|| Self { lifelong: shells.into_iter().map(Process::of).collect(), caller: None })
    }

    /// Returns GitHub's runner if it is this process's parent. On a cancel, the runner signals only its direct child.
    pub(crate) fn of_github_step() -> Option<Self> {
        let runner = github::runner().filter(|runner| lineage().nth(1) == Some(runner.pid))?;
        Some(Self { lifelong: vec![Some(runner)], caller: None })
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.lifelong.iter().any(|process| process.and_then(Process::stat).is_none())
    }

    /// Whether the job's command that started rlock has ended. The job's shell may notice a cancel much later.
    pub(crate) fn has_caller_ended(&self) -> bool {
        self.caller.is_some_and(|caller| caller.stat().is_none())
    }
}
