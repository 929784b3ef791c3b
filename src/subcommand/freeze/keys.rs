//! Finds the keys that the operands of `freeze` stand for.

use std::collections::BTreeSet;

use crate::exit::ExitKind;
use crate::key::Key;
use crate::report::{Notice, ticked};
use crate::settings::{Patterns, Settings};
use crate::store::glob;
use crate::subcommand::client::RetryingClient;
use crate::subcommand::jobs;
use crate::text::shown;

/// Returns the keys that are named, and those of the jobs that `status` shows for each glob. Fails with 1 if a glob
/// matches no job.
pub(super) fn select(
    client: &mut RetryingClient<'_>,
    patterns: &Patterns,
    settings: &Settings,
) -> anyhow::Result<BTreeSet<Key>> {
    let globs = patterns.without_names();
    let mut keys = if globs.given().is_empty() { BTreeSet::new() } else { of_jobs(client, &globs, settings)? };
    for pattern in globs.unmatched(keys.iter().map(Key::as_str)) {
        // Ask the store, which may spell its keys otherwise.
        let alone = Patterns::from(Some(pattern));
        if keys.is_empty() || of_jobs(client, &alone, settings)?.is_empty() {
            client.note_default_store();
            let why = jobs::none_found(&client.store.name(), &alone);
            return Err(ExitKind::No.error(format!("nothing was frozen: {why}")).into());
        }
    }

    for name in patterns.given().iter().filter_map(|pattern| glob::literal(pattern)) {
        keys.insert(named(client, &name)?);
    }
    Ok(keys)
}

fn of_jobs(client: &mut RetryingClient<'_>, globs: &Patterns, settings: &Settings) -> anyhow::Result<BTreeSet<Key>> {
    let (jobs, _) = jobs::read(client, globs, settings, &mut |_, _, _| {})?;
    // `status` also has rows for a glob whose table in the config file is wrong.
    let of_keys = jobs.iter().filter(|job| job.gauges.has_log || !glob::has_wildcard(&job.key));
    Ok(of_keys.flat_map(|job| Key::parse(&job.key)).collect())
}

/// Parses a key. A job that has never run can be frozen too, but gets a warning, since its key may be mistyped.
fn named(client: &mut RetryingClient<'_>, name: &str) -> anyhow::Result<Key> {
    let key = Key::parse(name).map_err(|why| ExitKind::Usage.error(format!("the key `{}` {why}", shown(name, 40))))?;
    let key = client.settings.url.canonical(&key).unwrap_or(key);
    let may_warn = client.logger.output().quiet == 0 && client.settings.options.log.entries > 0;
    if may_warn && client.history(&key, 1).is_ok_and(|log| log.totals.count() == 0 && log.entries.is_empty()) {
        let warning = format!("{} has no run on record in {}; freezing it anyway", ticked(name), client.store.name());
        client.logger.log(&Notice::Warning(&warning));
    }
    Ok(key)
}
