//! The jobs of a key, and how a run changes them. `identity.rs` decides which of them the run counts for.

mod commands;
mod job;
mod manual;
mod merge;
mod owed;
mod successes;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::job::Job;
pub(super) use self::owed::{OwedCause, OwedRun};
pub(crate) use self::successes::ProgramSuccess;
use super::failures::Success;
use super::identity::{JobIdentity, Relation};
use super::{JobSchedule, LogEntry, Run};

/// The most jobs whose state the store keeps for one key. `MOST_HOSTS` is the most hosts kept per job.
pub(crate) const MOST_JOBS: usize = 32;
pub(super) const MOST_HOSTS: usize = 8;
/// The most programs whose successes a job keeps, and whose failures a key keeps.
pub(super) const MOST_PROGRAMS: usize = 8;

/// A key's jobs. Each map key, called a *handle*, is the job's name, plus a tab and a number if the name is already in
/// use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Jobs(pub(super) BTreeMap<String, Job>);

impl Jobs {
    /// Applies a finished run or a holder's grant, and returns the names and schedules of the jobs that it counts for.
    /// `has_result` is whether the run has ended, was not skipped, and was not overtaken by a later run.
    pub(crate) fn add(&mut self, entry: &LogEntry, has_result: bool) -> Vec<JobSchedule> {
        if entry.cannot_succeed() {
            return Vec::new();
        }
        let Some(run) = Run::of(entry) else { return Vec::new() };
        let success = if has_result { Success::of(entry) } else { None };
        let JobIdentity { relation, by_hand } = self.identify(&run, success.as_ref());
        let own = self.apply(relation, &run);

        let mut lines = Vec::new();
        for (handle, job) in &mut self.0 {
            let is_own = own.as_ref() == Some(handle);
            // An edit may have left a placeholder under the handle.
            let counts = is_own || by_hand.contains(handle) && job.is_monitored();
            let is_marked = run.has_marked(&line_of(handle, job), job);
            let period = job.period_done_by(name_in(handle), &run);

            if let Some(id) = period {
                job.add_period(id, entry.at_ms);
            }
            if is_own {
                job.add_command(&run);
            }
            if let Some(success) = &success {
                job.end_failures(success, &run, counts);
            }
            if !counts {
                continue;
            }

            if is_own {
                job.add_own(&run);
            } else {
                job.add_by_hand(&run, period.is_some());
            }
            if is_marked {
                job.mark_done(&run);
            }
            if has_result {
                job.add_result(&run);
            }
            lines.push(line_of(handle, job));
        }
        lines
    }

    /// Changes the map as the `relation` of `run` demands. Returns the handle of the job that now has the run's line.
    fn apply(&mut self, relation: Relation, run: &Run<'_>) -> Option<String> {
        let job = match relation {
            Relation::Known(handle) => {
                // Beside `--expect`, an edit of `--once-per` leaves the line as it is.
                if let Some(job) = self.0.get_mut(&handle).filter(|job| job.has_other_periods_than(run)) {
                    job.keep_missed_run(&run.line, run);
                }
                return Some(handle);
            }
            Relation::Manual => return None,
            Relation::Behind(handle) => {
                self.0.entry(handle).and_modify(|job| job.edits_mut().note_behind(run));
                return None;
            }
            Relation::Edited(handle) => self.take_over(&handle, run),
            Relation::Reverted(handle) => {
                let lapses_ms = self.0[&handle].lapses_ms();
                let mut job = self.take_over(&handle, run);
                job.edits_mut().note_reversal(&run.line, lapses_ms);
                job
            }
            Relation::Returned { retired, successor, predecessor } => {
                if let Some(handle) = successor {
                    self.0.entry(handle).and_modify(|job| job.edits_mut().forget(&run.line));
                }
                self.0.retain(|handle, _| Some(handle) != retired.as_ref());
                predecessor.map(|handle| self.take_over(&handle, run)).unwrap_or_default()
            }
            Relation::New => {
                self.replay_old_edit(run);
                Job::default()
            }
        };
        Some(self.insert(run.line.name(), job))
    }

    /// Removes the job with this `handle`, and returns it changed to the run's name and schedule.
    fn take_over(&mut self, handle: &str, run: &Run<'_>) -> Job {
        let mut job = self.0.remove(handle).unwrap_or_default();
        let old = line_of(handle, &job);
        if old.name() != run.line.name() {
            self.0.insert(handle.into(), Job::retired(&old, run.entry.at_ms));
        }
        job.keep_missed_run(&old, run);
        job.edit(old, &run.line);
        job
    }

    /// Adds a job, evicting the least important job if the map is full, and returns its handle.
    fn insert(&mut self, name: &str, job: Job) -> String {
        make_room(&mut self.0, MOST_JOBS, Job::importance);
        let mut handle = name.to_owned();
        let mut number = 0;
        while self.0.contains_key(&handle) {
            number += 1;
            handle = format!("{name}\t{number}");
        }
        self.0.insert(handle.clone(), job);
        handle
    }

    pub(super) fn retire(&mut self, line: &JobSchedule, at_ms: u64) {
        self.0.retain(|handle, job| !line_of(handle, job).matches(line));
        self.insert(line.name(), Job::retired(line, at_ms));
    }

    pub(super) fn find(&self, is_wanted: impl Fn(&str, &Job) -> bool) -> Option<String> {
        self.0.iter().find(|(handle, job)| is_wanted(handle, job)).map(|(handle, _)| handle.clone())
    }

