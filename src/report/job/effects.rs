//! Tells an operator what a run by hand or a dismissal means for a job.

use super::advice::{id_options, subject};
use super::{detail, minute_in};
use crate::job::{Caveat, Health, History, JobSchedule, attempts_left, word};
use crate::report::ticked;
use crate::suggestion::{key_options, option};

/// Says what a run on `key` will leave as it is, and what the run lacks. The text follows the key's name.
pub(crate) fn of_run(key: &str, health: &Health<'_>, Caveat { job, problem, open, is_backfill }: &Caveat) -> String {
    let name = job.given_name();
    let which = name.map_or("the scheduled job".into(), |name| format!("the job {}", ticked(name)));
    let effect = match (problem, open) {
        (Some(state), _) => format!("this run does not count for {which}, which stays {}", word(state)),
        (None, open) => {
            let period = open.as_ref().map(|open| subject(health, open)).unwrap_or_default();
            format!("after this run, {period} stays due, so {which} repeats the work if it has attempts left")
        }
    };
    if *is_backfill {
        return format!("{effect}; the period of its ID is over");
    }
    let remedy = match (open, name) {
        (Some(open), _) => match open.keys.all(key) {
            Some(keys) => format!("the options {} {}", key_options(&keys), id_options(open)),
            None => format!("the job's keys and {}", id_options(open)),
        },
        (None, Some(name)) => option("--name", name),
        (None, None) => "the job's exact command line".into(),
    };
    format!("{effect}; if this is that job's work, pass it {remedy}")
}

/// Says what comes next for a job whose problems were dismissed, given its key's health `before` and `after` that.
pub(crate) fn of_dismissal(job: &JobSchedule, log: &History, before: &Health<'_>, after: &Health<'_>) -> String {
    let mut parts = vec!["dismissed".to_owned()];
    if let Some(open) = before.open_id(job) {
        let then = match attempts_left(log, &open.id, job) {
            Some(0) => "but has no attempts left, so the job's usual command will not retry it",
            Some(_) => "and has attempts left, so the job's usual command will still retry it",
            None => "so the job's usual command will still retry it, unless it has --attempts and has used them up",
        };
        parts.push(format!("{} is not done, {then}", subject(before, &open)));
    }
    if let Some(deadline) = after.deadlines().iter().find(|deadline| deadline.job().matches(job)) {
        let time = minute_in(deadline.overdue_at_ms, after.zone(job));
        parts.push(format!("without a success, the job is overdue after {time}"));
    }
    detail::named(job, &parts.join("; "))
}
