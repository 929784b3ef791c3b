//! Decides which failures on a key need an operator's attention.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use super::Health;
use crate::job::{Job, JobSchedule, LogEntry, OUTLASTS_MS};

#[derive(Clone)]
pub(crate) struct Failure {
    pub(crate) run: LogEntry,
    pub(crate) line: JobSchedule,
    /// Whether the failure is specific to its host: the job has since succeeded on another host.
    pub(crate) is_of_host: bool,
}

impl Health<'_> {
    /// The unresolved failures and the repeated failures of single hosts, latest first.
    pub(crate) fn failures(&self) -> &[Failure] {
        self.known.failures.get_or_init(|| self.find_failures())
    }

    fn find_failures(&self) -> Vec<Failure> {
        let of_jobs = self.jobs().filter_map(|(_, job)| job.failure());
        let unresolved = self.log.open_failures().into_iter().rev().chain(of_jobs).map(|run| (run, false));
        let repeated = self.jobs().flat_map(|(_, job)| self.failed_hosts(job)).filter(|(_, is_repeated)| *is_repeated);
        let mut seen = HashSet::new();
        let mut all = Vec::new();
        for (run, is_of_host) in unresolved.chain(repeated) {
            let line = self.line_of(&run);
            let has_handed_over = run.was_told_to_stop() && self.runs.iter().any(|it| it.line().name() == line.name());
            let is_new = seen.insert(run.id);
            if is_new && !has_handed_over && !self.has_only_met_freezes(&run, &line) {
                all.push(Failure { run, line, is_of_host });
            }
        }
        all.sort_by_cached_key(|failure| Reverse(failure.run.at_ms));
        all
    }

    /// The latest failure of a job that has not succeeded since.
    pub(super) fn failure_of(&self, line: &JobSchedule) -> Option<LogEntry> {
        self.failures().iter().find(|it| !it.is_of_host && it.line.matches(line)).map(|it| it.run.clone())
    }

    /// The job's latest one-off failure on a host, after which only other hosts have succeeded.
    pub(crate) fn resolved_failure(&self, job: &Job) -> Option<LogEntry> {
        let single = self.failed_hosts(job).filter(|(_, is_repeated)| !is_repeated).map(|(run, _)| run);
        single.filter(|run| Some(run.at_ms) < job.success_ms()).max_by_key(|run| run.at_ms)
    }

    /// When `failure` ends by itself, if another command has succeeded since.
    pub(crate) fn end_of(&self, failure: &Failure) -> Option<u64> {
        let of_jobs = self.jobs().filter_map(|(_, job)| job.failure());
        let stays = self.log.totals.failures().into_iter().chain(of_jobs).any(|run| run.id == failure.run.id);
        let has_success = self.log.totals.last_success_ms >= Some(failure.run.at_ms);
        (has_success && !stays && !failure.is_of_host).then(|| failure.run.at_ms.saturating_add(OUTLASTS_MS))
    }

    /// Whether `failure` is that of a command line which keeps failing.
    pub(crate) fn is_of_line(&self, failure: &Failure) -> bool {
        self.log.totals.failed_lines().any(|run| run.id == failure.run.id)
    }

    /// Every failed run that the store keeps on record for the key as a whole, for one of its jobs or for a host.
    pub(super) fn stored_failures(&self) -> Vec<LogEntry> {
        [self.log.open_failures(), self.jobs.failures()].concat()
    }

    /// The name and schedule of the job whose record lists `failure`, or else those in the failed run's own metadata.
    pub(super) fn line_of(&self, failure: &LogEntry) -> JobSchedule {
        let jobs = self.known.jobs_of_failures.get_or_init(|| {
            let mut jobs = HashMap::new();
            for (line, job) in self.jobs() {
                for run in job.failures() {
                    jobs.entry(run.id).or_insert_with(|| line.clone());
                }
            }
            jobs
        });
        jobs.get(&failure.id).map_or_else(|| failure.line(), JobSchedule::clone)
    }

    fn failed_hosts(&self, job: &Job) -> impl Iterator<Item = (LogEntry, bool)> {
        job.failed_hosts().filter(|(run, _)| job.remembers(run.at_ms, self.log.now_ms))
    }
}
