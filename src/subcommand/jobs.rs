//! Reads and judges the jobs of a store, for `status`, `check` and `metrics`.

use std::collections::{BTreeSet, HashSet};

use super::client::RetryingClient;
use super::damage::{Damage, why_damaged};
use super::search::search;
use crate::exit::{Error, ExitKind};
use crate::job::{History, JobState};
use crate::key::Key;
use crate::report::job::{JobView, RECENT_ENTRIES};
use crate::report::{KeyView, ticked};
use crate::settings::{Patterns, Settings};
use crate::store::{KeyStatus, Scope, glob};
use crate::suggestion;

/// Fails if the log is turned off, because a job's failures would then go unnoticed.
pub(super) fn require_log(client: &RetryingClient<'_>) -> Result<(), Error> {
    if client.settings.options.log.entries > 0 {
        return Ok(());
    }
    Err(ExitKind::Config.error("the log is turned off, so nothing is known of any job; raise log-entries"))
}

/// What a search for jobs has found.
pub(super) struct FoundJobs {
    /// The jobs that are not retired, worst first.
    pub(super) jobs: Vec<JobView>,
    /// The keys whose jobs are retired.
    pub(super) retired: Vec<String>,
    pub(super) damage: Damage,
}

/// Returns the jobs that match `patterns`. Includes jobs that the store does not know,
/// if the config file expects them or has an error for them. Shows `each` what was read of a key that the store knows.
pub(super) fn read(
    client: &mut RetryingClient<'_>,
    patterns: &Patterns,
    settings: &Settings,
    each: &mut dyn FnMut(&Key, &KeyStatus, &History),
) -> anyhow::Result<FoundJobs> {
    require_log(client)?;
    let Settings { expected, audit, .. } = settings;
    let mut jobs = Vec::new();
    let mut unread: BTreeSet<_> = expected.keys().filter(|key| patterns.selects(key.as_str())).cloned().collect();
    let store = client.store.name();
    let ((), mut damage) = search(client, patterns, |search| {
        let found = search.jobs(Scope::Jobs, &unread)?;
        search.read_logs(&found.keys().cloned().collect::<Vec<_>>(), RECENT_ENTRIES, |key, log| {
            unread.remove(key);
            let status = found[key].as_ref().inspect(|status| each(key, status, &log));
            let lock = status.filter(|it| !it.is_unknown()).map(|status| KeyView::of(key.as_str(), &store, status));
            let job = JobView::new(key.as_str(), &log, lock.as_ref(), &audit.configured(key));
            // Skip a key that only another program locks. Force-releasing such a lock creates a log, but not a job.
            let has_log_without_runs = log.exists() && log.totals.count() == 0;
            let is_only_foreign = job.state == JobState::Held && job.holders == 0 && job.waiters == 0;
            if !(has_log_without_runs && is_only_foreign) {
                jobs.push(job);
            }
        })
    })?;
    // Fail if an expected key was not read: the search silently skips logs that this user may not read.
    if let Some(key) = unread.iter().find(|key| !damage.has(key)) {
        let why = format!(
            "the config file expects {}, but this user may not read its log; pass a pattern that leaves it out",
            ticked(key.as_str())
        );
        return Err(ExitKind::Refused.error(why).into());
    }
    add_refused(client, &mut jobs, &mut damage, patterns, settings)?;
    let retired = jobs.iter().filter(|job| job.state == JobState::Retired).map(|job| job.key.clone()).collect();
    // Drop retired jobs, and jobs of which nothing is known. A job looks unknown if its first run began after its
    // lock was read.
    jobs.retain(|job| job.state != JobState::Retired && !job.is_unknown());
    jobs.sort_by_cached_key(|job| job.state);
    Ok(FoundJobs { jobs, retired, damage })
}

/// Adds the jobs whose runs fail without a log entry, because of a damaged record or a config error.
pub(super) fn add_refused(
    client: &mut RetryingClient<'_>,
    jobs: &mut Vec<JobView>,
    damage: &mut Damage,
    patterns: &Patterns,
    settings: &Settings,
) -> anyhow::Result<()> {
    for key in jobs.iter().filter(|job| job.state != JobState::Retired).flat_map(|job| Key::parse(&job.key)) {
        if let Err(error) = check_records(client, &key) {
            damage.add(&key, why_damaged(&error).ok_or(error)?);
        }
    }
    jobs.retain(|job| !Key::parse(&job.key).is_ok_and(|key| damage.has(&key)));
    jobs.extend(damage.keys().map(|(key, why)| JobView::refused(key.as_str(), ExitKind::Config.error(why))));

    let audit = &settings.audit;
    let tables = audit.table_names().filter(|name| patterns.selects(name.as_str())).cloned();
    let named = patterns.globs().flat_map(|pattern| Key::parse(pattern.unwrap_or("*")));
    let known: HashSet<_> = jobs.iter().map(|job| job.key.as_str()).collect();
    let unseen: BTreeSet<_> = tables.chain(named).filter(|name| !known.contains(name.as_str())).collect();
    let unseen =
        unseen.iter().filter_map(|name| Some(JobView::refused(name.as_str(), audit.configured(name).refusal?)));
    let (globs, keys): (Vec<_>, Vec<_>) = unseen.partition(|job| glob::has_wildcard(&job.key));
    jobs.extend(keys);
    // List a key pattern whose settings in the config file would fail new jobs, unless another row shows that error.
    let mut reasons: HashSet<_> = jobs.iter().map(|job| job.gauges.reason.clone()).collect();
    jobs.extend(globs.into_iter().filter(|glob| reasons.insert(glob.gauges.reason.clone())));
    Ok(())
}

/// Fails if the local store finds the key's IDs or its highest build damaged, or cannot read them.
pub(super) fn check_records(client: &mut RetryingClient<'_>, key: &Key) -> anyhow::Result<()> {
    if client.store.repairs().is_none() {
        return Ok(());
    }
    client.request(|store, deadline| store.repairs().map_or(Ok(()), |store| store.check_records(key, deadline)))
}

/// Whether `pattern` matches one of the `retired` keys.
pub(super) fn is_retired(pattern: &str, retired: &[String]) -> bool {
    retired.iter().any(|key| glob::selects(Some(pattern), key))
}

/// Returns the message for a search that found no job, other than those of the `retired` keys.
pub(super) fn none_found(store: &str, patterns: &Patterns, retired: &[String]) -> String {
    match patterns.given().first() {
        None if retired.is_empty() => {
            format!("no jobs in {store}; if any have run, this is the wrong store or it has lost its data")
        }
        None => format!("every job in {store} is retired"),
        Some(pattern) if is_retired(pattern, retired) => {
            format!("every job that matches {} is retired", ticked(pattern))
        }
        Some(pattern) => {
            let all = suggestion::command("status", &[]);
            format!("no job matches {} in {store}; to see all jobs, run: {all}", ticked(pattern))
        }
    }
}
