//! Stops the work of a job of GitHub Actions whose lock is lost.
//!
//! Steps with `background: true` run beside later ones, so several may run at the loss:
//!
//! | step | what happens to it |
//! |---|---|
//! | older than the step that took the lock, such as a test server | It is spared, with its processes. |
//! | the step that took the lock, or a younger one that runs at the loss | It fails. |
//! | begun after that | It is spared: once a step has failed, only those with `if: always()` follow. |
//!
//! The work is the failed steps, and whatever else the job has started since it took the lock. Older processes, such as
//! a tunnel to the store, are spared. The renewers of the job's other locks spare the later steps too, so each is told
//! which steps have failed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write as _;
use std::ops::RangeInclusive;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use nix::unistd::Pid;

use super::{GitHubJob, MARKER, SENTINEL_NAME, StoppedList, kill};
use crate::child::{Family, Process};
use crate::ci::lineage;
use crate::claim::{ClaimId, Owner};
use crate::clock::BootInstant;
use crate::lock::claim_file::ClaimFile;
use crate::sys::descriptors::Descriptor;
use crate::sys::proc;
use crate::text::escape;

/// The variable that names a step's file of outputs. Each step has its own file, so it also shows which step has
/// started a process, even an orphan.
const OUTPUTS: &str = "GITHUB_OUTPUT";
/// The runner fails a step whose file of outputs has a line without `=`, whatever the step's exit code.
const INVALID_OUTPUT: &str = "\nrlock has stopped this step, since the lease is lost\n";

/// One stop of a job's work.
pub(crate) struct StepStop<'a> {
    job: &'a GitHubJob,
    /// This renewer's file in the job's directory.
    marker: &'a Path,
    /// The files of outputs of the running steps that are older than the step that took the lock.
    older_outputs: Vec<OsString>,
    /// The first process of the youngest step that has failed.
    last_failed: Option<Process>,
    /// The first process of the step after that.
    next_step: Option<Process>,
    /// The processes that were found so far. An orphan may be known only from here.
    known: Vec<Process>,
}

impl<'a> StepStop<'a> {
    pub(super) fn new(job: &'a GitHubJob, marker: &'a Path) -> Self {
        let older = job.running_steps().into_iter().filter(|step| Some(*step) < job.own_step);
        let older_outputs = older.filter_map(|step| proc::variable_of(step.pid, OUTPUTS)).collect();
        Self { job, marker, older_outputs, last_failed: None, next_step: None, known: Vec::new() }
    }

    pub(crate) fn has_failed_step(&self) -> bool {
        self.last_failed.is_some()
    }

    /// Unless a step has failed already, makes the running steps that are under the lock fail, and writes `why` to
    /// their stderr. Returns whether it has found any.
    pub(crate) fn fail_steps(&mut self, why: &str) -> bool {
        if self.has_failed_step() {
            return false;
        }
        // Look in this order: another renewer tells this one before it signals, and so before the next step begins.
        let running = self.job.running_steps();
        let told: Vec<_> =
            fs::read_to_string(self.marker).unwrap_or_default().lines().filter_map(Process::parse).collect();
        let Some(failing) = failing_steps(self.job.own_step, &running, &told) else { return false };
        self.last_failed = Some(*failing.end());

        let mut steps: Vec<_> = running.into_iter().filter(|step| failing.contains(step)).collect();
        self.known.extend(&steps);
        steps.retain(|step| !told.contains(step));
        steps.sort_unstable();
        self.tell_renewers(&steps);
        for step in steps {
            mark_as_failed(step, why);
        }
        true
    }

