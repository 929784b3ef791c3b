//! Merges the jobs that two stores know on one key.

use std::cmp::max_by_key;
use std::collections::BTreeSet;

use super::{FailedHost, Job, Jobs, MOST_HOSTS, MOST_JOBS, UNNAMED, is_unnamed, make_room};

impl Jobs {
    pub(in crate::history) fn seen_after(mut self, at_ms: Option<u64>) -> Self {
        self.0.retain(|_, job| Some(job.at_ms) > at_ms);
        self
    }

    pub(in crate::history) fn with_imported(mut self, other: Self) -> Self {
        let mut unmatched: BTreeSet<_> = self.0.keys().filter(|name| is_unnamed(name)).cloned().collect();
        let mut imported = Vec::from_iter(other.0);
        // The surest matches come first.
        imported.sort_by_key(|(_, job)| self.0.values().all(|own| own.timetable != job.timetable));
        for (name, job) in imported {
            let name = if is_unnamed(&name) { self.entry_like(name, &job, &unmatched) } else { name };
            unmatched.remove(&name);
            self.0.entry(name).and_modify(|own| *own = own.merged_with(&job)).or_insert(job);
            make_room(&mut self.0, MOST_JOBS + 1, |job| job.at_ms);
        }
        self
    }

    /// The entry of a job without a name depends on the order in which its store has met the jobs.
    fn entry_like(&self, name: String, job: &Job, unmatched: &BTreeSet<String>) -> String {
        let likeness = |own: &Job| {
            let has_timetable = own.timetable == job.timetable;
            let has_args = own.args.is_some() && own.args == job.args;
            let is_possible = own.timetable.is_none() || job.timetable.is_none();
            (has_timetable || has_args || is_possible).then_some((has_timetable, has_args))
        };
        match unmatched.iter().filter_map(|own| Some((likeness(self.0.get(own)?)?, own))).max() {
            Some((_, own)) => own.clone(),
            None if self.0.contains_key(&name) => format!("{UNNAMED}{}", job.timetable.unwrap_or(0)),
            None => name,
        }
    }
}

impl Job {
    fn merged_with(&self, other: &Self) -> Self {
        let later = max_by_key(other, self, |job| (job.at_ms, job.replaced));
        let scheduled = max_by_key(other, self, |job| (job.expected.at_ms, job.at_ms));
        let failed = max_by_key(other, self, |job| job.failed_ms());
        let last_run = max_by_key(other, self, |job| job.failed_ms().max(job.success_ms));
        let resumed = max_by_key(other, self, |job| job.resumed_ms);
        let success_ms = self.success_ms.max(other.success_ms);
        let mut hosts: Vec<_> = self.hosts_beside(other).chain(other.hosts_beside(self)).collect();
        hosts.sort_by_key(|(_, host)| (host.at_ms, host.repeated));
        let mut job = Self {
            at_ms: later.at_ms,
            replaced: later.replaced,
            cmd: last_run.cmd.clone(),
            host: last_run.host.clone(),
            success_ms,
            failure: failed.failure.clone().filter(|_| failed.failed_ms() >= success_ms),
            missed_ms: resumed.missed_ms,
            resumed_ms: resumed.resumed_ms,
            hosts: hosts.into_iter().collect(),
            ..scheduled.clone()
        };
        while job.hosts.len() > MOST_HOSTS {
            make_room(&mut job.hosts, MOST_HOSTS, |host| host.at_ms);
        }
        job
    }

    fn failed_ms(&self) -> Option<u64> {
        self.failure().map(|failure| failure.at_ms)
    }

    /// The failed hosts. One may have had any later success of the `other` store, so that ends its alarm.
    fn hosts_beside(&self, other: &Self) -> impl Iterator<Item = (String, FailedHost)> {
        self.hosts.iter().filter_map(|(name, host)| {
            let may_be_mended = other.success_ms > self.success_ms.max(Some(host.at_ms));
            let is_mended = may_be_mended && other.host.as_ref() == Some(name);
            (!is_mended)
                .then(|| (name.clone(), FailedHost { repeated: host.repeated && !may_be_mended, ..host.clone() }))
        })
    }
}
