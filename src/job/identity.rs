//! Decides which of a key's jobs a run belongs to. It changes nothing: `jobs.rs` applies the verdict.
//!
//! A job is kept once for each of its [lines](JobSchedule). **A run with the name and the schedule of a known line
//! belongs to it, whatever its command.** So `--expect 26h -- backup` and `--expect 26h -- vacuum` are one job, and only
//! their failures and their hosts' commands tell them apart.
//!
//! Two different lines are of *the same job* if they have the same name, or else no name and the same command line.
//! Steps, `acquire` and `hold` belong to no job.

mod edits;
mod line;

pub(super) use self::edits::Edits;
pub(crate) use self::line::{JobSchedule, SHARED};
use super::failures::{FailureScope, Success};
use super::{Job, Jobs, Run, name_in};

/// The jobs that a run counts for. Each string here and in [`Relation`] is the handle of a job.
pub(super) struct JobIdentity {
    pub(super) relation: Relation,
    /// The jobs for which it is a manual run.
    pub(super) by_hand: Vec<String>,
}

/// What the run's line is to the key's jobs.
pub(super) enum Relation {
    /// The line is this job's.
    Known(String),
    /// The line is no job's, and does not become one.
    Manual,
    /// The line is a former one of this job, and the edit has not reached the run's host.
    Behind(String),
    /// The line renames or reschedules this job.
    Edited(String),
    /// The line takes this job back to a former schedule.
    Reverted(String),
    /// The line was retired, or an edit seemed to have replaced it. It becomes a job again.
    Returned {
        /// The placeholder of the retired job.
        retired: Option<String>,
        /// The job that seemed to have replaced the run's job.
        successor: Option<String>,
        /// The job whose successes and failures the run's job takes over.
        predecessor: Option<String>,
    },
    /// The line becomes a new job.
    New,
}

impl Jobs {
    /// Decides which jobs `run` counts for. `success` is the run's, if it may end failures.
    pub(super) fn identify(&self, run: &Run<'_>, success: Option<&Success<'_>>) -> JobIdentity {
        let mut by_hand = Vec::new();
        for (handle, job) in &self.0 {
            let line = self.line(handle);
            // `--once 2027-03-01 -- repair` does the work of `--once-per day -- backup` if that is today's ID, and the
            // run has seen so in the log. It also does if `backup` has failed on that day.
            if run.has_marked(&line, job) || success.is_some_and(|success| is_retry(run, success, &line, job)) {
                by_hand.push(handle.clone());
            }
        }

        // The job that has the run's name and schedule, and the job that had them before an edit.
        let known = self.handle_of(&run.line);
        let successor = self.find(|handle, job| is_successor(&self.line(handle), job, run));

        let relation = if self.is_manual(run) {
            // Cron runs `--name dump --expect 26h`, and somebody types `--name dump`.
            by_hand.extend(self.of_same_job(run).into_iter().filter(|handle| !is_other_period(run, &self.0[handle])));
            Relation::Manual
        } else if let Some(handle) = known.as_ref().filter(|handle| self.0[*handle].is_monitored()) {
            // The line has run before. Its command may differ: `backup` may have become `backup --full`.
            Relation::Known(handle.clone())
        } else if let Some(handle) = successor {
            if !self.0[&handle].edits().has_reached(run) {
                // web1 has gone from `0 2 * * *` to `0 3 * * *`, and web2 still runs at 02:00.
                by_hand.push(handle.clone());
                Relation::Behind(handle)
            } else if known.is_none() && self.reverts(run, &handle) {
                // web1 has gone from `0 2 * * *` to `0 3 * * *`, and back.
                Relation::Reverted(handle)
            } else {
                // web1 runs at 02:00 and at 03:00 in turns, so its crontab has both lines.
                Relation::Returned { retired: known, successor: Some(handle), predecessor: self.donor(run) }
            }
        } else if let Some(handle) = known {
            if !self.0[&handle].is_retired() {
                // The job was stored as replaced, but its line still runs.
                Relation::Known(handle)
            } else if revives(run, &self.0[&handle]) {
                // After `retire --job dump`, `--name dump` runs again.
                Relation::Returned { retired: Some(handle), successor: None, predecessor: self.donor(run) }
            } else {
                // After `retire --job dump`, `--name dump` is only skipped.
                Relation::Manual
            }
        } else if let Some(handle) = self.edited(run) {
            // `--expect 26h -- backup` has got a `--name`, or has become `--expect 8d -- backup`.
            Relation::Edited(handle)
        } else {
            // The first run of `--name prune`, or of `--expect 8d -- prune` beside `--expect 26h -- backup`.
            Relation::New
        };
        JobIdentity { relation, by_hand }
    }

