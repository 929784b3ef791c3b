//! Refuses a pattern in place of a key, which would free nothing and still exit 0.

use std::collections::BTreeSet;

use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::report::ticked;
use crate::settings::ForceReleaseSettings;
use crate::store::glob;
use crate::store::{Found, Query, Scope};
use crate::subcommand::client::Client;
use crate::suggestion;

/// How many matching keys the error names.
const MOST_NAMED: usize = 10;

/// Fails with 64 if a key is not in use itself, but matches others that are. A search that fails proves nothing, and
/// the release of that key reports its own errors.
pub(super) fn refuse_any(client: &mut Client<'_>, force: &ForceReleaseSettings) -> Result<(), Error> {
    for key in force.keys.iter().filter(|key| glob::has_wildcard(key.as_str()) && force.references.0.is_empty()) {
        if !client.inspect(key).is_ok_and(|status| status.is_unknown()) {
            continue;
        }
        let matches = in_use(client, key.as_str()).unwrap_or_default();
        if !matches.is_empty() {
            return Err(refusal(key, &matches));
        }
    }
    Ok(())
}

/// Has no progress line, which would take the one handler for Ctrl-C that the wait for a holder needs.
fn in_use(client: &mut Client<'_>, pattern: &str) -> anyhow::Result<BTreeSet<Key>> {
    let mut keys = BTreeSet::new();
    let mut visit = |event| {
        if let Found::Key(key, _) | Found::Damaged(key, _) = event {
            keys.insert(key);
        }
        true
    };
    client.request(|store, deadline| {
        store
            .search(Query { scope: Scope::InUse, pattern: Some(pattern), request_timeout: deadline.left() }, &mut visit)
    })?;
    Ok(keys)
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
