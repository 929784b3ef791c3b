//! Notices the end of a job of GitHub Actions.
//!
//! GitHub's runner ends a job in this order: it kills the processes that have the job's tracking id, it empties
//! `RUNNER_TEMP`, it reports the result, and its worker process exits. An ephemeral host may not outlive the report by
//! long, so the first two events count as the end too. act runs all jobs in one process, and only deletes their files.

mod job_id;
mod step_stop;
mod stopped_list;

use std::ffi::{CStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::{env, path};

use nix::unistd::{AccessFlags, Pid, access};

pub(crate) use self::job_id::is_in_job;
use self::step_stop::StepStop;
pub(crate) use self::step_stop::is_kept_for_own_step;
pub(crate) use self::stopped_list::StoppedList;
use super::inherited::{first_started_with, is_on, lineage, means_on};
use crate::child::{Process, SurvivalReason, Survivor};
use crate::claim::ClaimId;
use crate::sys;
use crate::sys::proc::{self, Stat};

/// The name of the process that GitHub's runner starts for each job.
const WORKER: &str = "Runner.Worker";
const TEMP: &str = "RUNNER_TEMP";
const TRACKING_ID: &str = "RUNNER_TRACKING_ID";
/// How the name of a renewer's file in the job's directory begins.
const MARKER: &str = ".rlock-";
/// The name of the idle process that detects the runner's clean-up. The runner prints it when it kills the process.
const SENTINEL_NAME: &CStr = c"rlock-job-end";

/// Returns the process that starts the job's steps; `None` if it is not visible, as from a container.
pub(super) fn runner() -> Option<Process> {
    // Under the local runner `act`, ignore GitHub's worker: `act` may itself be a step of a job on GitHub.
    if let Some(worker) = lineage().find(|pid| is_worker(*pid) && !is_on("ACT")) {
        return Process::of(worker);
    }
    let starter = proc::parent_of(first_started_with(TEMP)?)?;
    // Do not take `starter` for the CI runner if its environment is unreadable: it may be a sudo within the step.
    proc::was_started_with(starter, TEMP, &env::var_os(TEMP)?)?;
    Process::of(starter)
}

fn is_worker(pid: Pid) -> bool {
    Stat::of(pid).is_some_and(|stat| stat.comm == WORKER)
}

/// Returns the directory that the runner empties at the end of the job, given a reader of a step's variables. Under act
/// it is that of `GITHUB_ENV`: steps may empty `RUNNER_TEMP`, and act gives no second sign that the job has ended.
fn directory_in(variable: impl Fn(&str) -> Option<OsString>) -> Option<OsString> {
    let is_act = variable("ACT").is_some_and(|value| means_on(&value));
    let file = if is_act { variable("GITHUB_ENV") } else { None };
    file.and_then(|file| Some(Path::new(&file).parent()?.into())).or_else(|| variable(TEMP))
}

/// A GitHub Actions job whose end rlock can detect.
#[derive(Clone, Debug)]
pub(crate) struct GitHubJob {
    id: u64,
    runner: Process,
    /// The first process of the step that takes the lock.
    own_step: Option<Process>,
    /// A directory that the runner empties at the end of the job.
    directory: PathBuf,
    /// The value of `RUNNER_TRACKING_ID`. At the end of the job, the runner kills the processes that have it.
    tracking_id: Option<OsString>,
}

impl GitHubJob {
    /// Returns the job that this process runs in, or the reason why rlock cannot follow it.
    pub(crate) fn find() -> Result<Self, &'static str> {
        let directory = directory_in(|name| env::var_os(name))
            .and_then(|directory| path::absolute(directory).ok())
            .filter(|directory| directory.is_dir() && access(directory, AccessFlags::W_OK).is_ok())
            .ok_or("RUNNER_TEMP names no directory that this user can write to")?;
        let runner = runner().ok_or("the runner's process is out of sight, as from a container")?;
        // Accept `RUNNER_TRACKING_ID`, by which the runner finds a job's processes to kill, only if the runner has set
        // it. Workflows set other values to keep their daemons alive.
        let is_runners = |id: &OsString| is_worker(runner.pid) && id.as_encoded_bytes().starts_with(b"github_");
        let step = lineage().find(|pid| proc::parent_of(*pid) == Some(runner.pid));
        let id = step.and_then(job_id::of_step).unwrap_or_default();
        let tracking_id = env::var_os(TRACKING_ID).filter(is_runners);
        Ok(Self { id, runner, own_step: step.and_then(Process::of), directory, tracking_id })
    }

    /// The number by which the job's steps recognise its claims.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Whether the runner is `act` without `--rm`, which may keep a failed job's files and so hide the job's end.
    pub(crate) fn hides_failures(&self) -> bool {
        let is_act = self.runner.stat().is_some_and(|stat| stat.comm == "act");
        is_act && !proc::arguments_of(self.runner.pid).iter().any(|word| word == "--rm")
    }

    /// The processes that the runner would kill at the end of the job.
    fn tracked(&self) -> Vec<Process> {
        let Some(id) = &self.tracking_id else { return Vec::new() };
        let is_tracked = |process: &Process| proc::was_started_with(process.pid, TRACKING_ID, id) == Some(true);
        proc::all_pids().filter_map(Process::of).filter(is_tracked).collect()
    }

    /// The first process of each step that runs now. With `background: true`, several steps run at once.
    fn running_steps(&self) -> Vec<Process> {
        let Some(temp) = env::var_os(TEMP) else { return Vec::new() };
        // The variables of a step under sudo cannot be read.
        let is_step = |pid: &Pid| {
            proc::was_started_with(*pid, TEMP, &temp) != Some(false) && job_id::of_step(*pid) == Some(self.id)
        };
        let steps = proc::children_of(self.runner.pid).into_iter().filter(is_step).filter_map(Process::of);
        // Nor can those of a process that is exiting, and it is too late to make that one fail.
        steps.filter(|step| step.pid != Pid::this() && !proc::is_exiting(step.pid)).collect()
    }

    /// Starts watching for the job's end, and exempts this process from the runner's clean-up. `unique` goes into the
    /// name of the file whose deletion is watched.
    pub(crate) fn watch(&self, unique: ClaimId) -> io::Result<JobWatch> {
        let marker = self.directory.join(format!("{MARKER}{unique}"));
        File::create_new(&marker)?;
        let sentinel = self.tracking_id.as_ref().map(|_| start_sentinel()).transpose()?;
        sys::spawn::blank_variable(TRACKING_ID)?;
        Ok(JobWatch { job: self.clone(), marker, sentinel })
    }
}

