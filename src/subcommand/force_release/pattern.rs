//! Refuses a pattern in place of a key, which would free nothing and still exit 0.

use std::collections::BTreeSet;

use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::report::ticked;
use crate::settings::ForceReleaseSettings;
use crate::store::glob;
use crate::store::{Found, Scope, SearchQuery};
use crate::subcommand::client::RetryingClient;
use crate::suggestion;

/// How many matching keys the error names.
const MOST_NAMED: usize = 10;

/// Fails with 64 if a key with wildcards is not in use itself, but matches keys that are. Ignores store errors, which
/// the release of that key will report.
pub(super) fn refuse_any(client: &mut RetryingClient<'_>, force: &ForceReleaseSettings) -> Result<(), Error> {
    for key in force.keys.iter().filter(|key| glob::has_wildcard(key.as_str()) && force.references.0.is_empty()) {
        if !client.inspect(key).is_ok_and(|status| status.is_unknown()) {
            continue;
        }
        let (matches, has_foreign) = in_use(client, key.as_str()).unwrap_or_default();
        if !matches.is_empty() {
            return Err(refusal(key, &matches));
        }
        if has_foreign {
            let list = suggestion::command("list --all", &[key.as_str()]);
            let key = ticked(key.as_str());
            let advice = format!("it matches keys of other programs, so name each in full (see: {list})");
            return Err(
                ExitKind::Usage.error(format!("{key} is a key here, not a pattern; nothing was freed; {advice}"))
            );
        }
    }
    Ok(())
}

/// Returns rlock's keys in use that match `pattern`, and whether another program's key matches too.
///
/// Shows no progress line: only one Ctrl-C handler can be installed, and the wait for a holder needs it.
fn in_use(client: &mut RetryingClient<'_>, pattern: &str) -> anyhow::Result<(BTreeSet<Key>, bool)> {
    let mut keys = BTreeSet::new();
    let mut has_foreign = false;
    let mut visit = |event| {
        match event {
            Found::Key(_, status) if status.foreign.is_some() => has_foreign = true,
            Found::Other(_) => has_foreign = true,
            Found::Key(key, _) | Found::Damaged(key, _) => _ = keys.insert(key),
            Found::Progress(..) => {}
        }
        true
    };
    client.request(|store, deadline| {
        store.search(
            SearchQuery { scope: Scope::InUseOrOther, pattern: Some(pattern), request_timeout: deadline.left() },
            &mut visit,
        )
    })?;
    Ok((keys, has_foreign))
}

fn refusal(pattern: &Key, matches: &BTreeSet<Key>) -> Error {
    let named: Vec<_> = matches.iter().take(MOST_NAMED).map(Key::as_str).collect();
    let which = if matches.len() > MOST_NAMED {
        let list = suggestion::command("list", &[pattern.as_str()]);
        format!("the first {MOST_NAMED} of the {} keys that match (see: {list})", matches.len())
    } else {
        "the keys that match".into()
    };
    let free = suggestion::command("force-release", &named);
    let pattern = ticked(pattern.as_str());
    ExitKind::Usage.error(format!("{pattern} is a key here, not a pattern; nothing was freed; to free {which}: {free}"))
}
