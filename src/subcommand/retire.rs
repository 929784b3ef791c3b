//! `rlock retire`: writes to a key's log that a job is no longer expected, or that a failure is dismissed.

use std::collections::BTreeSet;

use super::client::Client;
use super::jobs;
use crate::claim::Op;
use crate::exit::{Exit, ExitKind};
use crate::health::{Health, JobState, host_of};
use crate::history::{LogEntry, RetiredItems};
use crate::key::Key;
use crate::report::job::{RECENT_ENTRIES, health};
use crate::report::{Notice, Owner, ticked};
use crate::run::new_claim_id;
use crate::settings::{RetireTarget, Settings};
use crate::store::OpRequest;
use crate::text::quoted;

/// Retires the jobs of each key. Exits 1 if a key has no such job, or the job could not be retired.
pub(crate) fn retire(settings: &Settings, keys: &[Key]) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    jobs::require_log(&client)?;
    let mut code = ExitKind::Ok;
    for key in keys {
        let refusal = retire_one(&mut client, key, settings)?;
        if let Some(why) = refusal {
            client.logger.log(&Notice::Warning(&format!("{} is not retired: {why}", ticked(key.as_str()))));
            code = ExitKind::No;
        }
    }
    Ok(code.exit())
}

/// Retires the selected jobs or failures of `key`. Returns the reason if nothing was retired.
fn retire_one(client: &mut Client<'_>, key: &Key, settings: &Settings) -> anyhow::Result<Option<String>> {
    let target = &settings.retire_target;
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
        return Ok(Some("no run is on record; give a key as `rlock status` shows it".into()));
    }
    if !target.is_whole_key() && is_nothing(&ends) {
        return Ok(Some(not_found(&before, target)));
    }
    // Send the log entry with the release of an unused claim ID, which has no other effect.
    let id = new_claim_id()?;
    let new_note = if target.is_whole_key() { LogEntry::retirement } else { LogEntry::dismissal };
    let note = new_note(id, Owner::this_process(None).to_members()).with_ends(&ends);
    let release = Op::Drop { id, ttl_ms: 0 };
    client.request(|store, deadline| store.apply(OpRequest::of_owner(key, &release, Some(&note)), deadline).result)?;
    // Read the log back, because log writes are best effort.
    let log = client.history(key, RECENT_ENTRIES)?;
    let is_retired = if target.is_whole_key() {
        log.totals.expected.retired
    } else {
        is_nothing(&health(&log, lock.as_ref(), &configured).ends(target))
    };
    Ok((!is_retired).then(|| "it has just run again, or this user cannot write its log".into()))
}

fn is_nothing(ends: &RetiredItems) -> bool {
    ends.jobs.is_empty() && ends.failures.is_empty()
}

/// Returns the message for a `--job` or `--host` that matches nothing, with the valid values.
fn not_found(health: &Health<'_>, target: &RetireTarget) -> String {
    let of_job = health.ends(&RetireTarget { host: None, ..target.clone() });
    let (what, option, values) = if target.job.is_some() && is_nothing(&of_job) {
        ("job", "--job", health.labels())
    } else {
        let mut failures = health.failures();
        failures.retain(|it| target.job.is_none() || it.run.id.is_some_and(|id| of_job.failures.contains(&id)));
        ("failure", "--host", failures.iter().filter_map(|it| host_of(&it.run)).collect::<BTreeSet<_>>())
    };
    if values.is_empty() {
        return format!("there is no {what} to end; see `rlock status`");
    }
    let values: Vec<_> = values.iter().map(|value| quoted(value)).collect();
    format!("it has no such {what}; {option} can be {}", values.join(" or "))
}