/// Starts an idle process for GitHub's runner to kill at the end of the job. The returned socket closes when it dies.
fn start_sentinel() -> io::Result<UnixStream> {
    let (ours, theirs) = UnixStream::pair()?;
    let theirs = OwnedFd::from(theirs);
    sys::spawn::fork_helper(SENTINEL_NAME, &theirs, || {
        // Idle until rlock exits, which closes the other end of the socket.
        let _ = nix::unistd::read(&theirs, &mut [0]);
    })?;
    ours.set_nonblocking(true)?;
    Ok(ours)
}

/// Watches a job for its end.
pub(crate) struct JobWatch {
    job: GitHubJob,
    /// A file that the runner deletes at the end of the job. It names the steps that a loss of any lock has failed.
    marker: PathBuf,
    sentinel: Option<UnixStream>,
}

impl JobWatch {
    /// Whether the CI job has ended: the runner is dead, or has cleaned up. GitHub's runner must have both killed our
    /// idle helper process and deleted our temporary file, since a step could do either.
    pub(crate) fn has_ended(&self) -> bool {
        let may_be_cleaning_up = match self.sentinel.as_ref() {
            Some(mut socket) => socket.read(&mut [0]).is_ok(),
            None => !is_worker(self.job.runner.pid),
        };
        self.job.runner.stat().is_none() || may_be_cleaning_up && matches!(fs::exists(&self.marker), Ok(false))
    }

    /// Kills the job's processes, which a runner that has died cannot do. Returns those that were still alive.
    pub(crate) fn kill_leftovers(&self) -> Vec<Survivor> {
        self.job.tracked().into_iter().map(kill).collect()
    }

    /// Prepares to stop the job's work, because its lock is lost.
    pub(crate) fn begin_stop(&self) -> StepStop<'_> {
        StepStop::new(&self.job, &self.marker)
    }
}

/// Sends KILL, except to a keeper, which exits by itself after killing its command.
fn kill(process: Process) -> Survivor {
    let comm = process.stat().map_or("?".into(), |stat| stat.comm);
    let why = if proc::is_keeper_name(&comm) { None } else { process.send(libc::SIGKILL) };
    Survivor { pid: process.pid.as_raw(), comm, why: why.unwrap_or(SurvivalReason::NotDead) }
}
