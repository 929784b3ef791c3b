//! `rlock retire`: writes to a key's log that a job is no longer expected, or that a failure is dismissed.

use std::collections::BTreeSet;

use super::client::RetryingClient;
use super::jobs;
use crate::claim::Owner;
use crate::exit::{Error, Exit, ExitKind};
use crate::job::{Health, JobSchedule, JobState, LogEntry, Problem, RetireTarget, host_of};
use crate::key::Key;
use crate::report::job::{RECENT_ENTRIES, effects, health};
use crate::report::{Notice, ticked};
use crate::run::new_claim_id;
use crate::settings::Settings;
use crate::store::{Appended, glob};
use crate::suggestion;
use crate::text::quoted;

/// Retires the jobs of each key. Exits 1 if a key has no such job, or the job could not be retired.
pub(crate) fn retire(settings: &Settings, keys: &[Key], target: &RetireTarget) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    jobs::require_log(&client)?;
    let mut code = ExitKind::Ok;
    for key in keys {
        let refusal = retire_one(&mut client, key, target, settings)?;
        if let Some(why) = refusal {
            let what = if target.dismiss { "dismissed" } else { "retired" };
            client.logger.log(&Notice::Warning(&format!("{} is not {what}: {why}", ticked(key.as_str()))));
            code = ExitKind::No;
        }
    }
    Ok(code.exit())
}

/// Retires the selected jobs or failures of `key`. Returns the reason if nothing was retired.
fn retire_one(
    client: &mut RetryingClient<'_>,
    key: &Key,
    target: &RetireTarget,
    settings: &Settings,
) -> anyhow::Result<Option<String>> {
    let configured = settings.audit.configured(key);
    let log = client.history(key, RECENT_ENTRIES)?;
    // Inspect the lock, the only sign of a job whose first run is still going. Ignore errors: the user may lack
    // permission.
    let lock = client.inspect(key).ok().map(|status| client.view(key, &status));
    let before = health(&log, lock.as_ref(), &configured);
    let ends = before.ends(target);
    if target.is_whole_key() && settings.expected.contains_key(key)
        || ends.jobs.iter().any(|it| before.is_kept_by_table(it))
    {
        return Ok(Some("the config file expects this job; first remove the job's table from that file".into()));
    }
    if log.totals.count() == 0 && log.totals.failures().is_empty() && before.activity() != JobState::Running {
        let never_ran = "it has never run; run it, or remove its table from the config file";
        return Ok(Some(if settings.expected.contains_key(key) { never_ran.into() } else { unknown(key.as_str()) }));
    }
    if !target.is_whole_key() && ends.is_empty() {
        return Ok(Some(not_found(&before, target)));
    }
    let new_note = if target.is_whole_key() { LogEntry::retirement } else { LogEntry::dismissal };
    let note = new_note(new_claim_id()?, Owner::this_process(None).to_members()).with_ends(&ends);
    if let Appended::Refused(error) = client.append(key, &note)? {
        return Err(Error::from(error).into());
    }
    // Read the log back, because log writes are best effort.
    let later = client.history(key, RECENT_ENTRIES)?;
    let after = health(&later, lock.as_ref(), &configured);
    let is_retired = if target.is_whole_key() { later.totals.expected.retired } else { after.ends(target).is_empty() };
    if is_retired && target.dismiss && settings.output.quiet == 0 {
        for job in troubled(&before).iter().filter(|job| target.selects(job)) {
            let effect = effects::of_dismissal(job, &log, &before, &after);
            client.logger.log(&Notice::Warning(&format!("{}: {effect}", ticked(key.as_str()))));
        }
    }
    Ok((!is_retired).then(|| "it has just run again, or this user cannot write its log".into()))
}

/// The jobs that are failing or overdue.
fn troubled(health: &Health<'_>) -> Vec<JobSchedule> {
    let separate = health.problems().into_iter().filter(|problem| !health.is_implied(problem));
    let job = |problem| match problem {
        Problem::Failing(failure) => Some(failure.line.clone()),
        Problem::Overdue(deadline) => Some(deadline.job()),
        _ => None,
    };
    let mut jobs: Vec<_> = separate.filter_map(job).collect();
    jobs.dedup();
    jobs
}

/// Returns the message for a key without runs.
fn unknown(key: &str) -> String {
    if glob::has_wildcard(key) {
        format!("`retire` takes keys, not patterns (for the keys, see: {})", suggestion::command("status", &[key]))
    } else {
        "no run is on record; give a key as `rlock status` shows it".into()
    }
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
