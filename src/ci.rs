//! The CI job that this process runs in, for `--follow-job`: detects the CI system and the end of the job.

mod github;
mod gitlab;
mod inherited;

use std::time::Duration;

pub(crate) use self::github::{GitHubJob, JobWatch};
pub(crate) use self::gitlab::is_under_su;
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

/// Processes that live as long as a CI job. The job has ended when any of them has.
#[derive(Clone, Debug)]
pub(crate) struct JobProcesses(Vec<Option<Process>>);

impl JobProcesses {
    /// Returns the shells that run the GitLab job; `None` if they are not visible in /proc.
    pub(crate) fn of_gitlab() -> Option<Self> {
        let shells = gitlab::shells();
        (!shells.is_empty()).then(|| Self(shells.into_iter().map(Process::of).collect()))
    }

    /// Returns GitHub's runner if it is this process's parent. On a cancel, the runner signals only its direct child.
    pub(crate) fn of_github_step() -> Option<Self> {
        let runner = github::runner().filter(|runner| lineage().nth(1) == Some(runner.pid))?;
        Some(Self(vec![Some(runner)]))
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.iter().any(|process| process.and_then(Process::stat).is_none())
    }
}
