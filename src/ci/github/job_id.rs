//! Tells the jobs of GitHub Actions on one host apart.
//!
//! No variable does that: the jobs of a matrix share the id of their run, and sudo drops all variables. But GitHub's
//! runner has a process for each job. act has one process for all, and a directory for each.

use nix::unistd::Pid;

use super::{directory_in, is_worker};
use crate::ci::inherited::lineage;
use crate::claim::ClaimId;
use crate::lock::boot::digest_of;
use crate::lock::claim_file::ClaimFile;
use crate::sys::proc::{self, Stat};

/// Returns the id of the job, supposing that `step` is the first process of a step and so a child of the runner.
pub(super) fn of_step(step: Pid) -> Option<u64> {
    let runner = proc::parent_of(step)?;
    let directory = if is_worker(runner) { None } else { Some(directory_in(|name| proc::variable_of(step, name))?) };
    Some(digest_of(&[
        proc::pid_namespace().unwrap_or_default().as_os_str().as_encoded_bytes(),
        &runner.as_raw().to_be_bytes(),
        &Stat::of(runner)?.started.to_be_bytes(),
        directory.unwrap_or_default().as_encoded_bytes(),
    ]))
}

/// Whether this process is known to be part of a step of the job `job_id`, which has acquired `claim`. The claim's file
/// shows that the job is on this host: clones of a virtual machine may agree in everything else.
pub(crate) fn is_in_job(job_id: u64, claim: ClaimId) -> bool {
    ClaimFile::exists(claim) && lineage().any(|pid| of_step(pid) == Some(job_id))
}
