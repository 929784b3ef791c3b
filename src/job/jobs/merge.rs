//! Matches up a key's jobs across two stores or the servers of a quorum. Their handles may differ, since those depend
//! on the order in which a store first saw the jobs.

use std::collections::{BTreeSet, HashMap};

use super::{Job, Jobs, line_of};

impl Jobs {
    pub(crate) fn seen_after(mut self, at_ms: Option<u64>) -> Self {
        self.0.retain(|_, job| Some(job.at_ms()) > at_ms);
        self
    }

    pub(crate) fn with_imported(mut self, other: &Self) -> Self {
        self.merge(other, Job::merged_with);
        self
    }

    /// Returns the newest state of each job that at least `needed` servers know. A single server may have missed the
    /// key's retirement.
    pub(crate) fn of_quorum<'a>(servers: impl Iterator<Item = &'a Self>, needed: usize) -> Self {
        let mut all = Self::default();
        let mut votes = HashMap::<_, usize>::new();
        let servers: Vec<_> = servers.collect();
        for jobs in &servers {
            for handle in all.merge(jobs, Job::latest) {
                *votes.entry(handle).or_default() += 1;
            }
        }
        all.0.retain(|handle, _| votes.get(handle) >= Some(&needed));
        for (handle, job) in &mut all.0 {
            let line = line_of(handle, job);
            let copies: Vec<_> = servers.iter().filter_map(|jobs| jobs.0.get(&jobs.handle_of(&line)?)).collect();
            job.confirm_gap(&copies, needed);
        }
        all
    }

    /// Merges in the jobs of `other`, using `combine` for jobs that match. Returns the handles that were added or
    /// updated.
    fn merge(&mut self, other: &Self, combine: fn(&Job, &Job) -> Job) -> BTreeSet<String> {
        let mut paired = BTreeSet::new();
        let mut theirs: Vec<_> = other.iter().collect();
        // First pair the jobs with equal names and schedules, and then those whose schedule may have been edited.
        theirs.sort_by_cached_key(|(line, _)| self.handle_of(line).is_none());
        for (line, job) in theirs {
            let is_edited = |handle: &str, own: &Job| {
                let own_line = line_of(handle, own);
                let is_same = own.is_monitored()
                    && job.is_monitored()
                    && (line.given_name().is_some() || own.has_command_of(job));
                own_line.name() == line.name() && (is_same || own.edits().has(&line) || job.edits().has(&own_line))
            };
            let handle =
                self.handle_of(&line).or_else(|| self.find(|it, own| !paired.contains(it) && is_edited(it, own)));
            paired.insert(match handle {
                Some(handle) => {
                    self.0.entry(handle.clone()).and_modify(|own| *own = combine(own, job));
                    handle
                }
                None => self.insert(line.name(), job.clone()),
            });
        }
        paired
    }
}
