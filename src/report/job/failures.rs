//! Which failures on a key need a person, and what is only worth a remark.

use super::{minute, named};
use crate::history::jobs::Job;
use crate::history::{History, LogEntry};
use crate::report::Owner;
use crate::report::failure::describe;

/// How long a missed period or the failure of one host is shown, besides two of the job's intervals.
const SHOWN_FOR_MS: u64 = 7 * 24 * 3_600_000;

pub(super) struct Failure {
    run: LogEntry,
    /// The job has succeeded on another host since.
    is_of_host: bool,
}

impl Failure {
    /// Those that need a person, the latest first. While a run holds the key, one that was told to stop has handed over.
    pub(super) fn all(log: &History, is_running: bool) -> Vec<Self> {
        let jobs = || log.totals.jobs().map(|(_, job)| job).filter(|job| !job.is_replaced());
        let unmended = log.totals.failures().into_iter().rev().chain(jobs().filter_map(Job::failure));
        let mut all: Vec<_> = unmended.map(|run| Self { run, is_of_host: false }).collect();
        for job in jobs() {
            let repeated = failed_hosts(job, log.now_ms).filter(|(_, is_repeated)| *is_repeated);
            all.extend(repeated.map(|(run, _)| Self { run, is_of_host: true }));
        }
        all.retain(|failure| !(is_running && failure.run.was_told_to_stop()));
        let mut distinct = Vec::<Self>::new();
        for failure in all {
            if distinct.iter().all(|known| known.run.id != failure.run.id) {
                distinct.push(failure);
            }
        }
        distinct.sort_by_key(|failure| std::cmp::Reverse(failure.run.at_ms));
        distinct
    }

    pub(super) fn is_of_host(&self) -> bool {
        self.is_of_host
    }

    pub(super) fn at_ms(&self) -> u64 {
        self.run.at_ms
    }

    pub(super) fn host(&self) -> Option<String> {
        Owner::from_members(&self.run.record).host
    }

    pub(super) fn text(&self, log: &History) -> String {
        let name = Owner::from_members(&self.run.record).once_name.unwrap_or_default();
        let again = if self.is_of_host { "repeated " } else { "" };
        named(&name, &format!("{again}{}", describe(&self.run, log)))
    }
}

/// For each job: its last missed period, and the last failure on a host that only other hosts have mended.
pub(super) fn remarks(log: &History, problems: &[Failure]) -> Vec<String> {
    let mut remarks = Vec::new();
    for (name, job) in log.totals.jobs() {
        if let Some((missed_ms, resumed_ms)) = job.missed_ms().zip(job.resumed_ms())
            && is_shown(resumed_ms, job, log.now_ms)
        {
            remarks.push(named(name, &format!("missed {}, succeeded {}", minute(missed_ms), minute(resumed_ms))));
        }
        let mended = failed_hosts(job, log.now_ms).map(|(run, _)| run).filter(|run| Some(run.at_ms) < job.success_ms());
        let latest = mended.filter(|run| problems.iter().all(|it| it.run.id != run.id)).max_by_key(|run| run.at_ms);
        remarks.extend(latest.map(|run| named(name, &format!("earlier {}", describe(&run, log)))));
    }
    remarks
}

/// A host may be gone for good.
fn failed_hosts(job: &Job, now_ms: u64) -> impl Iterator<Item = (LogEntry, bool)> {
    job.failed_hosts().filter(move |(run, _)| is_shown(run.at_ms, job, now_ms))
}

fn is_shown(at_ms: u64, job: &Job, now_ms: u64) -> bool {
    now_ms.saturating_sub(at_ms) <= SHOWN_FOR_MS.saturating_add(job.expected().every_ms.saturating_mul(2))
}
