//! Decides what `retire` does to one key, and words the result.

use std::collections::BTreeSet;

use crate::job::{Health, History, JobSchedule, JobState, RetireTarget, RetiredItems, host_of};
use crate::report::job::effects;
use crate::report::ticked;
use crate::text::quoted;

pub(super) enum RetirePlan {
    /// Log the end of these jobs and failures.
    End(RetiredItems),
    /// There is nothing to end, for this reason. That is an error only if the key was named.
    Nothing(String),
    /// The config file keeps the job expected.
    Expected,
}

impl RetirePlan {
    /// `is_expected` says whether the key's own table in the config file expects a job.
    pub(super) fn new(target: &RetireTarget, log: &History, health: &Health<'_>, is_expected: bool) -> Self {
        let ends = health.ends(target);
        if target.is_whole_key() && is_expected || ends.jobs.iter().any(|it| health.is_kept_by_table(it)) {
            return Self::Expected;
        }
        if log.totals.count() == 0 && log.totals.failures().is_empty() && health.activity() != JobState::Running {
            return Self::Nothing(if is_expected {
                "it has never run; run it, or remove its section from the config file".into()
            } else {
                "the log has no run of it; pass a key as `rlock status` shows it".into()
            });
        }
        if !target.is_whole_key() && ends.is_empty() {
            return Self::Nothing(not_found(health, target));
        }
        Self::End(ends)
    }
}

/// Whether `target` is the whole key, and that is retired already. It may still be held or frozen.
pub(super) fn is_repeated(target: &RetireTarget, log: &History, health: &Health<'_>) -> bool {
    let is_retired =
        health.activity() == JobState::Retired || log.totals.expected.retired && health.jobs().count() == 0;
    target.is_whole_key() && is_retired && troubled(health).is_empty()
}

/// Says what has changed for a key, given its `log` before that. Each text follows the key's name.
pub(super) fn changes(target: &RetireTarget, log: &History, before: &Health<'_>, after: &Health<'_>) -> Vec<String> {
    let of_job = target.job.as_ref().map(|job| format!(" of the job {}", ticked(job))).unwrap_or_default();
    if target.dismiss {
        let jobs = troubled(before).into_iter().filter(|job| target.selects(job));
        let effects: Vec<_> = jobs.map(|job| effects::of_dismissal(&job, log, before, after)).collect();
        // A failure raises no alarm while other hosts succeed.
        return if effects.is_empty() { vec![format!("dismissed the earlier failures{of_job}")] } else { effects };
    }
    vec![match (&target.host, &target.job) {
        (Some(host), _) => format!("dismissed the failures{of_job} on {}", host_in_words(host)),
        (None, Some(job)) => format!("retired the job {}", ticked(job)),
        (None, None) if is_repeated(target, log, before) => "already retired".into(),
        (None, None) => "retired".into(),
    }]
}

/// Says what a key would need for `target` to end something. The text follows "no key".
pub(super) fn needed(target: &RetireTarget) -> String {
    let job = target.job.as_deref().map(ticked);
    match (&target.host, job) {
        (Some(host), Some(job)) => format!("has a failure of the job {job} on {}", host_in_words(host)),
        (Some(host), None) => format!("has a failure on {}", host_in_words(host)),
        (None, Some(job)) if target.dismiss => format!("has a job {job} that is failing or overdue"),
        (None, None) if target.dismiss => "is failing or overdue".into(),
        (None, Some(job)) => format!("has a job {job} to retire"),
        (None, None) => "has a job to retire".into(),
    }
}

fn host_in_words(host: &str) -> String {
    if host.is_empty() { "unknown hosts".into() } else { ticked(host) }
}

/// The jobs that are failing or overdue.
fn troubled(health: &Health<'_>) -> Vec<JobSchedule> {
    let separate = health.problems().into_iter().filter(|problem| !health.is_implied(problem));
    let mut jobs: Vec<_> = separate.filter_map(|problem| problem.job()).collect();
    jobs.dedup();
    jobs
}

/// Returns the message for a `--job` or `--host` that matches nothing, with the valid values.
fn not_found(health: &Health<'_>, target: &RetireTarget) -> String {
    let of_job = health.ends(&RetireTarget { host: None, dismiss: false, ..target.clone() });
    let (what, option, values) = if target.job.is_some() && of_job.is_empty() {
        ("job", "--job", health.labels())
    } else if target.dismiss {
        return "it is neither failing nor overdue".into();
    } else {
        let mut failures = Vec::from_iter(health.failures());
        failures.retain(|it| target.job.is_none() || it.run.id.is_some_and(|id| of_job.failures.contains(&id)));
        ("failure", "--host", failures.iter().filter_map(|it| host_of(&it.run)).collect::<BTreeSet<_>>())
    };
    if values.is_empty() {
        return format!("there is no {what} to end; see `rlock status`");
    }
    let values: Vec<_> = values.iter().map(|value| quoted(value)).collect();
    format!("it has no such {what}; {option} can be {}", values.join(" or "))
}
