//! The event loop's part in `--die-with-parent` and `--follow-job`.

use super::EventLoop;
use crate::ci::{self, JobProcesses};
use crate::clock::BootInstant;
use crate::report::RunNotice;
use crate::run::events::Input;
use crate::run::kept_stderr::KeptStderr;
use crate::run::parent::Parent;

impl EventLoop<'_, '_> {
    /// Stops the run if its parent or its CI job has ended.
    pub(super) fn check_caller(&mut self) {
        let is_parent_dead = self.resources.parent.as_ref().is_some_and(Parent::is_dead);
        if !is_parent_dead && !self.resources.ci_job.as_ref().is_some_and(JobProcesses::has_ended) {
            return self.check_jobs_command();
        }
        self.resources.parent = None;
        self.resources.ci_job = None;
        // First check the shell script that called `hold`: if it ended with its CI job, it does not count as stopped.
        self.check_script();
        // Read signals first: a signal to the whole process group may be what killed the caller.
        self.read_signals();
        // Cut retries short, except for a release in progress when the CI job ends: nobody waits for that release.
        if is_parent_dead || !self.is_releasing {
            self.hurry();
        }
        self.feed(Input::ParentDied(Parent::death_signal()));
    }

    /// Ends the wait if the CI job's command that started rlock has ended. A running command goes on, since a script
    /// may leave it running on purpose.
    fn check_jobs_command(&mut self) {
        if self.supervisor.is_waiting() && self.resources.ci_job.as_ref().is_some_and(JobProcesses::has_caller_ended) {
            self.log(RunNotice::CallerEnded);
            self.cancel_start();
        }
    }

    /// Whether the CI runner has sent TERM to the relay of `--keep-stderr`. Jenkins waits for that process to exit
    /// before it signals the keeper.
    pub(super) fn is_relay_cancelled(&self) -> bool {
        self.resources.cancels_on_term
            && matches!(&self.context.kept_stderr, Some(KeptStderr::Relay(relay)) if relay.has_got_term())
    }

    /// Ends the run as TERM ends a wait. The keeper must not have been told to start the command, or must have refused.
    pub(super) fn cancel_start(&mut self) {
        self.context.state.on_start_cancelled();
        self.hurry();
        let actions = self.supervisor.cancel_start();
        self.perform_all(actions);
    }

    /// When [`Self::check_caller`] is due. A parent's death needs no timer, since it causes a signal.
    pub(super) fn check_caller_at(&self) -> Option<BootInstant> {
        self.resources.ci_job.as_ref().map(|_| BootInstant::now() + ci::CHECK_EVERY)
    }

    pub(super) fn say_caller_ended(&self, signal: Option<i32>) {
        let has_job_ended = self.context.run.job_processes.as_ref().is_some_and(JobProcesses::has_ended);
        self.log(if has_job_ended { RunNotice::JobEnded(signal) } else { RunNotice::ParentDied(signal) });
    }
}
