//! The CI job that this process runs in, for `--follow-job`: detects the CI system and the end of the job.

mod foreground;
mod github;
mod gitlab;
mod inherited;
mod kubernetes;

use std::env;
use std::time::Duration;

use nix::unistd::{Pid, getppid};

use self::foreground::is_in_foreground_of;
pub(crate) use self::github::{GitHubJob, JobWatch, StoppedList, is_in_job, is_kept_for_own_step};
pub(crate) use self::gitlab::is_of_gitlab;
use self::inherited::is_on;
pub(crate) use self::inherited::lineage;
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

/// Whether the runner is Gitea's or Forgejo's. Both imitate GitHub Actions, but leave a job's processes running.
pub(crate) fn is_gitea() -> bool {
    is_on("GITEA_ACTIONS")
}

/// Whether this process is among those that Jenkins signals when it aborts a step.
pub(crate) fn is_jenkins_step() -> bool {
    is_on("JENKINS_SERVER_COOKIE")
}

/// Whether a cancel may send TERM to one process after another, and wait for each, as on Jenkins and GitLab.
pub(crate) fn signals_in_turn() -> bool {
    is_jenkins_step() || is_on(gitlab::VARIABLE)
}

/// Whether this process descends from a runner of GitHub Actions.
pub(crate) fn is_github_step() -> bool {
    github::runner().is_some()
}

/// The processes whose end shows that a CI job is over or cancelled.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobProcesses {
    /// The processes that live as long as the job. `None` stands for a process that has already ended.
    lifelong: Vec<Option<Process>>,
    /// On Kubernetes and GitHub, the job's command that has started rlock. A cancel signals nothing below it.
    caller: Option<Process>,
    /// The parent of a run that follows by default. If that ends by itself, the run was in the background after all.
    parent: Option<Process>,
    /// Whether the job's end also ends every process in its background, as in a pod.
    is_disposable: bool,
}

impl JobProcesses {
    /// Returns the processes of the GitLab job; `None` if its shell is not visible in /proc.
    pub(crate) fn of_gitlab() -> Option<Self> {
        if let Some(shell) = kubernetes::shell_above() {
            return Some(Self {
                lifelong: vec![Process::of(shell)],
                caller: kubernetes::caller_below(shell),
                parent: None,
                is_disposable: true,
            });
        }
        if let Some(scripts) = kubernetes::scripts_directory() {
            return Some(Self { lifelong: vec![kubernetes::shell_of_orphan(&scripts)], ..Self::default() });
        }
        let shells = gitlab::shells();
        (!shells.is_empty())
            .then(|| Self { lifelong: shells.into_iter().map(Process::of).collect(), ..Self::default() })
    }

    /// Returns GitHub's runner if it is this process's parent. On a cancel, the runner signals only its direct child.
    pub(crate) fn of_github_step() -> Option<Self> {
        let runner = github::runner().filter(|runner| lineage().nth(1) == Some(runner.pid))?;
        Some(Self { lifelong: vec![Some(runner)], ..Self::default() })
    }

    /// Returns the job that a `hold` follows by default: one that is alive and has it in its foreground.
    pub(crate) fn around_hold() -> Option<Self> {
        let (shell, job) = match System::detect()? {
            System::GitLab => Self::of_gitlab().and_then(|job| Some((job.lifelong[0]?, job)))?,
            System::GitHub => {
                let runner = github::runner()?;
                let step = Process::of(lineage().take_while(|pid| *pid != runner.pid).last()?)?;
                let caller = (step.pid != Pid::this()).then_some(step);
                (step, Self { lifelong: vec![Some(runner)], caller, ..Self::default() })
            }
            System::Other => return None,
        };
        let is_ancestor = |process: &Option<Process>| process.is_some_and(|it| lineage().any(|pid| pid == it.pid));
        let is_followed = job.lifelong.iter().all(is_ancestor) && is_in_foreground_of(shell.pid) && !job.has_ended();
        is_followed.then_some(job)
    }

    /// The same for a run. Programs other than shells leave no sign on a child that they do not wait for.
    pub(crate) fn around_run() -> Option<Self> {
        let job = Self::around_hold()?;
        let parent = Process::of(getppid()).filter(|it| !job.lifelong.contains(&Some(*it)) && job.caller != Some(*it));
        Some(Self { parent, ..job })
    }

    fn is_left_behind(&self) -> bool {
        self.parent.is_some_and(|parent| parent.stat().is_none())
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.lifelong.iter().any(|process| process.and_then(Process::stat).is_none())
            && (self.is_disposable || !self.is_left_behind())
    }

    /// Whether the job's command that started rlock has ended. The job's shell may notice a cancel much later.
    pub(crate) fn has_caller_ended(&self) -> bool {
        self.caller.is_some_and(|caller| caller.stat().is_none()) && !self.is_left_behind()
    }
}
