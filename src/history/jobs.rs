//! The health of each job on a key, and of each host that runs it. Jobs differ in their `--once-name`. Without names,
//! they differ if both their timetables and their command lines do, since an edit usually changes only one.
//!
//! The rest of the totals is about the key as a whole, where any success ends any failure.
//! `store/redis/lua/jobs.lua` has the same rules.

mod merge;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::due::Due;
use super::expectation::Expectation;
use super::{LogEntry, RunResult, RunVerdict, is_default};
use crate::claim::record::OwnerMembers;

/// How many jobs a key keeps, and how many failing hosts a job keeps. Those that were seen last stay.
const MOST_JOBS: usize = 32;
const MOST_HOSTS: usize = 8;

/// Begins the entry of a further job without a name. No name has it.
const UNNAMED: char = '\t';

/// The jobs by their names. That of the first job without a name is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Jobs(BTreeMap<String, Job>);

/// Times are milliseconds since 1970. A failure is kept as text, because Lua would round its token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Job {
    /// When its last run or skip ended.
    at_ms: u64,
    /// The checksums of its latest timetable, and of the command line that came with that.
    #[serde(skip_serializing_if = "Option::is_none")]
    timetable: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    args: Option<u64>,
    /// A new job may be this one after an edit, so this one is not judged until its next run or skip.
    #[serde(skip_serializing_if = "is_default")]
    replaced: bool,
    /// The program and the host of its last run.
    #[serde(skip_serializing_if = "Option::is_none")]
    cmd: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    success_ms: Option<u64>,
    /// Its last failure, until it succeeds.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    expected: Expectation,
    #[serde(skip_serializing_if = "Option::is_none")]
    due: Option<Due>,
    /// While it has only found the key busy: when it is overdue by `--overdue-after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_limit_ms: Option<u64>,
    /// The first scheduled time of its last series of periods without a success.
    #[serde(skip_serializing_if = "Option::is_none")]
    missed_ms: Option<u64>,
    /// When the success ended that followed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    resumed_ms: Option<u64>,
    /// The hosts whose last run has failed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    hosts: BTreeMap<String, FailedHost>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct FailedHost {
    at_ms: u64,
    failure: String,
    /// It has failed both before and after a success elsewhere, so the cause is on this host.
    #[serde(skip_serializing_if = "is_default")]
    repeated: bool,
}

impl Jobs {
    /// Takes a writer's run that counts. `is_latest`: no later run has overtaken it.
    pub(super) fn add(&mut self, run: &LogEntry, is_latest: bool) {
        let Some(owner) = OwnerMembers::of(&run.record).filter(|_| !run.cannot_succeed()) else { return };
        let name = owner.once_name.clone().unwrap_or_else(|| self.entry_of_unnamed(&owner));
        if !self.0.contains_key(&name) {
            for (other, job) in &mut self.0 {
                job.replaced |= job.may_have_become(&owner, is_unnamed(other));
            }
            make_room(&mut self.0, MOST_JOBS, |job| job.at_ms);
        }
        let job = self.0.entry(name).or_default();
        job.at_ms = run.at_ms;
        job.replaced = false;
        job.timetable = owner.timetable.or(job.timetable);
        job.args = owner.args.or(job.args);
        job.follow_timetable(run, &owner);
        if is_latest && !run.is_skip() {
            job.track_health(run, owner);
        }
    }

    /// The entry that is most like the run of this `owner`, or else a new one.
    fn entry_of_unnamed(&self, owner: &OwnerMembers) -> String {
        let likeness = |job: &Job| {
            let has_timetable = owner.timetable.is_some() && job.timetable == owner.timetable;
            let has_args = owner.args.is_some() && job.args == owner.args;
            let is_possible = !job.replaced && (owner.timetable.is_none() || job.timetable.is_none());
            (has_timetable || has_args || is_possible)
                .then(|| (has_timetable, has_args, job.cmd == owner.cmd, job.at_ms))
        };
        let unnamed = self.0.iter().filter(|(name, _)| is_unnamed(name));
        match (unnamed.filter_map(|(name, job)| Some((likeness(job)?, name))).max(), owner.timetable) {
            (Some((_, name)), _) => name.clone(),
            (None, Some(timetable)) if self.0.contains_key("") => format!("{UNNAMED}{timetable}"),
            (None, _) => String::new(),
        }
    }

    /// Each with its name, which may be empty.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Job)> {
        self.0.iter().map(|(name, job)| (if is_unnamed(name) { "" } else { name.as_str() }, job))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| is_kept(name));
    }

    /// Those of all jobs and hosts.
    pub(crate) fn failures(&self) -> Vec<LogEntry> {
        let of_hosts = self.0.values().flat_map(Job::failed_hosts).map(|(run, _)| run);
        self.0.values().filter_map(Job::failure).chain(of_hosts).collect()
    }

    pub(crate) fn retain_failures(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        let is_kept = |text: &str| parsed(text).is_some_and(|failure| is_kept(&failure));
        for job in self.0.values_mut() {
            job.failure.take_if(|text| !is_kept(text));
            job.hosts.retain(|_, host| is_kept(&host.failure));
        }
    }

    /// The latest word on each job, from two servers that may each have missed some runs.
    pub(crate) fn merged(mut self, other: &Self) -> Self {
        for (name, theirs) in &other.0 {
            let own = self.0.entry(name.clone()).or_default();
            let success_ms = own.success_ms.max(theirs.success_ms);
            if theirs.at_ms > own.at_ms {
                own.clone_from(theirs);
            }
            own.success_ms = success_ms;
        }
        self
    }
}

