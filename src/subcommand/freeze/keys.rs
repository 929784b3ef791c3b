//! Finds the keys that the operands of `freeze` stand for.

use std::collections::BTreeSet;

use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::report::{Notice, ticked};
use crate::settings::{Patterns, Settings};
use crate::store::glob;
use crate::subcommand::client::RetryingClient;
use crate::subcommand::read_ahead::ReadAhead;
use crate::subcommand::{jobs, operands};
use crate::text::shown;

/// Returns the keys that are named, and those of the jobs that `status` shows for each glob. Fails with 1 if a glob
/// matches no job.
pub(super) fn select(
    client: &mut RetryingClient<'_>,
    patterns: &Patterns,
    settings: &Settings,
) -> anyhow::Result<BTreeSet<Key>> {
    let globs = patterns.without_names();
    let (mut keys, retired) =
        if globs.given().is_empty() { Default::default() } else { of_jobs(client, &globs, settings)? };
    if let Some(&pattern) = operands::unmatched(client, &globs, &keys).first() {
        client.note_default_store();
        let why = jobs::none_found(&client.store.name(), &Some(pattern).into(), &retired);
        return Err(ExitKind::No.error(format!("nothing was frozen: {why}")).into());
    }

    let names: Vec<_> = patterns.given().iter().filter_map(|pattern| glob::literal(pattern)).collect();
    let literal: Vec<_> = names.iter().map(|name| parse(client, name)).collect::<Result<_, _>>()?;
    warn_of_unknown(client, &names, &literal);
    keys.extend(literal);
    Ok(keys)
}

/// The keys of the jobs that match `globs`, and apart from them the retired keys.
fn of_jobs(
    client: &mut RetryingClient<'_>,
    globs: &Patterns,
    settings: &Settings,
) -> anyhow::Result<(BTreeSet<Key>, Vec<String>)> {
    let jobs::FoundJobs { jobs, retired, .. } = jobs::read(client, globs, settings, &mut |_, _, _| {})?;
    // `status` also has rows for a glob whose table in the config file is wrong.
    let of_keys = jobs.iter().filter(|job| job.gauges.has_log || !glob::has_wildcard(&job.key));
    Ok((of_keys.flat_map(|job| Key::parse(&job.key)).collect(), retired))
}

fn parse(client: &RetryingClient<'_>, name: &str) -> Result<Key, Error> {
    let key = Key::parse(name).map_err(|why| ExitKind::Usage.error(format!("the key `{}` {why}", shown(name, 40))))?;
    Ok(client.settings.url.canonical(&key).unwrap_or(key))
}

/// Warns of the `keys` that have never run, since their `names` may be mistyped. They can be frozen too.
fn warn_of_unknown(client: &mut RetryingClient<'_>, names: &[String], keys: &[Key]) {
    if client.logger.output().quiet > 0 || client.settings.options.log.entries == 0 {
        return;
    }
    let store = client.store.name();
    let mut logs = ReadAhead::new(keys);
    for (name, key) in names.iter().zip(keys) {
        if logs.history(client, key, 1).is_ok_and(|log| log.totals.count() == 0 && log.entries.is_empty()) {
            let warning = format!("{} has no recorded run in {store}; freezing it anyway", ticked(name));
            client.logger.log(&Notice::Warning(&warning));
            // Let stderr catch up, since the logger drops lines once too many wait.
            client.flush();
        }
    }
}
