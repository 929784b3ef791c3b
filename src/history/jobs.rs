//! Decides which of a key's jobs a run belongs to. `store/redis/lua/jobs.lua` has the same rules.
//!
//! Each [`Line`] (a job's name and schedule) has an entry. Two lines are of *the same job* if they have the same name,
//! or else no name and the same command. A new line replaces the only line of the same job. A run without a schedule,
//! or with a replaced one, counts as a manual run.

mod edits;
mod job;
mod line;
mod merge;
mod run;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::job::Job;
pub(crate) use self::line::Line;
use self::line::SHARED;
use self::run::Run;
use super::LogEntry;

/// The most jobs whose state the store keeps for one key. `MOST_HOSTS` is the most hosts kept per job.
pub(crate) const MOST_JOBS: usize = 32;
const MOST_HOSTS: usize = 8;

/// A key's jobs. Each map key, called an *entry*, is the job's name, plus a tab and a number if the name is already in
/// use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Jobs(BTreeMap<String, Job>);

impl Jobs {
    /// Applies a finished run or a holder's grant, and returns the names and schedules of the jobs that it counts for.
    /// `has_result` is whether the run has ended, was not skipped, and was not overtaken by a later run.
    pub(crate) fn add(&mut self, entry: &LogEntry, has_result: bool) -> Vec<Line> {
        let Some(run) = Run::of(entry).filter(|_| !entry.cannot_succeed()) else { return Vec::new() };
        let (own, by_hand) = match self.place(&run) {
            Place::Own(entry) => (Some(entry), Vec::new()),
            Place::ByHand(entries) => (None, entries),
        };
        let mut lines = Vec::new();
        for (at, job) in &mut self.0 {
            if own.as_ref() == Some(at) {
                job.add_own(&run);
            } else if by_hand.contains(at) {
                job.add_by_hand(entry);
            } else {
                continue;
            }
            if has_result {
                job.add_result(&run);
            }
            lines.push(line_of(at, job));
        }
        lines
    }

    fn place(&mut self, run: &Run<'_>) -> Place {
        if !run.line.is_scheduled() {
            let entries = self.of_same_job(run);
            if entries.iter().any(|entry| self.line(entry).is_scheduled()) || run.line.name() == SHARED {
                // A run whose `--once` ID names a past period counts for no job: it says nothing about the current
                // period.
                return Place::ByHand(if run.owner.backfill { Vec::new() } else { entries });
            }
        }
        let known = self.entry_of(&run.line);
        if let Some(entry) = known.clone().filter(|entry| self.0[entry].is_monitored()) {
            return Place::Own(entry);
        }
        let successor = self.0.iter_mut().find(|(entry, job)| job.is_successor_of(name_in(entry), run));
        let is_new = successor.is_none() && known.is_none();
        if let Some((entry, job)) = successor {
            let is_second_line = job.on_replaced_line(run);
            if !is_second_line {
                return Place::ByHand(vec![entry.clone()]);
            }
        } else if let Some(entry) = &known {
            let job = &self.0[entry];
            if !job.is_retired() {
                return Place::Own(entry.clone());
            } else if run.entry.is_skip() || run.entry.result.is_none() && run.entry.at_ms < job.at_ms() {
                // Neither a skip nor a holder that began before the retirement brings the job back.
                return Place::ByHand(Vec::new());
            }
        }
        self.0.retain(|entry, _| Some(entry) != known.as_ref());
        let job = self.predecessor(run, is_new).map(|entry| self.take_over(&entry, run));
        if is_new && job.is_none() {
            self.0.iter_mut().for_each(|(entry, old)| old.keep_replaced_for_0_4(name_in(entry), run));
        }
        Place::Own(self.insert(run.line.name(), job.unwrap_or_default()))
    }

    /// The map keys of the monitored jobs with the run's name, or else of the same job from before it had a `--name`.
    fn of_same_job(&self, run: &Run<'_>) -> Vec<String> {
        let named = self.monitored(run, run.line.name());
        if named.is_empty() { self.before_name(run) } else { named }
    }

    fn before_name(&self, run: &Run<'_>) -> Vec<String> {
        run.name_before().map(|name| self.monitored(run, name)).unwrap_or_default()
    }

    /// The map keys of the monitored jobs called `name`. Unless the user gave that name, the command must match the
    /// run's too.
    fn monitored(&self, run: &Run<'_>, name: &str) -> Vec<String> {
        let is_same = |job: &Job| run.owner.once_name.as_deref() == Some(name) || job.is_command_of(run);
        let found = self.0.iter().filter(|(entry, job)| name_in(entry) == name && job.is_monitored() && is_same(job));
        found.map(|(entry, _)| entry.clone()).collect()
    }

    /// The map key of the job that the run renames or reschedules. Another schedule is replaced only if the run's name
    /// and schedule are unknown so far (`is_new`). If the job has several, the edited one is unknown, so all stay.
    fn predecessor(&self, run: &Run<'_>, is_new: bool) -> Option<String> {
        let renamed = self.before_name(run).into_iter().find(|entry| self.line(entry).has_schedule_of(&run.line));
        let (mut scheduled, mut others): (Vec<_>, Vec<_>) =
            self.of_same_job(run).into_iter().partition(|entry| self.line(entry).is_scheduled());
        renamed.or(if is_new && scheduled.len() == 1 { scheduled.pop() } else { others.pop() })
    }

