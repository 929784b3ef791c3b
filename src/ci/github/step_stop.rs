//! Stops the work of a job of GitHub Actions whose lock is lost.
//!
//! The work is the step that runs, and whatever the job has started since it took the lock. Older processes, such as a
//! tunnel to the store, are spared. So is every later step: once one has failed, only those with `if: always()` follow.
//! The renewers of the job's other locks spare those too, so each is told which step has failed.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use nix::unistd::Pid;

use super::{GitHubJob, MARKER, SENTINEL_NAME, StoppedList, kill};
use crate::child::{Family, Process};
use crate::ci::lineage;
use crate::claim::ClaimId;
use crate::claim::metadata::OwnerMembers;
use crate::clock::BootInstant;
use crate::lock::claim_file::ClaimFile;
use crate::sys::descriptors::Descriptor;
use crate::sys::proc;
use crate::text::escape;

/// The runner fails a step whose file of outputs has a line without `=`, whatever the step's exit code.
const INVALID_OUTPUT: &str = "\nrlock has stopped this step, since the lease is lost\n";

/// One stop of a job's work.
pub(crate) struct StepStop<'a> {
    job: &'a GitHubJob,
    /// This renewer's file in the job's directory.
    marker: &'a Path,
    /// The first process of the step that is being stopped.
    step: Option<Process>,
    /// The first process of the step after that.
    next_step: Option<Process>,
    /// The processes that were found so far. An orphan may be known only from here.
    known: Vec<Process>,
}

impl<'a> StepStop<'a> {
    pub(super) fn new(job: &'a GitHubJob, marker: &'a Path) -> Self {
        Self { job, marker, step: None, next_step: None, known: Vec::new() }
    }

    pub(crate) fn has_step(&self) -> bool {
        self.step.is_some()
    }

    /// If no step is being stopped yet and one runs, makes that step fail, and writes `why` to its stderr. Returns
    /// whether it has found one.
    pub(crate) fn fail_step(&mut self, why: &str) -> bool {
        if self.step.is_some() {
            return false;
        }
        // Look in this order: another renewer tells this one before it signals, and so before the next step begins.
        let running = self.job.running_step();
        let failed = fs::read_to_string(self.marker).ok().and_then(|text| Process::parse(text.lines().next()?));
        let Some(step) = failed.or(running) else { return false };
        self.step = Some(step);
        self.known.push(step);
        if failed.is_some() {
            return true;
        }
        self.tell_renewers(step);

        // Both are best effort. The file matters only to a step that exits with 0 on TERM.
        let stderr = Descriptor { pid: step.pid, number: libc::STDERR_FILENO }.reopen_to_append();
        let _ = stderr.and_then(|mut stderr| stderr.write_all(format!("rlock: {}\n", escape(why)).as_bytes()));
        if let Some(outputs) = proc::variable_of(step.pid, "GITHUB_OUTPUT") {
            append(outputs.as_ref(), INVALID_OUTPUT);
        }
        true
    }

    /// Best effort: a renewer that is not told stops a step of its own.
    fn tell_renewers(&self, step: Process) {
        let entries = fs::read_dir(&self.job.directory).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(MARKER.as_bytes())) {
            append(&entry.path(), &format!("{step}\n"));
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
        self.next_step =
            self.next_step.or(self.job.running_step().filter(|it| self.step.is_some_and(|step| step != *it)));

        let locked = Process::of(Pid::this());
        let is_work = |process: &Process| {
            let is_sentinel = process.stat().is_some_and(|stat| stat.comm.as_bytes() == SENTINEL_NAME.to_bytes());
            Some(*process) > locked && self.next_step.is_none_or(|next| *process < next) && !is_sentinel
        };
        let mut family = Family::new([], BootInstant::NEVER);
        for process in self.known.iter().copied().chain(tracked.into_iter().filter(is_work)) {
            family.add(process, on_found);
        }
        self.known = family.members;
    }
}

/// Whether the renewer of `claim` keeps it until this process is dead, and then releases it. That is so in the trap of
/// a stopped step. This asks no store, since an outage may be the reason for the stop.
pub(crate) fn is_kept_for_own_step(claim: ClaimId) -> bool {
    let barred_owner = || {
        let file = ClaimFile::find(claim).filter(|file| file.info().is_none())?;
        OwnerMembers::of(&file.kept_info()?.metadata?)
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