    /// Whether `run` has no schedule, although its job has one. Readers without a name are no job of their own.
    fn is_manual(&self, run: &Run<'_>) -> bool {
        if run.line.is_scheduled() {
            return false;
        }
        let is_unnamed_reader = run.line.name() == SHARED && run.owner.once_name.is_none();
        is_unnamed_reader || self.of_same_job(run).iter().any(|handle| self.line(handle).is_scheduled())
    }

    /// The job that a run with an unknown line renames or reschedules.
    fn edited(&self, run: &Run<'_>) -> Option<String> {
        let mut scheduled = self.of_same_job(run);
        scheduled.retain(|handle| self.line(handle).is_scheduled());
        // If `--name dump` has two schedules, nothing shows which of them was edited. So both stay.
        let rescheduled = if scheduled.len() == 1 { scheduled.pop() } else { None };
        self.renamed(run).or(rescheduled).or_else(|| self.unscheduled(run))
    }

    /// The job whose successes and failures a returning line takes over. Its other schedules stay.
    fn donor(&self, run: &Run<'_>) -> Option<String> {
        self.renamed(run).or_else(|| self.unscheduled(run))
    }

    /// The job without a name that has the command line and the schedule of a named `run`.
    fn renamed(&self, run: &Run<'_>) -> Option<String> {
        self.before_name(run).into_iter().find(|handle| self.line(handle).has_schedule_of(&run.line))
    }

    /// The same job, from when it had no schedule.
    fn unscheduled(&self, run: &Run<'_>) -> Option<String> {
        self.of_same_job(run).into_iter().rfind(|handle| !self.line(handle).is_scheduled())
    }

    /// Whether `run`, which has a former line of the job with this `handle`, undoes an edit of the job's only schedule.
    fn reverts(&self, run: &Run<'_>, handle: &str) -> bool {
        let is_only_line = self.edited(run).as_deref() == Some(handle);
        name_in(handle) == run.line.name() && is_only_line && !self.0[handle].edits().takes_turns_with(run)
    }

    /// The lines of the same job as `run`. If its name is new, those from before it had a `--name`.
    fn of_same_job(&self, run: &Run<'_>) -> Vec<String> {
        let named = self.monitored(run, run.line.name());
        if named.is_empty() { self.before_name(run) } else { named }
    }

    fn before_name(&self, run: &Run<'_>) -> Vec<String> {
        run.name_before().map(|name| self.monitored(run, name)).unwrap_or_default()
    }

    /// The monitored jobs called `name`. Unless the user gave that name, they must also have the run's command line.
    fn monitored(&self, run: &Run<'_>, name: &str) -> Vec<String> {
        let is_given = run.owner.once_name.as_deref() == Some(name);
        let having = |has_command: fn(&Job, &Run<'_>) -> bool| -> Vec<String> {
            let jobs = self.0.iter().filter(|(handle, job)| name_in(handle) == name && job.is_monitored());
            jobs.filter(|(_, job)| is_given || has_command(job, run)).map(|(handle, _)| handle.clone()).collect()
        };

        // The job's last run may have been `backup web2`, and this is `backup web1`.
        let handles = having(Job::is_command_of);
        if handles.is_empty() { having(Job::is_command_on_host_of) } else { handles }
    }
}

/// Whether `run` has a former line of `job`, whose present `line` still has the run's name or its schedule.
fn is_successor(line: &JobSchedule, job: &Job, run: &Run<'_>) -> bool {
    let is_same_job = run.owner.once_name.is_some() || job.is_command_of(run);
    let is_close = line.name() == run.line.name() || line.has_schedule_of(&run.line);
    job.is_monitored() && job.edits().has(&run.line) && is_same_job && is_close
}

/// Whether the `success` of `run` has done the period in which `job` has failed.
fn is_retry(run: &Run<'_>, success: &Success<'_>, line: &JobSchedule, job: &Job) -> bool {
    let Some(id) = job.period_done_by(line.name(), run) else { return false };
    let Some(failure) = job.failure() else { return false };
    // A second program that was refused its ID says nothing about the job's own work.
    if success.ends(&failure, FailureScope::Job { is_own: false }) {
        return false;
    }
    failure.owner().is_some_and(|failed| failed.once.as_deref() == Some(id))
}

/// Whether the ID of a manual `run` names another period than the present one of `job`.
fn is_other_period(run: &Run<'_>, job: &Job) -> bool {
    // A job without `--once-per` may always have a future ID, as in `--once "$(date -d tomorrow +%F)"`.
    run.owner.backfill || run.owner.ahead && job.once_per().is_some()
}

/// Whether `run` brings a `retired` job back. A skip does not, nor does a holder that began before the retirement.
fn revives(run: &Run<'_>, retired: &Job) -> bool {
    let is_earlier_holder = run.entry.result.is_none() && run.entry.at_ms < retired.at_ms();
    !run.entry.is_skip() && !is_earlier_holder
}