    /// Removes the job with the map key `entry`, and returns it changed to the run's name and schedule.
    fn take_over(&mut self, entry: &str, run: &Run<'_>) -> Job {
        let mut job = self.0.remove(entry).unwrap_or_default();
        let old = line_of(entry, &job);
        if old.name() != run.line.name() {
            self.0.insert(entry.into(), Job::retired(&old, run.entry.at_ms));
        }
        job.edit(old, &run.line);
        job
    }

    /// Adds a job, evicting the least important job if the map is full, and returns its map key.
    fn insert(&mut self, name: &str, job: Job) -> String {
        make_room(&mut self.0, MOST_JOBS, Job::importance);
        let mut entry = name.to_owned();
        let mut number = 0;
        while self.0.contains_key(&entry) {
            number += 1;
            entry = format!("{name}\t{number}");
        }
        self.0.insert(entry.clone(), job);
        entry
    }

    pub(super) fn retire(&mut self, line: &Line, at_ms: u64) {
        self.0.retain(|entry, job| !line_of(entry, job).matches(line));
        self.insert(line.name(), Job::retired(line, at_ms));
    }

    fn find(&self, is_wanted: impl Fn(&str, &Job) -> bool) -> Option<String> {
        self.0.iter().find(|(entry, job)| is_wanted(entry, job)).map(|(entry, _)| entry.clone())
    }

    /// The map key of the job with the name and schedule in `line`. If 0.4.0 has left several, a monitored job is
    /// preferred.
    fn entry_of(&self, line: &Line) -> Option<String> {
        let matches = |entry: &str, job: &Job| line_of(entry, job).matches(line);
        self.find(|entry, job| job.is_monitored() && matches(entry, job)).or_else(|| self.find(matches))
    }

    fn line(&self, entry: &str) -> Line {
        line_of(entry, &self.0[entry])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Line, &Job)> {
        self.0.iter().map(|(entry, job)| (line_of(entry, job), job))
    }

    /// The failures of all jobs and hosts.
    pub(crate) fn failures(&self) -> Vec<LogEntry> {
        self.0.values().flat_map(Job::failures).collect()
    }

    pub(crate) fn retain_failures(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        for job in self.0.values_mut() {
            job.retain_failures(&is_kept);
        }
    }
}

/// The jobs that a run counts for, by their map keys.
enum Place {
    /// The job with the run's own name and schedule.
    Own(String),
    ByHand(Vec<String>),
}

fn name_in(entry: &str) -> &str {
    entry.split_once('\t').map_or(entry, |(name, _)| name)
}

fn line_of(entry: &str, job: &Job) -> Line {
    job.line(name_in(entry))
}

/// Removes the item with the lowest `rank` if `all` has `most` items or more.
pub(super) fn make_room<K: Clone + Ord, T, R: Ord>(all: &mut BTreeMap<K, T>, most: usize, rank: impl Fn(&T) -> R) {
    let least = all.iter().min_by_key(|(_, item)| rank(item)).map(|(name, _)| name.clone());
    if let Some(name) = least.filter(|_| all.len() >= most) {
        all.remove(&name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::ExitKind;

    /// Adds a success of the command `args` under a `timetable`.
    fn run(jobs: &mut Jobs, at_ms: u64, timetable: u64, args: u64) {
        let record = format!(
            r#""host":"h","expect_ms":9,"due_ms":9,"timetable":{timetable},"schedule":"{timetable}","args":{args}"#
        );
        jobs.add(&LogEntry { at_ms, record, ..LogEntry::finished(ExitKind::Ok, 0) }, true);
    }

    fn monitored(jobs: &Jobs) -> Vec<String> {
        jobs.iter().filter(|(_, job)| job.is_monitored()).map(|(line, _)| line.label()).collect()
    }

    #[test]
    fn a_job_that_was_stored_as_replaced_stays_so_until_it_runs() {
        let stored =
            r#"{"":{"at_ms":1,"timetable":1,"args":1,"replaced":true},"\t2":{"at_ms":2,"timetable":2,"args":2}}"#;
        let mut jobs = serde_json::from_str(stored).unwrap();
        run(&mut jobs, 3, 2, 2);
        assert_eq!(monitored(&jobs), ["@2"]);
        run(&mut jobs, 4, 1, 1);
        assert_eq!(monitored(&jobs), ["@1", "@2"]);
    }

    #[test]
    fn an_edit_that_0_4_has_only_logged_stays_an_edit() {
        for (period_ms, lines) in [(9, &["@2"][..]), (99, &["@1", "@2"])] {
            let mut jobs = Jobs::default();
            for (number, every_ms) in [(1, 9), (2, period_ms)] {
                let record =
                    format!(r#""pid":1,"expect_ms":{every_ms},"due_ms":9,"timetable":{number},"args":{number}"#);
                jobs.add(&LogEntry { record, ..LogEntry::finished(ExitKind::Ok, 0) }, true);
            }
            assert_eq!(monitored(&jobs), lines);
        }
    }

    #[test]
    fn a_server_that_has_lost_its_data_hides_no_job_of_the_quorum() {
        for second_command in [1, 2] {
            let [mut whole, mut emptied] = [Jobs::default(), Jobs::default()];
            for at_ms in [1, 3] {
                run(&mut whole, at_ms, 1, 1);
                run(&mut whole, at_ms + 1, 2, second_command);
            }
            run(&mut emptied, 4, 2, second_command);
            for servers in [[&emptied, &whole, &whole], [&whole, &whole, &emptied]] {
                let mut lines = monitored(&Jobs::of_quorum(servers.into_iter(), 2));
                lines.sort();
                assert_eq!(lines, ["@1", "@2"]);
            }
        }
    }
}
