//! Reads and judges the jobs of a store, for `status` and `check`.

use std::collections::BTreeSet;

use super::client::Client;
use super::damage::Damage;
use super::search::search;
use crate::exit::{Error, ExitKind};
use crate::history::History;
use crate::report::job::{JobState, JobView, RECENT_ENTRIES};
use crate::report::ticked;
use crate::settings::{Configured, Settings};

/// Without a log, a failure would pass for silence.
pub(super) fn require_log(client: &Client<'_>) -> Result<(), Error> {
    if client.settings.options.log.entries > 0 {
        return Ok(());
    }
    Err(ExitKind::Config.error("the log is turned off, so nothing is known of any job; raise log-entries"))
}

/// The jobs that match `pattern` and are not retired, the worst first. Those that the config file expects or refuses
/// by name count even if the store knows nothing of them.
pub(super) fn read(
    client: &mut Client<'_>,
    pattern: Option<&str>,
    settings: &Settings,
) -> anyhow::Result<(Vec<JobView>, Damage)> {
    require_log(client)?;
    let Settings { expected, audit, filter, .. } = settings;
    let mut jobs = Vec::new();
    let mut unseen: BTreeSet<_> = audit.named_keys().filter(|key| filter.selects(pattern, key.as_str())).collect();
    let mut unread: BTreeSet<_> =
        expected.keys().filter(|key| filter.selects(pattern, key.as_str())).cloned().collect();
    let ((), damage) = search(client, pattern, |search| {
        let in_use = search.held_as(Box::new)?;
        let mut keys: BTreeSet<_> = search.logged()?.into_iter().chain(in_use.keys().cloned()).collect();
        keys.extend(unread.clone());
        search.read_logs(&Vec::from_iter(keys), RECENT_ENTRIES, |key, log| {
            unread.remove(key);
            unseen.remove(key);
            let job = JobView::new(key.as_str(), &log, in_use.get(key).map(Box::as_ref), &audit.configured(key));
            let job = job.refused_for(audit.refusal(key));
            // A first run may have begun between the two searches.
            if job.state != JobState::Retired && !job.is_unknown() {
                jobs.push(job);
            }
        })
    })?;
    // The search leaves out what this user may not read.
    if let Some(key) = unread.iter().find(|key| !damage.has(key)) {
        let why = format!(
            "the config file expects {}, but this user may not read its log; give a pattern without it",
            ticked(key.as_str())
        );
        return Err(ExitKind::Refused.error(why).into());
    }
    for key in unseen {
        let job = JobView::new(key.as_str(), &History::default(), None, &Configured::default())
            .refused_for(audit.refusal(key));
        if job.state == JobState::Misconfigured {
            jobs.push(job);
        }
    }
    jobs.sort_by_key(|job| job.state);
    Ok((jobs, damage))
}

/// What it means that there is no job.
pub(super) fn none_found(store: &str, pattern: Option<&str>) -> String {
    let which = pattern.map(|pattern| format!(" that matches {}", ticked(pattern))).unwrap_or_default();
    format!("no job{which} is on record in {store}; check the store, and that its runs keep a log")
}
