//! Resolves `--follow-job`. Where rlock cannot follow the CI job, the flag is an error, but `RLOCK_FOLLOW_JOB` and the
//! config setting are not.

use super::{RunSettings, Task, given, table};
use crate::ci::{self, GitHubJob, JobProcesses, System};
use crate::cli::{AcquireArgs, LockArgs, TaskArgs};
use crate::exit::{Error, ExitKind};
use crate::text::short;

const NO_JOB: &str = "this is not a job of GitHub Actions or GitLab CI";
const RELEASE_BY_HAND: &str = "give a --ttl that outlasts the job, and release the lock in its last step";
const ACT_HIDES_FAILURES: &str = "without `act --rm`, a job that fails keeps its lock until act exits";

/// Finds the enclosing CI job and stores it in `task`, if `--follow-job` applies.
pub(super) fn resolve(args: &TaskArgs, task: &mut Task, warnings: &mut Vec<String>) -> Result<(), Error> {
    match (args, task) {
        (TaskArgs::Run(args), Task::Run(run)) => for_command(&args.lock, run)?,
        (TaskArgs::Hold(args), Task::Hold(run, _)) => for_command(&args.lock, run)?,
        (TaskArgs::Acquire(args), Task::Acquire(run, _)) => warnings.extend(for_acquire(args, run)?),
        _ => {}
    }
    Ok(())
}

fn for_command(args: &LockArgs, run: &mut RunSettings) -> Result<(), Error> {
    if args.follow_job {
        run.job_processes = Some(job_processes().map_err(|why| refusal(&why))?);
    } else if is_default(run)? {
        match job_processes() {
            Ok(processes) => run.job_processes = Some(processes),
            Err(why) => run.wait_warning = Some(format!("a cancel may not end this wait: {why}")),
        }
    } else {
        warn_under_su(run, "add --follow-job");
    }
    Ok(())
}

fn warn_under_su(run: &mut RunSettings, advice: &str) {
    if !run.die_with_parent && ci::is_under_su() {
        run.wait_warning =
            Some(format!("this GitLab job runs under su, so a cancel would not end this wait; {advice}"));
    }
}

/// Resolves `--follow-job` for `acquire`. Returns a warning if the lock may not end with the CI job.
fn for_acquire(args: &AcquireArgs, run: &mut RunSettings) -> Result<Option<String>, Error> {
    warn_under_su(run, "use `rlock hold --follow-job`");
    // Never follow the job by default with `--ttl`: the lock may be a deploy freeze, which must outlast the job.
    if !args.lock.follow_job && (args.ttl.is_some() || System::detect().is_none()) {
        return Ok(None);
    }
    let is_wanted = args.lock.follow_job || is_default(run)?;
    let advice = match github_job() {
        Ok(job) if is_wanted => {
            return Ok(run.github_job.insert(job).hides_failures().then(|| ACT_HIDES_FAILURES.into()));
        }
        Ok(_) => "add --follow-job to hold the lock until the job ends, or give --ttl",
        Err((cause, advice)) if args.lock.follow_job => return Err(refusal(&format!("{cause}; {advice}"))),
        Err((_, advice)) => advice,
    };
    // This warning replaces the one for a terminal.
    run.warns_of_default_ttl = false;
    Ok(Some(format!("nothing renews this lease, so it ends after {}; {advice}", short(run.ttl))))
}

/// Whether rlock runs in CI and `RLOCK_FOLLOW_JOB`, or else the config file, turns `--follow-job` on.
fn is_default(run: &RunSettings) -> Result<bool, Error> {
    if System::detect().is_none() {
        return Ok(false);
    }
    Ok(given::switch_in_environment(table::FOLLOW_JOB.name())?.unwrap_or(run.is_follow_job_in_file))
}

/// Finds the CI job's processes for `run` and `hold` to follow. An error gives the cause and a workaround.
fn job_processes() -> Result<JobProcesses, String> {
    let or_parent = |cause| format!("{cause}; omit --follow-job, or use `exec rlock run --die-with-parent`");
    match System::detect() {
        Some(System::GitHub) => JobProcesses::of_github_step().ok_or_else(|| {
            "GitHub signals only a step's first process; give the step `shell: rlock run -k KEY -- bash -eo pipefail \
             {0}`, or lock the whole job with `rlock acquire --follow-job`"
                .into()
        }),
        Some(System::GitLab) => JobProcesses::of_gitlab().ok_or_else(|| or_parent("the job's shell is out of sight")),
        Some(System::Other) | None => Err(or_parent(NO_JOB)),
    }
}

/// Finds the GitHub Actions job for `acquire` to follow. An error gives the cause and a workaround.
fn github_job() -> Result<GitHubJob, (&'static str, &'static str)> {
    match System::detect() {
        Some(System::GitHub) => GitHubJob::find().map_err(|cause| (cause, RELEASE_BY_HAND)),
        Some(System::GitLab) => Err((
            "on GitLab, `acquire` could not stop a cancelled job",
            "use `rlock run` or `rlock hold` with --follow-job, or give --ttl instead",
        )),
        Some(System::Other) | None => Err((NO_JOB, RELEASE_BY_HAND)),
    }
}

fn refusal(why: &str) -> Error {
    ExitKind::Usage.error(format!("--follow-job cannot work here: {why}"))
}
