//! Decides whether a lock follows its CI job.
//!
//! `--follow-job` fails where rlock cannot follow. `RLOCK_FOLLOW_JOB` and the config setting apply only where it can.
//! With none of the three, a run or a `hold` follows a job in whose foreground it is, and so does an `acquire` without
//! `--ttl`.

use super::{RunSettings, Task, given, table};
use crate::ci::{self, GitHubJob, JobProcesses, System};
use crate::cli::{AcquireArgs, LockArgs, TaskArgs};
use crate::exit::{Error, ExitKind};

const NO_JOB: &str = "this is not a job of GitHub Actions or GitLab CI";
const RELEASE_BY_HAND: &str = "pass a --ttl that outlasts the job, and release the lock in its last step";
const ACT_HIDES_FAILURES: &str = "without `act --rm`, a job that fails keeps its lock until act exits";

/// Finds the enclosing CI job and stores it in `task`, if the lock follows it.
pub(super) fn resolve(args: &TaskArgs, task: &mut Task, warnings: &mut Vec<String>) -> Result<(), Error> {
    match (args, task) {
        (TaskArgs::Run(args), Task::Run(run)) => for_command(&args.lock, run, JobProcesses::around_run)?,
        (TaskArgs::Hold(args), Task::Hold(run, _)) => for_command(&args.lock, run, JobProcesses::around_hold)?,
        (TaskArgs::Acquire(args), Task::Acquire(run, _)) => {
            run.github_job = for_acquire(args, run)?;
            warnings
                .extend(run.github_job.iter().filter(|job| job.hides_failures()).map(|_| ACT_HIDES_FAILURES.into()));
        }
        _ => {}
    }
    Ok(())
}

fn for_command(args: &LockArgs, run: &mut RunSettings, by_default: fn() -> Option<JobProcesses>) -> Result<(), Error> {
    if args.follow_job {
        run.job_processes = Some(job_processes().map_err(|why| refusal(&why))?);
        return Ok(());
    }
    run.job_processes = match chosen(run)? {
        Some(true) => job_processes()
            .inspect_err(|why| run.wait_warning = Some(format!("a cancel may not end this wait: {why}")))
            .ok()
            .or_else(by_default),
        Some(false) => None,
        None => by_default(),
    };
    Ok(())
}

/// Returns the job that `acquire` follows. Fails if the lock would neither be renewed nor last as long as was asked.
fn for_acquire(args: &AcquireArgs, run: &RunSettings) -> Result<Option<GitHubJob>, Error> {
    if args.lock.follow_job {
        return github_job().map(Some).map_err(|(cause, advice)| refusal(&format!("{cause}; {advice}")));
    }
    // The lock may be a deploy freeze, which must outlast the job.
    if args.ttl.is_some() {
        return Ok(None);
    }
    let advice = match (System::detect(), chosen(run)?, github_job()) {
        (None, ..) => "say how long it must last, as in --ttl 30m".into(),
        (_, Some(false), Ok(_)) => {
            "pass --follow-job, which is turned off here, or a --ttl that outlasts the job".into()
        }
        (.., Ok(job)) => return Ok(Some(job)),
        (Some(System::GitHub), _, Err((cause, advice))) => format!("{cause}; {advice}"),
        (.., Err((_, advice))) => advice.into(),
    };
    Err(ExitKind::Usage.error(format!("acquire needs --ttl, since nothing renews the lock: {advice}")))
}

/// In CI, what `RLOCK_FOLLOW_JOB` or else the config file says.
fn chosen(run: &RunSettings) -> Result<Option<bool>, Error> {
    if System::detect().is_none() {
        return Ok(Some(false));
    }
    Ok(given::switch_in_environment(table::FOLLOW_JOB.name())?.or(run.follow_job_in_file))
}

/// Finds the CI job's processes for `run` and `hold` to follow. An error gives the cause and a workaround.
fn job_processes() -> Result<JobProcesses, String> {
    let or_parent = |cause| format!("{cause}; omit --follow-job, or use `exec rlock run --die-with-parent`");
    match System::detect() {
        Some(System::GitHub) => JobProcesses::of_github_step().ok_or_else(|| {
            "GitHub signals only a step's first process; give the step `shell: rlock run -k KEY -- bash -eo pipefail \
             {0}`, or lock the whole job with `rlock acquire`"
                .into()
        }),
        Some(System::GitLab) => JobProcesses::of_gitlab().ok_or_else(|| or_parent("the job's shell is out of sight")),
        Some(System::Other) | None => Err(or_parent(NO_JOB)),
    }
}

/// Finds the GitHub Actions job for `acquire` to follow. An error gives the cause and a workaround.
fn github_job() -> Result<GitHubJob, (&'static str, &'static str)> {
    match System::detect() {
        Some(System::GitHub) if ci::is_gitea() => Err((
            "on Gitea, a cancelled step can outlive its job",
            "give the step `shell: rlock run -k KEY -- bash -eo pipefail {0}`",
        )),
        Some(System::GitHub) => GitHubJob::find().map_err(|cause| (cause, RELEASE_BY_HAND)),
        Some(System::GitLab) => Err((
            "on GitLab, `acquire` could not stop a cancelled job",
            "use `rlock run` or `rlock hold`, or pass --ttl instead",
        )),
        Some(System::Other) | None => Err((NO_JOB, RELEASE_BY_HAND)),
    }
}

fn refusal(why: &str) -> Error {
    ExitKind::Usage.error(format!("--follow-job cannot work here: {why}"))
}