    /// Lists the sorted `steps` in each renewer's file, the youngest first. Best effort: a renewer that is not told
    /// stops steps of its own.
    fn tell_renewers(&self, steps: &[Process]) {
        let lines = steps.iter().rev().map(|step| format!("{step}\n")).collect::<Vec<_>>().concat();
        let entries = fs::read_dir(&self.job.directory).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(MARKER.as_bytes())) {
            append(&entry.path(), &lines);
        }
    }

    /// Sends `signal` to the work that has not got it, and CONT so that a stopped process can handle it.
    pub(crate) fn signal(&mut self, signal: i32) {
        self.collect(&|_| ());
        // List all before signalling any, since a trap reads the list.
        let mut stopped = StoppedList::read(&self.job.directory);
        let new: Vec<_> = self.known.iter().filter(|process| stopped.add(**process)).collect();
        for process in new {
            process.send(signal);
            process.send(libc::SIGCONT);
        }
    }

    /// Sends KILL to the work. Each process is stopped first, so that it cannot hide a new child by dying.
    pub(crate) fn kill(&mut self) {
        self.collect(&|process| {
            if !process.stat().is_some_and(|stat| proc::is_keeper_name(&stat.comm)) {
                process.send(libc::SIGSTOP);
            }
        });
        self.known.iter().for_each(|process| drop(kill(*process)));
    }

    /// Whether any process of the work is alive.
    pub(crate) fn is_alive(&mut self) -> bool {
        self.collect(&|_| ());
        !self.known.is_empty()
    }

    /// Replaces the known processes with those that are alive, their descendants, and new orphans.
    fn collect(&mut self, on_found: &impl Fn(Process)) {
        let tracked = self.job.tracked();
        // Look for the next step only now, so that it is known if any of its processes is in the list.
        let is_later = |step: &Process| self.last_failed.is_some_and(|last| *step > last);
        self.next_step = self.next_step.or_else(|| self.job.running_steps().into_iter().filter(is_later).min());

        let locked = Process::of(Pid::this());
        let is_work = |process: &Process| {
            let is_sentinel = process.stat().is_some_and(|stat| stat.comm.as_bytes() == SENTINEL_NAME.to_bytes());
            let is_in_time = Some(*process) > locked && self.next_step.is_none_or(|next| *process < next);
            is_in_time && !is_sentinel && !self.is_of_older_step(*process)
        };
        let mut family = Family::new([], BootInstant::NEVER);
        for process in self.known.iter().copied().chain(tracked.into_iter().filter(is_work)) {
            family.add(process, on_found);
        }
        self.known = family.members;
    }

    fn is_of_older_step(&self, process: Process) -> bool {
        proc::variable_of(process.pid, OUTPUTS).is_some_and(|outputs| self.older_outputs.contains(&outputs))
    }
}

/// The oldest and the youngest step that fail for a lock that the step `own` has taken; `None` between two steps.
/// `told` lists the steps that have failed for other locks. The youngest of the first such loss still ends the range.
fn failing_steps<Step: Copy + Ord>(own: Option<Step>, running: &[Step], told: &[Step]) -> Option<RangeInclusive<Step>> {
    let is_under_lock = |step: &Step| Some(*step) >= own;
    let running = running.iter().copied().filter(is_under_lock);
    let youngest = told.iter().copied().find(is_under_lock).or(running.clone().max())?;
    Some(running.fold(youngest, Step::min)..=youngest)
}

/// Writes `why` to the stderr of `step`, and spoils its outputs, which matters only if it exits with 0 on TERM. Both
/// are best effort.
fn mark_as_failed(step: Process, why: &str) {
    let stderr = Descriptor { pid: step.pid, number: libc::STDERR_FILENO }.reopen_to_append();
    let _ = stderr.and_then(|mut stderr| stderr.write_all(format!("rlock: {}\n", escape(why)).as_bytes()));
    if let Some(outputs) = proc::variable_of(step.pid, OUTPUTS) {
        append(outputs.as_ref(), INVALID_OUTPUT);
    }
}

/// Whether the renewer of `claim` keeps it until this process is dead, and then releases it. That is so in the trap of
/// a stopped step. This asks no store, since an outage may be the reason for the stop.
pub(crate) fn is_kept_for_own_step(claim: ClaimId) -> bool {
    let barred_owner = || {
        let file = ClaimFile::find(claim).filter(|file| file.info().is_none())?;
        Owner::of(&file.kept_info()?.metadata?)
    };
    is_being_stopped() && barred_owner().is_some_and(|owner| owner.ci_job.is_some())
}

/// Whether this process or an ancestor was signalled for a lost lease.
fn is_being_stopped() -> bool {
    StoppedList::of_own_job().is_some_and(|list| lineage().filter_map(Process::of).any(|process| list.has(process)))
}

fn append(path: &Path, text: &str) {
    let file = File::options().append(true).custom_flags(libc::O_NONBLOCK).open(path);
    let _ = file.and_then(|mut file| file.write_all(text.as_bytes()));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Steps are numbered in the order of their start, and step 3 has taken the lock.
    #[test]
    fn the_steps_from_the_lock_to_the_first_loss_fail() {
        for (running, told, failing) in [
            (&[4][..], &[][..], Some(4..=4)),
            (&[1, 3, 6, 5], &[], Some(3..=6)),
            (&[1, 2], &[], None),
            (&[], &[], None),
            (&[1, 7], &[6, 5], Some(6..=6)),
            (&[4, 7, 9], &[6, 5, 9], Some(4..=6)),
            (&[2, 7], &[2], Some(7..=7)),
        ] {
            assert_eq!(failing_steps(Some(3), running, told), failing, "{running:?} {told:?}");
        }
        assert_eq!(failing_steps(None, &[1, 4], &[]), Some(1..=4));
    }
}