impl Job {
    /// Whether the new job of `owner` may be this one under a new name, or with a new timetable and command line.
    fn may_have_become(&self, owner: &OwnerMembers, is_unnamed: bool) -> bool {
        // As for `--once-per`, periods that differ 3.5 times are those of two jobs.
        let [own_ms, new_ms] = [self.expected.every_ms, owner.expect_ms.unwrap_or(0)];
        if own_ms.max(new_ms).saturating_mul(2) >= own_ms.min(new_ms).saturating_mul(7) {
            return false;
        }
        if owner.once_name.is_none() && is_unnamed {
            return true;
        }
        let is_alike = is_unnamed && self.cmd == owner.cmd || self.args.is_some() && self.args == owner.args;
        is_alike && self.failure.is_none()
    }

    fn follow_timetable(&mut self, run: &LogEntry, owner: &OwnerMembers) {
        let has_succeeded = run.result == Some(RunResult::Succeeded);
        let is_done = has_succeeded || run.verdict() == Some(RunVerdict::AlreadyDone);
        self.expected = self.expected.after(run);
        match (self.due, run.due()) {
            (Some(old), Some(new)) => {
                if let Some(missed_ms) = old.missed_before(new).filter(|_| has_succeeded) {
                    self.missed_ms = Some(missed_ms);
                    self.resumed_ms = Some(run.at_ms);
                }
                self.due = Some(old.followed_by(new, is_done));
            }
            (None, new) => self.due = new.map(|new| new.first(is_done)),
            (Some(old), None) => {
                let has_interval = owner.expect_ms.is_some() && owner.due_ms.is_none();
                // By hand, or by an earlier release.
                let has_made_up = run.at_ms >= old.next_ms() && (has_succeeded || owner.expect_ms.is_some());
                if is_done && (has_interval || has_made_up) {
                    self.due = None;
                }
            }
        }
        self.first_limit_ms = self.first_limit_ms.or(owner.overdue_ms).filter(|_| self.due.is_none() && !is_done);
    }

    fn track_health(&mut self, run: &LogEntry, owner: OwnerMembers) {
        let host = owner.host.clone().unwrap_or_default();
        if run.result == Some(RunResult::Succeeded) {
            self.success_ms = Some(run.at_ms);
            self.failure = None;
            self.hosts.remove(&host);
        } else if run.is_failure() && (owner.once.is_some() || owner.expect_ms.is_some()) {
            // Any other run may be one by hand, whose failure no success of its own need follow.
            self.failure = Some(run.to_json());
        }
        if matches!(run.result, Some(RunResult::Failed | RunResult::Lost)) && !run.was_told_to_stop() {
            let earlier = self.hosts.remove(&host);
            let repeated = earlier.is_some_and(|it| it.repeated || self.success_ms > Some(it.at_ms));
            make_room(&mut self.hosts, MOST_HOSTS, |host| host.at_ms);
            self.hosts.insert(host, FailedHost { at_ms: run.at_ms, failure: run.to_json(), repeated });
        }
        self.cmd = owner.cmd;
        self.host = owner.host;
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.replaced
    }

    pub(crate) fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    pub(crate) fn success_ms(&self) -> Option<u64> {
        self.success_ms
    }

    pub(crate) fn expected(&self) -> Expectation {
        self.expected
    }

    pub(crate) fn due(&self) -> Option<Due> {
        self.due
    }

    pub(crate) fn first_limit_ms(&self) -> Option<u64> {
        self.first_limit_ms
    }

    pub(crate) fn missed_ms(&self) -> Option<u64> {
        self.missed_ms
    }

    pub(crate) fn resumed_ms(&self) -> Option<u64> {
        self.resumed_ms
    }

    pub(crate) fn failure(&self) -> Option<LogEntry> {
        parsed(self.failure.as_ref()?)
    }

    /// The last run of each host on which that has failed, and whether the cause is on that host.
    pub(crate) fn failed_hosts(&self) -> impl Iterator<Item = (LogEntry, bool)> {
        self.hosts.values().filter_map(|host| Some((parsed(&host.failure)?, host.repeated)))
    }
}

fn is_unnamed(name: &str) -> bool {
    name.is_empty() || name.starts_with(UNNAMED)
}

fn parsed(failure: &str) -> Option<LogEntry> {
    serde_json::from_str(failure).ok()
}

/// Removes the oldest if there is no room for another.
fn make_room<T>(all: &mut BTreeMap<String, T>, most: usize, at_ms: impl Fn(&T) -> u64) {
    let oldest = all.iter().min_by_key(|(_, item)| at_ms(item)).map(|(name, _)| name.clone());
    if let Some(name) = oldest.filter(|_| all.len() >= most) {
        all.remove(&name);
    }
}