    /// The handle of the job with the name and schedule in `line`. Of several, a monitored job is preferred.
    pub(super) fn handle_of(&self, line: &JobSchedule) -> Option<String> {
        let matches = |handle: &str, job: &Job| line_of(handle, job).matches(line);
        self.find(|handle, job| job.is_monitored() && matches(handle, job)).or_else(|| self.find(matches))
    }

    pub(super) fn line(&self, handle: &str) -> JobSchedule {
        line_of(handle, &self.0[handle])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (JobSchedule, &Job)> {
        self.0.iter().map(|(handle, job)| (line_of(handle, job), job))
    }

    /// The failures of all jobs and hosts.
    pub(crate) fn failures(&self) -> Vec<LogEntry> {
        self.0.values().flat_map(Job::failures).collect()
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&JobSchedule) -> bool) {
        self.0.retain(|handle, job| is_kept(&line_of(handle, job)));
    }

    pub(crate) fn retain_failures(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        for job in self.0.values_mut() {
            job.retain_failures(&is_kept);
        }
    }
}

/// How long a failure or a missed period of a job that should succeed `every_ms` is remembered: a week and two periods.
pub(super) fn remembered_for_ms(every_ms: u64) -> u64 {
    every_ms.saturating_mul(2).saturating_add(7 * 24 * 3_600_000)
}

pub(super) fn name_in(handle: &str) -> &str {
    handle.split_once('\t').map_or(handle, |(name, _)| name)
}

fn line_of(handle: &str, job: &Job) -> JobSchedule {
    job.line(name_in(handle))
}

/// Removes the item with the lowest `rank` if `all` has `most` items or more.
pub(super) fn make_room<K: Clone + Ord, T, R: Ord>(all: &mut BTreeMap<K, T>, most: usize, rank: impl Fn(&T) -> R) {
    if all.len() < most {
        return;
    }
    if let Some(name) = all.iter().min_by_key(|(_, item)| rank(item)).map(|(name, _)| name.clone()) {
        all.remove(&name);
    }
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;

    use super::*;
    use crate::exit::ExitKind;
    use crate::job::schedule::period::Period;
    use crate::job::schedule::timetable::Timetable;

    /// Adds a success of the command `args` under a `timetable`.
    fn run(jobs: &mut Jobs, at_ms: u64, timetable: u64, args: u64) {
        let metadata = format!(
            r#""host":"h","expect_ms":9,"due_ms":9,"timetable":{timetable},"schedule":"{timetable}","args":{args}"#
        );
        jobs.add(&LogEntry { at_ms, metadata, ..LogEntry::finished(ExitKind::Ok, 0) }, true);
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
    fn a_declared_run_counts_only_until_0_8_stores_another_command() {
        for (args, counts) in [(1, true), (2, false)] {
            let stored = format!(r#"{{"args":{args},"declared":{{"declaration":{{"config":"/c"}},"job_args":1}}}}"#);
            assert_eq!(serde_json::from_str::<Job>(&stored).unwrap().declared().is_some(), counts);
        }
    }

    #[test]
    fn an_edit_that_0_4_has_only_logged_stays_an_edit() {
        for (period_ms, lines) in [(9, &["@2"][..]), (99, &["@1", "@2"])] {
            let mut jobs = Jobs::default();
            for (number, every_ms) in [(1, 9), (2, period_ms)] {
                let metadata =
                    format!(r#""pid":1,"expect_ms":{every_ms},"due_ms":9,"timetable":{number},"args":{number}"#);
                jobs.add(&LogEntry { metadata, ..LogEntry::finished(ExitKind::Ok, 0) }, true);
            }
            assert_eq!(monitored(&jobs), lines);
        }
    }

    #[test]
    fn a_night_is_missed_only_if_a_majority_of_the_quorum_has_seen_no_run() {
        const DAY_MS: u64 = 24 * 3_600_000;
        let timetable = Timetable::of_once_per(TimeZone::UTC, Period::Day);
        let after = |days: &[u64]| {
            let mut jobs = Jobs::default();
            for at_ms in days.iter().map(|day| day * DAY_MS) {
                let metadata = format!(r#""pid":1,"expect_ms":{DAY_MS},"due_ms":{},"timetable":1"#, at_ms + 2 * DAY_MS);
                let success = LogEntry { at_ms, metadata, ..LogEntry::finished(ExitKind::Ok, 0) };
                jobs.add(&success.with_due(timetable.due(at_ms, None, at_ms)), true);
            }
            jobs
        };
        let [whole, gapped, emptied] = [&[1, 2, 3][..], &[1, 3], &[3]].map(after);
        for (odd, usual, is_missed) in [(&gapped, &whole, false), (&emptied, &gapped, true)] {
            for servers in [[odd, usual, usual], [usual, usual, odd]] {
                let jobs = Jobs::of_quorum(servers.into_iter(), 2);
                assert_eq!(jobs.iter().any(|(_, job)| job.has_passed_over(2 * DAY_MS)), is_missed);
            }
        }
    }

    #[test]
    fn a_merge_keeps_a_refusal_that_has_outlasted_a_success() {
        let mut jobs = Jobs::default();
        let refusal = LogEntry::finished(ExitKind::Usage, 64).with_cause(Some(crate::job::Cause::UnnamedJob));
        for (at_ms, program, end) in [(1, "vacuum", refusal), (2, "backup", LogEntry::finished(ExitKind::Ok, 0))] {
            let metadata = format!(r#""pid":1,"cmd":"{program}","once":"v7""#);
            jobs.add(&LogEntry { at_ms, metadata, ..end }, true);
        }
        let refusals = |jobs: &Jobs| jobs.iter().filter_map(|(_, job)| job.failure()).count();
        assert_eq!([refusals(&jobs), refusals(&jobs.clone().with_imported(&jobs))], [1, 1]);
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
