//! Decides how a run relates to the jobs that a key already has. It changes nothing.

mod edits;
mod line;

pub(super) use self::edits::Edits;
pub(crate) use self::line::{JobSchedule, SHARED};
use super::{Job, Jobs, Run, name_in};

/// How a run relates to a key's jobs. Each string is the handle of a job.
pub(super) enum Relation {
    /// The run has the name and schedule of this job.
    Known(String),
    /// The run leaves all expectations alone, and counts for these jobs.
    Manual(Vec<String>),
    /// The run has a former name or schedule of this job, and began before the edit reached its host.
    Behind(String),
    /// The run renames or reschedules this job.
    Edited(String),
    /// The run takes this job back to a former schedule.
    Reverted(String),
    /// The run brings back a name and schedule that were retired, or that an edit seemed to have replaced.
    Returned {
        /// The placeholder of the retired job.
        retired: Option<String>,
        /// The job that seemed to have replaced the run's job.
        successor: Option<String>,
        /// The job whose successes and failures the run's job takes over.
        predecessor: Option<String>,
    },
    New,
}

impl Jobs {
    pub(super) fn relation(&self, run: &Run<'_>) -> Relation {
        if let Some(handles) = self.run_by_hand(run) {
            return Relation::Manual(handles);
        }
        let known = self.handle_of(&run.line);
        let successor = self.find(|handle, job| job.is_successor_of(name_in(handle), run));
        match (known, successor) {
            (Some(handle), _) if self.0[&handle].is_monitored() => Relation::Known(handle),
            (_, Some(handle)) if !self.0[&handle].is_edited_on_host_of(run) => Relation::Behind(handle),
            (Some(handle), None) if !self.0[&handle].is_retired() => Relation::Known(handle),
            (Some(handle), None) if !revives(run, &self.0[&handle]) => Relation::Manual(Vec::new()),
            (None, Some(handle)) if self.reverts(run, &handle) => Relation::Reverted(handle),
            (None, None) => self.predecessor(run, true).map_or(Relation::New, Relation::Edited),
            (retired, successor) => {
                Relation::Returned { retired, successor, predecessor: self.predecessor(run, false) }
            }
        }
    }

    /// Whether `run`, which has a former line of the job with this `handle`, undoes an edit of the job's only schedule.
    fn reverts(&self, run: &Run<'_>, handle: &str) -> bool {
        let is_only_line = self.predecessor(run, true).as_deref() == Some(handle);
        name_in(handle) == run.line.name() && is_only_line && !self.0[handle].takes_turns_with(run)
    }

    /// The jobs that `run` counts for, if it is a manual run: it has no schedule, and its job has one or is shared.
    fn run_by_hand(&self, run: &Run<'_>) -> Option<Vec<String>> {
        if run.line.is_scheduled() {
            return None;
        }
        let handles = self.of_same_job(run);
        let is_unnamed_reader = run.line.name() == SHARED && run.owner.once_name.is_none();
        let is_manual = is_unnamed_reader || handles.iter().any(|handle| self.line(handle).is_scheduled());
        // The ID of a past period says nothing about the present. That of a future period may be what a job without
        // `--once-per` always has.
        let is_other_period =
            |handle: &String| run.owner.backfill || run.owner.ahead && self.0[handle].once_per().is_some();
        is_manual.then(|| handles.into_iter().filter(|handle| !is_other_period(handle)).collect())
    }

    /// The handles of the monitored jobs with the run's name, or else of the same job from before it had a `--name`.
    fn of_same_job(&self, run: &Run<'_>) -> Vec<String> {
        let named = self.monitored(run, run.line.name());
        if named.is_empty() { self.before_name(run) } else { named }
    }

    fn before_name(&self, run: &Run<'_>) -> Vec<String> {
        run.name_before().map(|name| self.monitored(run, name)).unwrap_or_default()
    }

    /// The handles of the monitored jobs called `name`. Unless the user gave that name, the command must match the
    /// run's too.
    fn monitored(&self, run: &Run<'_>, name: &str) -> Vec<String> {
        let is_same = |job: &Job| run.owner.once_name.as_deref() == Some(name) || job.is_command_of(run);
        let found = self.0.iter().filter(|(handle, job)| name_in(handle) == name && job.is_monitored() && is_same(job));
        found.map(|(handle, _)| handle.clone()).collect()
    }

    /// The handle of the job that the run renames or reschedules. Another schedule is replaced only if the run's name
    /// and schedule are unknown so far (`is_new`). If the job has several, the edited one is unknown, so all stay.
    fn predecessor(&self, run: &Run<'_>, is_new: bool) -> Option<String> {
        let renamed = self.before_name(run).into_iter().find(|handle| self.line(handle).has_schedule_of(&run.line));
        let (mut scheduled, mut others): (Vec<_>, Vec<_>) =
            self.of_same_job(run).into_iter().partition(|handle| self.line(handle).is_scheduled());
        renamed.or(if is_new && scheduled.len() == 1 { scheduled.pop() } else { others.pop() })
    }
}

/// Whether `run` brings a `retired` job back. A skip does not, nor does a holder that began before the retirement.
fn revives(run: &Run<'_>, retired: &Job) -> bool {
    let is_earlier_holder = run.entry.result.is_none() && run.entry.at_ms < retired.at_ms();
    !run.entry.is_skip() && !is_earlier_holder
}
