//! Refuses a pattern in place of a key, which would free nothing and still exit 0.

use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::report::ticked;
use crate::settings::ForceReleaseSettings;
use crate::subcommand::client::{Client, looks_like_a_glob};
use crate::subcommand::search::{KeySearch, search};
use crate::suggestion;

/// How many matching keys the error names.
const MOST_NAMED: usize = 10;

/// Fails with 64 if a key is not in use itself, but matches others that are. A search that fails proves nothing, and
/// the release of that key reports its own errors.
pub(super) fn refuse_any(client: &mut Client<'_>, force: &ForceReleaseSettings) -> anyhow::Result<()> {
    for key in force.keys.iter().filter(|key| looks_like_a_glob(key.as_str()) && force.references.0.is_empty()) {
        if !client.inspect(key).is_ok_and(|status| status.is_unknown()) {
            continue;
        }
        match search(client, Some(key.as_str()), KeySearch::held) {
            Ok(held) if !held.is_empty() => return Err(refusal(key, &held.into_keys().collect::<Vec<_>>()).into()),
            Err(error) if ExitKind::of(&error) == ExitKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn refusal(pattern: &Key, matches: &[Key]) -> Error {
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
