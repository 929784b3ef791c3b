//! Detects a run that waits for the lock of its own CI job, which `acquire` keeps until the job ends.

use nix::unistd::Pid;

use crate::child::Process;
use crate::ci;
use crate::claim::{Entry, Limit};
use crate::lock::claim_file::ClaimFile;
use crate::report::Deadlock;
use crate::settings::RunSettings;
use crate::store::KeyStatus;

/// Returns the kind of deadlock if the claims of this process's CI job, without any other holder, keep `run` from the
/// key with this `status`.
pub(super) fn deadlock(run: &RunSettings, status: &KeyStatus) -> Option<Deadlock> {
    let unrevoked = status.holders.iter().filter(|holder| !status.revoked.contains(&holder.id));
    let own: Vec<_> = unrevoked.filter(|holder| lasts_as_long_as_own_job(holder)).collect();
    let held = own.iter().map(|holder| holder.limit).reduce(Limit::stricter)?;
    let strictest = held.stricter(run.limit);
    if strictest.allows(own.len() + 1) {
        return None;
    }
    Some(if strictest != held {
        Deadlock::OwnJobIsLaxer
    } else if run.command.is_none() {
        Deadlock::OwnJobAgain
    } else if own.iter().any(|holder| ClaimFile::find(holder.id).is_some()) {
        Deadlock::OwnJob
    } else {
        Deadlock::OwnJobAsOtherUser
    })
}

/// Whether `holder` is a claim of this process's CI job that is still being renewed, and is not being released.
fn lasts_as_long_as_own_job(holder: &Entry) -> bool {
    let owner = holder.owner();
    let renewer = || Process::of(Pid::from_raw(owner.pid?.try_into().ok()?))?.stat();
    owner.ci_job.is_some_and(|job| ci::is_in_job(job, holder.id))
        && renewer().is_some()
        && ClaimFile::find(holder.id).is_none_or(|file| file.info().is_some())
}
